//! Repeats the `confcheck` of running mirrors, because an application can change after `module
//! config` so that a failover would fail or lose data. A refusal goes into the module's status, and
//! from there into the verdict. It stops and moves nothing.
//!
//! A module asks for this with the variable [`INTERVAL_VARIABLE`], because other modules' scripts
//! may not expect to run beside the application.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Weak,
    thread::{self, JoinHandle},
    time::Duration,
};

use havre_core::{
    event::{Event, EventKind},
    ids::ModuleId,
    status::{ModuleStatus, Phase},
    time::Instant,
};
use tokio::{sync::oneshot, time};

use crate::{
    events::report::Reporter,
    network::cluster::ClusterMembership,
    node::agent::{AgentGone, Inbox},
    packages::{
        ModuleFolders,
        setup::{self, ConfcheckResult, SETUP_LIMIT},
    },
};

const INTERVAL_VARIABLE: &str = "CONFCHECK_INTERVAL_S";
const POLL: Duration = Duration::from_secs(2);
/// The longest pause after a refusal, so that a repair soon shows in the verdict.
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The pause before a module's variables are read again, if they ask for no check.
const UNASKED_PAUSE: Duration = Duration::from_mins(1);

/// What the runs of one module's `confcheck` have shown.
#[derive(Debug, Default, PartialEq, Eq)]
enum RecheckFinding {
    #[default]
    Accepted,
    /// One refusal does not count, because the script may have met a change half done.
    Suspected,
    Refused(String),
}

impl RecheckFinding {
    /// Takes a run into account. Returns the pause before the next one.
    fn note(&mut self, result: ConfcheckResult, interval: Duration) -> Duration {
        match (result, &*self) {
            (ConfcheckResult::Unknown, _) => {}
            (ConfcheckResult::Accepted, _) => *self = Self::Accepted,
            (ConfcheckResult::Refused(_), Self::Accepted) => {
                *self = Self::Suspected;
                return Duration::ZERO;
            }
            (ConfcheckResult::Refused(reason), _) => *self = Self::Refused(reason),
        }
        if *self == Self::Accepted { interval } else { interval.min(REFUSED_PAUSE_MAX) }
    }

    fn problem(&self) -> Option<String> {
        let Self::Refused(reason) = self else { return None };
        Some(format!("confcheck fails: {reason}"))
    }
}

#[derive(Debug, Default)]
struct RecheckedModule {
    finding: RecheckFinding,
    /// The change of state that the last run followed, and the time of the next run.
    next: Option<(Instant, time::Instant)>,
    /// It is kept, so that a dead disk holds only one thread.
    thread: Option<JoinHandle<()>>,
}

impl RecheckedModule {
    fn is_due(&self, status: &ModuleStatus) -> bool {
        self.next.is_none_or(|(since, at)| since != status.since || at <= time::Instant::now())
            && self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Uses a thread of its own, because the daemon's exit would wait for one of tokio's.
    async fn run(&mut self, state_dir: &Path, name: &str) -> (ConfcheckResult, Duration) {
        let (state_dir, name) = (state_dir.to_owned(), name.to_owned());
        let (sender, receiver) = oneshot::channel();
        let work = move || drop(sender.send(check(&state_dir, &name)));
        self.thread = thread::Builder::new().name("confcheck".to_owned()).spawn(work).ok();
        let ended = time::timeout(SETUP_LIMIT + POLL, receiver).await;
        ended.ok().and_then(Result::ok).flatten().unwrap_or((ConfcheckResult::Unknown, POLL))
    }
}

/// Runs a module's `confcheck` if the module asks for that. Also returns the interval.
fn check(state_dir: &Path, name: &str) -> Option<(ConfcheckResult, Duration)> {
    let membership = ClusterMembership::load(state_dir).ok()?;
    let module = ModuleFolders::of(state_dir).active_named(name, membership.config())?;
    let mut variables = module.config.user.iter().flat_map(|user| &user.variables);
    let seconds = variables.rfind(|(name, _)| name == INTERVAL_VARIABLE);
    Some(match seconds.map(|(_, value)| value.trim().parse::<u32>()) {
        None | Some(Ok(0)) => (ConfcheckResult::Accepted, UNASKED_PAUSE),
        Some(Ok(seconds)) => {
            (setup::repeat_confcheck(state_dir, &module), Duration::from_secs(seconds.into()))
        }
        Some(Err(_)) => {
            let reason = format!("set {INTERVAL_VARIABLE} to a number of seconds");
            (ConfcheckResult::Refused(reason), UNASKED_PAUSE)
        }
    })
}

fn is_settled_mirror(status: &ModuleStatus) -> bool {
    status.safeguards.is_some() && status.phase == Phase::Ready
}

/// Checks one module at a time, until the agent has exited.
pub(super) async fn keep(
    state_dir: PathBuf,
    inbox: Inbox,
    reporter: Weak<Reporter>,
) -> Result<(), AgentGone> {
    let mut modules = BTreeMap::<ModuleId, RecheckedModule>::new();
    loop {
        time::sleep(POLL).await;
        for status in inbox.status().await?.modules.iter().filter(|it| is_settled_mirror(it)) {
            let (id, module) = (status.module, modules.entry(status.module).or_default());
            if !module.is_due(status) {
                continue;
            }
            let (result, interval) = module.run(&state_dir, &status.name).await;
            // A script that has run beside a failover may have lost its files.
            let later = inbox.status().await?.modules;
            if !later.iter().any(|it| it.module == id && it.since == status.since) {
                continue;
            }
            let before = module.finding.problem();
            let pause = module.finding.note(result, interval);
            module.next = Some((status.since, time::Instant::now() + pause));
            let problem = module.finding.problem();
            if problem != before {
                inbox.confchecked(id, problem.clone());
                if let Some((reporter, text)) = reporter.upgrade().zip(problem) {
                    reporter.report(&Event { module: Some(id), kind: EventKind::Warning(text) });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_refusal_counts_until_a_run_accepts_the_node() {
        use ConfcheckResult::{Accepted, Unknown};
        let refused = || ConfcheckResult::Refused("no fsync".to_owned());
        let (mut finding, interval) = (RecheckFinding::default(), Duration::from_mins(1));
        for (result, pause, counts) in [
            (refused(), Duration::ZERO, false),
            (Accepted, interval, false),
            (refused(), Duration::ZERO, false),
            (refused(), REFUSED_PAUSE_MAX, true),
            (Unknown, REFUSED_PAUSE_MAX, true),
            (Accepted, interval, false),
        ] {
            assert_eq!(finding.note(result, interval), pause);
            assert_eq!(finding.problem().is_some(), counts);
        }
    }
}
