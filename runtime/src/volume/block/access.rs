//! The address and credentials with which an iSCSI initiator reaches a module's disks while this
//! node serves them.
//!
//! A new secret is generated whenever the node becomes primary. This locks out any initiator that
//! is left over from the node's last time as primary. That initiator would otherwise write its
//! stale cache over newer data. The secret is reused only when a daemon resumes serving after a
//! crash.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::BlockSettings;
use crate::{network::cluster::random, system::store::Store};

const RECORD: &str = "access";
/// The length of the secret. The Windows initiator accepts 12 to 16 characters.
const SECRET_BYTES: usize = 16;
/// The characters of a secret. They need no escaping in a URL or a command file.
const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// The connection details for an initiator. The type does not implement `Debug`, because that would
/// reveal the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskAccess {
    pub portal: SocketAddr,
    /// The iSCSI name of the target, which is the same on both nodes.
    pub target: String,
    /// The CHAP user name.
    pub user: String,
    pub secret: String,
    /// The size of each disk in bytes, indexed by logical unit number.
    pub sizes: Vec<u64>,
}

impl DiskAccess {
    /// Reads the published details from the folder [`BlockSettings::notes`]. Returns `None` if this
    /// node does not serve the disks.
    pub fn read(notes: &Path) -> Result<Option<Self>> {
        let text = Store::open(notes)?.read(RECORD)?;
        Ok(text.map(|text| serde_json::from_slice(&text)).transpose()?)
    }

    pub fn target_of(settings: &BlockSettings) -> String {
        // iSCSI names allow neither capitals nor underscores (RFC 7143, 4.2.7.2). The module's
        // number distinguishes modules whose names differ only in those characters.
        let name = settings.name.to_ascii_lowercase().replace('_', "-");
        format!("iqn.2026-12.localhost.havre:{}.{name}", settings.module.0)
    }

    /// Returns the URL of a disk in the form that libiscsi and QEMU accept.
    pub fn url(&self, disk: u8) -> String {
        let Self { portal, target, user, secret, .. } = self;
        format!("iscsi://{user}%{secret}@{portal}/{target}/{disk}")
    }

    /// Builds the connection details. If an earlier daemon was serving the disks, its secret is
    /// reused. Otherwise a new secret is generated.
    pub(super) fn with_reused_or_new_secret(
        settings: &BlockSettings,
        sizes: Vec<u64>,
    ) -> Result<Self> {
        let letter = |byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]);
        let secret = match Self::read(&settings.notes) {
            Ok(Some(kept)) => kept.secret,
            _ => random::<SECRET_BYTES>()?.into_iter().map(letter).collect(),
        };
        let portal = (Ipv4Addr::LOCALHOST, settings.iscsi_port).into();
        Ok(Self { portal, target: Self::target_of(settings), user: "havre".into(), secret, sizes })
    }

    pub(super) fn publish(&self, notes: &Path) -> Result<()> {
        Ok(Store::open(notes)?.write(RECORD, &serde_json::to_vec(self)?)?)
    }

    /// Removes the published details, because this node no longer serves the disks.
    pub fn withdraw(notes: &Path) -> Result<()> {
        Ok(Store::open(notes)?.remove(RECORD)?)
    }
}
