//! The witness process: one UDP port, any number of clusters, durable records, and the core's
//! [`Witness`] machine which decides.
//!
//! A datagram names its cluster in clear; it is opened with that cluster's key only. An answer
//! leaves after its record is durable (the machine sees to that), towards the address from which
//! the question came.

pub mod disk;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    rc::Rc,
};

use havre_core::{
    effect::WitnessRecord,
    ids::{ClusterId, LinkId, ModuleId, NodeId, OpId},
    machine::{Machine, Out, earliest},
    quorum::witness::{Witness, WitnessAction, WitnessInput},
    time::Instant,
    wire::{
        frame::DatagramHeader,
        message::{Message, WitnessVerb},
    },
};
use tokio::task::JoinSet;
use tracing::{debug, trace, warn};

use crate::{
    network::seal::{
        Rejected, Sealer,
        gate::{GateOutcome, MemberDirectory, RunGate},
        notice,
    },
    node::{
        agent::Rejections,
        net::{Datagram, Net},
    },
};

pub type WitnessKey = (ClusterId, ModuleId);

/// Datagrams taken per wake-up before the machine's deadline is checked.
const TAKEN_PER_WAKING_MAX: usize = 4096;

/// Modules of one cluster that are served, so that no member fills the disk of a witness that
/// other clusters use too.
pub(crate) const MODULES_MAX: usize = 1024;

/// What the witness asks of the operating system.
#[expect(async_fn_in_trait, reason = "the witness is single-threaded: futures need not be Send")]
pub trait WitnessOs: 'static {
    /// The present moment on this machine's boot clock, time asleep included.
    fn now(&self) -> Instant;

    /// Returns at `deadline` or a little later; early is harmless.
    async fn sleep_until(&self, deadline: Instant) {
        tokio::time::sleep(deadline.since(self.now())).await;
    }

    /// Reads every record. Called once.
    ///
    /// # Errors
    /// They cannot be read; the text says why and what to do. The witness does not start: an
    /// arbiter that forgets what it promised must not go on.
    async fn load(&self) -> anyhow::Result<BTreeMap<WitnessKey, WitnessRecord>>;

    /// Makes a record durable; returns whether that succeeded.
    async fn persist(&self, key: WitnessKey, record: WitnessRecord) -> bool;

    /// Whether the last attempt to write succeeded.
    fn can_record(&self) -> bool {
        true
    }

    /// Whether the `cluster.xml` of a cluster gives a node this address. Must return at once.
    fn is_configured(&self, _cluster: ClusterId, _node: NodeId, _address: IpAddr) -> bool {
        false
    }

    /// The name by which messages call a node.
    fn name_of(&self, _cluster: ClusterId, node: NodeId) -> String {
        node.to_string()
    }
}

/// The nodes of one cluster, as the witness knows them.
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
    /// The modules that each cluster has asked for.
    modules: BTreeMap<ClusterId, BTreeSet<ModuleId>>,
    /// Where each node was heard last.
    addresses: BTreeMap<(ClusterId, NodeId), (LinkId, SocketAddr)>,
    records: JoinSet<(OpId, bool)>,
    out: Out<WitnessAction<WitnessKey>>,
    rejections: Rejections,
}

/// Runs the witness of the given clusters until it is dropped. Must run inside a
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
        records: JoinSet::new(),
        out: Out::new(),
        rejections: Rejections::default(),
    };
    loop {
        process.turn().await;
    }
}

enum WitnessWakeup {
    Recorded(OpId, bool),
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
            WitnessWakeup::Time => {}
        }
        let mut now = now;
        for _ in 0..TAKEN_PER_WAKING_MAX {
            let Some(datagram) = self.net.try_receive() else { break };
            // Read the clock again: the datagram may have arrived after `now`, and a lease lasts
            // from the moment of its renewal.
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
                let Message::Witness { module, request } = message else { return };
                // A witness that cannot record can grant no takeover, so secondaries must find it
                // silent. A primary's renewals go on.
                if request.verb == WitnessVerb::TEST && !self.os.can_record() {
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

    /// Returns the message of a datagram; `None` if the gate has dealt with it.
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
            // A witness keeps no numbers of its own besides those of the seal, so a new run is all
            // that it needs after it was restored.
            _ => None,
        })
    }

    fn step(&mut self, now: Instant, input: WitnessInput<WitnessKey>) {
        self.machine.handle(now, input, &mut self.out);
        self.perform();
    }

    fn perform(&mut self) {
        let commands: Vec<WitnessAction<WitnessKey>> = self.out.drain().collect();
        for action in commands {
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
            Err(error) => warn!(%cluster, %to, %error, "answer not sent"),
        }
    }
}

#[cfg(test)]
mod tests;
