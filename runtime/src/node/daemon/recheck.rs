//! Repeats the `confcheck` of running mirrors, because an application can change after `module
//! config` so that a failover would fail or lose data. A refusal goes into the module's status, and
//! from there into the verdict. It stops and moves nothing. The secondary also compares the
//! script's `same:` values with the primary's.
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
    status::{ModuleStatus, Phase, State},
    time::Instant,
};
use tokio::{sync::oneshot, time};

use crate::{
    api::{client::AdminClient, distribution::same},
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
            (ConfcheckResult::Accepted(_), _) => *self = Self::Accepted,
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
    /// When the present difference from the primary was first seen.
    differs_since: Option<time::Instant>,
    /// It is kept, so that a dead disk holds only one thread.
    thread: Option<JoinHandle<()>>,
}

impl RecheckedModule {
    fn is_due(&self, status: &ModuleStatus) -> bool {
        self.next.is_none_or(|(since, at)| since != status.since || at <= time::Instant::now())
            && self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Turns a difference from the primary into a refusal, once it has lasted for so long that the
    /// primary has checked itself again.
    fn weigh(&mut self, difference: Option<String>, interval: Duration) -> Option<ConfcheckResult> {
        let since = self.differs_since.take().unwrap_or_else(time::Instant::now);
        let reason = difference?;
        self.differs_since = Some(since);
        (since.elapsed() > interval + REFUSED_PAUSE_MAX).then_some(ConfcheckResult::Refused(reason))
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
        None | Some(Ok(0)) => (ConfcheckResult::Accepted(Vec::new()), UNASKED_PAUSE),
        Some(Ok(seconds)) => {
            (setup::repeat_confcheck(state_dir, &module), Duration::from_secs(seconds.into()))
        }
        Some(Err(_)) => {
            let reason = format!("set {INTERVAL_VARIABLE} to a number of seconds");
            (ConfcheckResult::Refused(reason), UNASKED_PAUSE)
        }
    })
}

/// Returns the first of this secondary's values that differs from the primary's. A primary that
/// cannot be asked, or runs an older release, has no values.
async fn difference(state_dir: &Path, status: &ModuleStatus, own: &[String]) -> Option<String> {
    let peer = status.peers.first().filter(|_| status.state == State::Second && !own.is_empty())?;
    let client = AdminClient::of(state_dir).on_node(&peer.name);
    let other = time::timeout(REFUSED_PAUSE_MAX, client.same_values(&status.name)).await;
    let other = other.ok()?.ok()?;
    let found = same::differences([(peer.name.as_str(), &other[..]), ("", own)]);
    found.first().map(|objection| objection.cause.to_string())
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
            let (mut result, interval) = module.run(&state_dir, &status.name).await;
            if let ConfcheckResult::Accepted(own) = &result {
                let difference = difference(&state_dir, status, own).await;
                result = module.weigh(difference, interval).unwrap_or(result);
            }
            // A script that has run beside a failover may have lost its files.
            let later = inbox.status().await?.modules;
            if !later.iter().any(|it| it.module == id && it.since == status.since) {
                continue;
            }
            let before = module.finding.problem();
            let mut pause = module.finding.note(result, interval);
            if module.differs_since.is_some() {
                pause = pause.min(REFUSED_PAUSE_MAX);
            }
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
        let accepted = || ConfcheckResult::Accepted(Vec::new());
        let refused = || ConfcheckResult::Refused("no fsync".to_owned());
        let (mut finding, interval) = (RecheckFinding::default(), Duration::from_mins(1));
        for (result, pause, counts) in [
            (refused(), Duration::ZERO, false),
            (accepted(), interval, false),
            (refused(), Duration::ZERO, false),
            (refused(), REFUSED_PAUSE_MAX, true),
            (ConfcheckResult::Unknown, REFUSED_PAUSE_MAX, true),
            (accepted(), interval, false),
        ] {
            assert_eq!(finding.note(result, interval), pause);
            assert_eq!(finding.problem().is_some(), counts);
        }
    }
}
