//! The event loop of the witness, the third machine that decides which node of a mirror may run the
//! application. It serves any number of clusters on one UDP port. The decisions are made by the
//! core's [`Witness`] state machine, and are stored in durable records.
//!
//! Each datagram carries its cluster id in clear text, and is decrypted only with that cluster's
//! key. The reply goes to the address from which the request came. The state machine releases a
//! reply only after the corresponding record is durable.

pub mod disk;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr, UdpSocket},
    rc::Rc,
};

use havre_core::{
    config::{cluster::ClusterConfig, layout::ClusterLayout},
    effect::WitnessRecord,
    ids::{ClusterId, LinkId, ModuleId, NodeId, OpId},
    machine::{Machine, Out, earliest},
    quorum::witness::{Witness, WitnessAction, WitnessInput},
    reconfiguration::ChangeWitness,
    time::Instant,
    wire::{frame::DatagramHeader, message::Message, reconfiguration::ReconfigurationMessage},
};
use tokio::task::JoinSet;
use tracing::{debug, trace, warn};

use crate::{
    network::seal::{
        MemberIdentity, Rejected, Sealer,
        gate::{GateOutcome, MemberDirectory, RunGate},
        notice,
    },
    network::transport::udp::literal,
    node::{
        agent::Rejections,
        net::{Datagram, Net},
    },
};

pub type WitnessKey = (ClusterId, ModuleId);

/// The maximum number of datagrams that are handled in one wake-up before the deadline is checked.
const TAKEN_PER_WAKING_MAX: usize = 4096;

/// The maximum number of modules served for one cluster. The limit keeps one cluster from filling
/// the disk of a witness that other clusters share.
pub(crate) const MODULES_MAX: usize = 1024;

/// The witness's interface to the operating system.
#[expect(async_fn_in_trait, reason = "the witness is single-threaded: futures need not be Send")]
pub trait WitnessOs: 'static {
    /// Returns the time since this machine booted, including any time spent suspended.
    fn now(&self) -> Instant;

    /// Sleeps until `deadline` or slightly later. Returning early is harmless.
    async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep(deadline.since(self.now())).await;
    }

    /// Reads all records. Called once.
    ///
    /// # Errors
    /// The records cannot be read. The message gives the cause and the remedy. The witness then
    /// does not start, because it would have forgotten the leases that it granted.
    async fn load(&self) -> anyhow::Result<BTreeMap<WitnessKey, WitnessRecord>>;

    /// Writes a record durably. Returns whether the write succeeded.
    async fn persist(&self, key: WitnessKey, record: WitnessRecord) -> bool;

    /// Returns the layout of a cluster, or `None` if this witness takes no part in membership
    /// changes.
    fn layout(&self, _cluster: ClusterId) -> Option<ClusterConfig> {
        None
    }

    /// Replaces the layout of a cluster durably. After a failure, the old layout stays.
    async fn store_layout(&self, _cluster: ClusterId, _layout: ClusterLayout) {}

    /// Waits until new keys are installed for a cluster. The future may be dropped at any time.
    async fn next_keys(&self) -> MemberIdentity {
        std::future::pending().await
    }

    /// Returns whether the last write succeeded.
    fn can_record(&self) -> bool {
        true
    }

    /// Returns whether the cluster's `cluster.xml` assigns this address to the node. Must not
    /// block.
    fn is_configured(&self, _cluster: ClusterId, _node: NodeId, _address: IpAddr) -> bool {
        false
    }

    /// Returns the name that messages use for a node.
    fn name_of(&self, _cluster: ClusterId, node: NodeId) -> String {
        node.to_string()
    }
}

/// Looks up the nodes of one served cluster.
struct ServedNodes<'a, O>(&'a O, ClusterId);

impl<O: WitnessOs> MemberDirectory for ServedNodes<'_, O> {
    fn is_configured(&self, node: NodeId, address: IpAddr) -> bool {
        self.0.is_configured(self.1, node, address)
    }

    fn name_of(&self, node: NodeId) -> String {
        self.0.name_of(self.1, node)
    }
}

struct WitnessProcess<N, O> {
    machine: Witness<WitnessKey>,
    net: N,
    os: Rc<O>,
    clusters: BTreeMap<ClusterId, (Sealer, RunGate)>,
    /// The modules for which each cluster has sent requests.
    modules: BTreeMap<ClusterId, BTreeSet<ModuleId>>,
    /// The link and source address of each node's last datagram.
    addresses: BTreeMap<(ClusterId, NodeId), (LinkId, SocketAddr)>,
    changes: BTreeMap<ClusterId, ChangeWitness>,
    records: JoinSet<(OpId, bool)>,
    /// The write of a new layout, which yields the cluster. Only one runs at a time.
    layouts: JoinSet<ClusterId>,
    out: Out<WitnessAction<WitnessKey>>,
    rejections: Rejections,
}

/// Runs the witness for the given clusters until the future is dropped. Must run inside a
/// `tokio::task::LocalSet`.
///
/// # Errors
/// The durable records cannot be read.
pub async fn run<N: Net, O: WitnessOs>(
    net: N,
    os: Rc<O>,
    clusters: impl IntoIterator<Item = Sealer>,
) -> anyhow::Result<()> {
    let saved = os.load().await?;
    let mut modules: BTreeMap<ClusterId, BTreeSet<ModuleId>> = BTreeMap::new();
    for (cluster, module) in saved.keys() {
        modules.entry(*cluster).or_default().insert(*module);
    }
    let entry = |sealer: Sealer| (sealer.identity().cluster, (sealer, RunGate::default()));
    let clusters = clusters.into_iter().map(entry);
    let mut process = WitnessProcess {
        machine: Witness::new(os.now(), saved),
        net,
        os,
        clusters: clusters.collect(),
        modules,
        addresses: BTreeMap::new(),
        changes: BTreeMap::new(),
        records: JoinSet::new(),
        layouts: JoinSet::new(),
        out: Out::new(),
        rejections: Rejections::default(),
    };
    loop {
        process.turn().await;
    }
}

enum WitnessWakeup {
    Recorded(OpId, bool),
    LayoutStored(ClusterId),
    KeysInstalled(MemberIdentity),
    Datagram(Datagram),
    Time,
}

impl<N: Net, O: WitnessOs> WitnessProcess<N, O> {
    async fn turn(&mut self) {
        let woken = self.wait().await;
        let now = self.os.now();
        match woken {
            WitnessWakeup::Recorded(op, ok) => self.step(now, WitnessInput::Persisted { op, ok }),
            WitnessWakeup::Datagram(datagram) => self.received(now, &datagram),
            WitnessWakeup::LayoutStored(cluster) => {
                if let (Some((sealer, _)), Some(layout)) =
                    (self.clusters.get_mut(&cluster), self.os.layout(cluster))
                {
                    sealer.switch_layout(&layout);
                }
            }
            WitnessWakeup::KeysInstalled(identity) => {
                if let Some((sealer, _)) = self.clusters.get_mut(&identity.cluster) {
                    sealer.switch_keys(identity);
                }
            }
            WitnessWakeup::Time => {}
        }
        let mut now = now;
        for _ in 0..TAKEN_PER_WAKING_MAX {
            let Some(datagram) = self.net.try_receive() else { break };
            // Read the clock again, because the datagram may have arrived after `now`. A lease must
            // not be counted from before its renewal arrived.
            now = self.os.now();
            self.received(now, &datagram);
        }
        if self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            self.machine.handle_timeout(now, &mut self.out);
            self.perform();
        }
        if let Some(report) = self.rejections.report(now) {
            warn!("{report}");
        }
    }

    async fn wait(&mut self) -> WitnessWakeup {
        let deadline = earliest(self.machine.deadline(), self.rejections.deadline());
        let os = &self.os;
        tokio::select! {
            biased;
            Some(ended) = self.records.join_next() => match ended {
                Ok((op, ok)) => WitnessWakeup::Recorded(op, ok),
                Err(error) => match error.try_into_panic() {
                    Ok(panic) => std::panic::resume_unwind(panic),
                    Err(_) => WitnessWakeup::Time,
                },
            },
            Some(Ok(cluster)) = self.layouts.join_next() => WitnessWakeup::LayoutStored(cluster),
            identity = os.next_keys() => WitnessWakeup::KeysInstalled(identity),
            datagram = self.net.receive() => WitnessWakeup::Datagram(datagram),
            () = os.sleep_until(deadline.unwrap_or(Instant::FAR_FUTURE)), if deadline.is_some() => {
                WitnessWakeup::Time
            }
        }
    }

    fn received(&mut self, now: Instant, datagram: &Datagram) {
        match self.open(now, datagram) {
            Ok(None) => {}
            Ok(Some((cluster, from, message))) => {
                self.addresses.insert((cluster, from), (datagram.link, datagram.from));
                let (module, request) = match message {
                    Message::Witness { module, request } => (module, request),
                    Message::Reconfiguration(message) => {
                        return self.reconfigure(cluster, from, message);
                    }
                    _ => return,
                };
                self.changes.entry(cluster).or_default().note_lease_request(now);
                // Secondaries send `TEST` to learn whether the witness could grant a failover.
                // Without a working disk it could not, so it does not reply. It still renews a
                // primary's lease.
                if request.verb.is_test() && !self.os.can_record() {
                    return;
                }
                let modules = self.modules.entry(cluster).or_default();
                if modules.len() >= MODULES_MAX && !modules.contains(&module) {
                    let reason = Rejected::TooManyModules;
                    return self.rejections.count(now, reason, datagram.from);
                }
                modules.insert(module);
                trace!(%cluster, %from, %module, ?request, "asked");
                self.step(now, WitnessInput::Asked { key: (cluster, module), from, request });
            }
            Err(reason) => {
                debug!(from = %datagram.from, %reason, "datagram refused");
                self.rejections.count(now, reason, datagram.from);
            }
        }
    }

    fn reconfigure(&mut self, cluster: ClusterId, from: NodeId, message: ReconfigurationMessage) {
        // The node repeats its message, so it can be dropped while a layout is being stored.
        let Some(current) = self.os.layout(cluster).filter(|_| self.layouts.is_empty()) else {
            return;
        };
        let has_address = |address: &str| Some(UdpSocket::bind((literal(address)?, 0)).is_ok());
        let changes = self.changes.entry(cluster).or_default();
        let (replies, layout) = changes.reply(self.os.now(), &current, from, message, has_address);
        for reply in replies {
            self.send(cluster, from, &Message::Reconfiguration(reply));
        }
        if let Some(layout) = layout {
            let os = Rc::clone(&self.os);
            self.layouts.spawn_local(async move {
                os.store_layout(cluster, layout).await;
                cluster
            });
        }
    }

    /// Passes a datagram through its cluster's gate. Returns the message, or `None` if the gate has
    /// handled the datagram itself.
    fn open(
        &mut self,
        now: Instant,
        datagram: &Datagram,
    ) -> Result<Option<(ClusterId, NodeId, Message)>, Rejected> {
        let cluster = match notice::cluster_of(&datagram.bytes) {
            Some(cluster) => cluster,
            None => DatagramHeader::split(&datagram.bytes)?.0.cluster,
        };
        let (sealer, gate) = self.clusters.get_mut(&cluster).ok_or(Rejected::UnknownCluster)?;
        let nodes = ServedNodes(&*self.os, cluster);
        let outcome = gate.receive(now, sealer, &self.net, &nodes, datagram)?;
        gate.take_reports().iter().for_each(|report| warn!(%cluster, "{report}"));
        Ok(match outcome {
            GateOutcome::Message { from, message, .. } => Some((cluster, from, message)),
            // If the witness was restored from a snapshot, the gate has already started a new run.
            // Nothing more is needed, because the witness has no sequence numbers apart from the
            // encryption counters.
            _ => None,
        })
    }

    fn step(&mut self, now: Instant, input: WitnessInput<WitnessKey>) {
        self.machine.handle(now, input, &mut self.out);
        self.perform();
    }

    fn perform(&mut self) {
        let actions: Vec<WitnessAction<WitnessKey>> = self.out.drain().collect();
        for action in actions {
            match action {
                WitnessAction::Persist { op, key, record } => {
                    let os = Rc::clone(&self.os);
                    self.records.spawn_local(async move { (op, os.persist(key, record).await) });
                }
                WitnessAction::Reply { key: (cluster, module), to, reply } => {
                    self.send(cluster, to, &Message::WitnessReply { module, reply });
                }
            }
        }
    }

    fn send(&mut self, cluster: ClusterId, to: NodeId, message: &Message) {
        let Some((link, address)) = self.addresses.get(&(cluster, to)).copied() else { return };
        let Some((sealer, _)) = self.clusters.get_mut(&cluster) else { return };
        match sealer.seal(to, message) {
            Ok(bytes) => self.net.send(link, address, &bytes),
            Err(error) => warn!(%cluster, %to, %error, "cannot send the reply"),
        }
    }
}

#[cfg(test)]
mod tests;
