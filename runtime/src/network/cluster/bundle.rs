//! The file that makes a machine a member: everything it needs, in one JSON text.

use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER_PERMISSIVE;
use havre_core::ids::ClusterId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::change::EarlierKeys;
use crate::network::{redacted::Redacted, seal::ClusterKey};

/// Stands in the witness's bundle where others have the node's name.
pub const WITNESS_NAME: &str = "witness";

const FORMAT: u32 = 1;

/// Everything that a machine needs to be a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bundle {
    pub cluster: ClusterId,
    /// Name of the node, or [`WITNESS_NAME`].
    pub name: String,
    /// The text of `cluster.xml`.
    pub cluster_xml: String,
    /// The cluster's key; for the witness, the key of traffic with the witness.
    pub key: ClusterKey,
    /// Certificate of the cluster's authority, PEM.
    pub authority: String,
    /// Certificate of the member, PEM.
    pub certificate: String,
    /// Its private key, PEM.
    pub private_key: Redacted<String>,
    /// The lowest number that a run of this member may have.
    pub run_floor: u64,
    /// Old keys and certificates, while a change of keys is under way. Only in the installed file,
    /// never in a bundle that is copied to another machine.
    pub earlier: Option<Box<EarlierKeys>>,
}

#[derive(Debug, Error)]
pub enum BundleError {
    #[error(
        "{}: not a bundle of `havre cluster init`, or damaged on the way ({why}); copy it again",
        .path.display()
    )]
    Damaged {
        path: PathBuf,
        /// The error of the JSON parser, or the name of the wrong field.
        why: String,
    },
    #[error(
        "{}: bundle format {found}, this release reads {FORMAT}; upgrade havre here",
        .path.display()
    )]
    Format {
        path: PathBuf,
        /// The number in the field `havre_bundle`.
        found: u32,
    },
}

/// The JSON form. It holds secrets in clear and therefore does not derive `Debug`.
#[derive(Serialize, Deserialize)]
struct BundleText {
    havre_bundle: u32,
    cluster: String,
    name: String,
    key: String,
    authority: String,
    certificate: String,
    private_key: String,
    run_floor: u64,
    cluster_xml: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier: Option<EarlierText>,
}

#[derive(Serialize, Deserialize)]
struct EarlierText {
    key: String,
    authority: String,
    certificate: String,
    private_key: String,
}

impl Bundle {
    /// The text of the file, with the secrets.
    pub fn text(&self) -> Redacted<String> {
        let text = BundleText {
            havre_bundle: FORMAT,
            cluster: format!("{:016x}", self.cluster.0),
            name: self.name.clone(),
            key: HEXLOWER_PERMISSIVE.encode(self.key.expose()),
            authority: self.authority.clone(),
            certificate: self.certificate.clone(),
            private_key: self.private_key.expose().clone(),
            run_floor: self.run_floor,
            cluster_xml: self.cluster_xml.clone(),
            earlier: self.earlier.as_deref().map(|earlier| EarlierText {
                key: HEXLOWER_PERMISSIVE.encode(earlier.key.expose()),
                authority: earlier.authority.clone(),
                certificate: earlier.certificate.clone(),
                private_key: earlier.private_key.expose().clone(),
            }),
        };
        Redacted::new(serde_json::to_string_pretty(&text).expect("plain values") + "\n")
    }

    /// Reads the text of a file; `path` is its name in messages.
    ///
    /// # Errors
    /// It is not a bundle.
    pub fn parse(path: &Path, text: &str) -> Result<Self, BundleError> {
        let damaged = |why: String| BundleError::Damaged { path: path.to_owned(), why };
        let text: BundleText = serde_json::from_str(text).map_err(|e| damaged(e.to_string()))?;
        if text.havre_bundle != FORMAT {
            return Err(BundleError::Format { path: path.to_owned(), found: text.havre_bundle });
        }
        let cluster = from_hex(&text.cluster).ok_or_else(|| damaged("cluster".to_owned()))?;
        let key = from_hex(&text.key).ok_or_else(|| damaged("key".to_owned()))?;
        let read = |text: EarlierText| {
            let key = from_hex(&text.key).ok_or_else(|| damaged("earlier key".to_owned()))?;
            Ok(Box::new(EarlierKeys {
                key: Redacted::new(key),
                authority: text.authority,
                certificate: text.certificate,
                private_key: Redacted::new(text.private_key),
            }))
        };
        let earlier = text.earlier.map(read).transpose()?;
        Ok(Self {
            cluster: ClusterId(u64::from_be_bytes(cluster)),
            name: text.name,
            cluster_xml: text.cluster_xml,
            key: Redacted::new(key),
            authority: text.authority,
            certificate: text.certificate,
            private_key: Redacted::new(text.private_key),
            run_floor: text.run_floor,
            earlier,
        })
    }

    /// Name of the file that is copied to the member's machine.
    pub fn file_name(&self) -> String {
        let safe = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let name: String = self.name.chars().map(|c| if safe(c) { c } else { '_' }).collect();
        format!("havre-{name}.bundle")
    }
}

/// Decodes exactly `N` bytes.
fn from_hex<const N: usize>(digits: &str) -> Option<[u8; N]> {
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.try_into().ok()
}
