//! Seals (encrypts and authenticates) datagrams, so that an attacker without the cluster's key
//! cannot read, forge or replay them.
//!
//! A *run* is the lifetime of one daemon process, and runs have increasing numbers. Each run seals
//! with its own key, which is derived from the cluster's key, the sender's node id and the run
//! number. Because each run has its own key, a counter is sufficient as the nonce
//! (ChaCha20-Poly1305, RFC 8439). Traffic with the witness uses a second key, so that the witness
//! cannot impersonate a node.
//!
//! A receiver keeps one anti-replay window of counters for each sender (RFC 4303, section 3.4.3).
//! It also rejects runs that are older than the newest run it has accepted. Nodes and the witness
//! pass every received datagram through a [`gate`], which prevents a cloned machine from being
//! accepted in place of the real member.
//!
//! During a key change, a member also accepts the old key. It seals datagrams to a peer with the
//! old key until that peer has used the new key. From then on, it accepts only the new key from
//! that peer. If a second key change begins before the first is finished, a member keeps the keys
//! of both, and starts with the oldest.
//!
//! One kind of replay passes these checks. A receiver that has just restarted does not know the
//! sender's current run. Until that sender speaks, the receiver accepts recordings of the sender's
//! old runs. They do no harm, because each message also names the receiver's run. A recorded
//! message names a run that has ended.

pub(crate) mod gate;
pub(crate) mod notice;
mod window;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use havre_core::{
    config::cluster::{ClusterConfig, NODES_MAX},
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

/// The length of a key, in bytes.
pub const KEY_BYTES: usize = 32;

/// During a key change, every third datagram to the witness is sealed with the new key, until the
/// witness has used that key itself. The same holds for a node whose datagrams cannot be opened.
const NEW_KEY_TRIED_EVERY: u64 = 3;

/// This many accepted datagrams are remembered for each sender. They serve to recognise a datagram
/// that the network delivers twice.
const RECENT_MAX: usize = 64;
/// An upper bound on the number of datagrams that one process seals. Each process starts at a
/// random counter, so two counters that are further apart come from different processes.
const COUNTERS_PER_RUN_MAX: u64 = 1 << 40;

/// A secret shared by the members of a cluster.
pub type ClusterKey = Redacted<[u8; KEY_BYTES]>;

/// The identity of a member and its secret keys.
#[derive(Debug, Clone)]
pub struct MemberIdentity {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The key for traffic between nodes. The witness does not have it.
    pub nodes_key: Option<ClusterKey>,
    /// The key for traffic between the nodes and the witness.
    pub witness_key: ClusterKey,
    /// The identity with the old keys, while a key change is in progress.
    pub earlier: Option<Arc<EarlierIdentity>>,
    /// The revision in which each machine joined that is not a founding member. The keys of a
    /// machine's runs depend on that number, so the datagrams of a replaced machine are rejected.
    pub arrivals: BTreeMap<NodeId, u64>,
}

/// A member's identities with the old keys, newest first. Those keys are valid only until `change`
/// is finished.
#[derive(Debug)]
pub struct EarlierIdentity {
    identities: Vec<MemberIdentity>,
    change: Arc<KeyChange>,
}

impl MemberIdentity {
    /// Creates the identity of a node from the cluster's key.
    pub fn of_node(cluster: ClusterId, node: NodeId, cluster_key: &ClusterKey) -> Self {
        let witness_key = witness_key(cluster_key);
        Self {
            node,
            nodes_key: Some(cluster_key.clone()),
            ..Self::of_witness(cluster, witness_key)
        }
    }

    /// Creates the identity of a cluster's witness.
    pub fn of_witness(cluster: ClusterId, witness_key: ClusterKey) -> Self {
        let (node, arrivals) = (NodeId::WITNESS, BTreeMap::new());
        Self { cluster, node, nodes_key: None, witness_key, earlier: None, arrivals }
    }

    /// Sets [`arrivals`](Self::arrivals) from the cluster's layout.
    #[must_use]
    pub fn with_arrivals(self, cluster: &ClusterConfig) -> Self {
        let arrivals = cluster.history.arrivals.iter().map(|(member, it)| (*member, it.revision));
        // The ID of a removed node gets a number that no machine has.
        let ids = (0..NODES_MAX as u16).map(NodeId);
        let removed = ids
            .filter(|id| cluster.history.founding.is_some() && cluster.arrival_of(*id).is_none());
        Self { arrivals: arrivals.chain(removed.map(|id| (id, u64::MAX))).collect(), ..self }
    }

    fn run_key(&self, master: &ClusterKey, from: NodeId, run: u64) -> LessSafeKey {
        run_key(master, from, run, self.arrivals.get(&from).copied())
    }

    /// Adds the identities with the old keys, which stay valid while `change` is in progress.
    #[must_use]
    pub fn changed(self, identities: Vec<Self>, change: Arc<KeyChange>) -> Self {
        Self { earlier: Some(Arc::new(EarlierIdentity { identities, change })), ..self }
    }

    /// Returns this identity, followed by the earlier ones that are still valid.
    fn valid(&self) -> impl Iterator<Item = &Self> {
        let earlier = self.earlier.iter().filter(|earlier| earlier.change.under_way());
        std::iter::once(self).chain(earlier.flat_map(|earlier| &earlier.identities))
    }

    fn key_between(&self, a: NodeId, b: NodeId) -> Option<&ClusterKey> {
        if a == NodeId::WITNESS || b == NodeId::WITNESS {
            Some(&self.witness_key)
        } else {
            self.nodes_key.as_ref()
        }
    }
}

/// Derives the key for traffic with the witness. This is the only key that the witness receives.
pub fn witness_key(cluster_key: &ClusterKey) -> ClusterKey {
    Redacted::new(blake3::derive_key("havre 2026-11 witness traffic", cluster_key.expose()))
}

/// The reason why a datagram is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Rejected {
    #[error("not a Havre datagram: another program uses this port")]
    Foreign,
    #[error(transparent)]
    Version(VersionMismatch),
    #[error("from another cluster: two clusters share an address and port")]
    OtherCluster,
    #[error(
        "from a cluster that this witness does not serve: run `havre cluster join` here with that \
         cluster's havre-witness.bundle, and restart the witness"
    )]
    UnknownCluster,
    /// The datagram is addressed to another member, or claims to come from this node.
    #[error("addressed to another node: check the addresses in cluster.xml")]
    Misaddressed,
    #[error(
        "sealed with a wrong key, or altered: repeat `havre cluster join` on the sender or here, \
         wherever the bundle is older, or switch the sender off if it was removed or replaced; a \
         new machine or a key change causes this briefly"
    )]
    Seal,
    /// The datagram was already received, or is too old for the anti-replay window.
    #[error("repeated datagram")]
    Replayed,
    /// The datagram belongs to an earlier run. Either it is a replay, or the sender's clock was set
    /// back.
    #[error(
        "from an earlier run of the sender: if this persists, the sender's clock was set back or \
         the sender was restored from a snapshot; correct its clock, then restart the daemons"
    )]
    OldRun,
    /// The datagram belongs to a new run, but comes from an address that is not configured for the
    /// member.
    #[error(
        "from an address that cluster.xml does not list for that node: if the node has moved, \
         make its name resolve to the new address; if the sender is a clone, switch it off"
    )]
    Elsewhere,
    /// The datagram concerns a new module, but the witness already serves the maximum number of
    /// modules for the sender's cluster.
    #[error("for a new module of a cluster that has reached the limit of {MODULES_MAX} modules")]
    TooManyModules,
    /// The datagram is authentic, but its content cannot be decoded.
    #[error("unreadable content: the nodes run different builds of the same version")]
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
    /// The number of datagrams sealed for the witness.
    to_witness: u64,
    /// The nodes whose last datagram had a wrong key, and the number of datagrams sealed for each
    /// since it was last understood.
    misunderstood: BTreeMap<NodeId, u64>,
    /// The keys of this run. The flag of the index is true for traffic with the witness. The number
    /// is the age of the cluster key, which is 0 for the current one.
    own_keys: BTreeMap<(bool, usize), LessSafeKey>,
    heard: BTreeMap<NodeId, SenderSession>,
}

/// A sender's key that this receiver sees for the first time, and the cluster key from which it is
/// derived.
type NewKey = (LessSafeKey, ClusterKey);

#[derive(Debug)]
struct SenderSession {
    run: u64,
    key: LessSafeKey,
    /// The newest cluster key that the sender has used.
    master: ClusterKey,
    window: ReplayWindow,
    /// The newest protocol version that the sender supports.
    newest: u8,
    /// The last 8 bytes of the authentication tag of each recently accepted datagram.
    recent: VecDeque<u64>,
}

/// The cluster key and the counter of a member's newest datagram.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HeardKey {
    pub(crate) key: ClusterKey,
    counter: u64,
}

/// A datagram that was sealed with a member's key. It may still be a replay or come from a clone.
struct AuthenticDatagram {
    header: DatagramHeader,
    content: Vec<u8>,
    key: Option<NewKey>,
    tag: u64,
}

impl Sealer {
    /// Creates the sealer for a run. `run` should be greater than the number of every earlier run
    /// of this member, because receivers otherwise reject its datagrams.
    pub fn new(identity: MemberIdentity, run: u64) -> Self {
        Self::speaking(OURS, identity, run)
    }

    /// Like [`new`](Self::new), but for a release that supports the protocol versions `ours`.
    pub fn speaking(ours: VersionRange, identity: MemberIdentity, run: u64) -> Self {
        let (own_keys, heard, misunderstood) = Default::default();
        let counter = first_counter();
        Self { identity, ours, run, counter, to_witness: 0, misunderstood, own_keys, heard }
    }

    /// Continues with the members of a new layout, and forgets the keys of machines that have left.
    pub(crate) fn switch_layout(&mut self, cluster: &ClusterConfig) {
        let identity = self.identity.clone().with_arrivals(cluster);
        let before = std::mem::replace(&mut self.identity, identity).arrivals;
        self.heard.retain(|member, _| before.get(member) == self.identity.arrivals.get(member));
    }

    /// Continues with the keys of a bundle that was installed while this member runs.
    pub(crate) fn switch_keys(&mut self, installed: MemberIdentity) {
        let arrivals = std::mem::take(&mut self.identity.arrivals);
        self.identity = MemberIdentity { arrivals, ..installed };
        self.own_keys.clear();
    }

    /// Returns the last sign of life of the witness, if it has been heard in this run.
    pub(crate) fn witness_heard(&self) -> Option<HeardKey> {
        let session = self.heard.get(&NodeId::WITNESS)?;
        Some(HeardKey { key: session.master.clone(), counter: session.window.highest() })
    }

    pub(crate) const fn run(&self) -> u64 {
        self.run
    }

    /// Switches to a run number greater than `above`, and therefore to new keys.
    fn renumber(&mut self, above: u64) {
        self.run = self.run.max(above).saturating_add(1);
        self.counter = first_counter();
        self.own_keys.clear();
    }

    /// Returns the protocol version to use with `to`: the newest version that both ends are known
    /// to support.
    fn version_for(&self, to: NodeId) -> u8 {
        let newest = self.heard.get(&to).map_or(self.ours.oldest, |heard| heard.newest);
        let theirs = VersionRange { oldest: self.ours.oldest.min(newest), newest };
        // If there is no common version, the receiver rejects this datagram and reports why.
        negotiate(self.ours, theirs).unwrap_or(self.ours.oldest)
    }

    pub fn identity(&self) -> &MemberIdentity {
        &self.identity
    }

    /// Seals `message` into a datagram for `to`.
    ///
    /// # Errors
    /// The message is too large for a datagram.
    pub fn seal(&mut self, to: NodeId, message: &Message) -> Result<Vec<u8>, MessageTooLarge> {
        self.seal_as(self.version_for(to), to, message)
    }

    /// Seals for a machine that will succeed `to`, and that may run an older release than `to`.
    pub(crate) fn seal_for_successor(
        &mut self,
        to: NodeId,
        message: &Message,
    ) -> Result<Vec<u8>, MessageTooLarge> {
        self.seal_as(self.ours.oldest, to, message)
    }

    fn seal_as(
        &mut self,
        version: u8,
        to: NodeId,
        message: &Message,
    ) -> Result<Vec<u8>, MessageTooLarge> {
        let content = frame::encode(version, message)?;
        self.counter += 1;
        let from = self.identity.node;
        let header = DatagramHeader {
            version,
            newest: self.ours.newest,
            ..DatagramHeader::new(self.identity.cluster, from, to, self.run, self.counter)
        };
        let tried = self.tries_new_key(to);
        let usable = self.keys_with(to).take(if tried { 1 } else { usize::MAX });
        let (age, master) = usable.enumerate().last().expect("a witness never writes to a witness");
        let master = master.clone();
        let key = self
            .own_keys
            .entry((to == NodeId::WITNESS, age))
            .or_insert_with(|| self.identity.run_key(&master, from, self.run));
        let clear = header.encode();
        let mut datagram = Vec::with_capacity(HEADER_BYTES + content.len() + 16);
        datagram.extend_from_slice(&clear);
        let mut sealed = content;
        key.seal_in_place_append_tag(nonce(self.counter), Aad::from(clear), &mut sealed)
            .expect("a datagram is far below the cipher's limit");
        datagram.extend_from_slice(&sealed);
        Ok(datagram)
    }

    /// Counts a datagram for `to`, and returns whether it is to be sealed with the newest key.
    fn tries_new_key(&mut self, to: NodeId) -> bool {
        // The witness only replies, so it would never use the new key first. Two nodes may have no
        // old key in common, for example if they have finished different renewals.
        let is_witness = to == NodeId::WITNESS;
        let count =
            if is_witness { Some(&mut self.to_witness) } else { self.misunderstood.get_mut(&to) };
        count.is_some_and(|count| {
            *count += 1;
            count.is_multiple_of(NEW_KEY_TRIED_EVERY)
        })
    }

    /// Opens a datagram and returns its sender and message. Never panics, whatever the input.
    ///
    /// # Errors
    /// The datagram is rejected.
    pub fn open(&mut self, datagram: &[u8]) -> Result<(NodeId, Message), Rejected> {
        let datagram = self.authenticate(datagram)?;
        self.accept(datagram)
    }

    fn authenticate(&mut self, datagram: &[u8]) -> Result<AuthenticDatagram, Rejected> {
        let (header, sealed) = DatagramHeader::split_by(self.ours, datagram)?;
        if header.cluster != self.identity.cluster {
            return Err(Rejected::OtherCluster);
        }
        let me = self.identity.node;
        if header.to != me || header.from == me {
            return Err(Rejected::Misaddressed);
        }
        let clear = &datagram[..HEADER_BYTES];
        let (content, key) = self.unseal(&header, clear, sealed).inspect_err(|_| {
            if usize::from(header.from.0) < NODES_MAX {
                self.misunderstood.entry(header.from).or_default();
            }
        })?;
        let tag = sealed.last_chunk().map_or(0, |end| u64::from_be_bytes(*end));
        Ok(AuthenticDatagram { header, content, key, tag })
    }

    fn accept(&mut self, datagram: AuthenticDatagram) -> Result<(NodeId, Message), Rejected> {
        let AuthenticDatagram { header, content, key, tag } = datagram;
        self.note(&header, key)?;
        self.misunderstood.remove(&header.from);
        if let Some(heard) = self.heard.get_mut(&header.from) {
            heard.recent.truncate(RECENT_MAX - 1);
            heard.recent.push_front(tag);
        }
        Ok((header.from, frame::decode(header.version, &content)?))
    }

    /// Decrypts a message. Also returns the key that decrypted it, unless that key was already
    /// known for this run of the sender.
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
        let known = self.heard.get(&header.from).filter(|heard| heard.run == header.run);
        let opened = self.keys_with(header.from).find_map(|master| {
            if let Some(known) = known.filter(|known| known.master == *master) {
                return Some((open(&known.key)?, None));
            }
            let key = self.identity.run_key(master, header.from, header.run);
            Some((open(&key)?, Some((key, master.clone()))))
        });
        opened.ok_or(Rejected::Seal)
    }

    /// Returns the cluster keys that are valid for traffic with `member`, newest first. A key that
    /// is older than one that the member has used is no longer valid.
    fn keys_with(&self, member: NodeId) -> impl Iterator<Item = &ClusterKey> {
        let (used, mut is_past) = (self.heard.get(&member).map(|heard| &heard.master), false);
        let keys = self.identity.valid().filter_map(move |it| it.key_between(it.node, member));
        keys.take_while(move |key| !std::mem::replace(&mut is_past, Some(*key) == used))
    }

    /// Returns the sender that a datagram's header names. Returns `None` if the datagram is
    /// addressed to another member or cluster. The result is not authenticated.
    pub fn claimed_sender(&self, datagram: &[u8]) -> Option<NodeId> {
        let (header, _) = DatagramHeader::split_by(self.ours, datagram).ok()?;
        let ours = header.cluster == self.identity.cluster && header.to == self.identity.node;
        ours.then_some(header.from)
    }

    /// Records the counter of an authenticated datagram, or rejects the datagram as a replay or as
    /// part of an earlier run. `key` is the key that decrypted the datagram, if that key is new.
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
            if let Some(new) = key {
                (heard.key, heard.master) = new;
            }
            return Ok(());
        }
        let (key, master) = key.expect("the key of a new run is new");
        let (window, newest) = (ReplayWindow::starting_at(header.counter), header.newest);
        let recent = VecDeque::new();
        let heard = SenderSession { run: header.run, key, master, window, newest, recent };
        self.heard.insert(header.from, heard);
        Ok(())
    }
}

/// Draws the random counter with which a run begins. A restored or cloned machine may reuse a run
/// number, and therefore a key. Because the counter starts at a random value, the nonces still do
/// not repeat.
fn first_counter() -> u64 {
    u64::from_be_bytes(random().expect("the system has random numbers")) >> 1
}

fn run_key(master: &ClusterKey, from: NodeId, run: u64, arrival: Option<u64>) -> LessSafeKey {
    let mut material = Vec::with_capacity(KEY_BYTES + 10);
    material.extend_from_slice(master.expose());
    material.extend_from_slice(&from.0.to_be_bytes());
    material.extend_from_slice(&run.to_be_bytes());
    material.extend(arrival.into_iter().flat_map(u64::to_be_bytes));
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
