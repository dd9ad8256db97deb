//! Builds and controls the machines of a scenario.
//!
//! The nodes form either a pair (`a` and `b`, with a witness if the policy needs one) or a farm.
//! There is also a client, and a router that answers pings. The module is configured from the
//! scenario's setup. Its application is the [ledger](crate::ledger) for a pair, and a web server
//! for a farm.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    process::ExitStatus,
};

use anyhow::{Context, Result};
use havre_core::status::{ModuleStatus, State};
use havre_sim::{
    net::{HostId, LinkConditions},
    plan::{ClusterSetup, Policy, PreferredHost},
};

use super::{
    checks::{CheckerSetup, SUBJECTS_MAX, TARGET},
    farm,
};
use crate::machines::{
    Lab,
    cluster::{Cluster, ClusterSpec, ModuleSpec, WITNESS_NAME},
    pair::contract_word,
};

/// The name of a pair's module.
const MODULE: &str = "ledger";
/// The port of a pair's application.
const PORT: u16 = 7000;
const ROUTER: &str = "r";
const CLIENT: &str = "c";

/// A shell function that makes a module's script hang or fail on request. Each line of the file
/// `fault-KIND` requests one fault, `hang` or `fail`. `take KIND` removes the first line, logs it
/// in `faults-hit` and causes the fault.
pub(super) const SCRIPTS: &str = r#"
take() {
    file=$SAFEUSERVAR/fault-$1
    [ -s "$file" ] || return 0
    fault=$(head -n 1 "$file")
    sed -i 1d "$file"
    echo "$1 $fault" >>"$SAFEUSERVAR/faults-hit"
    case $fault in
        hang) while [ ! -e "$SAFEUSERVAR/release" ]; do sleep 0.1; done ;;
        fail) exit 1 ;;
        damage) exit 65 ;;
    esac
}
"#;

/// The machines of a scenario, and the faults that are in effect on them.
#[derive(Debug)]
pub(super) struct ScenarioCluster {
    pub(super) cluster: Cluster,
    pub(super) networks: u8,
    pub(super) module: &'static str,
    /// The port of the module's application.
    pub(super) port: u16,
    /// The checkers of the module.
    pub(super) watching: CheckerSetup,
    nodes: Vec<HostId>,
    /// The replicated directory, as the nodes of a pair see it.
    data: PathBuf,
    frozen: Vec<HostId>,
}

/// Describes which settings of `setup` are impossible on real machines. Returns `None` if all are
/// possible.
pub(super) fn impossible(setup: &ClusterSetup) -> Option<String> {
    let mut demands = Vec::new();
    if setup.drift_ppm.iter().any(|ppm| *ppm != 0) {
        demands.push("clocks that run at different rates");
    }
    let weather = LinkConditions { loss_ppm: setup.weather.loss_ppm, ..LinkConditions::default() };
    if setup.weather != weather {
        demands.push("delays, duplicates and reordering of messages");
    }
    if setup.disk != havre_sim::disk::DiskTiming::default() {
        demands.push("disks of a given speed");
    }
    if setup.restart_limit.reboot {
        demands.push("a reboot triggered by a daemon");
    }
    if setup.checks.checkers.len() > SUBJECTS_MAX {
        demands.push("a separate address for each of so many checkers");
    }
    let list = demands.join(", ");
    (!demands.is_empty())
        .then(|| format!("not possible here: {list}; the run uses what the host provides"))
}

impl ScenarioCluster {
    pub(super) fn build(
        setup: &ClusterSetup,
        directory: &Path,
        program: &Path,
        scale: f64,
    ) -> Result<Self> {
        let data = directory.join("data");
        fs::create_dir_all(&data).with_context(|| data.display().to_string())?;
        let watching = match &setup.farm {
            Some(_) => CheckerSetup::default(),
            None => CheckerSetup::new(setup, program, PORT, scale),
        };
        let (module, port) = match &setup.farm {
            Some(share) => (farm::module(setup, share, program, scale), farm::PORT),
            None => (pair_module(setup, &data, program, &watching, scale), PORT),
        };
        let name = if setup.farm.is_some() { farm::MODULE } else { MODULE };
        let networks = setup.nets.clamp(1, 2);
        let nodes = setup.nodes();
        let mut others = vec![ROUTER.to_owned(), CLIENT.to_owned()];
        others.extend(watching.needs_target().then(|| TARGET.to_owned()));
        let spec = ClusterSpec {
            nodes: nodes.iter().map(|host| host.name().to_owned()).collect(),
            witness: setup.farm.is_none() && setup.policy == Policy::Lease,
            others,
            networks,
            own_directories: vec![data.clone()],
            modules: std::iter::once(module).chain(watching.neighbours()).collect(),
        };
        let mut cluster = Cluster::build(directory, program, spec)?;
        if setup.farm.is_some() {
            cluster.lab_mut().carry_whole_frames()?;
        }
        let frozen = Vec::new();
        let mut stage =
            Self { cluster, networks, module: name, port, watching, nodes, data, frozen };
        for host in stage.nodes.clone() {
            stage.start_services(stage.node(host)).context("cannot start systemd on a node")?;
        }
        Ok(stage)
    }

    /// Starts systemd on a node, if a checker monitors a systemd unit.
    fn start_services(&mut self, machine: usize) -> Result<()> {
        let units = self.watching.units();
        if !units.is_empty() && machine < self.nodes.len() {
            self.cluster.lab_mut().machine_mut(machine).start_services(&units)?;
        }
        Ok(())
    }

    /// Returns the nodes that run the module.
    pub(super) fn nodes(&self) -> &[HostId] {
        &self.nodes
    }

    /// Writes to a host's replicated directory, as a program outside the module would. Returns
    /// whether the write succeeded.
    pub(super) fn write(&self, host: HostId) -> bool {
        let file = self.data.join("by-itself");
        let machine = self.cluster.lab().machine(self.node(host));
        machine.enter(|| fs::write(&file, "a line\n")).is_ok()
    }

    /// Returns the machine number of a host, or `None` if the cluster lacks that host. For example,
    /// there is no witness unless the policy is `lease`.
    pub(super) fn machine(&self, host: HostId) -> Option<usize> {
        let name = if host == HostId::W { WITNESS_NAME } else { host.name() };
        self.cluster.machine_named(name)
    }

    /// Returns the machine number of a host. The host must exist in every cluster: a node, the
    /// router or the client.
    pub(super) fn node(&self, host: HostId) -> usize {
        self.machine(host).expect("nodes, router and client are always there")
    }

    pub(super) fn virtual_address() -> IpAddr {
        Lab::virtual_v4(0).into()
    }

    /// Returns the hosts that run a daemon, in the order in which they start.
    pub(super) fn daemons(&self) -> Vec<HostId> {
        std::iter::once(HostId::W).chain(self.nodes.iter().copied()).collect()
    }

    pub(super) fn start_all(&mut self) -> Result<()> {
        for host in self.daemons() {
            if let Some(machine) = self.machine(host) {
                self.cluster.start(machine)?;
            }
        }
        Ok(())
    }

    /// Returns whether every node responds and receives heartbeats from its peers.
    pub(super) fn all_hear(&self) -> bool {
        self.nodes
            .iter()
            .all(|host| self.status(*host).is_some_and(|s| s.peers.iter().all(|p| p.alive)))
    }

    /// Returns the paths of the nodes' trace files, for use in messages.
    pub(super) fn traces(&self) -> String {
        let files = self.nodes.iter().map(|host| self.cluster.trace_file(self.node(*host)));
        files.map(|file| file.display().to_string()).collect::<Vec<_>>().join(" and ")
    }

    /// Returns the module's status as the node's daemon reports it, or `None` if the daemon is
    /// dead, frozen or not responding.
    pub(super) fn status(&self, host: HostId) -> Option<ModuleStatus> {
        let machine = self.node(host);
        if self.is_frozen(host) || !self.cluster.runs(machine) {
            return None;
        }
        self.cluster.status(machine, self.module)
    }

    /// Runs `havre verify` on the primary and returns its error, if any. Returns `None` if the pair
    /// is not in sync.
    pub(super) fn verify(&self) -> Option<String> {
        let is_primary =
            |host: &HostId| self.status(*host).is_some_and(|it| it.state == State::Prim);
        let primary = HostId::DATA.into_iter().find(is_primary)?;
        let result = self.cluster.havre(self.node(primary), &["verify", "-m", MODULE]);
        result.err().map(|error| format!("{error:#}"))
    }

    pub(super) fn has_power(&self, host: HostId) -> bool {
        self.machine(host).is_some_and(|machine| self.cluster.lab().machine(machine).is_on())
    }

    /// Returns whether a machine has power and is not frozen.
    pub(super) fn is_live(&self, host: HostId) -> bool {
        self.has_power(host) && !self.is_frozen(host)
    }

    pub(super) fn is_frozen(&self, host: HostId) -> bool {
        self.frozen.contains(&host)
    }

    /// Freezes or resumes every process of a machine. Returns false if nothing changed.
    pub(super) fn freeze(&mut self, host: HostId, frozen: bool) -> Result<bool> {
        let Some(machine) = self.machine(host) else { return Ok(false) };
        if self.is_frozen(host) == frozen || !self.cluster.lab().machine(machine).is_on() {
            return Ok(false);
        }
        if frozen {
            self.cluster.lab().machine(machine).freeze()?;
            self.frozen.push(host);
        } else {
            self.cluster.lab().machine(machine).thaw()?;
            self.frozen.retain(|other| *other != host);
        }
        Ok(true)
    }

    pub(super) fn power_off(&mut self, host: HostId) -> Result<bool> {
        let Some(machine) = self.machine(host) else { return Ok(false) };
        if !self.cluster.lab().machine(machine).is_on() {
            return Ok(false);
        }
        self.frozen.retain(|other| *other != host);
        self.cluster.power_off(machine)?;
        Ok(true)
    }

    /// Powers a machine on if it is off, and starts its daemon if the daemon is not running.
    /// Returns false if neither was needed.
    pub(super) fn power_on(&mut self, host: HostId) -> Result<bool> {
        let Some(machine) = self.machine(host) else { return Ok(false) };
        let off = !self.cluster.lab().machine(machine).is_on();
        if off {
            self.cluster.power_on(machine)?;
            self.start_services(machine)?;
        }
        let dead = !self.cluster.runs(machine);
        if dead {
            self.cluster.start(machine)?;
        }
        Ok(off || dead)
    }

    pub(super) fn crash(&mut self, host: HostId) -> Result<bool> {
        match self.machine(host) {
            Some(machine) if self.cluster.runs(machine) => {
                self.cluster.kill_daemon(machine)?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    /// Returns a host whose daemon has exited unexpectedly, with the exit status.
    pub(super) fn ended_by_itself(&mut self) -> Option<(HostId, ExitStatus)> {
        self.daemons().into_iter().find_map(|host| {
            let machine = self.machine(host)?;
            Some((host, self.cluster.ended(machine)?))
        })
    }

    /// Returns the directory with the module's working files (`SAFEUSERVAR`) on a node.
    pub(super) fn user_var(&self, host: HostId) -> PathBuf {
        self.cluster.state_dir(self.node(host)).join("var").join(self.module)
    }
}

/// Returns the module of a pair, which runs the ledger.
fn pair_module(
    setup: &ClusterSetup,
    data: &Path,
    program: &Path,
    watching: &CheckerSetup,
    scale: f64,
) -> ModuleSpec {
    let [start_services, stop_services] = &watching.services;
    let start = format!(
        "#!/bin/sh\n{SCRIPTS}\ntake start\n{start_services}\
         {} ledger \"$DATA/ledger\" 0.0.0.0:{PORT} &\necho $! >\"$SAFEUSERVAR/pid\"\n",
        program.display()
    );
    let stop = format!(
        "#!/bin/sh\n{SCRIPTS}\ntake stop\n{stop_services}[ -r \"$SAFEUSERVAR/pid\" ] || exit 0\n\
         kill \"$(cat \"$SAFEUSERVAR/pid\")\" 2>/dev/null\nrm -f \"$SAFEUSERVAR/pid\"\n"
    );
    let mut scripts = vec![("start_prim".to_owned(), start), ("stop_prim".to_owned(), stop)];
    scripts.extend(watching.scripts.iter().cloned());
    ModuleSpec {
        name: MODULE.to_owned(),
        userconfig: userconfig(setup, data, watching, scale),
        scripts,
    }
}

fn userconfig(setup: &ClusterSetup, data: &Path, watching: &CheckerSetup, scale: f64) -> String {
    let millis = |span: std::time::Duration| span.mul_f64(scale).as_millis();
    let heartbeats: String = (0..setup.nets.clamp(1, 2))
        .map(|net| {
            let flow = if net == 0 { " ident=\"flow\"" } else { "" };
            format!("<heartbeat name=\"net{net}\"{flow}/>")
        })
        .collect();
    let (policy, check) = match setup.policy {
        Policy::None => ("none", String::new()),
        Policy::Lease => ("lease", String::new()),
        Policy::Ping => {
            // The router is the first machine after the nodes.
            let router = Lab::machine_v4(0, HostId::DATA.len());
            ("ping", format!("<check><splitbrain exec=\"ping\" arg=\"{router}\"/></check>"))
        }
    };
    let primary = match setup.preferred {
        PreferredHost::Alone => "alone",
        PreferredHost::Node(host) => host.name(),
        PreferredHost::Last => "lastprim",
    };
    let contract = contract_word(setup.contract);
    format!(
        "<!DOCTYPE safe>\n<safe><service mode=\"mirror\" boot=\"auto\" quorum=\"{policy}\" \
         defaultprim=\"{primary}\" failover=\"{}\"{restart_limit}>\
         <heart pulse=\"{}ms\" timeout=\"{}ms\">{heartbeats}</heart>\
         <vip><interface_list><interface check=\"off\"><real_interface>\
         <virtual_addr addr=\"{}\" where=\"one_side_alias\" check=\"off\"/></real_interface>\
         </interface></interface_list></vip>\
         <rfs async=\"{contract}\"><replicated dir=\"{data}\"/></rfs>\
         <user nicestoptimeout=\"5\" forcestoptimeout=\"5\"><var name=\"DATA\" value=\"{data}\"/>\
         </user>{check}{checkers}</service></safe>",
        if setup.failover { "on" } else { "off" },
        millis(setup.pulse),
        millis(setup.timeout),
        ScenarioCluster::virtual_address(),
        data = data.display(),
        restart_limit = watching.service,
        checkers = watching.elements,
    )
}
