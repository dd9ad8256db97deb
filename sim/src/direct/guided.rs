//! A simulated cluster that a test controls step by step. The test advances the time, performs
//! scenario actions whenever it chooses, and inspects the results.

use std::time::Duration;

use havre_core::{
    effect::{Command, NodeInput, Outcome},
    filter::FilterTable,
    ids::ModuleId,
    module::ModuleSetup,
    node::Node,
    status::NodeStatus,
};

use crate::{
    conditions::ScenarioMachines,
    direct::{
        DirectEngine, MODULE,
        boot::{daemon_config, saved_state},
        clock::Clock,
    },
    expect::Condition,
    fact::Fact,
    net::HostId,
    oracle::{ObservedCluster, Violation},
    plan::{PlanAction, RunPlan},
    run::RunOptions,
    time::SimTime,
    volume::VolumeRole,
};

pub struct GuidedCluster(DirectEngine<'static>);

impl GuidedCluster {
    /// Starts the daemons of a plan. The plan's memory is leaked.
    pub fn new(plan: RunPlan, seed: u64) -> Self {
        let options = RunOptions { record: true, stop_at_violation: false };
        let mut direct = DirectEngine::new(Box::leak(Box::new(plan)), seed, options);
        direct.begin();
        Self(direct)
    }

    pub const fn now(&self) -> SimTime {
        self.0.now
    }

    /// Handles the next event.
    pub fn step(&mut self) {
        assert!(self.0.step(), "a cluster always has something to do");
    }

    pub fn run_for(&mut self, span: Duration) {
        let until = self.0.now + span;
        self.0.advance(until);
    }

    /// Performs the action of a scenario step now. A fault lasts until another action ends it.
    pub fn act(&mut self, action: &PlanAction) {
        self.0.act_now(action);
    }

    pub fn holds(&self, condition: Condition) -> bool {
        self.0.holds(condition)
    }

    /// Describes the state of each node, for use in failure messages.
    pub fn cluster_status(&self) -> String {
        self.0.cluster_status()
    }

    /// Passes an input directly to a node. Use this for inputs that no scenario step can cause.
    pub fn feed(&mut self, host: HostId, input: NodeInput) {
        self.0.node_input(host, input);
    }

    pub fn ask(&mut self, host: HostId, command: Command) {
        self.0.ask_node(host, command);
    }

    /// Returns the module configuration with which the node's daemon starts.
    pub fn setup(&self, host: HostId) -> ModuleSetup {
        let (mut config, _) = daemon_config(self.0.plan, host, false);
        config.modules.remove(&MODULE).expect("every node has the module")
    }

    /// Installs a module on a running node. If the node's disk holds records of that module, the
    /// module starts with them.
    pub fn install(&mut self, host: HostId, module: ModuleId, setup: ModuleSetup) {
        let saved =
            Box::new(saved_state(&self.0.plan.setup, &self.0.machines[host.index()]).of(module));
        let ModuleSetup { name, signature, config } = setup;
        let config = Box::new(config);
        self.ask(host, Command::Install { module, name, signature, config, saved });
    }

    /// Returns the state machine of each node whose daemon is running.
    pub fn state_machines(&mut self) -> impl Iterator<Item = &mut Node> {
        self.0.machines.iter_mut().filter_map(|m| m.node_mut()).map(|daemon| &mut daemon.node)
    }

    /// Returns the status of a node and its modules, or `None` if its daemon is not running.
    pub fn node_status(&self, host: HostId) -> Option<NodeStatus> {
        let machine = &self.0.machines[host.index()];
        machine.node().map(|daemon| daemon.node.status(machine.clock.local(self.0.now)))
    }

    /// Returns the time at which the node's watchdog will stop the application.
    pub fn watchdog_deadline(&self, host: HostId) -> Option<SimTime> {
        let machine = &self.0.machines[host.index()];
        machine.os.watchdog.map(|until| machine.clock.when(until))
    }

    /// Freezes a machine and its clock for `span`, as when a hypervisor suspends a virtual machine.
    pub fn suspend(&mut self, host: HostId, span: Duration) {
        let shown = self.0.machines[host.index()].clock.local(self.0.now);
        let pause = self.0.pause(host);
        self.run_for(span);
        let ppm = self.0.plan.setup.drift_of(host);
        self.0.machines[host.index()].clock = Clock::new(self.0.now, shown.as_nanos(), ppm);
        self.0.resume(host, pause);
    }

    /// Makes every inspection of the machine's replicated directories return `found`, until the
    /// machine loses power. `None` removes the override.
    pub fn finds(&mut self, host: HostId, found: Option<Outcome>) {
        self.0.machines[host.index()].os.found = found;
    }

    /// Makes a machine unable to set virtual IP addresses and packet filters, until it loses power.
    /// Each attempt fails with the reason `what`. `None` removes the fault.
    pub fn lacks(&mut self, host: HostId, what: Option<&str>) {
        self.0.machines[host.index()].os.lacks = what.map(str::to_owned);
    }

    pub fn data_path(&self, host: HostId) -> Option<VolumeRole> {
        self.0.machines[host.index()].node().map(|daemon| daemon.volume.role())
    }

    pub fn filter(&self, host: HostId) -> Option<&FilterTable> {
        self.0.machines[host.index()].os.filter.as_deref()
    }

    /// Returns a read-only view of the cluster.
    pub fn world(&self) -> &dyn ObservedCluster {
        &self.0
    }

    /// Returns all facts so far, with their times.
    pub fn timeline(&self) -> &[(SimTime, Fact)] {
        &self.0.timeline
    }

    /// Returns the violations of the plan's properties so far.
    pub fn violations(&self) -> &[Violation] {
        self.0.oracle().violations()
    }
}
