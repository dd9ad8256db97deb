//! Sealed datagrams: nobody without the cluster's key can read, forge or repeat one.
//!
//! Each run of a daemon seals under a key of its own, derived from the cluster's key, the
//! sender's number and the number of the run, so that a counter is enough as nonce
//! (ChaCha20-Poly1305, RFC 8439). Traffic with the witness uses a second key: a witness cannot
//! speak for a node. A receiver keeps one window of counters per sender (RFC 4303, section
//! 3.4.3) and refuses runs older than the newest it has accepted. Nodes and the witness receive
//! through a [`gate`], which keeps a clone of a member from being accepted in its place.
//!
//! While the cluster's key is changed, a member accepts the old key too, and seals with it for
//! members that have not used the new one yet. From a member that has, it accepts the new key only.
//!
//! One replay gets past the seal: datagrams of an old run, sent to a receiver that has just
//! restarted while the true sender is silent. The messages themselves guard against it, since they
//! name the receiver's run.

pub(crate) mod gate;
pub(crate) mod notice;
mod window;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use havre_core::{
    ids::{ClusterId, NodeId},
    wire::{
        frame::{self, DatagramHeader, DecodeError, HEADER_BYTES, MessageTooLarge},
        message::Message,
        version::{OURS, VersionMismatch, VersionRange, negotiate},
    },
};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use thiserror::Error;

use self::window::ReplayWindow;
use crate::{
    network::{
        cluster::{change::KeyChange, random},
        redacted::Redacted,
    },
    node::witness::MODULES_MAX,
};

/// Length of a key, in bytes.
pub const KEY_BYTES: usize = 32;

/// While the key is changed, one in this many datagrams to the witness is sealed with the new key,
/// until the witness has shown which key it has.
const WITNESS_TRIED_EVERY: u64 = 3;

/// Accepted datagrams of each sender that are recognised when the network delivers them again.
const RECENT_MAX: usize = 64;
/// No run seals this many datagrams, so counters that are further apart belong to two processes.
const COUNTERS_PER_RUN_MAX: u64 = 1 << 40;

/// A secret shared by the members of a cluster.
pub type ClusterKey = Redacted<[u8; KEY_BYTES]>;

/// Who a member is, and the secrets it holds.
#[derive(Debug, Clone)]
pub struct MemberIdentity {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Secret of the nodes; the witness does not have it.
    pub nodes_key: Option<ClusterKey>,
    /// Secret of the nodes and the witness.
    pub witness_key: ClusterKey,
    /// The identity with the old keys, while a change of keys is under way.
    pub earlier: Option<Arc<EarlierIdentity>>,
}

/// An identity with old keys, and the change that ends them.
#[derive(Debug)]
pub struct EarlierIdentity {
    identity: MemberIdentity,
    change: Arc<KeyChange>,
}

impl MemberIdentity {
    /// Makes the identity of a node from the cluster's key.
    pub fn of_node(cluster: ClusterId, node: NodeId, cluster_key: &ClusterKey) -> Self {
        let witness_key = witness_key(cluster_key);
        Self { cluster, node, nodes_key: Some(cluster_key.clone()), witness_key, earlier: None }
    }

    /// Makes the identity of a cluster's witness.
    pub fn of_witness(cluster: ClusterId, witness_key: ClusterKey) -> Self {
        Self { cluster, node: NodeId::WITNESS, nodes_key: None, witness_key, earlier: None }
    }

    /// Adds the identity with the old keys, which are valid while `change` is under way.
    #[must_use]
    pub fn changed(self, before: Self, change: Arc<KeyChange>) -> Self {
        Self { earlier: Some(Arc::new(EarlierIdentity { identity: before, change })), ..self }
    }

    fn key_between(&self, a: NodeId, b: NodeId) -> Option<&ClusterKey> {
        if a == NodeId::WITNESS || b == NodeId::WITNESS {
            Some(&self.witness_key)
        } else {
            self.nodes_key.as_ref()
        }
    }

    /// The old key, while it is valid.
    fn earlier_between(&self, a: NodeId, b: NodeId) -> Option<&ClusterKey> {
        let earlier = self.earlier.as_ref().filter(|earlier| earlier.change.under_way())?;
        earlier.identity.key_between(a, b)
    }
}

/// The key for traffic with the witness, as given to the witness.
pub fn witness_key(cluster_key: &ClusterKey) -> ClusterKey {
    Redacted::new(blake3::derive_key("havre 2026-11 witness traffic", cluster_key.expose()))
}

/// Why a datagram is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Rejected {
    #[error("not a datagram of Havre: another program uses this port")]
    Foreign,
    #[error(transparent)]
    Version(VersionMismatch),
    #[error("from another cluster: two clusters share an address and port")]
    OtherCluster,
    #[error(
        "of a cluster that this witness does not serve: run `havre cluster join` here with that \
         cluster's havre-witness.bundle, and restart the witness"
    )]
    UnknownCluster,
    /// For somebody else, or from this node itself.
    #[error("addressed to another node: check the addresses in cluster.xml")]
    Misaddressed,
    #[error("sealed with a wrong key, or altered: repeat `havre cluster join` on the sender")]
    Seal,
    /// Heard before, or too old to tell.
    #[error("repeated datagram")]
    Replayed,
    /// Of a run that ended: somebody repeats it, or the sender's clock was set back.
    #[error(
        "from an earlier run of the sender: if this lasts, its clock was set back or it was \
         restored from a snapshot; correct its clock, then restart the daemons"
    )]
    OldRun,
    /// Of a new run at an address that is not the member's.
    #[error(
        "from a node at an address that cluster.xml does not give it: if the node has moved, make \
         its name resolve to the new address; if this machine is a clone, switch it off"
    )]
    Elsewhere,
    /// About more modules than a witness serves for one cluster.
    #[error("about a further module of a cluster that has asked for {MODULES_MAX} others already")]
    TooManyModules,
    /// Sealed well, but not readable.
    #[error("unreadable content: nodes run different builds of one version")]
    Malformed,
}

impl From<DecodeError> for Rejected {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Foreign => Self::Foreign,
            DecodeError::Version(mismatch) => Self::Version(mismatch),
            DecodeError::Malformed => Self::Malformed,
        }
    }
}

/// Seals and opens the datagrams of one run of one member.
#[derive(Debug)]
pub struct Sealer {
    identity: MemberIdentity,
    ours: VersionRange,
    run: u64,
    counter: u64,
    /// Number of datagrams sealed for the witness.
    to_witness: u64,
    /// The keys of this run, by two flags: for traffic with the witness, and from the old master
    /// key.
    own_keys: BTreeMap<(bool, bool), LessSafeKey>,
    heard: BTreeMap<NodeId, SenderSession>,
}

/// The key of a run that was not known yet, and whether it comes from the cluster's present key.
type NewKey = (LessSafeKey, bool);

#[derive(Debug)]
struct SenderSession {
    run: u64,
    key: LessSafeKey,
    /// Whether it has used the cluster's present key.
    renewed: bool,
    window: ReplayWindow,
    /// Newest version that it speaks.
    newest: u8,
    /// The ends of the tags of the datagrams that were accepted last.
    recent: VecDeque<u64>,
}

/// A datagram that was sealed with a member's key, and may still be a replay or come from a clone.
struct AuthenticDatagram {
    header: DatagramHeader,
    content: Vec<u8>,
    key: Option<NewKey>,
    tag: u64,
}

impl Sealer {
    /// Makes the sealer of a run. `run` should be larger than that of every earlier run of this
    /// member: receivers refuse it otherwise.
    pub fn new(identity: MemberIdentity, run: u64) -> Self {
        Self::speaking(OURS, identity, run)
    }

    /// As [`new`](Self::new), for a release that speaks these versions.
    pub fn speaking(ours: VersionRange, identity: MemberIdentity, run: u64) -> Self {
        let (own_keys, heard) = (BTreeMap::new(), BTreeMap::new());
        Self { identity, ours, run, counter: first_counter(), to_witness: 0, own_keys, heard }
    }

    pub(crate) const fn run(&self) -> u64 {
        self.run
    }

    /// Goes on under a higher run number, and therefore under new keys.
    fn renumber(&mut self, above: u64) {
        self.run = self.run.max(above).saturating_add(1);
        self.counter = first_counter();
        self.own_keys.clear();
    }

    /// The version spoken to `to`: the newest that both ends speak, as far as is known.
    fn version_for(&self, to: NodeId) -> u8 {
        let newest = self.heard.get(&to).map_or(self.ours.oldest, |heard| heard.newest);
        let theirs = VersionRange { oldest: self.ours.oldest.min(newest), newest };
        // Without a common version, the receiver refuses this datagram and reports why.
        negotiate(self.ours, theirs).unwrap_or(self.ours.oldest)
    }

    pub fn identity(&self) -> &MemberIdentity {
        &self.identity
    }

    /// The datagram that carries `message` to `to`.
    ///
    /// # Errors
    /// The message is too large for a datagram.
    pub fn seal(&mut self, to: NodeId, message: &Message) -> Result<Vec<u8>, MessageTooLarge> {
        let content = frame::encode(self.version_for(to), message)?;
        self.counter += 1;
        let from = self.identity.node;
        let header = DatagramHeader {
            version: self.version_for(to),
            newest: self.ours.newest,
            ..DatagramHeader::new(self.identity.cluster, from, to, self.run, self.counter)
        };
        let earlier = self.identity.earlier_between(from, to).filter(|_| !self.has_renewed(to));
        self.to_witness += u64::from(to == NodeId::WITNESS);
        // The witness never writes first, and may have the new key only: try that now and then.
        let tried = to == NodeId::WITNESS && self.to_witness.is_multiple_of(WITNESS_TRIED_EVERY);
        let earlier = earlier.filter(|_| !tried);
        let kind = (to == NodeId::WITNESS, earlier.is_some());
        let master = earlier.or_else(|| self.identity.key_between(from, to));
        let master = master.expect("a witness never writes to a witness");
        let key = self.own_keys.entry(kind).or_insert_with(|| run_key(master, from, self.run));
        let clear = header.encode();
        let mut datagram = Vec::with_capacity(HEADER_BYTES + content.len() + 16);
        datagram.extend_from_slice(&clear);
        let mut sealed = content;
        key.seal_in_place_append_tag(nonce(self.counter), Aad::from(clear), &mut sealed)
            .expect("a datagram is far below the cipher's limit");
        datagram.extend_from_slice(&sealed);
        Ok(datagram)
    }

    /// The sender and the message of a datagram. Survives any bytes.
    ///
    /// # Errors
    /// The datagram is not accepted; nothing changed.
    pub fn open(&mut self, datagram: &[u8]) -> Result<(NodeId, Message), Rejected> {
        let datagram = self.authenticate(datagram)?;
        self.accept(datagram)
    }

    fn authenticate(&self, datagram: &[u8]) -> Result<AuthenticDatagram, Rejected> {
        let (header, sealed) = DatagramHeader::split_by(self.ours, datagram)?;
        if header.cluster != self.identity.cluster {
            return Err(Rejected::OtherCluster);
        }
        let me = self.identity.node;
        if header.to != me || header.from == me {
            return Err(Rejected::Misaddressed);
        }
        let clear = &datagram[..HEADER_BYTES];
        let (content, key) = self.unseal(&header, clear, sealed)?;
        let tag = sealed.last_chunk().map_or(0, |end| u64::from_be_bytes(*end));
        Ok(AuthenticDatagram { header, content, key, tag })
    }

    fn accept(&mut self, datagram: AuthenticDatagram) -> Result<(NodeId, Message), Rejected> {
        let AuthenticDatagram { header, content, key, tag } = datagram;
        self.note(&header, key)?;
        if let Some(heard) = self.heard.get_mut(&header.from) {
            heard.recent.truncate(RECENT_MAX - 1);
            heard.recent.push_front(tag);
        }
        Ok((header.from, frame::decode(header.version, &content)?))
    }

    /// Opens a message. Also returns the key that opened it, unless it is the one that is known for
    /// this run of the sender.
    fn unseal(
        &self,
        header: &DatagramHeader,
        clear: &[u8],
        sealed: &[u8],
    ) -> Result<(Vec<u8>, Option<NewKey>), Rejected> {
        let open = |key: &LessSafeKey| {
            let mut content = sealed.to_vec();
            let opened = key.open_in_place(nonce(header.counter), Aad::from(clear), &mut content);
            let length = opened.ok()?.len();
            content.truncate(length);
            Some(content)
        };
        let (from, me) = (header.from, self.identity.node);
        let present = self.identity.key_between(from, me).ok_or(Rejected::Misaddressed)?;
        let earlier = self.identity.earlier_between(from, me).filter(|_| !self.has_renewed(from));
        let known = self.heard.get(&from).filter(|heard| heard.run == header.run);
        if let Some(known) = known.filter(|known| known.renewed || earlier.is_some()) {
            match open(&known.key) {
                Some(content) => return Ok((content, None)),
                None if known.renewed => return Err(Rejected::Seal),
                None => {}
            }
        }
        for (master, is_present) in [(Some(present), true), (earlier, false)] {
            let Some(key) = master.map(|master| run_key(master, from, header.run)) else {
                continue;
            };
            if let Some(content) = open(&key) {
                return Ok((content, Some((key, is_present))));
            }
        }
        Err(Rejected::Seal)
    }

    /// Whether a member has shown that it has the present key of the cluster.
    fn has_renewed(&self, member: NodeId) -> bool {
        self.heard.get(&member).is_some_and(|heard| heard.renewed)
    }

    /// The member that a datagram claims as its sender, if it is meant for this node of this
    /// cluster. Nothing of that is authenticated.
    pub fn claimed_sender(&self, datagram: &[u8]) -> Option<NodeId> {
        let (header, _) = DatagramHeader::split_by(self.ours, datagram).ok()?;
        let ours = header.cluster == self.identity.cluster && header.to == self.identity.node;
        ours.then_some(header.from)
    }

    /// Notes an authenticated counter, or refuses it. `key`: the one that opened it, if it is new.
    fn note(&mut self, header: &DatagramHeader, key: Option<NewKey>) -> Result<(), Rejected> {
        let known = self.heard.get_mut(&header.from);
        if known.as_ref().is_some_and(|heard| header.run < heard.run) {
            return Err(Rejected::OldRun);
        }
        if let Some(heard) = known.filter(|heard| header.run == heard.run) {
            if !heard.window.note(header.counter) {
                return Err(Rejected::Replayed);
            }
            heard.newest = header.newest;
            if let Some((key, renewed)) = key {
                (heard.key, heard.renewed) = (key, renewed);
            }
            return Ok(());
        }
        let (key, renewed) = key.expect("the key of a new run is new");
        let (window, newest) = (ReplayWindow::starting_at(header.counter), header.newest);
        let recent = VecDeque::new();
        let heard = SenderSession { run: header.run, key, renewed, window, newest, recent };
        self.heard.insert(header.from, heard);
        Ok(())
    }
}

/// Draws the counter with which a run begins. A restored or cloned machine may use a run number,
/// and so a key, a second time; its nonces still differ.
fn first_counter() -> u64 {
    u64::from_be_bytes(random().expect("the system has random numbers")) >> 1
}

fn run_key(master: &ClusterKey, from: NodeId, run: u64) -> LessSafeKey {
    let mut material = Vec::with_capacity(KEY_BYTES + 10);
    material.extend_from_slice(master.expose());
    material.extend_from_slice(&from.0.to_be_bytes());
    material.extend_from_slice(&run.to_be_bytes());
    let bytes = blake3::derive_key("havre 2026-11 datagrams of one run", &material);
    let key = UnboundKey::new(&CHACHA20_POLY1305, &bytes).expect("the key has the cipher's length");
    LessSafeKey::new(key)
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - 8..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests;
