//! How an initiator reaches the disks of a module while this node serves them.
//!
//! The secret is drawn anew whenever the node becomes primary. So an initiator that is left from an
//! earlier time cannot write its stale cache over what the other node has written since. Only a
//! daemon that resumes after its own death keeps the secret.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::BlockSettings;
use crate::{network::cluster::random, system::store::Store};

const RECORD: &str = "access";
/// Windows' initiator takes 12 to 16 characters.
const SECRET_BYTES: usize = 16;
/// Safe in a URL and in a command file.
const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";

/// Has no `Debug`, which would show the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskAccess {
    pub portal: SocketAddr,
    /// The iSCSI name; the same on both nodes.
    pub target: String,
    /// For CHAP.
    pub user: String,
    pub secret: String,
    /// Bytes of each disk, by logical unit number.
    pub sizes: Vec<u64>,
}

impl DiskAccess {
    /// `notes`: see [`BlockSettings::notes`]. `None`: the disks are not served here.
    pub fn read(notes: &Path) -> Result<Option<Self>> {
        let text = Store::open(notes)?.read(RECORD)?;
        Ok(text.map(|text| serde_json::from_slice(&text)).transpose()?)
    }

    pub fn target_of(settings: &BlockSettings) -> String {
        // Names have neither capitals nor underscores (RFC 7143, 4.2.7.2); the number keeps apart
        // the modules that differ only in those.
        let name = settings.name.to_ascii_lowercase().replace('_', "-");
        format!("iqn.2026-12.localhost.havre:{}.{name}", settings.module.0)
    }

    /// As libiscsi and QEMU take it.
    pub fn url(&self, disk: u8) -> String {
        let Self { portal, target, user, secret, .. } = self;
        format!("iscsi://{user}%{secret}@{portal}/{target}/{disk}")
    }

    /// That of an earlier daemon which was serving, or else a new one.
    pub(super) fn kept_or_drawn(settings: &BlockSettings, sizes: Vec<u64>) -> Result<Self> {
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

    /// Notes that the disks are no longer served here.
    pub fn withdraw(notes: &Path) -> Result<()> {
        Ok(Store::open(notes)?.remove(RECORD)?)
    }
}
