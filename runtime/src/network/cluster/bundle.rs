//! The bundle: a JSON file with the configuration, keys and certificates that a machine needs to
//! join a cluster.

use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER_PERMISSIVE;
use havre_core::{ids::ClusterId, reconfiguration::LayoutRecord};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::change::EarlierKeys;
use crate::network::{redacted::Redacted, seal::ClusterKey};

/// The member name in the witness's bundle.
pub const WITNESS_NAME: &str = "witness";

/// The format of a bundle with a layout. Older releases must refuse such a bundle, because they
/// would derive wrong node IDs and keys from it. A bundle without a layout keeps format 1.
const FORMAT: u32 = 2;

/// Everything that a machine needs to be a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bundle {
    pub cluster: ClusterId,
    /// The name of the node, or [`WITNESS_NAME`].
    pub name: String,
    /// The text of `cluster.xml`.
    pub cluster_xml: String,
    /// The cluster's key. The witness's bundle instead contains the derived key for witness
    /// traffic.
    pub key: ClusterKey,
    /// The certificate of the cluster's CA, in PEM format.
    pub authority: String,
    /// The member's certificate, in PEM format.
    pub certificate: String,
    /// The member's private key, in PEM format.
    pub private_key: Redacted<String>,
    /// The lowest run number that this member's daemon may use.
    pub run_floor: u64,
    /// The `run_floor` of the first bundle with this key, which tells the newer of two keys.
    pub key_floor: u64,
    /// The old keys and certificates of each unfinished key change, newest first. Only the
    /// installed file contains them. A bundle that is copied to another machine never does.
    pub earlier: Vec<EarlierKeys>,
    /// The state of membership changes, or `None` if there has been none. If it is set,
    /// `cluster_xml` is only a copy for people to read.
    pub layout: Option<Box<LayoutRecord>>,
}

#[derive(Debug, Error)]
pub enum BundleError {
    #[error(
        "{}: not a bundle from `havre cluster init`, or damaged in transit ({why}); copy it again",
        .path.display()
    )]
    Damaged {
        path: PathBuf,
        /// The JSON parser's error, or the name of the invalid field.
        why: String,
    },
    #[error(
        "{}: the bundle has format {found}, but this release reads format {FORMAT}; upgrade havre \
         here",
        .path.display()
    )]
    Format {
        path: PathBuf,
        /// The number in the field `havre_bundle`.
        found: u32,
    },
}

/// The JSON form of a bundle. It does not derive `Debug`, because it contains secrets in clear
/// text.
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
    /// If it is absent, it equals `run_floor`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_floor: Option<u64>,
    cluster_xml: String,
    /// The oldest keys. Older releases read only these, and nodes use them until one finishes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier: Option<EarlierText>,
    /// The keys of further unfinished renewals, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    between: Vec<EarlierText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    layout: Option<Box<LayoutRecord>>,
}

#[derive(Serialize, Deserialize)]
struct EarlierText {
    key: String,
    authority: String,
    certificate: String,
    private_key: String,
}

impl Bundle {
    /// Serialises the bundle, including its secrets.
    pub fn text(&self) -> Redacted<String> {
        let mut earlier = self.earlier.iter().map(|earlier| EarlierText {
            key: HEXLOWER_PERMISSIVE.encode(earlier.key.expose()),
            authority: earlier.authority.clone(),
            certificate: earlier.certificate.clone(),
            private_key: earlier.private_key.expose().clone(),
        });
        let text = BundleText {
            havre_bundle: if self.layout.is_some() { FORMAT } else { 1 },
            layout: self.layout.clone(),
            cluster: format!("{:016x}", self.cluster.0),
            name: self.name.clone(),
            key: HEXLOWER_PERMISSIVE.encode(self.key.expose()),
            authority: self.authority.clone(),
            certificate: self.certificate.clone(),
            private_key: self.private_key.expose().clone(),
            run_floor: self.run_floor,
            key_floor: Some(self.key_floor).filter(|floor| *floor != self.run_floor),
            cluster_xml: self.cluster_xml.clone(),
            earlier: earlier.next_back(),
            between: earlier.collect(),
        };
        Redacted::new(serde_json::to_string_pretty(&text).expect("plain values") + "\n")
    }

    /// Parses the text of a bundle file. `path` is used only in error messages.
    ///
    /// # Errors
    /// The text is not a valid bundle.
    pub fn parse(path: &Path, text: &str) -> Result<Self, BundleError> {
        let damaged = |why: String| BundleError::Damaged { path: path.to_owned(), why };
        let text: BundleText = serde_json::from_str(text).map_err(|e| damaged(e.to_string()))?;
        if !(1..=FORMAT).contains(&text.havre_bundle) {
            return Err(BundleError::Format { path: path.to_owned(), found: text.havre_bundle });
        }
        let cluster = from_hex(&text.cluster).ok_or_else(|| damaged("cluster".to_owned()))?;
        let key = from_hex(&text.key).ok_or_else(|| damaged("key".to_owned()))?;
        let read = |text: EarlierText| {
            let key = from_hex(&text.key).ok_or_else(|| damaged("earlier key".to_owned()))?;
            Ok(EarlierKeys {
                key: Redacted::new(key),
                authority: text.authority,
                certificate: text.certificate,
                private_key: Redacted::new(text.private_key),
            })
        };
        let earlier = text.between.into_iter().chain(text.earlier).map(read);
        let earlier = earlier.collect::<Result<_, _>>()?;
        Ok(Self {
            cluster: ClusterId(u64::from_be_bytes(cluster)),
            name: text.name,
            cluster_xml: text.cluster_xml,
            key: Redacted::new(key),
            authority: text.authority,
            certificate: text.certificate,
            private_key: Redacted::new(text.private_key),
            run_floor: text.run_floor,
            key_floor: text.key_floor.unwrap_or(text.run_floor),
            earlier,
            layout: text.layout,
        })
    }

    /// Returns the name of the file that is copied to the member's machine.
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
