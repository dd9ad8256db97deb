//! Restores a simulated mirror, and interrupts the restore with faults. The nodes run their real
//! state machines, and [`havre_core::restoration`] makes the decisions of the job and the recovery.
//!
//! Besides the usual invariants, these are checked:
//!
//! 1. When the faults have ended, the mirror becomes protected without an administrator.
//! 2. Restored data never replace a write that was acknowledged after the present data were saved.
//! 3. A restore reports success only if its data are served.
//! 4. The peer may discard its former data only if they equal the saved data.
//! 5. In a split brain, a resumed restore gives way to a peer that was forced in the meantime.
//! 6. Only `prim --force` defeats a running restore, and a restore that has ended refuses no start.
//! 7. Diverged data are neither served after an administrator has rejected them, nor overwritten.
//! 8. Files that an interrupted restore has left never count as the present data.
//! 9. A job ends although the peer's disk hangs.

mod administrator;
mod job;

use std::time::Duration;

use havre_core::{
    effect::ModuleCommand,
    generation::Origin,
    restoration::{
        PairView, RestoreStart,
        recovery::{RecoveryAction, RecoveryFacts, RestoreRecovery},
    },
    rng::Rng,
    status::{ModuleStatus, Phase, State},
    time::Instant,
};

use self::job::SimulatedJob;
use crate::{
    conditions::ScenarioMachines,
    direct::DirectEngine,
    expect::{Condition, Property},
    fact::Fact,
    faults::BROKEN_BY_SPLITS,
    net::{HostId, LinkProtocol},
    oracle::ObservedCluster as _,
    oracle::Violation,
    plan::{
        ClusterSetup, DiskStep, Expectations, PlanAction, PlanStep, Policy, RunPlan, ScriptFault,
        ScriptKind, Selector, When,
    },
    report::timeline,
    run::RunOptions,
    scenario,
    time::SimTime,
    volume::{EDITION_BITS, INTENT_LOG},
};

const TURN: Duration = Duration::from_millis(100);
/// The recovery looks at its notes once in this many turns.
const RECOVERY_TURNS: u64 = 20;
const HEALING_TURNS: u64 = 3_000;
const PRIM: ModuleCommand = ModuleCommand::Prim { full_resync: false, force: false };
const NEVER: SimTime = SimTime::from_millis(3_600_000);

#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreTally {
    pub mixtures: u64,
    pub resumed: u64,
    pub restored: u64,
}

#[derive(Debug, Clone)]
pub struct RestoreFinding {
    pub violation: Violation,
    pub timeline: String,
}

/// What a node's console knows. The notes are durable, but the recovery is in memory.
#[derive(Default)]
struct SimulatedConsole {
    restart_note: Option<u64>,
    /// Whether the restoring node has removed this node's note, but could not tell it yet.
    is_removal_on_its_way: bool,
    may_resume: bool,
    /// The recovery, and the daemon process that it belongs to.
    recovery: (u32, RestoreRecovery),
}

struct RestoreRun<'a> {
    direct: DirectEngine<'a>,
    rng: Rng,
    tally: &'a mut RestoreTally,
    /// The node that restores.
    host: HostId,
    consoles: [SimulatedConsole; 2],
    job: Option<SimulatedJob>,
    /// Where a restore would resume, according to the mark in the directory.
    mark: Option<RestoreStart>,
    /// When the latest data were saved. If this node lacked them, the peer quarantines its files.
    saved_at: Option<SimTime>,
    peer_acked_at: Option<SimTime>,
    has_taken_effect: bool,
    /// Whether the process of a job that has ended still holds its lock.
    is_lock_left: bool,
    /// Whether an administrator has stopped the peer, and starts it only when the application runs.
    is_peer_stopped: bool,
    /// Whether the network was cut although there is no witness.
    has_split: bool,
    turns: u64,
}

/// Runs one seed, and adds to the tally.
pub fn run(seed: u64, tally: &mut RestoreTally) -> Result<(), RestoreFinding> {
    let mut rng = Rng::new(seed);
    let policy = if rng.below(3) == 0 { Policy::None } else { Policy::Lease };
    let mut setup = ClusterSetup { policy, ..ClusterSetup::default() };
    setup.load.every = TURN * 3;
    let mut steps = scenario::first_steps_for(&setup);
    // This step never runs, but it gives the copies labels.
    let action = PlanAction::Disk { who: Selector::Nodes, fault: DiskStep::Empty, span: None };
    steps.push(PlanStep { when: When::At(NEVER), action, line: None });
    let expect = Expectations { always: Property::ALL.into(), ..Expectations::default() };
    let name = String::new();
    let plan = RunPlan { name, setup, steps, expect, ends: NEVER, every_fault_must_hit: false };
    let direct = DirectEngine::new(&plan, seed, RunOptions { record: true, ..Default::default() });
    let mut run = RestoreRun {
        direct,
        rng,
        tally,
        host: HostId::A,
        consoles: Default::default(),
        job: None,
        mark: None,
        saved_at: None,
        peer_acked_at: None,
        has_taken_effect: false,
        is_lock_left: false,
        is_peer_stopped: false,
        has_split: false,
        turns: 0,
    };
    run.play();
    let report = run.direct.finish();
    let is_excused = |property| run.has_split && BROKEN_BY_SPLITS.contains(&property);
    let Some(violation) = report.violations.iter().find(|it| !is_excused(it.property)) else {
        return Ok(());
    };
    Err(RestoreFinding { violation: violation.clone(), timeline: timeline(&report, false) })
}

impl RestoreRun<'_> {
    fn play(&mut self) {
        self.direct.begin();
        self.wait_until_protected();
        self.host = self.direct.primary().unwrap_or(HostId::A);
        match self.rng.below(16) {
            0 => self.start_impatiently(),
            1 => self.cancel_on_hung_disk(),
            2 => self.cancel_after_replacing(),
            3 => self.wait_for_hung_peer(),
            4 | 5 if !self.has_witness() => self.repeat_after_rejection(),
            _ => self.restore_with_faults(),
        }
        self.direct.end_faults();
        self.wait_until_protected();
        self.direct.client.on = false;
        self.pass(RECOVERY_TURNS * 2);
        self.direct.control.settled = true;
    }

    fn restore_with_faults(&mut self) {
        self.begin_restore();
        for _ in 0..self.rng.below(4) {
            // Most faults strike a job, and the others strike the recovery.
            let turns = if self.rng.below(3) == 0 { 300 } else { 30 };
            (0..self.rng.below(turns)).for_each(|_| self.turn());
            self.strike();
        }
        (0..self.rng.below(400)).for_each(|_| self.turn());
    }

    fn wait_until_protected(&mut self) {
        for _ in 0..HEALING_TURNS {
            self.turn();
            self.start_stopped_peer();
            let conditions = [Condition::PrimaryServes, Condition::InSync];
            if self.job.is_none() && conditions.into_iter().all(|it| self.direct.holds(it)) {
                return;
            }
        }
        self.fail("the mirror does not become protected without an administrator");
    }

    fn start_stopped_peer(&mut self) {
        let peer = self.host.other();
        let is_due = self.job.is_none()
            && self.direct.holds(Condition::PrimaryServes)
            && self.direct.shows(peer, State::Stop, None);
        if is_due && std::mem::take(&mut self.is_peer_stopped) {
            self.direct.command(peer, ModuleCommand::Start);
        }
    }

    /// Begins the restore on the secondary, or on the primary, which may be alone or forced.
    fn begin_restore(&mut self) {
        let primary = self.host;
        match self.rng.below(5) {
            0 => {
                self.direct.power_fails(primary.other());
                self.pass(50);
                if self.rng.below(3) == 0 {
                    // The peer is outdated when the restore finds it.
                    self.direct.command(primary, ModuleCommand::Stop);
                    self.pass(20);
                    self.direct.power_returns(primary.other());
                    self.pass(50);
                    self.consoles[primary.index()].restart_note = Some(0);
                }
            }
            1 => self.host = primary.other(),
            // Without a witness, an administrator has to choose between diverged copies.
            2 if self.has_witness() => self.force_outdated(primary.other()),
            _ => {}
        }
        // The application may fail on the restored data.
        let fault = (ScriptKind::Start, ScriptFault::Fail, u32::from(self.rng.below(10) == 0));
        self.direct.machines[self.host.index()].os.faults.push(fault);
        self.begin_job(RestoreStart::Requested);
    }

    /// Forces `host` to be primary while its peer, which has later writes, is switched off.
    fn force_outdated(&mut self, host: HostId) {
        self.host = host;
        self.direct.power_fails(host);
        self.pass(100);
        self.is_peer_stopped = self.rng.below(2) == 0;
        if self.is_peer_stopped {
            self.direct.command(host.other(), ModuleCommand::Stop);
            self.pass(20);
        }
        self.direct.power_fails(host.other());
        self.direct.power_returns(host);
        self.pass(100);
        // The command is refused while the node is asking the witness.
        while !self.direct.shows(host, State::Alone, Some(Phase::Ready))
            && self.turns < HEALING_TURNS
        {
            self.direct.command(host, PRIM);
            self.pass(47);
        }
    }

    fn has_witness(&self) -> bool {
        self.direct.plan.setup.policy == Policy::Lease
    }

    fn pass(&mut self, turns: u64) {
        (0..turns).for_each(|_| self.turn());
    }

    fn act(&mut self, action: PlanAction) {
        let step = PlanStep { when: When::At(self.direct.now), action, line: None };
        self.log(scenario::step_text(&step));
        self.direct.act_now(&step.action);
    }

    fn strike(&mut self) {
        let has_witness = self.has_witness();
        let hosts = [self.host, self.host, self.host.other(), HostId::W];
        let who = Selector::Host(hosts[self.rng.below(3 + u64::from(has_witness)) as usize]);
        let span = Duration::from_millis(self.rng.below(20_000));
        let back_after = (self.rng.below(3) > 0).then_some(span);
        let action = match self.rng.below(8) {
            7 if self.mark.is_some() => return self.force_peer(),
            0 | 1 => PlanAction::PowerCut { who, in_write: false, back_after },
            2 => PlanAction::Crash { who, back_after },
            // Without a witness, a partition causes a split brain.
            3 if has_witness => PlanAction::Isolate(who),
            4 if has_witness => {
                PlanAction::Cut { from: who, to: Selector::Nodes, both: true, net: None }
            }
            5 => PlanAction::PowerOn(Selector::Nodes),
            _ => {
                self.log("the job is cancelled".to_owned());
                return self.end_job();
            }
        };
        self.act(action);
    }

    /// The restoring node loses power, and an administrator continues on the peer, whatever its
    /// data. With a witness, the peer may then lose power too. Without one, it is cut off.
    fn force_peer(&mut self) {
        let peer = self.host.other();
        self.log(format!("an administrator continues on {peer}"));
        self.direct.power_fails(self.host);
        self.direct.power_returns(peer);
        self.pass(50);
        if !self.direct.machines[self.host.index()].powered {
            self.saved_at = Some(self.direct.now);
            self.direct.command(peer, PRIM);
        }
        self.pass(50);
        if !self.has_witness() {
            return self.return_behind_partition();
        }
        if self.rng.below(3) > 0 {
            self.direct.power_fails(peer);
        }
        self.direct.power_returns(self.host);
    }

    fn return_behind_partition(&mut self) {
        let (host, peer) = (self.host, self.host.other());
        let generation = self.direct.module(peer).and_then(|it| it.lineage.current);
        let is_forced = self.direct.primary() == Some(peer)
            && generation.is_some_and(|it| it.origin == Origin::Forced);
        // The restored data may be served until the partition ends.
        (self.saved_at, self.has_split) = (None, true);
        self.act(PlanAction::Isolate(Selector::Host(host)));
        self.direct.power_returns(host);
        self.pass(600);
        self.act(PlanAction::HealAll);
        self.pass(200);
        if is_forced && self.direct.primary() == Some(host) {
            self.fail("the resumed restore replaces the peer that an administrator has forced");
        }
    }

    fn log(&mut self, text: String) {
        self.direct.timeline.push((self.direct.now, Fact::Step { index: 0, text }));
    }

    fn fail(&mut self, text: &str) {
        self.direct.violated(Property::Expected, text.to_owned());
    }

    fn now(&self) -> Instant {
        Instant::ZERO + self.direct.now.since(SimTime::ZERO)
    }

    /// Returns a node's status, as its API gives it to `from`.
    fn status(&self, from: HostId, of: HostId) -> Option<ModuleStatus> {
        let is_reachable = from == of || self.direct.net.connects(LinkProtocol::Tcp, from, of);
        let mut status = self.direct.module(of).filter(|_| is_reachable)?;
        self.local_restore(of).correct(&mut status);
        Some(status)
    }

    fn turn(&mut self) {
        self.turns += 1;
        self.direct.advance(self.direct.now + TURN);
        let (host, peer) = (self.host, self.host.other());
        let last_ack = self.direct.oracle().ledger().last_ack().filter(|(_, by)| *by == peer);
        self.peer_acked_at = last_ack.map(|(at, _)| at).or(self.peer_acked_at);
        self.notice_cleared_mark();
        self.continue_job();
        if self.status(host, host).and(self.status(host, peer)).is_some() {
            let console = &mut self.consoles[peer.index()];
            console.restart_note.take_if(|_| std::mem::take(&mut console.is_removal_on_its_way));
        }
        for host in HostId::DATA {
            if self.turns % RECOVERY_TURNS == u64::from(host.0) * 7 {
                self.recover(host);
            }
        }
    }

    /// A data path removes the mark when the copy's new label, and the note of it, are durable.
    fn notice_cleared_mark(&mut self) {
        let (load, disk) =
            (&self.direct.plan.setup.load, &self.direct.machines[self.host.index()].disk);
        let note = INTENT_LOG + load.blocks.div_ceil(load.region_blocks) + 1;
        let copy = |block| disk.durable(block).0[0] >> EDITION_BITS;
        if copy(load.blocks) != copy(note) || self.mark.take().is_none() {
            return;
        }
        if self.direct.module(self.host).is_some_and(|it| it.application) {
            self.has_taken_effect = true;
            self.tally.restored += 1;
            if self.saved_at.zip(self.peer_acked_at).is_some_and(|(saved, acked)| acked > saved) {
                self.fail("the restored data replace writes that the peer has acknowledged since");
            }
        }
    }

    fn recover(&mut self, host: HostId) {
        let Some(own) = self.status(host, host) else { return };
        let (peer, now) = (self.status(host, host.other()), self.now());
        let is_job_running = self.status(host, self.host).map(|_| self.job.is_some());
        let (run, console) =
            (self.direct.machines[host.index()].run, &mut self.consoles[host.index()]);
        if console.recovery.0 != run {
            console.recovery = (run, RestoreRecovery::default());
        }
        let facts = RecoveryFacts {
            pair: PairView { own: &own, peer: peer.as_ref() },
            is_job_running,
            restart_note: console.restart_note,
            may_resume: console.may_resume,
        };
        let Some(action) = console.recovery.1.next(now, facts) else { return };
        match (action, self.mark) {
            (RecoveryAction::Give(command), _) => {
                if !self.give(host, command) {
                    self.consoles[host.index()].recovery.1 = RestoreRecovery::default();
                }
            }
            (RecoveryAction::ForgetRestart, _) => console.restart_note = None,
            (RecoveryAction::Resume, Some(start)) => {
                self.tally.resumed += 1;
                self.begin_job(start);
            }
            (RecoveryAction::Resume | RecoveryAction::ForgetResumption, _) => {
                console.may_resume = false;
            }
        }
        self.log(format!("recovery on {host}: {action:?}"));
    }

    fn serves(&self) -> bool {
        let shows = |state| self.direct.shows(self.host, state, Some(Phase::Ready));
        let has_failed = self.direct.module(self.host).is_some_and(|it| it.failed_script.is_some());
        self.has_taken_effect && !has_failed && (shows(State::Alone) || shows(State::Prim))
    }
}
