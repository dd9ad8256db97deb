//! Performs the steps of a drill. After a failure, no further step interrupts the application. The
//! last step always runs, and puts the application back into service.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use havre_core::{
    effect::ModuleCommand,
    status::{Arbiter, ModuleStatus, Phase, ReasonCode, State},
};
use havre_runtime::{
    api::{
        client::{AdminClient, ClientError},
        routes::{Caller, checks::LoopCommand},
    },
    events::time::now_ms,
    packages::InstalledModule,
    volume::verification::{VerificationActivity, VerifyCommand},
};
use tokio::time::sleep;

use super::{
    faults::{DrillFault, FaultAnswer},
    record::{self, DrillOmission, DrillOptions, DrillRecord, DrillStepKind, DrillStepResult},
};
use crate::{
    alarms::{self, api::AlarmTestResult},
    backup::{self, BackupJobStatus, BackupRequest, BackupTask},
    cluster_status::groups::MirrorGroup,
    context::Console,
    postponement::without_failback,
    words::Language,
};

mod checking;
mod group;

const POLL: Duration = Duration::from_millis(50);
/// How long a stop, a start or a resync may take.
const STEP_LIMIT: Duration = Duration::from_mins(15);
/// How long a checker may need beyond twice its interval, to report a state or to notice a fault.
const CHECKER_MARGIN: Duration = Duration::from_secs(30);
/// How long an accepted command may have no visible effect. It is also the pause between two
/// commands that put the application back.
const REACTION: Duration = Duration::from_secs(5);
/// How many log entries are searched for the output of a failed script, and how many are quoted.
const LOG_ENTRIES: usize = 100;
const OUTPUT_LINES: usize = 3;
const VERIFY_LIMIT: Duration = Duration::from_hours(24);

/// The outcome of a step that has not failed.
enum StepEnd {
    Passed,
    NotTried(DrillOmission),
}

pub(super) struct RunningDrill<'a> {
    console: &'a Console,
    caller: &'a Caller,
    name: &'a str,
    module: Arc<InstalledModule>,
    pub(super) record: DrillRecord,
    /// When the current interruption of the application began.
    interrupted_at: Option<Instant>,
    /// The interruptions of the current step, added up.
    outage: Option<Duration>,
    /// The nodes on which the application has failed during this drill.
    failed_on: Vec<String>,
    group: MirrorGroup,
    /// The companions on the node that is checked next, as they were before the last interruption.
    companions: Vec<ModuleStatus>,
}

fn is_primary(status: &ModuleStatus) -> bool {
    matches!(status.state, State::Prim | State::Alone)
}

fn serves(status: &ModuleStatus) -> bool {
    is_primary(status) && status.phase == Phase::Ready && status.failed_script.is_none()
}

fn is_stopped(status: &ModuleStatus) -> bool {
    status.state == State::Stop && status.phase != Phase::Transient
}

fn trouble(node: &str, status: &ModuleStatus) -> String {
    let script = status.failed_script.as_ref().map(|it| format!("its start script failed: {it}"));
    let why = script.or(status.problem.clone()).unwrap_or_else(|| status.reason.to_string());
    format!("{node} is {} {}: {why}", status.state, status.phase)
}

impl<'a> RunningDrill<'a> {
    pub(super) fn new(
        console: &'a Console,
        caller: &'a Caller,
        name: &'a str,
        record: DrillRecord,
    ) -> Result<Self> {
        let module = console.cluster_status().module(name).and_then(|it| it.installed.clone());
        let module = module.context("the module is not configured on this node")?;
        let (interrupted_at, outage, failed_on, companions) = Default::default();
        Ok(Self {
            console,
            caller,
            name,
            module,
            record,
            interrupted_at,
            outage,
            failed_on,
            group: console.cluster_status().group(name),
            companions,
        })
    }

    /// Performs the pending steps, and stores the record after each.
    pub(super) async fn run(mut self, options: DrillOptions) {
        for at in 0..self.record.steps.len() {
            if self.record.steps[at].result != DrillStepResult::Pending {
                continue;
            }
            let primary = self.client(&self.record.primary);
            let step = Box::pin(self.step(self.record.steps[at].kind, options));
            self.record.steps[at].result = match without_failback(&primary, step).await {
                Ok(StepEnd::Passed) => DrillStepResult::Passed,
                Ok(StepEnd::NotTried(why)) => DrillStepResult::NotTried(why),
                Err(error) => DrillStepResult::failed(&error),
            };
            let outage_ms =
                self.outage.take().map(|it| it.as_millis().try_into().unwrap_or(u64::MAX));
            self.record.steps[at].outage_ms = outage_ms;
            self.record.ended_ms = (at + 1 == self.record.steps.len()).then(now_ms);
            if let Err(error) = record::store(self.console, self.name, &self.record).await {
                tracing::warn!(%error, "cannot store the record of a drill");
            }
        }
        let outcome = if self.record.has_passed() { "passed" } else { "failed" };
        self.console.note(self.caller, &format!("drill -m {}", self.name), outcome);
    }

    async fn step(&mut self, kind: DrillStepKind, options: DrillOptions) -> Result<StepEnd> {
        use DrillStepKind::{
            Alarms, Begin, Checkers, End, Isolate, Kill, RestorePoint, SwitchBack, SwitchOver,
            Verify,
        };
        let (primary, secondary) = (self.record.primary.clone(), self.record.secondary.clone());
        let is_wanted = match kind {
            Verify => !options.no_verify,
            Kill => options.kill,
            Isolate => options.isolate,
            _ => true,
        };
        let result = match kind {
            _ if !is_wanted => Ok(StepEnd::NotTried(DrillOmission::NotRequested)),
            End => return self.restore().await,
            _ if self.record.has_failed() => Ok(StepEnd::NotTried(DrillOmission::EarlierFailure)),
            Begin => self.await_protection().await,
            Verify => self.verify(&primary).await,
            RestorePoint => self.prove_restore_point().await,
            SwitchOver => self.switch(&primary, &secondary).await,
            Checkers => self.checkers(&secondary).await,
            SwitchBack => self.switch_back(&secondary, &primary).await,
            Kill => self.kill(&primary).await,
            Isolate => self.isolate(&primary, &secondary).await,
            Alarms => self.alarms().await,
        };
        if result.is_err() && matches!(kind, SwitchOver | Checkers) {
            self.failed_on.push(secondary);
        }
        result
    }

    fn client(&self, node: &str) -> AdminClient {
        self.console.client(node).on_behalf(&self.caller.0)
    }

    async fn status(&self, node: &str) -> Result<ModuleStatus> {
        self.status_of(self.name, node).await
    }

    async fn status_of(&self, name: &str, node: &str) -> Result<ModuleStatus> {
        let status = self.client(node).module_status(name).await;
        status.with_context(|| format!("{node} is not responding"))
    }

    fn end_interruption(&mut self) {
        if let Some(begun) = self.interrupted_at.take() {
            *self.outage.get_or_insert_default() += begun.elapsed();
        }
    }

    /// Polls a node until `check` returns a value or fails. Returns `None` after `limit`.
    async fn watch<T>(
        &self,
        node: &str,
        limit: Duration,
        check: impl FnMut(&ModuleStatus) -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        self.watch_module(self.name, node, limit, check).await
    }

    async fn watch_module<T>(
        &self,
        name: &str,
        node: &str,
        limit: Duration,
        mut check: impl FnMut(&ModuleStatus) -> Result<Option<T>>,
    ) -> Result<Option<T>> {
        let begun = Instant::now();
        while begun.elapsed() < limit {
            if let Some(found) = check(&self.status_of(name, node).await?)? {
                return Ok(Some(found));
            }
            sleep(POLL).await;
        }
        Ok(None)
    }

    async fn verify(&self, primary: &str) -> Result<StepEnd> {
        if self.module.config.rfs.is_none() {
            return Ok(StepEnd::NotTried(DrillOmission::NoData));
        }
        let (client, begun) = (self.client(primary), Instant::now());
        let before = client.verification(self.name).await?.completed_ms;
        client.command_verification(self.name, VerifyCommand::Start).await?;
        loop {
            let report = client.verification(self.name).await?;
            ensure!(report.is_primary, "the roles changed during the verification");
            if report.activity == VerificationActivity::Idle {
                let count = report.differences.len();
                ensure!(
                    count == 0,
                    "the copies differ in {count} place(s): see `havre verify --status`"
                );
                ensure!(report.completed_ms != before, "the verification was stopped");
                return Ok(StepEnd::Passed);
            }
            ensure!(begun.elapsed() < VERIFY_LIMIT, "the verification has not ended in 24 h");
            sleep(POLL * 4).await;
        }
    }

    async fn prove_restore_point(&self) -> Result<StepEnd> {
        let (request, begun) =
            (BackupRequest { repository: None, task: BackupTask::Proof }, Instant::now());
        let node = loop {
            match backup::begin(self.console, self.caller, self.name, request.clone()).await {
                // A scheduled point may be under way.
                Err(why) if begun.elapsed() < STEP_LIMIT && backup::is_busy(&why) => {
                    sleep(POLL * 10).await;
                }
                node => break node?,
            }
        };
        loop {
            let job: Option<BackupJobStatus> =
                self.client(&node).get(&backup::api::job_path(self.name)).await?;
            let job = job.with_context(|| format!("the daemon of {node} was restarted"))?;
            if !job.running {
                return job.failure.map_or(Ok(StepEnd::Passed), |why| bail!(why));
            }
            sleep(POLL * 2).await;
        }
    }

    /// Waits until a node has started the application more than `starts` times.
    async fn await_start(&mut self, node: &str, starts: u64) -> Result<StepEnd> {
        self.await_start_of(self.name, node, starts).await?;
        self.end_interruption();
        Ok(StepEnd::Passed)
    }

    async fn await_start_of(&mut self, name: &str, node: &str, starts: u64) -> Result<()> {
        let (mut has_begun, mut rests_since) = (false, None);
        let (mut followed_since, handle_time) =
            (None, self.module.config.checks.failover.handle_time);
        let began = self.client(node).log(Some(name), 1, true).await.ok();
        let began = began.and_then(|mut log| log.entries.pop()).map(|entry| entry.time);
        let started = self.watch_module(name, node, STEP_LIMIT, |status| {
            has_begun |= is_primary(status);
            // A secondary keeps reporting an earlier failure.
            let is_new = status.state != State::Second;
            let has_failed =
                is_new && status.failed_script.is_some() || has_begun && !is_primary(status);
            rests_since = rests_since.or(Some(Instant::now())).filter(|_| is_stopped(status));
            let has_stopped = rests_since.is_some_and(|since| since.elapsed() > REACTION);
            // The switchover is over if the pair stays as it was, and no script runs anywhere.
            let follows = status.state == State::Second && !self.is_any_module_changing();
            followed_since = followed_since.or(Some(Instant::now())).filter(|_| follows);
            let has_stayed =
                followed_since.is_some_and(|it| it.elapsed() > handle_time + CHECKER_MARGIN);
            if status.starts > starts && serves(status) {
                return Ok(Some(()));
            }
            ensure!(
                !has_failed && !has_stopped && !has_stayed,
                "the application did not start; {}",
                trouble(node, status)
            );
            Ok(None)
        });
        let started = match started.await {
            Err(error) => {
                self.failed_on.push(node.to_owned());
                bail!("{error:#}{}", self.script_output(name, node, began).await)
            }
            Ok(started) => started,
        };
        started.with_context(|| format!("the application has not started on {node} in 15 min"))
    }

    fn is_any_module_changing(&self) -> bool {
        let cluster = self.console.cluster_status();
        [&self.record.primary, &self.record.secondary].into_iter().any(|node| {
            let mut all = cluster.modules.iter().filter_map(|it| cluster.status(node, &it.name));
            all.any(|it| it.phase == Phase::Transient)
        })
    }

    /// Returns the last lines that a node's scripts printed at or after the log time `since`.
    async fn script_output(&self, name: &str, node: &str, since: Option<String>) -> String {
        let Ok(log) = self.client(node).log(Some(name), LOG_ENTRIES, true).await else {
            return String::new();
        };
        let new =
            log.entries.iter().filter(|it| it.is_output() && Some(&it.time) >= since.as_ref());
        let lines = Vec::from_iter(new.map(|it| String::from_iter(it.text.chars().take(200))));
        match &lines[lines.len().saturating_sub(OUTPUT_LINES)..] {
            [] => String::new(),
            last => format!("; the scripts printed: {}", last.join(" / ")),
        }
    }

    async fn switch(&mut self, from: &str, to: &str) -> Result<StepEnd> {
        self.await_protection().await?;
        self.ensure_checked().await?;
        self.companions = self.companions_on(to).await?;
        let (starts, begun) = (self.status(to).await?.starts, Instant::now());
        self.hand_over(from).await?;
        self.interrupted_at = Some(begun);
        let mut leaders = self.companions.clone();
        leaders.retain(|it| self.group.leaders.contains(&it.name));
        for ModuleStatus { name, starts, .. } in leaders {
            self.await_start_of(&name, to, starts).await.context(name)?;
        }
        self.await_start(to, starts).await
    }

    async fn switch_back(&mut self, from: &str, to: &str) -> Result<StepEnd> {
        if self.is_taken_back() {
            let back = self.watch(to, REACTION, |it| Ok(is_primary(it).then_some(it.starts)));
            if back.await?.is_some() {
                let ready = self.watch(to, STEP_LIMIT, |it| Ok(serves(it).then_some(())));
                ready.await?.with_context(|| format!("the application has not started on {to}"))?;
                return self.checkers(to).await.map(|_| StepEnd::Passed);
            }
        }
        self.switch(from, to).await?;
        self.checkers(to).await.map(|_| StepEnd::Passed)
    }

    async fn inject(&self, node: &str, fault: DrillFault) -> Result<FaultAnswer> {
        match self.client(node).post(&(super::path_of(self.name) + "/fault"), &fault).await {
            Err(ClientError::UnknownRoute) => Ok(FaultAnswer::Unsupported),
            answer => Ok(answer?),
        }
    }

    async fn kill(&mut self, primary: &str) -> Result<StepEnd> {
        let checkers = self.application_checkers();
        self.await_protection().await?;
        self.ensure_checked().await?;
        let here = self.companions_on(primary).await?;
        let there = self.companions_on(&self.record.secondary).await?;
        let (before, begun) = (self.status(primary).await?, Instant::now());
        if checkers.is_empty() {
            return Ok(StepEnd::NotTried(DrillOmission::NoChecker));
        } else if before.checks.restart_limit.count > 0 {
            return Ok(StepEnd::NotTried(DrillOmission::RestartLimit));
        } else if self.inject(primary, DrillFault::Kill).await? == FaultAnswer::Unsupported {
            return Ok(StepEnd::NotTried(DrillOmission::Unsupported));
        }
        self.interrupted_at = Some(begun);
        let has_reacted =
            |it: &ModuleStatus| Ok((!serves(it) || it.starts > before.starts).then_some(()));
        if self.watch(primary, self.checker_limit(&checkers), has_reacted).await?.is_none() {
            self.client(primary).give(self.name, ModuleCommand::Restart, None).await?;
            self.await_start(primary, before.starts).await?;
            bail!("no checker restarted the killed application, so the drill did");
        }
        let serving = self.await_service().await?;
        self.companions = if serving == primary { here } else { there };
        self.checkers(&serving).await?;
        // The drill's own fault must not bring a real one closer to the restart limit.
        self.client(primary).restart_limit(self.name, LoopCommand::ResetLoop, None).await?;
        self.bring_back(&serving, primary).await
    }

    /// Waits until either node runs the application, and returns that node.
    async fn await_service(&mut self) -> Result<String> {
        let begun = Instant::now();
        loop {
            let mut stuck = Vec::new();
            for node in [self.record.primary.clone(), self.record.secondary.clone()] {
                let status = self.status(&node).await?;
                if serves(&status) {
                    self.end_interruption();
                    return Ok(node);
                }
                ensure!(status.failed_script.is_none(), trouble(&node, &status));
                stuck.extend(is_stopped(&status).then(|| trouble(&node, &status)));
            }
            ensure!(stuck.len() < 2, stuck.join("; "));
            ensure!(begun.elapsed() < STEP_LIMIT, "the application has not started in 15 min");
            sleep(POLL).await;
        }
    }

    /// Switches back after a fault. The step's outage stays that of the fault.
    async fn bring_back(&mut self, serving: &str, primary: &str) -> Result<StepEnd> {
        let outage = self.outage;
        if serving != primary {
            self.switch_back(serving, primary).await?;
        }
        self.outage = outage;
        Ok(StepEnd::Passed)
    }

    async fn isolate(&mut self, primary: &str, secondary: &str) -> Result<StepEnd> {
        self.await_protection().await?;
        let node = self.client(primary).status().await?.node;
        let (own, others): (Vec<_>, Vec<_>) =
            node.modules.iter().partition(|it| it.name == self.name);
        let safeguards = own.first().and_then(|it| it.safeguards.as_ref());
        let Some(safeguards) = safeguards.filter(|it| it.arbiter == Arbiter::Witness) else {
            return Ok(StepEnd::NotTried(DrillOmission::NoWitness));
        };
        // The isolation would affect every module of the node.
        if others.iter().any(|it| !it.peers.is_empty() && !is_stopped(it) || it.farm.is_some()) {
            return Ok(StepEnd::NotTried(DrillOmission::OtherModules));
        }
        let span = safeguards.timeout * 3 + CHECKER_MARGIN;
        let (starts, begun) = (self.status(secondary).await?.starts, Instant::now());
        if self.inject(primary, DrillFault::Isolate(span.as_secs())).await?
            == FaultAnswer::Unsupported
        {
            return Ok(StepEnd::NotTried(DrillOmission::Unsupported));
        }
        self.interrupted_at = Some(begun);
        let taken = self.watch(secondary, span, |it| Ok(is_primary(it).then_some(()))).await;
        // If this request fails, the isolation ends by itself.
        drop(self.inject(primary, DrillFault::Isolate(0)).await);
        taken?.with_context(|| format!("{secondary} did not take over"))?;
        self.await_start(secondary, starts).await?;
        self.bring_back(secondary, primary).await
    }

    async fn alarms(&self) -> Result<StepEnd> {
        let receivers = alarms::channels(self.console);
        let mut failures = Vec::new();
        for name in receivers.keys() {
            let (client, receiver) = (self.client(self.console.own_name()), name.clone());
            let receiver = alarms::api::ReceiverName { name: receiver };
            let results: Vec<AlarmTestResult> = client.post(alarms::api::TEST, &receiver).await?;
            let failed = results.iter().filter(|it| it.failure.is_some());
            failures.extend(failed.map(|it| format!("{name}: {}", it.describe(Language::En))));
        }
        ensure!(failures.is_empty(), failures.join(" "));
        Ok(if receivers.is_empty() {
            StepEnd::NotTried(DrillOmission::NoReceiver)
        } else {
            StepEnd::Passed
        })
    }

    /// Puts the application into service on a node where it works, and the other node into sync.
    async fn restore(&mut self) -> Result<StepEnd> {
        let nodes = [self.record.primary.clone(), self.record.secondary.clone()];
        // After a restart of this daemon, only the other node remembers what has failed.
        if self.failed_on.is_empty() && self.is_failing_on(&nodes[1]).await {
            self.failed_on.push(nodes[1].clone());
        }
        let (begun, mut commanded_at) = (Instant::now(), None::<Instant>);
        loop {
            // A node that is not responding is left to Havre's failover.
            let pair = [self.status(&nodes[0]).await.ok(), self.status(&nodes[1]).await.ok()];
            let all =
                || nodes.iter().zip(&pair).filter_map(|(node, it)| Some((node, it.as_ref()?)));
            let failed = all().filter(|(_, it)| is_primary(it) && it.failed_script.is_some());
            self.failed_on.extend(failed.map(|(node, _)| node.clone()));
            let is_unfit = |node: &String| self.failed_on.contains(node);
            let is_hopeless = nodes.iter().all(is_unfit);
            let is_in_service =
                all().any(|(node, it)| serves(it) && (!is_unfit(node) || is_hopeless));
            let mut command = None;
            for (node, status) in all() {
                if is_stopped(status) {
                    let is_wanted = matches!(status.reason_code(), ReasonCode::Stopped);
                    ensure!(!is_wanted, "somebody has stopped the module on {node}");
                    command = Some((node, ModuleCommand::Start));
                } else if status.state == State::Prim && is_unfit(node) && !is_hopeless {
                    command = Some((node, ModuleCommand::Swap));
                }
            }
            if is_in_service {
                self.end_interruption();
                if command.is_none() {
                    for (node, _) in all().filter(|(_, it)| !is_primary(it)) {
                        self.fetch_unchecked(node).await?;
                    }
                    return self.await_protection().await;
                }
            }
            let state = || Vec::from_iter(all().map(|(node, it)| trouble(node, it))).join("; ");
            ensure!(
                is_in_service || !is_hopeless,
                "the application starts on neither node; {}",
                state()
            );
            ensure!(begun.elapsed() < STEP_LIMIT, "the service is not restored; {}", state());
            if let Some((node, command)) = command
                && commanded_at.is_none_or(|at| at.elapsed() > REACTION)
                // A switchover is refused until the other node is in sync.
                && match command {
                    ModuleCommand::Swap => self.hand_over(node).await.is_ok(),
                    _ => self.client(node).give(self.name, command, None).await.is_ok(),
                }
            {
                commanded_at = Some(Instant::now());
                if command == ModuleCommand::Swap {
                    self.interrupted_at.get_or_insert_with(Instant::now);
                }
            }
            sleep(POLL * 2).await;
        }
    }
}
