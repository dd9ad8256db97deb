//! `havre log`, `havre logsave` and `havre cmdlog`, which show and save logs.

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

/// The interval at which `havre log -f` polls for new entries.
const FOLLOW_PERIOD: Duration = Duration::from_millis(500);
/// The number of entries that each poll reads. If more entries arrive within one interval, the
/// oldest are not shown.
const FOLLOW_COUNT: usize = 10_000;

#[derive(Debug, Clone, Args)]
pub(super) struct LogArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Show the node's own log instead of a module's log.
    #[arg(long, conflicts_with = "module")]
    node: bool,
    #[command(flatten)]
    shown: ShownArgs,
    /// Also show detailed entries.
    #[arg(short = 'A', long = "all")]
    all: bool,
    /// Show only Havre's events, without the text from scripts and users.
    #[arg(long)]
    events: bool,
    /// Keep printing new entries until interrupted.
    #[arg(short = 'f', long = "follow")]
    follow: bool,
}

/// Arguments of `havre logsave`.
#[derive(Debug, Clone, Args)]
pub(super) struct SaveArgs {
    #[command(flatten)]
    module: ModuleArg,
    /// Also save detailed entries.
    #[arg(short = 'A', long = "all")]
    all: bool,
    /// The language. Only `en` is supported.
    #[arg(short = 'l', value_name = "LANG", value_parser = ["en"], hide = true)]
    language: Option<String>,
    /// The file to create.
    file: PathBuf,
}

/// The options that choose how many entries are shown, and in which format.
#[derive(Debug, Clone, Args)]
pub(super) struct ShownArgs {
    /// Show at most this many of the most recent entries.
    #[arg(short = 's', long = "count", value_name = "N", default_value_t = LOG_COUNT_DEFAULT)]
    count: usize,
    /// Print one JSON object per entry.
    #[arg(long)]
    json: bool,
    /// The language. Only `en` is supported.
    #[arg(short = 'l', value_name = "LANG", value_parser = ["en"], hide = true)]
    language: Option<String>,
}

/// Runs `havre logsave`.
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

/// Runs `havre log`.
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

/// Runs `havre cmdlog`.
pub(super) fn commands(target: &DaemonTarget, args: &ShownArgs) -> Result<ExitCode> {
    with_client(target, async |client| {
        show(&client.commands(args.count).await?.entries, args.json)?;
        Ok(ExitCode::SUCCESS)
    })
}

/// Keeps printing new entries, starting after those in `fetched`. Returns only on an error.
async fn follow(
    client: &AdminClient,
    module: Option<&str>,
    args: &LogArgs,
    fetched: Vec<LogEntry>,
) -> Result<()> {
    let mut last = LastShown::default();
    last.take_new(fetched);
    loop {
        tokio::time::sleep(FOLLOW_PERIOD).await;
        let entries = fetch(client, module, args, FOLLOW_COUNT).await?;
        show(&last.take_new(entries), args.shown.json)?;
    }
}

/// The last entry shown of each kind: Havre's events, and the output of scripts. The two kinds come
/// from separate files, so an entry of one kind may arrive before an older entry of the other kind.
#[derive(Debug, Default)]
struct LastShown([Option<LogEntry>; 2]);

impl LastShown {
    /// Returns the entries that have not been shown yet. An entry is new if it comes after the last
    /// shown entry of its kind. If that last entry has been rotated out of the log, the times are
    /// compared instead.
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
    fn only_entries_after_the_last_shown_entry_of_their_kind_are_new() {
        let line = LogEntry::of_script;
        let event = |text| LogEntry::of_text(EventLevel::Event, "havre", text);
        let (a, b, c, late) = (line("a"), line("b"), line("c"), event("late"));
        let mut last = LastShown::default();
        let mut new =
            |entries: &[&LogEntry]| last.take_new(entries.iter().copied().cloned().collect());
        assert_eq!(new(&[&a, &b]), [a.clone(), b.clone()]);
        assert_eq!(new(&[&a, &late, &b, &c]), [late.clone(), c.clone()]);
        assert_eq!(new(&[&late, &b, &c]), []);
        // The last entry that was shown has been rotated out of the log.
        let older = LogEntry { time: "2000-01-01 00:00:00.000000".to_owned(), ..b.clone() };
        let younger = LogEntry { time: "2999-01-01 00:00:00.000000".to_owned(), ..b };
        assert_eq!(new(&[&older, &late, &younger]), std::slice::from_ref(&younger));
    }
}
