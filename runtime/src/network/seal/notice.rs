//! Notices: datagrams about a *run* (the lifetime of one daemon process). Members exchange notices
//! when they do not accept each other's messages, for example to tell a cloned machine why it is
//! rejected.
//!
//! ```text
//!  0  'H'   1  1   2  1   3  kind (not 0)   4  cluster id (8)  12  sender (2)  14  receiver (2)
//! 16  run that the notice is about (8)        24  value (8)
//! 32  holder's address (16)                   48  duplicate's address (16)          64  MAC (32)
//! ```
//! A notice is authenticated (keyed BLAKE3) but not encrypted, because it contains only addresses
//! and what datagram headers already show. Encryption would also need a nonce, and a machine could
//! repeat a nonce after being restored from a snapshot. A notice names the run that it is about, so
//! replaying it to any other run has no effect. Older releases do not know notices. They reject a
//! notice as another program's datagram, because byte 3 is not zero.

use std::net::{IpAddr, Ipv6Addr};

use havre_core::ids::{ClusterId, NodeId};

use super::{ClusterKey, MemberIdentity, Rejected, Sealer};

const START: [u8; 3] = [b'H', 1, 1];
const BODY_BYTES: usize = 64;
const NOTICE_BYTES: usize = BODY_BYTES + blake3::OUT_LEN;

/// The addresses of two machines that claim to be the same member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RivalAddresses {
    /// The machine that is accepted as the member.
    pub(crate) holder: IpAddr,
    pub(crate) duplicate: IpAddr,
}

/// The content of a notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunNotice {
    /// The receiver's run number is too low. The receiver must switch to a number greater than
    /// `above`.
    Renumber { above: u64 },
    /// The receiver of this notice has used a datagram counter twice in one run. `highest` is the
    /// highest counter seen from that run.
    Repeated { highest: u64 },
    /// The receiver's run is rejected, because another machine is accepted as that member.
    Duplicate { addresses: RivalAddresses, is_outranked: bool },
    /// Asks whether the machine at `address` is the same member as the sender. A node sends this if
    /// it lacks an address that `cluster.xml` assigns to it. `incarnation` identifies the sending
    /// process, which can thus ignore its own probes.
    Probe { incarnation: u64, address: IpAddr },
    /// The sender's run is a duplicate, and has stopped acting as the member.
    Withdrawn { addresses: RivalAddresses },
}

/// An authenticated notice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReceivedNotice {
    pub(crate) from: NodeId,
    pub(crate) run: u64,
    pub(crate) notice: RunNotice,
}

/// Returns the cluster id in a datagram, or `None` if the datagram does not have the form of a
/// notice. The id is not authenticated.
pub(crate) fn cluster_of(datagram: &[u8]) -> Option<ClusterId> {
    let is_notice = datagram.len() == NOTICE_BYTES && datagram[..3] == START && datagram[3] != 0;
    is_notice.then(|| ClusterId(u64::from_be_bytes(field(datagram, 4))))
}

impl Sealer {
    /// Encodes a notice about `run`. Returns one datagram for each key that is currently valid.
    pub(crate) fn seal_notice(&self, to: NodeId, run: u64, notice: RunNotice) -> Vec<Vec<u8>> {
        let MemberIdentity { cluster, node: from, .. } = self.identity;
        let nowhere = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        let only = |holder| RivalAddresses { holder, duplicate: nowhere };
        let (kind, value, addresses) = match notice {
            RunNotice::Renumber { above } => (1, above, only(nowhere)),
            RunNotice::Repeated { highest } => (2, highest, only(nowhere)),
            RunNotice::Duplicate { addresses, is_outranked } => (3, is_outranked.into(), addresses),
            RunNotice::Probe { incarnation, address } => (4, incarnation, only(address)),
            RunNotice::Withdrawn { addresses } => (5, 0, addresses),
        };
        let body = [
            &START[..],
            &[kind],
            &cluster.0.to_be_bytes(),
            &from.0.to_be_bytes(),
            &to.0.to_be_bytes(),
            &run.to_be_bytes(),
            &value.to_be_bytes(),
            &octets(addresses.holder),
            &octets(addresses.duplicate),
        ]
        .concat();
        self.keys_with(to).map(|key| [&body[..], mac(key, &body).as_bytes()].concat()).collect()
    }

    /// Authenticates and decodes a notice. Never panics, whatever the input.
    pub(super) fn open_notice(&self, datagram: &[u8]) -> Result<ReceivedNotice, Rejected> {
        if cluster_of(datagram).ok_or(Rejected::Foreign)? != self.identity.cluster {
            return Err(Rejected::OtherCluster);
        }
        let [from, to] = [12, 14].map(|at| NodeId(u16::from_be_bytes(field(datagram, at))));
        if to != self.identity.node {
            return Err(Rejected::Misaddressed);
        }
        let (body, tag) = datagram.split_at(BODY_BYTES);
        // Comparing a `Hash` takes constant time.
        if !self.keys_with(from).any(|key| mac(key, body) == *tag) {
            return Err(Rejected::Seal);
        }
        let [run, value] = [16, 24].map(|at| u64::from_be_bytes(field(body, at)));
        let address = |at| Ipv6Addr::from(field::<16>(body, at)).to_canonical();
        let addresses = RivalAddresses { holder: address(32), duplicate: address(48) };
        let notice = match body[3] {
            1 => RunNotice::Renumber { above: value },
            2 => RunNotice::Repeated { highest: value },
            3 => RunNotice::Duplicate { addresses, is_outranked: value != 0 },
            4 => RunNotice::Probe { incarnation: value, address: addresses.holder },
            5 => RunNotice::Withdrawn { addresses },
            _ => return Err(Rejected::Malformed),
        };
        Ok(ReceivedNotice { from, run, notice })
    }
}

fn mac(master: &ClusterKey, body: &[u8]) -> blake3::Hash {
    let key = blake3::derive_key("havre 2026-12 notices about runs", master.expose());
    blake3::keyed_hash(&key, body)
}

fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("the length of a notice was checked")
}
