//! A number that is equal on two nodes exactly if they were configured alike.
//!
//! The digests are taken over the encoding of the types, so a new field would change them for every
//! file, and a node would refuse its peer of the release before. A release that adds a field must
//! digest the earlier shape of that type, and append the field only where it differs from its
//! default. `config/tests/signature.rs` pins the first release's digests.

use serde::Serialize;

use crate::config::{
    cluster::ClusterConfig,
    difference::fixed,
    module::{DISK_TIMEOUT, ModuleConfig},
};

/// FNV-1a, 64 bits: http://www.isthe.com/chongo/tech/comp/fnv/ (offset basis and prime).
const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

/// Digest of everything both nodes of a module must agree about while they run.
///
/// What may change under a running module is left out: the nodes need not change at one instant.
/// Stable across machines and releases. Not a protection against forgery:
/// configurations arrive over authenticated channels.
pub fn signature(cluster: &ClusterConfig, module: &ModuleConfig) -> u64 {
    digest_with_later_fields(cluster, &fixed(module))
}

/// Digest of a whole configuration: equal exactly if every setting is.
pub fn revision(cluster: &ClusterConfig, module: &ModuleConfig) -> u64 {
    let digest = digest_with_later_fields(cluster, module);
    let period = module.rfs.as_ref().and_then(|rfs| rfs.verify_period);
    period.map_or(digest, |period| fnv1a(&encode(&(digest, period))))
}

fn digest_with_later_fields(cluster: &ClusterConfig, module: &ModuleConfig) -> u64 {
    let mut bytes = encode(&(cluster, module));
    // Journals need this field, so it is encoded; as the last one it can be cut off again.
    if module.disk_timeout == DISK_TIMEOUT {
        bytes.truncate(bytes.len() - encode(&module.disk_timeout).len());
    }
    if let Some(rfs) = &module.rfs {
        let direct = Vec::from_iter(rfs.directories.iter().map(|directory| directory.direct));
        if direct.iter().any(|direct| *direct != Default::default()) {
            bytes.extend(encode(&(rfs.disk, direct)));
        } else if rfs.disk != Default::default() {
            bytes.extend(encode(&rfs.disk));
        }
    }
    fnv1a(&bytes)
}

fn encode(shared: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(shared, bincode::config::standard())
        .expect("configurations hold text, numbers and lists only, which always encode")
}

pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(BASIS, |digest, &byte| (digest ^ u64::from(byte)).wrapping_mul(PRIME))
}
