//! `havre state` shows the state of a node as text, as JSON or as an exit code.

use std::{collections::BTreeMap, io::IsTerminal, process::ExitCode, time::Duration};

use anyhow::Result;
use clap::Args;
use havre_console::{backup::BackupSummary, words::Language};
use havre_core::{
    generation::CopyState,
    status::{ModuleStatus, Phase, ReasonCode, ResyncProgress, State, WaitReason},
};
use havre_runtime::{
    api::{ModuleVerdict, NodeSnapshot, client::ClientError},
    node::witness::disk,
    terminal::{self, bytes, print, print_verbatim},
};

use super::{DaemonTarget, ModuleArg, STATE_UNKNOWN, complain, meant, with_client};

mod checks;
mod farm;
mod verdict;
mod witness;

pub(super) const EXAMPLES: &str = "\
Examples:
  havre state                       show every module of this node
  havre state -m mymodule -v        also show the generation, networks, resources,
                                    failover rule and restart limit; for a farm, the
                                    owner of each bucket and the packet counters
  havre state -m mymodule -lq       for scripts: exit code 0 STOP, 1 WAIT,
                                    2 ALONE or UP, 3 PRIM, 4 SECOND, 255 unknown
  havre state --json                for programs";

/// How long to wait for the daemon. The time is short, so that the user finds out quickly if the
/// daemon hangs.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const AWAITS_RESYNC: &str = "until it can become secondary; see the verdict";

#[derive(Debug, Args)]
pub(super) struct StateArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Show details.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Print only the state of each module, one module on each line.
    #[arg(short = 'l', long)]
    level: bool,
    /// Report the state of one module through the exit code. Nothing is printed unless -l is also
    /// given.
    #[arg(short = 'q', long)]
    quiet: bool,
    /// Print the complete status as JSON.
    #[arg(long, conflicts_with_all = ["verbose", "level", "quiet"])]
    json: bool,
}

pub(super) fn run(target: &DaemonTarget, args: &StateArgs) -> Result<ExitCode> {
    let shown = with_client(target, async |client| {
        if let Some(clusters) = disk::clusters_of_mere_witness(&target.state_dir) {
            return witness::show(&target.state_dir, &clusters, args).map(|()| ExitCode::SUCCESS);
        }
        let answer = tokio::time::timeout(ANSWER_LIMIT, client.status()).await;
        let snapshot = answer.unwrap_or(Err(ClientError::Silent))?;
        let name = match (&args.module.module, args.quiet) {
            (None, true) => Some(meant(&client, &args.module).await?),
            (name, _) => name.clone(),
        };
        let brief = args.level || args.quiet;
        let verdicts = if brief { Vec::new() } else { verdict::fetch(&client).await };
        let console = if brief { None } else { verdict::console(&client, &snapshot).await };
        let backups = if brief { BTreeMap::new() } else { verdict::backups(&client).await };
        show(NodeState { snapshot, verdicts, backups, console }, name.as_deref(), args)
    });
    match shown {
        Err(error) if args.quiet => {
            complain(&terminal::describe(&error));
            Ok(ExitCode::from(STATE_UNKNOWN))
        }
        other => other,
    }
}

/// Everything that `havre state` shows.
#[derive(serde::Serialize)]
struct NodeState {
    #[serde(flatten)]
    snapshot: NodeSnapshot,
    verdicts: Vec<ModuleVerdict>,
    /// The restore points of the modules that have any.
    backups: BTreeMap<String, BackupSummary>,
    /// The URL of this node's web console.
    console: Option<String>,
}

fn show(mut state: NodeState, name: Option<&str>, args: &StateArgs) -> Result<ExitCode> {
    let NodeState { snapshot, verdicts, .. } = &mut state;
    if let Some(name) = name {
        let known: Vec<String> = snapshot.node.modules.iter().map(|m| m.name.clone()).collect();
        snapshot.node.modules.retain(|module| module.name == name);
        if snapshot.node.modules.is_empty() {
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            anyhow::bail!("module \"{name}\" is not configured here (configured: {known})");
        }
    }
    verdicts.retain(|verdict| snapshot.node.modules.iter().any(|m| m.name == verdict.name));
    let NodeState { snapshot, verdicts, backups, console } = &state;
    if args.json {
        print(&(serde_json::to_string_pretty(&state)? + "\n"))?;
    } else if args.level {
        let words: String =
            snapshot.node.modules.iter().map(|m| format!("{} {}\n", m.state, m.phase)).collect();
        print(&words)?;
    } else if !args.quiet {
        let colours = std::io::stdout().is_terminal();
        let mut text = text_of(snapshot, verdicts, backups, args.verbose, colours);
        if let Some(url) = console {
            line(&mut text, format_args!("console          {url}"));
        }
        print_verbatim(&text)?;
    }
    match (&snapshot.node.modules[..], args.quiet) {
        ([only], true) => Ok(ExitCode::from(only.state.exit_code())),
        _ => Ok(ExitCode::SUCCESS),
    }
}

/// Formats the state as text.
///
/// Names and messages may come from other machines, and could contain control characters that
/// affect the terminal. Such characters are replaced in each line, before any colours are applied.
pub(super) fn text_of(
    snapshot: &NodeSnapshot,
    verdicts: &[ModuleVerdict],
    backups: &BTreeMap<String, BackupSummary>,
    verbose: bool,
    colours: bool,
) -> String {
    let node = &snapshot.node;
    let mut text = format!("node {}", node.name);
    match node.witness {
        _ if node.has_cloned_witness() => {
            text.push_str(", the witness has a clone");
        }
        Some(true) => text.push_str(", the witness answers"),
        Some(false) => text.push_str(", the witness does not answer"),
        None => {}
    }
    text.push('\n');
    for problem in &node.problems {
        line(&mut text, format_args!("  problem        {problem}"));
    }
    if node.modules.is_empty() {
        text.push_str("no module is configured; use `havre module install` and `module config`\n");
    }
    for module in &node.modules {
        let verdict = verdicts.iter().find(|verdict| verdict.name == module.name);
        let is_served = verdict.is_some_and(|it| !it.verdict.serving.is_empty());
        describe(&mut text, module, colours);
        advise(&mut text, module, snapshot, is_served);
        if let Some(verdict) = verdict {
            verdict::describe(&mut text, verdict, verbose);
        }
        if let Some(summary) = backups.get(&module.name) {
            line(&mut text, format_args!("  backup         {}", summary.sentence(Language::En)));
        }
        if verbose {
            details(&mut text, module, snapshot);
        }
    }
    text
}

fn describe(text: &mut String, module: &ModuleStatus, colours: bool) {
    let state = paint(&format!("{} {}", module.state, module.phase), module.phase, colours);
    let data = currency(module);
    text.push_str(&format!("{:<16} {state}{data}\n", terminal::line(&module.name)));
    for peer in &module.peers {
        let theirs = match (peer.alive, peer.state) {
            (true, Some((state, phase))) => format!("{state} {phase}"),
            (true, None) => "alive, state unknown".to_owned(),
            (false, _) => "not responding".to_owned(),
        };
        line(text, format_args!("  peer           {} {theirs}", peer.name));
    }
    if let Some(farm) = &module.farm {
        farm::describe(text, farm);
    }
    if let Some(progress) = &module.resync {
        line(text, format_args!("  resync         {}", resync(progress)));
    }
    for kept in &module.quarantined_folders {
        let (files, place) = (super::quarantine::files(kept.entries), &kept.place);
        line(text, format_args!("  quarantine     {files} in {place}, not acknowledged"));
    }
    if let Some(problem) = &module.problem {
        line(text, format_args!("  problem        {problem}"));
    }
    checks::switched_off(text, &module.checks.switches);
    checks::unused(text, module);
}

/// Says why the module is in its state, and what to do. `is_served` says that the application runs
/// somewhere, which the new node of a move cannot tell from its own peer.
fn advise(text: &mut String, module: &ModuleStatus, snapshot: &NodeSnapshot, is_served: bool) {
    use WaitReason::{ConfigurationDiffers, InconsistentCopy, NeverStarted, NotUpToDate};
    let (now, waits) = (snapshot.now, snapshot.waits.get(&module.name));
    let is_about_copy = matches!(
        module.wait,
        Some(ConfigurationDiffers { .. } | InconsistentCopy | NeverStarted | NotUpToDate)
    );
    if is_served && is_about_copy && module.farm.is_none() && module.lineage.current.is_none() {
        return line(text, format_args!("  waits          {AWAITS_RESYNC}"));
    }
    if module.wait == Some(WaitReason::NoQuorum) && module.witness_problem().is_some() {
        line(text, format_args!("  waits          for the primary or its copy of the witness"));
    } else if let Some(at) = module.wakes_at() {
        let left = span(at.since(now));
        line(text, format_args!("  waits          {left} more (`handle_time`); the cause is gone"));
    } else if module.wait == Some(WaitReason::NotUpToDate) && has_serving_peer(module) {
        // A node whose state disk hangs cannot revise its reason.
        line(text, format_args!("  waits          {AWAITS_RESYNC}"));
    } else if let Some(waits) = waits {
        line(text, format_args!("  waits          {waits}"));
    }
    let since = span(now.since(module.since));
    line(text, format_args!("  since          {since}: {}", module.reason));
    // During a restore on either node, or a change of members, the other lines say what to do.
    let is_guided = snapshot.restore(&module.name).is_some()
        || module.safeguards.as_ref().is_some_and(|it| it.awaits_members);
    if module.state == State::Stop && waits.is_none() && !is_guided {
        line(text, format_args!("  next           {}", next_step(module, is_served)));
    }
}

fn has_serving_peer(module: &ModuleStatus) -> bool {
    module.peers.iter().any(|it| it.alive && it.state == Some((State::Alone, Phase::Ready)))
}

/// Says whether this node's copy has every acknowledged write.
fn currency(module: &ModuleStatus) -> &'static str {
    let mut heard = module.peers.iter().filter_map(|peer| peer.generation);
    let is_behind = matches!(module.wait, Some(WaitReason::NotInSync | WaitReason::Diverged))
        || module.phase == Phase::NotReady && heard.any(|it| !module.lineage.knows(it));
    // A peer that was in sync may have continued alone since its last heartbeat.
    let is_unsure = module.phase == Phase::NotReady
        && module.lineage.peer_in_sync
        && module.peers.iter().any(|peer| !peer.alive)
        && module.safeguards.as_ref().is_none_or(|it| it.replicated);
    match (&module.farm, module.up_to_date && !is_behind) {
        (Some(_), _) => "",
        (None, true) if is_unsure => ", data may be outdated",
        (None, true) => ", data up to date",
        (None, false) => ", data not up to date",
    }
}

/// Returns advice on how to start a stopped module again.
fn next_step(module: &ModuleStatus, is_served: bool) -> String {
    let name = &module.name;
    if module.farm.is_none() && module.lineage.current.is_none() && !is_served {
        return format!(
            "`havre prim -m {name}` on the node that has the correct data, then `havre start -m \
             {name}` on the other node (files that differ there will be quarantined)"
        );
    }
    match module.reason_code() {
        _ if module.starts_at.is_some() => {
            "wait: the module starts by itself when its `boot_delay` has passed".to_owned()
        }
        _ if module.checks.restart_limit.retry_at.is_some() => {
            format!("see `havre log -m {name}` and fix the cause; Havre will try again by itself")
        }
        ReasonCode::Stopped
        | ReasonCode::StoppedByForce
        | ReasonCode::DaemonStarted
        | ReasonCode::NotStarted => format!("`havre start -m {name}`"),
        _ => format!("see `havre log -m {name}`, fix the cause, then `havre start -m {name}`"),
    }
}

fn details(text: &mut String, module: &ModuleStatus, snapshot: &NodeSnapshot) {
    let now = snapshot.now;
    let yes = |flag| if flag { "yes" } else { "no" };
    line(text, format_args!("  application    {}", yes(module.application)));
    line(text, format_args!("  holds the IP   {}", yes(module.address_held)));
    if let Some(farm) = &module.farm {
        farm::details(text, farm);
        let filters = snapshot.filters.get(&module.name);
        filters.into_iter().flatten().for_each(|filter| farm::filter(text, filter));
    } else {
        let generation = module.lineage.current.map_or("none".to_owned(), |g| g.to_string());
        let copy = match module.lineage.copy {
            CopyState::NotFlushed => "not flushed".to_owned(),
            other => format!("{other:?}").to_lowercase(),
        };
        line(text, format_args!("  generation     {generation} ({copy})"));
    }
    for generation in module.peers.iter().filter_map(|peer| peer.generation) {
        line(text, format_args!("  peer's         {generation}"));
    }
    if let Some(epoch) = module.epoch {
        let rest = module.lease_until.map(|end| end.since(now).as_millis());
        let rest = rest.map_or("no end".to_owned(), |rest| format!("{rest} ms left"));
        line(text, format_args!("  lease          {epoch}, {rest}"));
    }
    for (_, name, up) in module.peers.iter().flat_map(|peer| &peer.links) {
        let state = if *up { "heartbeats arrive" } else { "no heartbeats" };
        line(text, format_args!("  network        {name}: {state}"));
    }
    for (name, kib) in snapshot.bandwidth.get(&module.name).iter().flat_map(|it| it.resources()) {
        line(text, format_args!("  resource       {name} is {kib} KiB/s"));
    }
    checks::details(text, &module.checks, now);
    line(text, format_args!("  signature      {:016x}", module.signature));
    line(text, format_args!("  number         {}", module.module.0));
}

fn line(text: &mut String, words: std::fmt::Arguments<'_>) {
    text.push_str(&terminal::line(&words.to_string()));
    text.push('\n');
}

fn paint(words: &str, phase: Phase, colours: bool) -> String {
    let code = match phase {
        Phase::NotReady => "31",
        Phase::Transient => "33",
        Phase::Ready => "32",
    };
    if colours { format!("\x1b[{code}m{words}\x1b[0m") } else { words.to_owned() }
}

/// Formats the progress of a resync, as in `1.2 GiB of 3.4 GiB, 120.0 MiB/s, 18 s left`.
fn resync(progress: &ResyncProgress) -> String {
    let ResyncProgress { bytes_total, bytes_done, elapsed, .. } = *progress;
    let mut text = format!("{} of {}", bytes(bytes_done), bytes(bytes_total));
    let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    if millis == 0 || bytes_done == 0 {
        return text;
    }
    let rate = u64::try_from(u128::from(bytes_done) * 1_000 / u128::from(millis)).unwrap_or(0);
    text += &format!(", {}/s", bytes(rate));
    if let Some(seconds) = bytes_total.saturating_sub(bytes_done).checked_div(rate) {
        text += &format!(", {} left", span(Duration::from_secs(seconds)));
    }
    text
}

/// Formats a duration in a suitable unit, as in `5 s` or `3 h`.
pub(super) fn span(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use havre_core::status::QuarantinedFiles;
    use havre_runtime::api::samples::node_status;

    use havre_core::time::Instant;

    use super::*;

    #[test]
    fn a_healthy_pair_is_shown_in_a_few_lines() {
        let snapshot = NodeSnapshot::of(Instant::from_millis(70_000), node_status(&["db"]));
        let expected = "node node1, the witness answers\n\
            db               PRIM Ready, data up to date\n  \
              peer           node2 SECOND Ready\n  \
              since          60 s: the secondary is synchronised\n";
        assert_eq!(text_of(&snapshot, &[], &[].into(), false, false), expected);
    }

    #[test]
    fn a_waiting_module_says_what_to_do_and_a_resync_how_long_it_takes() {
        let mut node = node_status(&["db"]);
        let module = &mut node.modules[0];
        (module.state, module.phase) = (State::Wait, Phase::NotReady);
        module.wait = Some(WaitReason::NeverStarted);
        module.up_to_date = false;
        module.quarantined_folders =
            vec![QuarantinedFiles { place: "/data/.havre/diverged/g1".into(), entries: 7 }];
        module.peers[0].alive = false;
        module.resync = Some(ResyncProgress {
            bytes_total: 3 << 30,
            bytes_done: 1 << 30,
            bytes_copied: 5,
            elapsed: Duration::from_secs(8),
        });
        let text = text_of(
            &NodeSnapshot::of(Instant::from_millis(70_000), node),
            &[],
            &[].into(),
            true,
            true,
        );
        for part in [
            "\x1b[31mWAIT NotReady\x1b[0m, data not up to date",
            "node2 not responding",
            "1.0 GiB of 3.0 GiB, 128.0 MiB/s, 16 s left",
            "run `prim` on the node that has the correct data",
            "default: heartbeats arrive",
            "7 files in /data/.havre/diverged/g1, not acknowledged",
        ] {
            assert!(text.contains(part), "{part:?} is missing in:\n{text}");
        }
    }

    #[test]
    fn a_node_that_has_lost_its_peer_does_not_vouch_for_its_copy() {
        let module = &mut node_status(&["db"]).modules[0];
        (module.state, module.phase, module.peers[0].alive) = (State::Wait, Phase::NotReady, false);
        for (was_in_sync, words) in [(true, ", data may be outdated"), (false, ", data up to date")]
        {
            module.lineage.peer_in_sync = was_in_sync;
            assert_eq!(currency(module), words);
        }
    }

    #[test]
    fn a_node_without_a_copy_suggests_prim_only_if_the_application_runs_nowhere() {
        for (state, wait) in
            [(State::Wait, Some(WaitReason::InconsistentCopy)), (State::Stop, None)]
        {
            let mut node = node_status(&["db"]);
            let module = &mut node.modules[0];
            (module.state, module.wait, module.lineage.current) = (state, wait, None);
            let snapshot = NodeSnapshot::of(Instant::from_millis(70_000), node);
            for is_served in [false, true] {
                let mut text = String::new();
                advise(&mut text, &snapshot.node.modules[0], &snapshot, is_served);
                assert_eq!(text.contains("prim"), !is_served, "{text}");
            }
        }
    }

    #[test]
    fn prim_is_not_suggested_beside_a_serving_peer() {
        for (peer, is_suggested) in
            [((State::Alone, Phase::Ready), false), ((State::Stop, Phase::NotReady), true)]
        {
            let mut node = node_status(&["db"]);
            let module = &mut node.modules[0];
            (module.wait, module.peers[0].state) = (Some(WaitReason::NotUpToDate), Some(peer));
            let snapshot = NodeSnapshot::of(Instant::from_millis(70_000), node);
            let text = text_of(&snapshot, &[], &[].into(), false, false);
            assert_eq!(text.contains("`prim`"), is_suggested, "{text}");
        }
    }

    #[test]
    fn spans_have_readable_units() {
        assert_eq!(span(Duration::from_secs(119)), "119 s");
        assert_eq!(span(Duration::from_secs(3_600)), "60 min");
        assert_eq!(span(Duration::from_secs(200_000)), "2 days");
    }
}
