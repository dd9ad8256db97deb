//! The types that hold the configuration of one module (a protected application), as read from its
//! `userconfig.xml`. The parser's entry point is in `parse.rs`, and each XML element is read by a
//! file of its own.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{config::cluster::LinkTiming, ids::NodeId};

mod balance;
mod checkers;
mod failover;
mod farm;
mod heart;
mod mode;
mod neighbours;
mod parse;
mod quorum;
mod rfs;
mod service;
mod user;
mod vhost;
mod vip;

pub use balance::{
    GROUPS_MAX, GroupConfig, HostPower, RULES_MAX, RuleConfig, RuleFilter, RuleProtocol,
};
pub use checkers::{
    CHECKERS_MAX, CheckAction, CheckerClass, CheckerConfig, ChecksConfig, ErrdConfig,
    FailoverConfig, PROCS_MAX, ProcConfig, ProcessAction, StartFailure,
};
pub use farm::FarmConfig;
pub use mode::ServiceMode;
pub use neighbours::{NodeOccupancy, OtherModule};
pub(crate) use parse::tree;
pub use parse::{parse, parse_beside};
pub use vhost::{VirtualHostName, VirtualHostRole};
pub use vip::{InterfaceConfig, InterfaceKind, VirtualAddrConfig, VirtualMac};

/// The parsed contents of `userconfig.xml`, with macros expanded and defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleConfig {
    pub service: ServiceConfig,
    /// The module's nodes, sorted by ID. They are the nodes on the module's networks. A mirror has
    /// two.
    pub members: Vec<NodeId>,
    /// The `<heart>` element of a mirror. In the other modes it contains no heartbeats.
    pub heart: HeartConfig,
    /// The `<farm>` element. It is present if and only if the mode is [`ServiceMode::Farm`].
    pub farm: Option<FarmConfig>,
    /// The interfaces in `<vip>`. An `<interface>` that contains both `<real_interface>` and
    /// `<virtual_interface>` produces several entries.
    pub interfaces: Vec<InterfaceConfig>,
    /// Whether connections to a virtual IP address are reset before the address is removed. The
    /// default is on.
    pub tcp_reset: bool,
    /// The `<rfs>` element (file replication). Only a mirror can have it.
    pub rfs: Option<RfsConfig>,
    /// The `<user>` element. Without it, no script runs.
    pub user: Option<UserConfig>,
    /// The policy that decides which node may run the application when all heartbeats are lost.
    pub quorum: QuorumPolicy,
    pub checks: ChecksConfig,
    /// The names in `<vhost>`. Serialisation skips them, because the core makes no decision based
    /// on them, and because earlier releases left them out of the configuration's digests.
    #[serde(skip)]
    pub virtual_hosts: Vec<VirtualHostName>,
    /// If the primary's own disk does not respond for this long, the primary fails over
    /// (`disktimeout` of `<rfs>`). The default is 30 s.
    ///
    /// This field must stay the last one; see `signature.rs`.
    pub disk_timeout: Duration,
}

/// The default of [`ModuleConfig::disk_timeout`]. It equals the default timeout of a SCSI command
/// on Linux. It is also three times as long as a snapshot on Windows may block writes.
pub const DISK_TIMEOUT: Duration = Duration::from_secs(30);

/// The attributes of `<service>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceConfig {
    pub mode: ServiceMode,
    pub boot: BootPolicy,
    /// The delay before the module starts with the daemon. The default is 0.
    pub boot_delay: Duration,
    /// Whether a secondary takes over automatically. The default is on.
    pub failover: bool,
    /// Which node is primary after a failed node has rejoined. By default, the current primary
    /// stays primary.
    pub default_primary: DefaultPrimary,
    /// The number of failures that are repaired within one `loop_interval`. One more failure stops
    /// the module. The default is 3.
    pub maxloop: u32,
    /// The window in which `maxloop` counts failures. Zero disables the limit. The default is 24 h.
    pub loop_interval: Duration,
    /// Whether to reboot the machine instead of performing a stopstart. The default is off.
    pub automatic_reboot: bool,
    /// If `maxloop` has stopped the module, it is started again automatically after this delay. The
    /// delay doubles each time. With `None`, the default, the module stays stopped.
    pub maxloop_retry: Option<Duration>,
    /// The action when a start script fails. By default, the failure is ignored.
    pub on_start_failure: StartFailure,
}

/// The `boot` attribute: whether the module starts when the daemon starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootPolicy {
    /// Start when the daemon starts.
    On,
    /// Do not start when the daemon starts.
    Off,
    /// Start if the module was running when the daemon last stopped.
    Auto,
    /// Follow the `boot` switch that is set on the command line, which is initially off. This is
    /// the default.
    Ignore,
}

/// The `defaultprim` attribute: which node is primary when both nodes are running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultPrimary {
    /// The current primary stays primary. This is the default.
    Alone,
    /// The given node becomes primary as soon as it is in sync.
    Node(NodeId),
    /// A node that was primary before its last stop becomes primary again.
    Last,
}

/// The `<heart>` element and its `<heartbeat>` children.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartConfig {
    /// The heartbeat interval (default 700 ms) and timeout (default 30 s) for networks that do not
    /// set their own.
    pub timing: LinkTiming,
    /// The networks that carry heartbeats. A mirror has at least one.
    pub heartbeats: Vec<HeartbeatConfig>,
}

/// A `<heartbeat>` element: one network that carries heartbeats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatConfig {
    /// The name of a `<lan>` in `cluster.xml`.
    pub name: String,
    /// The network's label. The label `flow` selects the replication network.
    pub ident: String,
    pub timing: LinkTiming,
}

/// The `async` attribute, which sets when a barrier returns. A barrier is a call, such as `fsync`,
/// that blocks the application until its data is safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BarrierAcknowledgement {
    /// `async="second"`: the data is on the local disk and the peer has received it. This is the
    /// default.
    Received,
    /// `async="none"`: the data is on both nodes' disks.
    Durable,
}

/// The `write` attribute: which of the application's operations wait for the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WriteMode {
    /// Only barriers (fsync, O_SYNC, msync ...) wait. Other writes are replicated in the
    /// background. This is the default.
    Back,
    /// Every write waits.
    Through,
}

/// The `<rfs>` element: the settings of file replication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RfsConfig {
    /// The `async` attribute.
    pub contract: BarrierAcknowledgement,
    /// The `write` attribute (Havre's own): `back` or `through`.
    pub write: WriteMode,
    /// Whether to replicate access control lists. SafeKit's default is off, but Havre always
    /// replicates them.
    pub acl: bool,
    /// The TCP port for replication. With `None`, [`ModuleConfig::data_port`] chooses the port.
    pub port: Option<u16>,
    /// If the peer does not reply to a replication request for this long, the primary continues
    /// without it (`locktimeout`). The default is 100 s.
    pub lock_timeout: Duration,
    /// If sending to the peer blocks for this long, the primary continues without it
    /// (`sendtimeout`). The default is 30 s.
    pub send_timeout: Duration,
    /// The bandwidth limit of a resync in bytes per second (`reiallowedbw`), or `None` for no
    /// limit.
    pub resync_bytes_per_second_max: Option<u64>,
    pub directories: Vec<ReplicatedConfig>,
    /// The virtual disk settings. Serialisation skips them: the core makes no decision based on
    /// them, so they are not needed to replay a journal. They are added to the configuration's
    /// signature separately.
    #[serde(skip)]
    pub disk: VirtualDiskConfig,
    /// The pause between two verifications, which compare the two nodes' copies (`verify`). The
    /// nodes may have different values.
    #[serde(skip)]
    pub verify_period: Option<Duration>,
    #[serde(skip)]
    pub lacking: LackingReplication,
}

/// The attributes of `<rfs>` that ask for something that Havre does not do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LackingReplication {
    /// `scripts="on"`: call the module's `_rfs_*` scripts.
    pub scripts: bool,
    /// `syncat`: synchronise on a schedule instead of continuously.
    pub schedule: bool,
}

impl Default for RfsConfig {
    /// Returns the settings of an empty `<rfs/>`.
    fn default() -> Self {
        Self {
            contract: BarrierAcknowledgement::Received,
            write: WriteMode::Back,
            acl: false,
            port: None,
            lock_timeout: Duration::from_secs(100),
            send_timeout: Duration::from_secs(30),
            resync_bytes_per_second_max: None,
            directories: Vec::new(),
            disk: VirtualDiskConfig::default(),
            verify_period: None,
            lacking: LackingReplication::default(),
        }
    }
}

/// The attributes of `<rfs>` that concern virtual disks. Windows keeps every replicated directory
/// on such a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct VirtualDiskConfig {
    pub kind: ReplicatedKind,
    /// The `iscsiport` attribute. With `None`, [`ModuleConfig::iscsi_port`] chooses the port.
    pub port: Option<u16>,
}

/// The `type` attribute of `<rfs>`: the kind of storage that the application gets for each
/// `<replicated>`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum ReplicatedKind {
    #[default]
    Directory,
    /// A whole disk, served over iSCSI. Its image file is stored in the directory that
    /// `<replicated>` names.
    Block,
}

/// The `directwrites` attribute of `<replicated>`. It applies when several threads write to one
/// file with `O_DIRECT`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum DirectWrites {
    /// The writes run one at a time.
    #[default]
    Serial,
    /// The writes run in parallel. In exchange, every `open` and every buffered write is slower.
    Parallel,
}

/// A `<replicated>` element: one replicated directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicatedConfig {
    /// The absolute path of the directory.
    pub dir: PathBuf,
    /// `<notreplicated path>`: relative paths that are not replicated.
    pub excluded_paths: Vec<PathBuf>,
    /// `<notreplicated regexpath>`: POSIX extended regular expressions. An entry is not replicated
    /// if its name matches one of them.
    ///
    /// A leading `!` inverts the meaning: a file is replicated only if its name matches one of the
    /// `!` expressions. These expressions never exclude a directory.
    pub excluded_names: Vec<String>,
    /// `<tocheck path>`: paths that must exist before replication starts.
    pub to_check: Vec<PathBuf>,
    /// The `directwrites` attribute. Serialisation skips it: the core makes no decision based on
    /// it, so it is not needed to replay a journal. It is added to the configuration's signature
    /// separately.
    #[serde(skip)]
    pub direct: DirectWrites,
}

/// The `<user>` element: the settings for the module's scripts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserConfig {
    /// The timeout of a stop script. The default is 300 s.
    pub nice_stop_timeout: Duration,
    /// The timeout of a stop script in a forced stop. The default is 300 s.
    pub force_stop_timeout: Duration,
    /// The timeout of the start scripts and of the `prestart` script. It also applies to the
    /// `transition` script while the node is taking a role. With `None`, the default, an
    /// application may take as long as it needs to recover.
    pub start_timeout: Option<Duration>,
    /// Whether to log the output of scripts. The default is on.
    pub logging: bool,
    /// The environment variables that are exported to scripts, in file order.
    pub variables: Vec<(String, String)>,
}

/// Decides which node may run the application when all heartbeats from the peer are lost. Farms and
/// light modules always use `None`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuorumPolicy {
    /// Only heartbeats count, so a network partition results in two primaries (split brain).
    None,
    /// SafeKit's splitbrain checker: a node may run the application if it can ping one of these
    /// hosts.
    Ping(Vec<IpAddr>),
    /// The primary holds a renewable lease from the witness, so there are never two primaries.
    Lease,
}

impl ModuleConfig {
    /// Returns the networks over which the members exchange heartbeats, each with its interval and
    /// timeout. A light module has none.
    pub fn networks(&self) -> Vec<(&str, LinkTiming)> {
        let heartbeats = self.heart.heartbeats.iter().map(|h| (h.name.as_str(), h.timing));
        let farm = self.farm.iter().flat_map(FarmConfig::networks);
        heartbeats.chain(farm).collect()
    }

    /// Returns the labels of the networks, in the order of [`Self::networks`]. Each network's
    /// resource is `heartbeat.LABEL`.
    pub fn link_labels(&self) -> Vec<String> {
        let heartbeats = self.heart.heartbeats.iter().map(|h| h.ident.clone());
        let farm = self.farm.iter().flat_map(FarmConfig::networks);
        heartbeats.chain(farm.map(|(name, _)| name.to_owned())).collect()
    }

    /// Returns the TCP port for replication. This is `<rfs port>` if it is set. Otherwise it is
    /// 5600 for module ID 1, plus 4 for each further ID.
    pub fn data_port(&self, module: crate::ids::ModuleId) -> u16 {
        let default = 5600u16.saturating_add(module.0.saturating_sub(1).saturating_mul(4));
        self.rfs.as_ref().and_then(|rfs| rfs.port).unwrap_or(default)
    }

    /// Returns the TCP port on 127.0.0.1 that serves the module's virtual disks. The default is
    /// 13260 plus the module ID. The ports just above iSCSI's standard port 3260 are avoided,
    /// because Active Directory, MySQL and Remote Desktop use them.
    pub fn iscsi_port(&self, module: crate::ids::ModuleId) -> u16 {
        let default = 13_260u16.saturating_add(module.0);
        self.rfs.as_ref().and_then(|rfs| rfs.disk.port).unwrap_or(default)
    }
}
