//! `havre log` and `havre cmdlog`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use clap::Args;
use havre_runtime::{
    api::{
        client::AdminClient,
        routes::{LOG_COUNT_DEFAULT, LOG_COUNT_MAX},
    },
    events::log::LogEntry,
    system::store::write_new_private,
    terminal::print,
};

use super::{DaemonTarget, ModuleArg, meant, with_client};

/// Pause between two requests of `havre log -f`.
const FOLLOW_PERIOD: Duration = Duration::from_millis(500);
/// Entries that each of these requests reads; if more come within one pause, the oldest are not
/// shown.
const FOLLOW_COUNT: usize = 10_000;

#[derive(Debug, Clone, Args)]
pub(super) struct LogArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// The log of the node itself instead of a module's.
    #[arg(long, conflicts_with = "module")]
    node: bool,
    #[command(flatten)]
    shown: ShownArgs,
    /// Show details too.
    #[arg(short = 'A', long = "all")]
    all: bool,
    /// Leave out what scripts and people wrote.
    #[arg(long)]
    events: bool,
    /// Go on with what happens from now on, until interrupted.
    #[arg(short = 'f', long = "follow")]
    follow: bool,
}

/// Arguments of `havre logsave`.
#[derive(Debug, Clone, Args)]
pub(super) struct SaveArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Write details too.
    #[arg(short = 'A', long = "all")]
    all: bool,
    /// The language; there is one.
    #[arg(short = 'l', value_name = "LANG", value_parser = ["en"], hide = true)]
    language: Option<String>,
    /// The file to make.
    file: PathBuf,
}

/// How much is shown, and how.
#[derive(Debug, Clone, Args)]
pub(super) struct ShownArgs {
    /// Show at most this many of the last entries.
    #[arg(short = 's', long = "count", value_name = "N", default_value_t = LOG_COUNT_DEFAULT)]
    count: usize,
    /// One JSON object per entry.
    #[arg(long)]
    json: bool,
    /// The language; there is one.
    #[arg(short = 'l', value_name = "LANG", value_parser = ["en"], hide = true)]
    language: Option<String>,
}

/// `havre logsave`.
pub(super) fn save(target: &DaemonTarget, args: &SaveArgs) -> Result<ExitCode> {
    let entries = with_client(target, async |client| {
        let module = meant(&client, &args.module).await?;
        Ok(client.log(Some(&module), LOG_COUNT_MAX, args.all).await?.entries)
    })?;
    let text: String = entries.iter().map(|entry| format!("{}\n", entry.line())).collect();
    let file = args.file.display();
    write_new_private(&args.file, text.as_bytes())
        .with_context(|| format!("cannot write {file}"))?;
    print(&format!("{file}: {} entries\n", entries.len()))?;
    Ok(ExitCode::SUCCESS)
}

/// `havre log`.
pub(super) fn run(target: &DaemonTarget, args: &LogArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        let module = if args.node { None } else { Some(meant(&client, &args.module).await?) };
        let module = module.as_deref();
        let most = if args.follow { FOLLOW_COUNT } else { 0 };
        let count = args.shown.count.max(most);
        let entries = fetch(&client, module, args, count).await?;
        let last = entries.len().saturating_sub(args.shown.count);
        show(&entries[last..], args.shown.json)?;
        if args.follow {
            follow(&client, module, args, entries).await?;
        }
        Ok(ExitCode::SUCCESS)
    })
}

async fn fetch(
    client: &AdminClient,
    module: Option<&str>,
    args: &LogArgs,
    count: usize,
) -> Result<Vec<LogEntry>> {
    let reply = if args.events {
        client.events(module, count, args.all).await
    } else {
        client.log(module, count, args.all).await
    };
    Ok(reply?.entries)
}

/// `havre cmdlog`.
pub(super) fn commands(target: &DaemonTarget, args: &ShownArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        show(&client.commands(args.count).await?.entries, args.json)?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Shows entries that come after those in `there`; returns only on an error.
async fn follow(
    client: &AdminClient,
    module: Option<&str>,
    args: &LogArgs,
    there: Vec<LogEntry>,
) -> Result<()> {
    let mut last = LastShown::default();
    last.take_new(there);
    loop {
        tokio::time::sleep(FOLLOW_PERIOD).await;
        let entries = fetch(client, module, args, FOLLOW_COUNT).await?;
        show(&last.take_new(entries), args.shown.json)?;
    }
}

/// The last event and the last script line that were shown. The two kinds come from separate files,
/// so an entry of one kind may appear before an older one of the other.
#[derive(Debug, Default)]
struct LastShown([Option<LogEntry>; 2]);

impl LastShown {
    /// The entries after the last ones shown. If the last one of a kind has been rotated away,
    /// those of that kind with a later time.
    fn take_new(&mut self, entries: Vec<LogEntry>) -> Vec<LogEntry> {
        let known = [0, 1].map(|kind| {
            let last = self.0[kind].as_ref()?;
            entries.iter().rposition(|entry| entry == last)
        });
        let is_new = |(at, entry): &(usize, LogEntry)| {
            let kind = usize::from(entry.is_output());
            match (&self.0[kind], known[kind]) {
                (_, Some(known)) => *at > known,
                (Some(last), None) => entry.time > last.time,
                (None, None) => true,
            }
        };
        let new: Vec<LogEntry> =
            (entries.into_iter().enumerate()).filter(is_new).map(|(_, entry)| entry).collect();
        for entry in &new {
            self.0[usize::from(entry.is_output())] = Some(entry.clone());
        }
        new
    }
}

fn show(entries: &[LogEntry], json: bool) -> Result<()> {
    let mut text = String::new();
    for entry in entries {
        let line = if json { serde_json::to_string(entry)? } else { entry.line() };
        text.push_str(&line);
        text.push('\n');
    }
    print(&text)
}

#[cfg(test)]
mod tests {
    use havre_core::event::EventLevel;

    use super::*;

    #[test]
    fn only_entries_behind_the_last_one_of_their_kind_are_new() {
        let line = LogEntry::of_script;
        let event = |text| LogEntry::of_text(EventLevel::Event, "havre", text);
        let (a, b, c, late) = (line("a"), line("b"), line("c"), event("late"));
        let mut last = LastShown::default();
        let mut new =
            |entries: &[&LogEntry]| last.take_new(entries.iter().copied().cloned().collect());
        assert_eq!(new(&[&a, &b]), [a.clone(), b.clone()]);
        assert_eq!(new(&[&a, &late, &b, &c]), [late.clone(), c.clone()]);
        assert_eq!(new(&[&late, &b, &c]), []);
        // The last one shown has been pushed out.
        let older = LogEntry { time: "2000-01-01 00:00:00.000000".to_owned(), ..b.clone() };
        let younger = LogEntry { time: "2999-01-01 00:00:00.000000".to_owned(), ..b };
        assert_eq!(new(&[&older, &late, &younger]), std::slice::from_ref(&younger));
    }
}
