//! `havre-sim replay --journal`: replays the journals of real nodes, and merges them by time.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use havre_core::driver::Replay;
use maud::html;

use super::{INCONCLUSIVE, INTERNAL, NOT_DETERMINISTIC, usage};
use crate::{
    failure::{ShownTimeline, standalone},
    incident::{self, JournalLine, ReplayFormat, ReplayedJournal, stamp},
    time::SimTime,
};

/// Prints the journals as one timeline, and returns the exit code. The summaries go to standard
/// error, so that they do not mix with JSON Lines output.
pub fn replay(paths: &[PathBuf], form: &ReplayFormat, page: Option<&Path>) -> u8 {
    let mut journals = Vec::new();
    for path in paths {
        match havre_runtime::node::journal::read(path) {
            Ok(files) => journals.push(incident::collect(&files, form)),
            Err(error) => return usage(&format!("{}: {error}", path.display())),
        }
    }
    let mut lines =
        Vec::from_iter(journals.iter().flat_map(|it| it.lines.iter().map(move |line| (it, line))));
    // The sort is stable. One journal keeps its own order, even if its clock was set back.
    lines.sort_by_key(|(_, line)| if journals.len() > 1 { line.order_us } else { 0 });
    let mut out = io::BufWriter::new(io::stdout().lock());
    let shown = lines.iter().filter(|(_, line)| line.is_shown);
    let mut texts =
        shown.map(|(of, line)| line.format(form, (journals.len() > 1).then_some(&*of.node)));
    match texts.try_for_each(|text| writeln!(out, "{text}")).and_then(|()| out.flush()) {
        // The reading program, such as `head`, has closed the pipe.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("{error}");
            return INTERNAL;
        }
        _ => {}
    }
    if let Some(file) = page
        && let Err(error) = std::fs::write(file, page_of(&journals, &lines))
    {
        return usage(&format!("--html {}: {error}", file.display()));
    }
    let codes = paths.iter().zip(&journals).map(|(path, it)| summarise(path, &it.replay));
    codes.max().unwrap_or(0)
}

fn summarise(path: &Path, replay: &Replay) -> u8 {
    for (after, unread) in &replay.unread {
        let place =
            after.map_or("the beginning".into(), |at| format!("after {}", stamp(at.unix_us)));
        eprintln!("a part of the journal was not replayed ({place}): {unread}");
    }
    let Some((first, last)) = replay.span else {
        return usage(&format!("{} contains nothing that can be replayed", path.display()));
    };
    let (steps, first, last) = (replay.steps, stamp(first.unix_us), stamp(last.unix_us));
    eprintln!("{steps} steps from {first} to {last}");
    if let Some(difference) = &replay.difference {
        let at = stamp(difference.at.unix_us);
        eprintln!("DIFFERENT from what the daemon did, first at {at}: {}", difference.what);
        return NOT_DETERMINISTIC;
    }
    eprintln!("the replay matches what the daemon did");
    if replay.unread.is_empty() { 0 } else { INCONCLUSIVE }
}

/// Renders one timeline for each module. Second 0 is the first line that is shown.
fn page_of(journals: &[ReplayedJournal], lines: &[(&ReplayedJournal, &JournalLine)]) -> String {
    let mut shown = lines.iter().filter(|(_, line)| line.is_shown).map(|(_, line)| line.order_us);
    let first_us = shown.next().unwrap_or_default();
    let last_us = shown.next_back().unwrap_or(first_us);
    let mut names: Vec<String> = Vec::new();
    for (number, name) in journals.iter().flat_map(|it| it.names.iter().enumerate()) {
        names.resize(names.len().max(number + 1), String::new());
        if !name.is_empty() {
            names[number].clone_from(name);
        }
    }
    let modules = BTreeSet::from_iter(lines.iter().filter_map(|(_, line)| line.module.as_deref()));
    let section = |module: &str| {
        let own = lines.iter().map(|(_, line)| line).filter(|line| line.order_us <= last_us);
        let own = own.filter(|line| line.module.as_deref().is_none_or(|name| name == module));
        // Earlier facts get the time 0, and are not listed.
        let time =
            |line: &JournalLine| SimTime::from_micros((line.order_us + 1).saturating_sub(first_us));
        let facts = Vec::from_iter(own.filter_map(|line| Some((time(line), line.fact.clone()?))));
        let note = format!(
            "Second 0 is {} UTC. Each node's times come from its own clock.",
            stamp(first_us)
        );
        let (title, from) = (format!("Journals: {module}"), SimTime::from_micros(1));
        ShownTimeline { title, note, facts: &facts, from, names: &names }.render()
    };
    standalone("Havre: journals", &html! { @for module in modules { (section(module)) } })
        .into_string()
}
