//! Writes and reads the module logs in `STATE/log`. The logs are JSON lines, and their size is
//! bounded.
//!
//! Each module has two files. `NAME.jsonl` contains the events, and `NAME.output.jsonl` contains
//! the text that scripts and users wrote. The files are separate so that a verbose application
//! cannot push the record of a failover out of the log. Readers see both files merged by time.
//!
//! Each entry is written with a single call. The file is synced only when a module has reached a
//! stable state, because an operator who chooses between two copies after a power cut must know
//! when each node ran alone. A full file is rotated to `NAME.jsonl.1`, which replaces the previous
//! rotated file. If another process moves, removes or empties a file, the next entry starts a new
//! one.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    time::SystemTime,
};

use havre_core::{
    event::{Event, EventKind, EventLevel},
    status::Phase,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    text::{self, EventNames},
    time,
};
use crate::{
    system::store::{create_private_dir, sync_dir, write_options},
    terminal,
};

/// The size at which a log file is rotated, in bytes.
const LOG_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The suffix of the log that contains the text of scripts and users.
const OUTPUT: &str = ".output";

/// The name of the log for events that concern no module.
pub const NODE_LOG: &str = "node";
/// The name of the log of the commands that this node received. It is not a valid module name, so
/// it cannot collide with a module's log.
pub const COMMAND_LOG: &str = "commands.log";

/// The `source` of entries that contain script output.
const SCRIPT: &str = "script";
/// The `source` of entries written by `havre printi` and similar commands.
pub const USER: &str = "user";

/// One entry of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogEntry {
    /// The time of the entry, in UTC.
    pub time: String,
    /// The log level, as one letter.
    pub level: char,
    /// The component that wrote the entry, under its SafeKit name.
    pub source: String,
    pub text: String,
    /// The event in machine-readable form. It is absent from plain-text entries such as script
    /// output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<Event>,
    /// What was in effect when the event was logged. Older releases do not log it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<EventFacts>,
    /// Present if the entry is about the module's settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<SettingsNote>,
}

/// The circumstances of an event. The history reads them from the log, so that a later change of
/// the settings or of a clock does not change the past.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventFacts {
    /// The heartbeat timeout.
    pub timeout_ms: u64,
    /// The other node, if the module is a mirror.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<String>,
    /// Whether the module replicates data.
    pub replicated: bool,
    /// How far the clock of each other node was ahead, as far as this node knew.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks_ms: BTreeMap<String, i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SettingsNote {
    /// New settings came into force.
    Changed,
    /// The running daemon loaded the module. The event's reason reads "daemon started", although
    /// the daemon did not restart.
    Loaded,
    /// A note of a later release.
    #[serde(other)]
    Other,
}

impl LogEntry {
    /// Creates the entry for an event, with the current time.
    pub fn of(event: &Event, names: &EventNames) -> Self {
        Self {
            time: time::stamp(SystemTime::now()),
            level: text::letter(event.kind.level()),
            source: text::source(event).to_owned(),
            text: text::text(event, names),
            event: Some(event.clone()),
            facts: None,
            settings: None,
        }
    }

    /// Creates the entry for a line that a script printed.
    pub fn of_script(line: &str) -> Self {
        Self::of_text(EventLevel::Script, SCRIPT, line)
    }

    /// Returns whether a script or a user wrote this entry. Such entries are stored apart from
    /// events.
    pub fn is_output(&self) -> bool {
        self.source == SCRIPT || self.source == USER
    }

    /// Creates a plain-text entry from `source`.
    pub fn of_text(level: EventLevel, source: &str, text: &str) -> Self {
        Self {
            time: time::stamp(SystemTime::now()),
            level: text::letter(level),
            source: source.to_owned(),
            text: text.to_owned(),
            event: None,
            facts: None,
            settings: None,
        }
    }

    /// Returns whether `havre log` shows the entry even without the `-A` option.
    pub fn is_notable(&self) -> bool {
        !matches!(self.level, 'D' | 'I')
    }

    /// Formats the entry for display: `| 2021-08-06 08:40:20.909224 | reintegre | E | text`.
    pub fn line(&self) -> String {
        let (time, source) = (terminal::line(&self.time), terminal::line(&self.source));
        format!("| {time} | {source} | {} | {}", self.level, terminal::line(&self.text))
    }
}

/// Writes the logs of a node.
#[derive(Debug)]
pub struct LogWriter {
    dir: PathBuf,
    files: BTreeMap<String, (File, FileIdentity)>,
    /// Whether a file may have been created or rotated since the directory was synced.
    has_unsynced_names: bool,
}

impl LogWriter {
    /// Opens the logs of a state directory.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(state_dir: &Path) -> io::Result<Self> {
        let dir = dir_in(state_dir);
        create_private_dir(&dir)?;
        Ok(Self { dir, files: BTreeMap::new(), has_unsynced_names: false })
    }

    /// Appends an entry to `log`, which is a module's name or [`NODE_LOG`].
    ///
    /// # Errors
    /// The disk is full or failing. The entry is then lost.
    pub fn write(&mut self, log: &str, entry: &LogEntry) -> io::Result<()> {
        let mut line = serde_json::to_vec(entry).map_err(io::Error::other)?;
        line.push(b'\n');
        let log = if entry.is_output() { format!("{log}{OUTPUT}") } else { log.to_owned() };
        let path = self.dir.join(format!("{log}.jsonl"));
        // A user or program may have moved the file, to free space or to archive it. In that case,
        // reopen it.
        let on_disk = fs::metadata(&path).ok();
        let own =
            |(_, own): &(File, FileIdentity)| on_disk.as_ref().is_some_and(|t| identity(t) == *own);
        if !self.files.get(&log).is_some_and(own) {
            self.files.remove(&log);
        }
        if on_disk.is_some_and(|on_disk| on_disk.len() + line.len() as u64 > LOG_BYTES_MAX) {
            self.files.remove(&log);
            crate::system::store::rename(&path, path.with_extension("jsonl.1"))?;
        }
        if !self.files.contains_key(&log) {
            create_private_dir(&self.dir)?;
            let mut file = write_options().create(true).read(true).append(true).open(&path)?;
            if ends_inside_a_line(&mut file) {
                line.insert(0, b'\n');
            }
            let own = identity(&file.metadata()?);
            self.has_unsynced_names = true;
            self.files.insert(log.clone(), (file, own));
        }
        let (file, _) = self.files.get_mut(&log).expect("opened above");
        let is_stable = entry.event.as_ref().is_some_and(
            |it| matches!(it.kind, EventKind::StateChanged { to, .. } if to.1 != Phase::Transient),
        );
        let written = file.write_all(&line);
        let stored = written.and_then(|()| if is_stable { file.sync_data() } else { Ok(()) });
        stored.inspect_err(|_| drop(self.files.remove(&log)))?;
        if is_stable && self.has_unsynced_names {
            sync_dir(&self.dir)?;
            self.has_unsynced_names = false;
        }
        Ok(())
    }
}

/// A power cut or a full disk can tear the last line, which would then swallow the next entry.
fn ends_inside_a_line(file: &mut File) -> bool {
    let mut last = [0];
    file.seek(SeekFrom::End(-1)).and_then(|_| file.read_exact(&mut last)).is_ok() && last != *b"\n"
}

/// The device and inode numbers, which distinguish a file from a later file of the same name.
type FileIdentity = (u64, u64);

#[cfg(unix)]
fn identity(file: &fs::Metadata) -> FileIdentity {
    use std::os::unix::fs::MetadataExt;
    (file.dev(), file.ino())
}

/// Returns a constant. Systems other than Unix therefore notice when a log file is missing, but not
/// when it was replaced.
#[cfg(not(unix))]
fn identity(_: &fs::Metadata) -> FileIdentity {
    (0, 0)
}

/// A filter for log entries. Of the entries that match, the last `count` are selected.
#[derive(Debug, Clone, Default)]
pub struct LogSelection {
    pub count: usize,
    /// Whether to include levels I and D.
    pub all: bool,
    /// The start of the time range (inclusive), in milliseconds since 1970.
    pub after: Option<u64>,
    /// The end of the time range (exclusive).
    pub before: Option<u64>,
    /// A string that the text must contain, ignoring case.
    pub search: Option<String>,
}

impl LogSelection {
    pub fn takes(&self, entry: &LogEntry) -> bool {
        let has = |part: &String| entry.text.to_lowercase().contains(&part.to_lowercase());
        (self.all || entry.is_notable())
            && self.covers(&entry.time)
            && self.search.as_ref().is_none_or(has)
    }

    fn covers(&self, stamp: &str) -> bool {
        let at = || time::ms_of_stamp(stamp).unwrap_or(0);
        self.after.is_none_or(|after| at() >= after)
            && self.before.is_none_or(|before| at() < before)
    }
}

/// Extracts the timestamp from an entry's line without parsing the rest of the line.
fn stamp_of(line: &[u8]) -> Option<&str> {
    let rest = line.strip_prefix(br#"{"time":""#)?;
    std::str::from_utf8(rest.split(|byte| *byte == b'"').next()?).ok()
}

/// Returns the last `count` entries of a log, oldest first. If `all` is true, levels I and D are
/// included. A log that does not exist is treated as empty.
///
/// # Errors
/// The files cannot be read.
pub fn read(state_dir: &Path, log: &str, count: usize, all: bool) -> io::Result<Vec<LogEntry>> {
    select(state_dir, log, &LogSelection { count, all, ..LogSelection::default() })
}

/// Returns the entries of a log that match `wanted`, oldest first.
///
/// # Errors
/// The same as for [`read`].
pub fn select(state_dir: &Path, log: &str, wanted: &LogSelection) -> io::Result<Vec<LogEntry>> {
    select_where(state_dir, log, wanted, &|_| true)
}

/// Like [`select`], but counts and returns only the entries that also pass `test`.
///
/// # Errors
/// The same as for [`read`].
pub fn select_where(
    state_dir: &Path,
    log: &str,
    wanted: &LogSelection,
    test: &dyn Fn(&LogEntry) -> bool,
) -> io::Result<Vec<LogEntry>> {
    let events = select_in_files(state_dir, log, wanted, test)?;
    let output = select_in_files(state_dir, &format!("{log}{OUTPUT}"), wanted, test)?;
    let mut merged = merged(events, output);
    Ok(merged.split_off(merged.len().saturating_sub(wanted.count)))
}

/// Merges events and output by time. Each list keeps its internal order, even if the clock was set
/// back.
fn merged(events: Vec<LogEntry>, output: Vec<LogEntry>) -> Vec<LogEntry> {
    let mut all = Vec::with_capacity(events.len() + output.len());
    let mut output = output.into_iter().peekable();
    for event in events {
        while let Some(line) = output.next_if(|line| line.time < event.time) {
            all.push(line);
        }
        all.push(event);
    }
    all.extend(output);
    all
}

/// Like [`select`], but omits the entries that scripts and users wrote.
///
/// # Errors
/// The same as for `read`.
pub fn select_events(
    state_dir: &Path,
    log: &str,
    wanted: &LogSelection,
) -> io::Result<Vec<LogEntry>> {
    select_in_files(state_dir, log, wanted, &|_| true)
}

fn select_in_files(
    state_dir: &Path,
    log: &str,
    wanted: &LogSelection,
    test: &dyn Fn(&LogEntry) -> bool,
) -> io::Result<Vec<LogEntry>> {
    let path = dir_in(state_dir).join(format!("{log}.jsonl"));
    let mut entries = std::collections::VecDeque::new();
    for path in [path.with_extension("jsonl.1"), path] {
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        for line in BufReader::new(file).split(b'\n') {
            let line = line?;
            if stamp_of(&line).is_some_and(|stamp| !wanted.covers(stamp)) {
                continue;
            }
            // Skip a line that was truncated by a crash.
            let Ok(entry) = serde_json::from_slice::<LogEntry>(&line) else { continue };
            if wanted.takes(&entry) && test(&entry) {
                if entries.len() == wanted.count {
                    entries.pop_front();
                }
                entries.push_back(entry);
            }
        }
    }
    entries.truncate(wanted.count);
    Ok(entries.into())
}

fn dir_in(state_dir: &Path) -> PathBuf {
    state_dir.join("log")
}

#[cfg(test)]
mod tests {
    use havre_core::event::EventKind;

    use super::*;

    fn message(text: &str) -> Event {
        Event { module: None, kind: EventKind::Failure(text.to_owned()) }
    }

    #[test]
    fn a_line_that_a_power_cut_has_torn_does_not_hide_the_next_one() {
        for tail in [&br#"{"time":"20"#[..], &[0; 300]] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let mut writer = LogWriter::open(dir.path()).expect("opens");
            fs::write(dir_in(dir.path()).join("db.output.jsonl"), tail).expect("writes");
            let entry = LogEntry::of_script("starting");
            writer.write("db", &entry).expect("writes");
            assert_eq!(read(dir.path(), "db", 10, true).expect("reads"), [entry]);
        }
    }

    #[test]
    fn the_last_entries_are_read_in_order_without_details() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = LogWriter::open(dir.path()).expect("opens");
        for number in 0..5 {
            let entry = LogEntry::of(&message(&number.to_string()), &EventNames::default());
            writer.write("db", &entry).expect("writes");
            let detail = Event { module: None, kind: EventKind::Message("detail".to_owned()) };
            writer.write("db", &LogEntry::of(&detail, &EventNames::default())).expect("writes");
        }
        let texts = |all| -> Vec<String> {
            let entries = read(dir.path(), "db", 3, all).expect("reads");
            entries.into_iter().map(|entry| entry.text).collect()
        };
        assert_eq!(texts(false), ["2", "3", "4"]);
        assert_eq!(texts(true), ["detail", "4", "detail"]);
        assert_eq!(read(dir.path(), "other", 3, true).expect("reads"), []);
    }

    #[test]
    fn entries_are_selected_by_time_and_text_before_they_are_counted() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = LogWriter::open(dir.path()).expect("opens");
        for (second, text) in ["Échec 0", "Échec 1", "fine", "Échec 3"].iter().enumerate() {
            let time = format!("1970-01-01 00:00:0{second}.000000");
            writer.write("db", &LogEntry { time, ..LogEntry::of_script(text) }).expect("writes");
        }
        let texts = |after, before, search: &str| -> Vec<String> {
            let search = Some(search.to_owned());
            let wanted = LogSelection { count: 2, all: true, after, before, search };
            select(dir.path(), "db", &wanted).expect("reads").into_iter().map(|e| e.text).collect()
        };
        assert_eq!(texts(Some(2_000), Some(3_000), ""), ["fine"]);
        assert_eq!(texts(None, None, "éCHEC"), ["Échec 1", "Échec 3"]);
    }

    #[test]
    fn a_full_log_is_rotated_and_both_files_are_read() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = LogWriter::open(dir.path()).expect("opens");
        let long = "x".repeat(64 * 1024);
        for _ in 0..150 {
            let entry = LogEntry::of_script(&long);
            writer.write("db", &entry).expect("writes");
        }
        let sizes: Vec<u64> = ["db.output.jsonl", "db.output.jsonl.1"]
            .map(|name| fs::metadata(dir.path().join("log").join(name)).expect("exists").len())
            .into();
        assert!(sizes.iter().all(|size| *size <= LOG_BYTES_MAX), "{sizes:?}");
        let kept = read(dir.path(), "db", 1_000, true).expect("reads").len();
        assert!((64..150).contains(&kept), "{kept}");
    }

    #[test]
    fn a_script_that_prints_much_leaves_the_events_in_the_log() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = LogWriter::open(dir.path()).expect("opens");
        let event = |text: &str| LogEntry::of(&message(text), &EventNames::default());
        writer.write("db", &event("failover")).expect("writes");
        let long = "x".repeat(64 * 1024);
        for _ in 0..200 {
            writer.write("db", &LogEntry::of_script(&long)).expect("writes");
        }
        writer.write("db", &event("after")).expect("writes");
        let all = read(dir.path(), "db", 1_000, true).expect("reads");
        assert_eq!((all[0].text.as_str(), all[1].text.as_str()), ("failover", long.as_str()));
        assert_eq!(all.last().map(|entry| entry.text.as_str()), Some("after"));
        let wanted = LogSelection { count: 1_000, ..LogSelection::default() };
        let events = select_events(dir.path(), "db", &wanted).expect("reads");
        assert_eq!(events.len(), 2);
        assert_eq!(read(dir.path(), "db", 3, true).expect("reads"), all[all.len() - 3..]);
    }

    #[test]
    fn logging_continues_after_the_file_is_moved_removed_or_emptied() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = LogWriter::open(dir.path()).expect("opens");
        let path = dir.path().join("log/db.output.jsonl");
        let mut write_and_read = |text: &str| {
            writer.write("db", &LogEntry::of_script(text)).expect("writes");
            let all = read(dir.path(), "db", 9, true).expect("reads");
            all.into_iter().map(|entry| entry.text).collect::<Vec<_>>()
        };
        assert_eq!(write_and_read("first"), ["first"]);
        fs::rename(&path, dir.path().join("kept")).expect("moves");
        assert_eq!(write_and_read("moved"), ["moved"]);
        fs::remove_file(&path).expect("removes");
        assert_eq!(write_and_read("removed"), ["removed"]);
        File::options().write(true).open(&path).and_then(|f| f.set_len(0)).expect("empties");
        assert_eq!(write_and_read("emptied"), ["emptied"]);
        fs::remove_dir_all(dir.path().join("log")).expect("removes");
        assert_eq!(write_and_read("all gone"), ["all gone"]);
    }

    #[test]
    fn control_characters_in_an_entry_are_escaped() {
        let entry = LogEntry { time: "T".into(), ..LogEntry::of_script("a\n| b\u{1b}[2J") };
        assert_eq!(entry.line(), r"| T | script | S | a\u000a| b\u001b[2J");
    }

    #[test]
    fn an_entry_cut_by_a_crash_is_skipped() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut writer = LogWriter::open(dir.path()).expect("opens");
        writer.write("db", &LogEntry::of_script("whole")).expect("writes");
        let path = dir.path().join("log/db.output.jsonl");
        let mut bytes = fs::read(&path).expect("reads");
        bytes.extend_from_slice(b"{\"time\":\"20");
        fs::write(&path, bytes).expect("writes");
        assert_eq!(read(dir.path(), "db", 9, true).expect("reads").len(), 1);
    }
}
