//! `havre waitstate`, `waitstart` and `waitstop` wait until a module reaches a state. They give up
//! early if that state can no longer be reached.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use clap::Args;
pub(super) use havre_console::setup::evacuation::has_reached;
use havre_core::status::{ModuleStatus, Phase, ReasonCode, State};

use super::{DaemonTarget, ModuleArg, command::are_all, complain, meant, with_client};

/// The exit code if the state was not reached.
pub(super) const NOT_REACHED: u8 = 2;
/// The interval at which the state is polled.
pub(super) const POLL: Duration = Duration::from_millis(50);
/// The current state counts as final if nothing has changed for this long.
const SETTLED: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(super) struct WaitArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The states to wait for, any of: STOP, WAIT, ALONE, PRIM, SECOND, UP.
    #[arg(required = true, value_parser = state_named, ignore_case = true)]
    states: Vec<State>,
    /// Stop waiting after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    #[arg(value_parser = crate::arguments::seconds::<u64>)]
    timeout: Option<u64>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct WaitEndArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Wait for every module of the node.
    #[arg(long)]
    all: bool,
    /// Stop waiting after this many seconds.
    #[arg(long, value_name = "SECONDS")]
    #[arg(value_parser = crate::arguments::seconds::<u64>)]
    timeout: Option<u64>,
}

fn state_named(word: &str) -> Result<State> {
    Ok(match word.to_ascii_uppercase().as_str() {
        "STOP" => State::Stop,
        "WAIT" => State::Wait,
        "ALONE" => State::Alone,
        "PRIM" => State::Prim,
        "SECOND" => State::Second,
        "UP" => State::Up,
        _ => anyhow::bail!("use STOP, WAIT, ALONE, PRIM, SECOND or UP"),
    })
}

/// Waits until the module reaches one of the states.
pub(super) fn state(target: &DaemonTarget, args: &WaitArgs) -> Result<ExitCode> {
    wait_for(target, &args.module, false, args.timeout, &args.states)
}

/// Waits until the module runs its application or is ready to take over.
pub(super) fn start(target: &DaemonTarget, args: &WaitEndArgs) -> Result<ExitCode> {
    let started = [State::Alone, State::Prim, State::Second, State::Up];
    wait_for(target, &args.module, args.all, args.timeout, &started)
}

/// Waits until the module has stopped.
pub(super) fn stop(target: &DaemonTarget, args: &WaitEndArgs) -> Result<ExitCode> {
    wait_for(target, &args.module, args.all, args.timeout, &[State::Stop])
}

fn wait_for(
    target: &DaemonTarget,
    module: &ModuleArg,
    all: bool,
    timeout: Option<u64>,
    states: &[State],
) -> Result<ExitCode> {
    let end = timeout.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    with_client(target, async |client| {
        let names: Vec<String> = match are_all(all, module)? {
            true => client.status().await?.node.modules.into_iter().map(|m| m.name).collect(),
            false => vec![meant(&client, module).await?],
        };
        for name in names {
            let mut observer = SettlingObserver::default();
            loop {
                let snapshot = client.status().await?;
                let Some(module) = snapshot.node.modules.iter().find(|m| m.name == name) else {
                    bail!("module \"{name}\" is not configured here");
                };
                if has_reached(module, states) {
                    break;
                }
                let waits = snapshot.waits.get(&name).map_or(String::new(), |w| format!(": {w}"));
                let shown = format!("{name} is {} {}{waits}", module.state, module.phase);
                if end.is_some_and(|end| Instant::now() >= end) {
                    complain(&shown);
                    return Ok(ExitCode::from(NOT_REACHED));
                }
                let settled = observer.has_settled(module);
                if let Some(why) = why_unreachable(module, states, settled && end.is_none()) {
                    complain(&why);
                    return Ok(ExitCode::from(NOT_REACHED));
                }
                if settled && observer.is_new_message(&shown) {
                    complain(&format!("{shown}; still waiting"));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// The state and phase of a module on this node, followed by its state and phase on each peer.
type ObservedStates = (State, Phase, Vec<Option<(State, Phase)>>);

/// Tracks how long a module's state has been unchanged. It also remembers the last message that was
/// printed.
#[derive(Debug, Default)]
struct SettlingObserver {
    seen: Option<(ObservedStates, Instant)>,
    printed: String,
}

impl SettlingObserver {
    fn has_settled(&mut self, module: &ModuleStatus) -> bool {
        let peers = module.peers.iter().map(|peer| peer.state).collect();
        let now = (module.state, module.phase, peers);
        match &self.seen {
            Some((seen, since)) if *seen == now => since.elapsed() >= SETTLED,
            _ => {
                self.seen = Some((now, Instant::now()));
                false
            }
        }
    }

    /// Returns whether `text` differs from the last message, and should therefore be printed.
    fn is_new_message(&mut self, text: &str) -> bool {
        let new = self.printed != text;
        text.clone_into(&mut self.printed);
        new
    }
}

/// If it is certain that none of the states can be reached, returns the reason. `settled` says
/// whether the module's state has stopped changing.
fn why_unreachable(module: &ModuleStatus, states: &[State], settled: bool) -> Option<String> {
    let (name, has) = (&module.name, |state: &State| states.contains(state));
    let (kind, possible) = match module.farm {
        Some(_) => ("farm or light module", &[State::Stop, State::Wait, State::Up][..]),
        None => {
            let states = &[State::Stop, State::Wait, State::Alone, State::Prim, State::Second];
            ("mirror", &states[..])
        }
    };
    if !possible.iter().any(has) {
        let possible: Vec<String> = possible.iter().map(ToString::to_string).collect();
        return Some(format!("{name} is a {kind}: its states are {}", possible.join(", ")));
    }
    let peer_state = module.peers.first().and_then(|peer| peer.state);
    match module.state {
        _ if !settled => None,
        // In these cases the module will start automatically after a delay, so keep waiting.
        State::Stop
            if module.checks.restart_limit.retry_at.is_some()
                || module.reason_code() == ReasonCode::DaemonStarted =>
        {
            None
        }
        State::Stop if !has(&State::Wait) => Some(format!(
            "{name} is {}, and it will not start automatically: run `havre start -m {name}`",
            module.reason
        )),
        State::Prim if has(&State::Alone) && peer_state == Some((State::Second, Phase::Ready)) => {
            Some(format!(
                "{name} was ALONE and is PRIM now, because its secondary is synchronised (to \
                 accept either state: `havre waitstate -m {name} ALONE PRIM`)"
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use havre_runtime::api::samples;

    use super::*;

    #[test]
    fn a_state_counts_as_reached_when_it_is_ready() {
        let mut module = samples::module_status("db");
        (module.state, module.phase) = (State::Second, Phase::Transient);
        assert!(!has_reached(&module, &[State::Second]));
        module.phase = Phase::Ready;
        assert!(has_reached(&module, &[State::Prim, State::Second]));
        assert!(!has_reached(&module, &[State::Prim]));
        (module.state, module.phase) = (State::Stop, Phase::NotReady);
        assert!(has_reached(&module, &[State::Stop]));
    }

    #[test]
    fn an_unreachable_state_is_reported_once_the_module_has_settled() {
        let mut module = samples::module_status("db");
        let why = |module: &ModuleStatus, state| why_unreachable(module, &[state], true);
        let passed = why(&module, State::Alone).expect("it is PRIM");
        assert!(passed.contains("was ALONE and is PRIM now"), "{passed}");
        assert_eq!(
            why_unreachable(&module, &[State::Alone], false),
            None,
            "its secondary may be leaving"
        );
        let never = why_unreachable(&module, &[State::Up], false).expect("a mirror");
        assert!(never.contains("STOP, WAIT, ALONE, PRIM, SECOND"), "{never}");
        for state in [State::Second, State::Stop] {
            assert_eq!(why(&module, state), None, "a command can lead to this state");
        }
        (module.state, module.phase) = (State::Stop, Phase::NotReady);
        module.reason =
            havre_core::status::StateReason::Told("stopped: start_prim failed".to_owned());
        let stopped = why(&module, State::Alone).expect("it does not start automatically");
        assert!(stopped.contains("start_prim failed") && stopped.contains("havre start -m db"));
    }

    #[test]
    fn the_waiting_message_is_printed_once_for_each_state() {
        let mut observer = SettlingObserver::default();
        assert!(!observer.has_settled(&samples::module_status("db")), "it was seen once");
        assert!(observer.is_new_message("db is WAIT") && !observer.is_new_message("db is WAIT"));
        assert!(observer.is_new_message("db is STOP"));
    }
}
