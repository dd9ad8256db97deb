//! A test fixture that runs a mirror pair or a farm on the direct engine. Tests control it with
//! steps in the syntax of scenario files (see scenarios/README.md).

use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, ModuleConfig},
    effect::{Command, ScriptName},
    event::EventKind,
    status::ModuleStatus,
    testkit::revived,
};
use havre_sim::{
    direct::{MODULE, guided::GuidedCluster},
    expect::{Condition, Property},
    fact::Fact,
    net::HostId,
    plan::{ClusterSetup, Expectations, PlanAction, PlanStep, Policy, RunPlan, When},
    time::SimTime,
};

pub(crate) const POLICIES: [Policy; 3] = [Policy::None, Policy::Ping, Policy::Lease];
pub(crate) const A: HostId = HostId::A;
pub(crate) const B: HostId = HostId::B;

/// Returns the setup of a mirror whose barriers return when the secondary has received all earlier
/// writes.
pub(crate) fn mirror(policy: Policy) -> ClusterSetup {
    ClusterSetup {
        policy,
        contract: BarrierAcknowledgement::Received,
        pulse: Duration::from_millis(100),
        ..ClusterSetup::default()
    }
}

/// Returns the setup of a mirror with `async="none"`, whose barriers wait for both disks.
pub(crate) fn durable(policy: Policy) -> ClusterSetup {
    ClusterSetup { contract: BarrierAcknowledgement::Durable, ..mirror(policy) }
}

/// Runs these steps once for each quorum policy, on a pair that is in sync with `a` as primary.
#[track_caller]
pub(crate) fn under_every_policy(lines: &str) {
    for policy in POLICIES {
        TestCluster::pair(mirror(policy)).play(lines);
    }
}

pub(crate) struct TestCluster {
    guided: GuidedCluster,
    /// A description of the setup, for failure messages.
    about: String,
}

impl Deref for TestCluster {
    type Target = GuidedCluster;
    fn deref(&self) -> &GuidedCluster {
        &self.guided
    }
}

impl DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut GuidedCluster {
        &mut self.guided
    }
}

impl TestCluster {
    /// Creates a cluster whose daemons are running and whose module has never started. All
    /// properties are checked.
    pub(crate) fn new(setup: ClusterSetup) -> Self {
        Self::judged(setup, &Property::ALL)
    }

    pub(crate) fn judged(setup: ClusterSetup, always: &[Property]) -> Self {
        let about = format!("policy {:?}, contract {:?}", setup.policy, setup.contract);
        let plan = RunPlan {
            name: "led by a test".into(),
            setup,
            steps: Vec::new(),
            expect: Expectations { always: always.to_vec(), ..Expectations::default() },
            ends: SimTime::from_secs(1_000_000),
            every_fault_must_hit: true,
        };
        let mut cluster = Self { guided: GuidedCluster::new(plan, 1), about };
        cluster.run_ms(1_000);
        cluster
    }

    /// Creates a pair that is in sync, with `a` as primary.
    #[track_caller]
    pub(crate) fn pair(setup: ClusterSetup) -> Self {
        let mut cluster = Self::new(setup);
        cluster.become_pair();
        cluster
    }

    #[track_caller]
    pub(crate) fn become_pair(&mut self) {
        self.play(
            r#"
            after = "1s", order = "a", do = "prim"
            expect = "a ALONE Ready", within = "15s"
            order = "b", do = "start"
            expect = "a PRIM Ready, b SECOND Ready", within = "15s"
            after = "500ms", expect = "a PRIM Ready, b SECOND Ready"
            "#,
        );
    }

    /// Performs one step per line. The steps are written as in a scenario's timeline, but without
    /// braces.
    #[track_caller]
    pub(crate) fn play(&mut self, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let step: PlanStep = line.parse().unwrap_or_else(|error| panic!("{line}: {error}"));
            self.await_moment(line, &step.when);
            self.revive();
            match &step.action {
                PlanAction::Expect { conditions, within, .. } => {
                    let all = |c: &Self| conditions.iter().all(|condition| c.holds(*condition));
                    assert!(self.until(*within, all), "{line}\n{}", self.story());
                }
                PlanAction::Hold { conditions, span } => {
                    let wrong = |c: &Self| conditions.iter().any(|condition| !c.holds(*condition));
                    assert!(!self.until(*span, wrong), "{line}\n{}", self.story());
                }
                action => self.act(action),
            }
        }
        assert_eq!(self.violations(), [], "{}", self.story());
    }

    #[track_caller]
    fn await_moment(&mut self, line: &str, when: &When) {
        match when {
            When::After(span) => self.run_for(*span),
            When::At(at) => {
                let span = *at - self.now();
                self.run_for(span);
            }
            When::Event { trigger, nth, delay } => {
                let from = self.timeline().len();
                let fires = |(_, fact): &&(SimTime, Fact)| fact.trigger() == Some(*trigger);
                let seen = |c: &Self| c.timeline()[from..].iter().filter(fires).count() as u64;
                let happened = self.until(Duration::from_secs(60), |c| seen(c) >= *nth);
                assert!(happened, "{line}\n{}", self.story());
                self.run_for(*delay);
            }
        }
    }

    /// Advances the time until `test` returns `true`. Returns `false` if that takes longer than
    /// `limit`.
    pub(crate) fn until(&mut self, limit: Duration, test: impl Fn(&Self) -> bool) -> bool {
        let end = self.now() + limit;
        while !test(self) {
            if self.now() >= end {
                return false;
            }
            self.run_for(Duration::from_millis(1));
        }
        true
    }

    pub(crate) fn run_ms(&mut self, ms: u64) {
        self.run_for(Duration::from_millis(ms));
    }

    /// Serialises each node's state machine and replaces it with the restored copy. This checks
    /// that the serialised form contains all of the state.
    fn revive(&mut self) {
        self.guided.state_machines().for_each(|node| *node = revived(node));
    }

    /// Describes the current states and the timeline, for failure messages.
    pub(crate) fn story(&self) -> String {
        let facts = self.timeline().iter().filter(|(_, fact)| !fact.is_frequent());
        let lines = facts.map(|(at, fact)| {
            let host = fact.host().map_or("", HostId::name);
            format!("{at} {host} {fact}\n")
        });
        format!("{}: {}\n{}", self.about, self.cluster_status(), lines.collect::<String>())
    }

    pub(crate) fn is(&self, condition: &str) -> bool {
        self.holds(condition.parse::<Condition>().unwrap_or_else(|error| panic!("{error}")))
    }

    pub(crate) fn status(&self, host: HostId) -> ModuleStatus {
        self.world().module(host).expect("the daemon runs")
    }

    /// Changes the configuration of a running module.
    pub(crate) fn configure(&mut self, host: HostId, change: impl FnOnce(&mut ModuleConfig)) {
        let mut setup = self.setup(host);
        change(&mut setup.config);
        let (name, signature, config) = (setup.name, setup.signature, Box::new(setup.config));
        self.ask(host, Command::Configure { module: MODULE, name, signature, config });
    }

    /// Reinstalls a stopped module with a changed configuration.
    pub(crate) fn replace(&mut self, host: HostId, change: impl FnOnce(&mut ModuleConfig)) {
        let mut setup = self.setup(host);
        change(&mut setup.config);
        self.ask(host, Command::Remove { module: MODULE });
        self.install(host, MODULE, setup);
    }

    /// Returns the current position in the timeline. Pass it as `since` to query only later facts.
    pub(crate) fn mark(&self) -> usize {
        self.timeline().len()
    }

    /// Returns how often a script was started on a host after the position `since`.
    pub(crate) fn scripts(&self, since: usize, host: HostId, name: ScriptName) -> usize {
        let began =
            |fact: &Fact| matches!(fact, Fact::ScriptBegan(h, n, _) if (*h, *n) == (host, name));
        self.timeline()[since..].iter().filter(|(_, fact)| began(fact)).count()
    }

    /// Returns the events that a node reported about itself after the position `since`.
    pub(crate) fn events(&self, since: usize, host: HostId) -> Vec<&EventKind> {
        let facts = self.timeline()[since..].iter().filter_map(|(_, fact)| match fact {
            Fact::Event(of, event) if *of == host => Some(&event.kind),
            _ => None,
        });
        facts.filter(|kind| !matches!(kind, EventKind::RemoteChanged { .. })).collect()
    }

    /// Returns the reason for each refused command after the position `since`.
    pub(crate) fn refusals(&self, since: usize) -> Vec<&str> {
        let refused = self.timeline()[since..].iter().filter_map(|(_, fact)| match fact {
            Fact::Refused(_, why) => Some(why.as_str()),
            _ => None,
        });
        refused.collect()
    }
}
