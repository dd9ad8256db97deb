//! Redirects standard error to the Windows Application log, for processes that have no console.
//! Traces, the reason for a failed start and panic messages all go there.

use std::{
    io::{self, BufRead, BufReader},
    os::windows::io::IntoRawHandle,
    ptr::{null, null_mut},
    sync::{
        Mutex, OnceLock,
        mpsc::{Receiver, sync_channel},
    },
    thread,
    time::Duration,
};

use windows_sys::Win32::System::{
    Console::{STD_ERROR_HANDLE, SetStdHandle},
    EventLog::{
        DeregisterEventSource, EVENTLOG_ERROR_TYPE, EVENTLOG_INFORMATION_TYPE,
        EVENTLOG_WARNING_TYPE, REPORT_EVENT_TYPE, RegisterEventSourceW, ReportEventW,
    },
    Registry::REG_OPTION_NON_VOLATILE,
};

use crate::{
    daemon::service::NAME,
    win32::{check, registry::RegistryKey, wide},
};

const KEY: &str = r"SYSTEM\CurrentControlSet\Services\EventLog\Application\Havre";
/// The message file. It is part of Windows, and its messages 1 to 1000 just show the given text.
const MESSAGES: &str = r"%SystemRoot%\System32\EventCreate.exe";
/// The maximum number of queued lines. Further lines are dropped, because a slow log must not delay
/// heartbeats.
const WAITING_MAX: usize = 1024;
/// The maximum length of an event. `ReportEvent` accepts at most 31,839 characters.
const TEXT_BYTES_MAX: usize = 30_000;
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// The line that [`flush`] writes. The logging thread does not log it, but confirms that all
/// earlier lines have been logged.
const FLUSH_MARK: &str = "\u{4}";

static FLUSHED: OnceLock<Mutex<Receiver<()>>> = OnceLock::new();

pub fn install_source() -> io::Result<()> {
    let key = RegistryKey::create(KEY, REG_OPTION_NON_VOLATILE)?;
    let kinds = EVENTLOG_ERROR_TYPE | EVENTLOG_WARNING_TYPE | EVENTLOG_INFORMATION_TYPE;
    key.set_path("EventMessageFile", MESSAGES)?;
    key.set_flags("TypesSupported", kinds.into())
}

pub fn remove_source() -> io::Result<()> {
    match RegistryKey::delete(KEY) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Redirects standard error, so that each line becomes an event in the Application log.
pub fn capture() -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    let (pass, waiting) = sync_channel(WAITING_MAX);
    let (confirm, flushed) = sync_channel(1);
    thread::Builder::new().name("stderr".to_owned()).spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let _ = pass.try_send(line);
        }
    })?;
    thread::Builder::new().name("event-log".to_owned()).spawn(move || {
        for line in waiting {
            match String::from_utf8_lossy(&line[..line.len().min(TEXT_BYTES_MAX)]).trim() {
                "" => {}
                FLUSH_MARK => _ = confirm.try_send(()),
                line => report(line),
            }
        }
    })?;
    FLUSHED.get_or_init(|| Mutex::new(flushed));
    // SAFETY: the handle stays open for as long as the process runs.
    check(unsafe { SetStdHandle(STD_ERROR_HANDLE, writer.into_raw_handle()) })
}

/// Waits until the captured lines have been logged. Call this before the process exits.
pub fn flush() {
    havre_runtime::events::trace::flush();
    if let Some(Ok(flushed)) = FLUSHED.get().map(Mutex::lock) {
        eprintln!("{FLUSH_MARK}");
        let _ = flushed.recv_timeout(FLUSH_LIMIT);
    }
}

/// Returns the event type and the text for a line. A trace line begins with a time and a level.
/// Both are removed, because the event log stores them separately. Any other line is logged as an
/// error.
fn classify(line: &str) -> (REPORT_EVENT_TYPE, &str) {
    match line.split_once(' ').and_then(|(_, rest)| rest.trim_start().split_once(' ')) {
        Some(("TRACE" | "DEBUG" | "INFO", text)) => (EVENTLOG_INFORMATION_TYPE, text),
        Some(("WARN", text)) => (EVENTLOG_WARNING_TYPE, text),
        Some(("ERROR", text)) => (EVENTLOG_ERROR_TYPE, text),
        _ => (EVENTLOG_ERROR_TYPE, line),
    }
}

/// Logs one line. Failures are ignored, because there is nowhere else to report them.
fn report(line: &str) {
    let (kind, text) = classify(line);
    let text = wide(text);
    // SAFETY: both strings are zero-terminated, and the event source is used only while it is open.
    unsafe {
        let source = RegisterEventSourceW(null(), wide(NAME).as_ptr());
        if !source.is_null() {
            ReportEventW(source, kind, 0, kind.into(), null_mut(), 1, 0, &text.as_ptr(), null());
            DeregisterEventSource(source);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_has_the_level_of_its_trace() {
        assert_eq!(classify("2026-01-01T00:00:00Z  WARN a: b"), (EVENTLOG_WARNING_TYPE, "a: b"));
        assert_eq!(classify("2026-01-01T00:00:00Z  INFO ERROR").0, EVENTLOG_INFORMATION_TYPE);
        assert_eq!(classify("havre: no such file"), (EVENTLOG_ERROR_TYPE, "havre: no such file"));
    }
}
