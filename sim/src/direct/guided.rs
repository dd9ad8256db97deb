//! A cluster that a test leads: it lets time pass, performs steps of scenarios when it wants them,
//! and looks at what was done.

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
    /// Starts the daemons of a plan, whose memory is never freed.
    pub fn new(plan: RunPlan, seed: u64) -> Self {
        let options = RunOptions { record: true, stop_at_violation: false };
        let mut direct = DirectEngine::new(Box::leak(Box::new(plan)), seed, options);
        direct.begin();
        Self(direct)
    }

    pub const fn now(&self) -> SimTime {
        self.0.now
    }

    /// Lets the next event happen.
    pub fn step(&mut self) {
        assert!(self.0.step(), "a cluster always has something to do");
    }

    pub fn run_for(&mut self, span: Duration) {
        let until = self.0.now + span;
        self.0.advance(until);
    }

    /// Performs what a step of a scenario does, now. A fault lasts until another step ends it.
    pub fn act(&mut self, action: &PlanAction) {
        self.0.act_now(action);
    }

    pub fn holds(&self, condition: Condition) -> bool {
        self.0.holds(condition)
    }

    /// The states of all nodes, for messages.
    pub fn cluster_status(&self) -> String {
        self.0.cluster_status()
    }

    /// Tells a node something that no step can bring about.
    pub fn tell(&mut self, host: HostId, input: NodeInput) {
        self.0.node_input(host, input);
    }

    pub fn ask(&mut self, host: HostId, command: Command) {
        self.0.ask_node(host, command);
    }

    /// What the module of a node is configured with when its daemon starts.
    pub fn setup(&self, host: HostId) -> ModuleSetup {
        let (mut config, _) = daemon_config(self.0.plan, host, false);
        config.modules.remove(&MODULE).expect("every node has the module")
    }

    /// Makes a module another one of those of a running node, with what is durable of it there.
    pub fn install(&mut self, host: HostId, module: ModuleId, setup: ModuleSetup) {
        let saved = Box::new(saved_state(&self.0.machines[host.index()]).of(module));
        let ModuleSetup { name, signature, config } = setup;
        let config = Box::new(config);
        self.ask(host, Command::Install { module, name, signature, config, saved });
    }

    /// The deciding machines of all nodes whose daemon runs.
    pub fn deciders(&mut self) -> impl Iterator<Item = &mut Node> {
        self.0.machines.iter_mut().filter_map(|m| m.node_mut()).map(|daemon| &mut daemon.node)
    }

    /// What a node reports of all its modules, if its daemon runs.
    pub fn node_status(&self, host: HostId) -> Option<NodeStatus> {
        let machine = &self.0.machines[host.index()];
        machine.node().map(|daemon| daemon.node.status(machine.clock.local(self.0.now)))
    }

    /// When the guard of a node stops what runs there.
    pub fn watchdog_deadline(&self, host: HostId) -> Option<SimTime> {
        let machine = &self.0.machines[host.index()];
        machine.os.watchdog.map(|until| machine.clock.when(until))
    }

    /// Lets a machine stand still with its clock, as a virtual one that its host pauses.
    pub fn suspend(&mut self, host: HostId, span: Duration) {
        let shown = self.0.machines[host.index()].clock.local(self.0.now);
        let pause = self.0.pause(host);
        self.run_for(span);
        let ppm = self.0.plan.setup.drift_of(host);
        self.0.machines[host.index()].clock = Clock::new(self.0.now, shown.as_nanos(), ppm);
        self.0.resume(host, pause);
    }

    /// What a look at the replicated directories of a machine finds until its power fails; `None`:
    /// what is there.
    pub fn finds(&mut self, host: HostId, found: Option<Outcome>) {
        self.0.machines[host.index()].os.found = found;
    }

    /// Why a machine can set neither addresses nor packet filters until its power fails, if so.
    pub fn lacks(&mut self, host: HostId, what: Option<&str>) {
        self.0.machines[host.index()].os.lacks = what.map(str::to_owned);
    }

    pub fn data_path(&self, host: HostId) -> Option<VolumeRole> {
        self.0.machines[host.index()].node().map(|daemon| daemon.volume.role())
    }

    pub fn filter(&self, host: HostId) -> Option<&FilterTable> {
        self.0.machines[host.index()].os.filter.as_deref()
    }

    /// What may be looked at from outside.
    pub fn world(&self) -> &dyn ObservedCluster {
        &self.0
    }

    /// Everything that has happened.
    pub fn timeline(&self) -> &[(SimTime, Fact)] {
        &self.0.timeline
    }

    /// The properties of the plan that did not hold.
    pub fn violations(&self) -> &[Violation] {
        self.0.oracle().violations()
    }
}
