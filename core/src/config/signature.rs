//! Computes digests of a configuration. Nodes compare the digests to find out whether they are
//! configured identically.
//!
//! The digests are computed over the binary encoding of the configuration types. A new field would
//! therefore change the digest of every file, and a node would reject a peer that runs the previous
//! release.
//!
//! To add a field without that effect, leave the field out of the encoded type. Then append its
//! value to the hashed bytes, but only if the value differs from the default.
//! `config/tests/signature.rs` pins the digests of the first release.

use serde::Serialize;

use crate::config::{
    cluster::ClusterConfig,
    difference::fixed,
    module::{DISK_TIMEOUT, ModuleConfig},
};

/// The offset basis and the prime of 64-bit FNV-1a: http://www.isthe.com/chongo/tech/comp/fnv/
const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

/// Returns a digest of all settings that must be the same on a module's nodes.
///
/// Settings that may change while the module runs are left out, so that the nodes need not apply a
/// change at the same instant. The digest is stable across machines and releases. It is not
/// cryptographic, because configurations already arrive over authenticated channels.
pub fn signature(cluster: &ClusterConfig, module: &ModuleConfig) -> u64 {
    digest_with_later_fields(cluster, &fixed(module))
}

/// Returns a digest of the whole configuration. It changes if any setting changes.
pub fn revision(cluster: &ClusterConfig, module: &ModuleConfig) -> u64 {
    let digest = digest_with_later_fields(cluster, module);
    let period = module.rfs.as_ref().and_then(|rfs| rfs.verify_period);
    period.map_or(digest, |period| fnv1a(&encode(&(digest, period))))
}

fn digest_with_later_fields(cluster: &ClusterConfig, module: &ModuleConfig) -> u64 {
    let mut bytes = encode(&(cluster, module));
    // Serialisation cannot skip `disk_timeout`, because journals need it. But earlier releases
    // hashed no such field. To match their digest, cut its bytes off the end if it has the default
    // value. It must therefore stay the last field.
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
