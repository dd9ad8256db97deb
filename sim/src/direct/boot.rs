//! Starts, stops, pauses and resumes the machines and daemons of the direct engine, and builds the
//! configuration with which a daemon starts.

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::LazyLock, time::Duration};

use havre_core::{
    config::{
        cluster::{ClusterConfig, Lan, LanNode, LinkTiming, WitnessAddress},
        module::{
            self, DefaultPrimary, HeartConfig, HeartbeatConfig, ModuleConfig, QuorumPolicy,
            RfsConfig, ServiceConfig,
        },
    },
    effect::{NodeInput, SavedState},
    ids::{Incarnation, ModuleId, NodeId},
    machine::Out,
    module::ModuleSetup,
    node::{DaemonOrigin, Node, NodeConfig},
    quorum::witness::Witness,
    replication::source::CHECKPOINT_PERIOD,
    rng::Rng,
    time::Instant,
};

use crate::{
    chance::{Chance, DrawPurpose},
    direct::{
        DirectEngine, MODULE,
        clock::Clock,
        event::SimulatedEvent,
        hosted::HostChange,
        machine::{Daemon, NodeDaemon, SimulatedMachine, WitnessDaemon, node_of},
        node::{checks_name, record_name},
        os::ApplicationState,
        store::RecordQueue,
        witness::witness_file,
    },
    fact::Fact,
    net::HostId,
    pending::NumberedOperations,
    plan::{ClusterSetup, FarmSetup, FurtherModule, Policy, PreferredHost, RunPlan},
    volume::{SimVolume, VolumeConfig},
};

/// How long a replication source collects dirty regions before it clears them. The period is
/// shorter than in production, so that even a short run clears dirty regions many times.
const CHECKPOINT: Duration = Duration::from_secs(1);
pub(super) const MODULE_NAME: &str = "ledger";
/// The minimum and maximum time that a machine takes to boot, in microseconds.
const BOOT_US: (u64, u64) = (300_000, 2_000_000);

impl DirectEngine<'_> {
    /// Starts the daemon of a machine, unless the daemon is already running.
    pub(super) fn daemon_starts(&mut self, host: HostId) {
        let (now, seed) = (self.now, self.seed);
        let machine = &mut self.machines[host.index()];
        if !machine.powered
            || self.roster.id_of(host).is_none()
            || !matches!(machine.daemon, Daemon::Off)
        {
            return;
        }
        if machine.paused {
            machine.starts_on_resume = true;
            return;
        }
        machine.run += 1;
        machine.may_run_outsider_config = machine.is_outsider;
        machine.configurations_read += 1;
        machine.disk.settle_records();
        machine.inbox.clear();
        let local = machine.clock.local(now);
        let run = u64::from(machine.run);
        let secret = Chance::new(seed, DrawPurpose::Node, u64::from(host.0)).bits(run);
        self.fact(Fact::Started(host));
        if self.hosting.is_some() {
            return self.hosted_starts(host, secret);
        }
        let restraint = self.load_layout(host);
        let changed = self.apply_layout(host);
        let machine = &mut self.machines[host.index()];
        if self.roster.is_witness(host) {
            return start_witness(&self.plan.setup, machine, local);
        }
        let (config, volume) = daemon_config(self.plan, host, machine.is_outsider);
        let mut volume = SimVolume::new(volume, Rng::new(secret ^ 1));
        if machine.os.distrusts_cache {
            volume.distrust_cache();
        }
        let origin = std::mem::replace(&mut machine.os.daemon_origin, DaemonOrigin::Restart);
        let node = Node::new(changed.unwrap_or(config), Rng::new(secret));
        machine.daemon = Daemon::Node(Box::new(NodeDaemon {
            node: node.restrained(restraint).after(origin),
            out: Out::new(),
            volume,
            volume_out: Out::new(),
            volume_io: NumberedOperations::default(),
            store: RecordQueue::default(),
            held: Vec::new(),
            unsaved: Vec::new(),
            wake: None,
            volume_wake: None,
            requests: 0,
            serving: None,
            blocked: Vec::new(),
            stream: None,
            connecting: None,
            attempts: 0,
        }));
        let saved = saved_state(&self.plan.setup, machine);
        let incarnation = Incarnation(secret | 1);
        self.renew_signature(host);
        self.node_input(host, NodeInput::Booted { incarnation, saved });
    }

    /// Kills the daemon. The kernel, its page cache and the application keep running. Returns
    /// `false` if the daemon was not running.
    pub(super) fn crash(&mut self, host: HostId) -> bool {
        if !self.daemon_runs(host) {
            return false;
        }
        let machine = &mut self.machines[host.index()];
        machine.run += 1;
        machine.inbox.clear();
        machine.os.distrusts_cache = match &machine.daemon {
            Daemon::Node(node) => node.volume.distrusts_cache(),
            Daemon::Hosted(hosted) => hosted.port.distrusts_cache.get(),
            _ => false,
        };
        machine.daemon = Daemon::Off;
        machine.disk.process_crash();
        self.fact(Fact::Crashed(host));
        if !self.roster.is_witness(host) {
            self.os_loses_daemon(host);
        }
        self.hosted_changes(host, HostChange::Dies);
        // The kernel closes the daemon's connections, and their peers see the close.
        for stream in self.streams.of(host) {
            self.close_stream(host, stream, true);
        }
        true
    }

    pub(super) fn power_fails(&mut self, host: HostId) -> bool {
        let machine = &mut self.machines[host.index()];
        if !machine.powered {
            return false;
        }
        machine.run += 1;
        machine.powered = false;
        machine.paused = false;
        machine.starts_on_resume = false;
        machine.inbox.clear();
        machine.daemon = Daemon::Off;
        machine.os = super::os::SimulatedSystem {
            faults_hit: machine.os.faults_hit,
            address_sets: machine.os.address_sets,
            app_lives: machine.os.app_lives + 1,
            ..Default::default()
        };
        let cut = machine.disk.power_cut();
        self.hosted_changes(host, HostChange::PowerFails);
        self.streams.power_lost(host);
        for stream in self.streams.of(host) {
            self.close_stream(host, stream, false);
        }
        self.fact(Fact::PoweredOff(host, cut));
        true
    }

    /// Restores the power, so that the machine boots and starts its daemon. Returns `false` if the
    /// machine was already powered, or is dead for good.
    pub(super) fn power_returns(&mut self, host: HostId) -> bool {
        let machine = &mut self.machines[host.index()];
        if machine.powered || self.roster.is_dead(host) {
            return false;
        }
        machine.powered = true;
        self.streams.power_restored(host);
        let machine = &mut self.machines[host.index()];
        let ppm = self.plan.setup.drift_of(host);
        let (low, high) = BOOT_US;
        let lasts = machine.draw(low, high);
        // The clock counts from boot.
        machine.clock = Clock::new(self.now, 0, ppm);
        self.at(self.now.plus_micros(lasts), SimulatedEvent::DaemonStarts(host));
        true
    }

    /// Freezes a machine. Returns the ID of this pause for [`Self::resume`], or `None` if the
    /// machine is not running.
    pub(super) fn pause(&mut self, host: HostId) -> Option<u32> {
        let machine = &mut self.machines[host.index()];
        if !machine.is_live() {
            return None;
        }
        machine.paused = true;
        machine.pauses += 1;
        let pause = machine.pauses;
        self.fact(Fact::Paused(host));
        Some(pause)
    }

    /// Resumes a paused machine. If `pause` is given, it must be the ID of the current pause. An
    /// older ID is ignored, because a `resume` step has already ended that pause.
    pub(super) fn resume(&mut self, host: HostId, pause: Option<u32>) {
        let machine = &mut self.machines[host.index()];
        if !machine.paused || pause.is_some_and(|pause| machine.pauses != pause) {
            return;
        }
        machine.paused = false;
        // After a pause, a real process may see either its timers or its queued inputs first.
        if machine.draw(0, 1) == 0 {
            machine
                .inbox
                .make_contiguous()
                .sort_by_key(|work| !matches!(work, super::event::MachineInput::Wake));
        }
        let starts = std::mem::take(&mut machine.starts_on_resume);
        self.fact(Fact::Resumed(host));
        if starts {
            self.at(self.now.plus_micros(20), SimulatedEvent::DaemonStarts(host));
        }
        self.turn_later(host);
    }
}

/// Builds the configuration of a node and of its data path.
///
/// If `is_outsider` is set, this node gets a module configuration that differs from that of the
/// other nodes.
pub(super) fn daemon_config(
    plan: &RunPlan,
    host: HostId,
    is_outsider: bool,
) -> (NodeConfig, VolumeConfig) {
    let setup = &plan.setup;
    let mut config = match &setup.farm {
        Some(farm) if is_outsider => {
            // Give the outsider different powers (load weights), so that it computes different
            // shares of the clients. If it applied those shares, it would take clients from other
            // nodes.
            let powers = (1..=u32::from(farm.nodes)).collect();
            super::farm::node_config(setup, &FarmSetup { powers, ..farm.clone() }, host)
        }
        Some(farm) => super::farm::node_config(setup, farm, host),
        None => node_config(setup, host),
    };
    for module in config.modules.values_mut() {
        module.signature += u64::from(is_outsider);
    }
    // A simulated node has a data path even if its module replicates nothing.
    let rfs = module_config(setup).rfs.unwrap_or_default();
    let volume = VolumeConfig {
        module: MODULE,
        signature: config.modules[&MODULE].signature,
        rfs,
        regions: setup.load.blocks.div_ceil(setup.load.region_blocks),
        region_blocks: setup.load.region_blocks,
        checkpoint_period: if setup.product_limits { CHECKPOINT_PERIOD } else { CHECKPOINT },
        labels: plan.replaces_data(),
    };
    (config, volume)
}

fn modules(setup: &ClusterSetup) -> impl Iterator<Item = ModuleId> {
    [MODULE].into_iter().chain(setup.further_modules().map(FurtherModule::id))
}

fn start_witness(setup: &ClusterSetup, machine: &mut SimulatedMachine, local: Instant) {
    let saved = |module| {
        let bytes = machine.disk.peek_file(&witness_file(module))?;
        Some((module, serde_json::from_slice(bytes).ok()?))
    };
    let saved: BTreeMap<_, _> = modules(setup).filter_map(saved).collect();
    machine.daemon = Daemon::Witness(Box::new(WitnessDaemon {
        witness: Witness::new(local, saved),
        out: Out::new(),
        store: RecordQueue::default(),
        wake: None,
    }));
}

/// Reads the state that a starting daemon finds on its machine. This is the saved records and, if
/// the application is still running, its watchdog deadline.
pub(super) fn saved_state(setup: &ClusterSetup, machine: &SimulatedMachine) -> SavedState {
    let mut saved = SavedState::default();
    for module in modules(setup) {
        if let Some(bytes) = machine.disk.peek_file(&record_name(module))
            && let Ok(record) = serde_json::from_slice(bytes)
        {
            saved.modules.insert(module, record);
        }
        if let Some(bytes) = machine.disk.peek_file(&checks_name(module))
            && let Ok(record) = serde_json::from_slice(bytes)
        {
            saved.checks.insert(module, record);
        }
        let deadline = machine.os.further.get(&module).and_then(|it| it.deadline());
        saved.running.extend(deadline.map(|until| (module, until)));
    }
    // Report the deadline even if only the virtual IP is left. A real daemon cannot tell whether
    // the application still runs, because it sees only the mounts and the watchdog deadline.
    if (machine.os.app != ApplicationState::Stopped || machine.os.address)
        && let Some(until) = machine.os.watchdog
    {
        saved.running.insert(MODULE, until);
    }
    saved
}

/// The base `userconfig.xml` of the simulated module. It is parsed like a real file, so omitted
/// attributes get their default values. This also covers attributes that are added to Havre later.
const MODULE_TEXT: &str = r#"<safe><service mode="mirror" boot="auto">
<heart><heartbeat name="net0"/></heart>
<vip><interface_list><interface check="off"><real_interface>
<virtual_addr addr="10.0.0.100" netmask="255.255.255.0" check="off"/>
</real_interface></interface></interface_list></vip>
<rfs acl="on"><replicated dir="/data"/></rfs><user/></service></safe>"#;

static MODULE_BASE: LazyLock<ModuleConfig> = LazyLock::new(|| {
    let cluster = cluster_config(&ClusterSetup::default());
    let parsed = module::parse(Path::new("simulated"), MODULE_TEXT, &cluster, &BTreeMap::new());
    parsed.expect("the module is correct").value
});

fn cluster_config(setup: &ClusterSetup) -> ClusterConfig {
    let nets = setup.nets.clamp(1, 2);
    let lans = (0..nets)
        .map(|net| Lan {
            name: format!("net{net}"),
            command: false,
            nodes: HostId::DATA
                .iter()
                .map(|data| LanNode {
                    node: node_of(*data),
                    addr: format!("10.0.{net}.{}", data.0 + 1),
                    local_addr: None,
                })
                .collect(),
        })
        .collect();
    ClusterConfig {
        port: 4800,
        nodes: vec!["a".into(), "b".into()],
        lans,
        witness: (setup.policy == Policy::Lease)
            .then(|| WitnessAddress { addr: "10.0.0.3".into(), port: 4799 }),
        history: Default::default(),
    }
}

fn node_config(setup: &ClusterSetup, host: HostId) -> NodeConfig {
    let cluster = cluster_config(setup);
    let module =
        ModuleSetup { name: MODULE_NAME.into(), signature: 0x1ed6e7, config: module_config(setup) };
    let modules = [(MODULE, module)].into_iter().chain(super::further::setups(setup)).collect();
    NodeConfig { cluster, node: node_of(host), modules }
}

pub(super) fn module_config(setup: &ClusterSetup) -> ModuleConfig {
    let timing = LinkTiming { pulse: setup.pulse, timeout: setup.timeout };
    let heartbeat = |net: u8| HeartbeatConfig {
        name: format!("net{net}"),
        ident: if net == 0 { "flow".into() } else { format!("net{net}") },
        timing,
    };
    let mut config = MODULE_BASE.clone();
    config.heart =
        HeartConfig { timing, heartbeats: (0..setup.nets.clamp(1, 2)).map(heartbeat).collect() };
    config.checks = setup.checks.clone();
    if let Some(rfs) = &mut config.rfs {
        rfs.contract = setup.contract;
    }
    if let (Some(rfs), Some(user), false) =
        (&mut config.rfs, &mut config.user, setup.product_limits)
    {
        // Use short timeouts, so that they can expire within a short run.
        (rfs.lock_timeout, rfs.send_timeout) = (Duration::from_secs(20), Duration::from_secs(10));
        user.nice_stop_timeout = Duration::from_secs(5);
        user.force_stop_timeout = Duration::from_secs(5);
    }
    config.quorum = match setup.policy {
        Policy::None => QuorumPolicy::None,
        Policy::Ping => QuorumPolicy::Ping(vec![IpAddr::from([10, 0, 0, 254])]),
        Policy::Lease => QuorumPolicy::Lease,
    };
    let service = &mut config.service;
    service.failover = setup.failover;
    service.default_primary = match setup.preferred {
        PreferredHost::Alone => DefaultPrimary::Alone,
        PreferredHost::Node(host) => DefaultPrimary::Node(NodeId(u16::from(host.0))),
        PreferredHost::Last => DefaultPrimary::Last,
    };
    setup.restart_limit.apply_to(service);
    config.rfs.take_if(|_| !setup.replicated);
    if let Some(site) = &setup.site {
        adopt_settings(&mut config, &site.config);
    }
    config
}

/// Gives the simulated module the settings of a real one, apart from its names and addresses.
fn adopt_settings(config: &mut ModuleConfig, real: &ModuleConfig) {
    let default_primary = config.service.default_primary;
    config.service = ServiceConfig { default_primary, ..real.service.clone() };
    (config.user, config.disk_timeout) = (real.user.clone(), real.disk_timeout);
    config.checks = real.checks.clone();
    let directories = config.rfs.take().unwrap_or_default().directories;
    config.rfs = (real.rfs.clone()).map(|rfs| RfsConfig { directories, ..rfs });
    for (own, real) in config.heart.heartbeats.iter_mut().zip(&real.heart.heartbeats) {
        (own.ident, own.timing) = (real.ident.clone(), real.timing);
    }
}
