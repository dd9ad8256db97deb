//! Splits the output of scripts into lines for the log. [`Limiter`] limits the rate of lines, and
//! the excess lines are counted and dropped. A flood of output therefore neither blocks the script
//! nor fills the disk.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Instant,
};

/// The number of lines that a script may print in a burst.
const LINES_BURST: u32 = 500;
/// The sustained limit, in lines per second.
const LINES_PER_SECOND: u32 = 100;
/// Longer lines are split into pieces of this length.
const LINE_BYTES_MAX: usize = 2_000;

static DECODER: OnceLock<fn(&[u8]) -> String> = OnceLock::new();

/// Sets the function that decodes the output of programs, for systems where that output is not
/// always UTF-8.
pub fn decode_output_with(decoder: fn(&[u8]) -> String) {
    DECODER.get_or_init(|| decoder);
}

pub fn output_text(bytes: &[u8]) -> String {
    DECODER.get().map_or_else(|| String::from_utf8_lossy(bytes).into(), |decode| decode(bytes))
}

/// A function that receives the script's name and the text of one line.
type TakeLine = dyn Fn(&str, &str) + Send + Sync;

/// Receives each line that a script prints.
#[derive(Clone)]
pub struct ScriptLineSink(Arc<TakeLine>);

impl ScriptLineSink {
    pub fn new(sink: impl Fn(&str, &str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(sink))
    }
}

impl fmt::Debug for ScriptLineSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink")
    }
}

/// Collects the output of one script and passes it to a sink, line by line.
#[derive(Debug)]
pub struct ScriptLines {
    script: String,
    sink: ScriptLineSink,
    /// The bytes of the incomplete last line.
    partial: Vec<u8>,
    limiter: Limiter,
}

impl ScriptLines {
    pub fn new(script: &str, sink: ScriptLineSink) -> Self {
        let limiter = Limiter::new(Instant::now());
        Self { script: script.to_owned(), sink, partial: Vec::new(), limiter }
    }

    /// Adds output, and passes every completed line to the sink.
    pub fn take(&mut self, now: Instant, bytes: &[u8]) {
        self.partial.extend_from_slice(bytes);
        for line in take_lines(&mut self.partial) {
            self.limiter.pass(now, &line, &mut |line| (self.sink.0)(&self.script, line));
        }
    }

    /// Passes the last line to the sink, even if the line is incomplete. Then reports how many
    /// lines were dropped.
    pub fn finish(&mut self, now: Instant) {
        if !self.partial.is_empty() {
            self.take(now, b"\n");
        }
        self.limiter.report_dropped(&mut |line| (self.sink.0)(&self.script, line));
    }

    /// Logs that `bytes` bytes of output were discarded without being read.
    pub fn skipped(&self, bytes: u64) {
        (self.sink.0)(&self.script, &format!("... {bytes} bytes left out: too many at once"));
    }
}

/// Removes and returns the complete lines in `bytes`. A line that reaches the length limit counts
/// as complete.
fn take_lines(bytes: &mut Vec<u8>) -> Vec<String> {
    let mut lines = Vec::new();
    let mut start = 0;
    while let Some(rest) = bytes.get(start..).filter(|rest| !rest.is_empty()) {
        let window = &rest[..rest.len().min(LINE_BYTES_MAX)];
        let (line, taken) = match window.iter().position(|byte| *byte == b'\n') {
            Some(end) => (&window[..end], end + 1),
            None if window.len() == LINE_BYTES_MAX => (window, LINE_BYTES_MAX),
            None => break,
        };
        let line = output_text(line);
        // Replace all control characters except tab, because logs are displayed on terminals.
        let clean = |c: char| if c.is_control() && c != '\t' { ' ' } else { c };
        lines.push(line.trim_end().chars().map(clean).collect());
        start += taken;
    }
    bytes.drain(..start);
    lines
}

/// A token bucket that limits the number of lines per second.
#[derive(Debug)]
struct Limiter {
    /// The available credit, in thousandths of a line.
    credit: u64,
    since: Instant,
    left_out: u64,
}

impl Limiter {
    const fn new(now: Instant) -> Self {
        Self { credit: LINES_BURST as u64 * 1_000, since: now, left_out: 0 }
    }

    fn pass(&mut self, now: Instant, line: &str, each: &mut impl FnMut(&str)) {
        let elapsed_ms = now.saturating_duration_since(self.since).as_millis();
        let earned = u64::try_from(elapsed_ms).unwrap_or(u64::MAX);
        let earned = earned.saturating_mul(u64::from(LINES_PER_SECOND));
        self.credit = self.credit.saturating_add(earned).min(u64::from(LINES_BURST) * 1_000);
        self.since = now;
        if self.credit < 1_000 {
            self.left_out += 1;
            return;
        }
        self.report_dropped(each);
        self.credit -= 1_000;
        each(line);
    }

    /// Reports how many lines were dropped, if any.
    fn report_dropped(&mut self, each: &mut impl FnMut(&str)) {
        if self.left_out > 0 {
            each(&format!("... {} lines left out: too many at once", self.left_out));
            self.left_out = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_flood_is_limited_and_the_number_of_dropped_lines_is_logged() {
        let start = Instant::now();
        let mut limiter = Limiter::new(start);
        let mut lines = Vec::new();
        for _ in 0..2_000 {
            limiter.pass(start, "x", &mut |line| lines.push(line.to_owned()));
        }
        assert_eq!(lines.len(), LINES_BURST as usize);
        limiter.pass(start + Duration::from_secs(1), "y", &mut |line| lines.push(line.to_owned()));
        let summary = format!("... {} lines left out: too many at once", 2_000 - LINES_BURST);
        assert_eq!(lines[LINES_BURST as usize..], [summary, "y".to_owned()]);
    }

    #[test]
    fn lines_are_cut_at_their_ends_and_at_the_longest_length() {
        let mut bytes = b"one\r\ntwo\n".to_vec();
        bytes.extend(vec![b'x'; LINE_BYTES_MAX + 3]);
        let lines = take_lines(&mut bytes);
        assert_eq!(lines[..2], ["one", "two"]);
        assert_eq!(lines[2].len(), LINE_BYTES_MAX);
        assert_eq!(bytes, b"xxx");
    }

    proptest! {
        #[test]
        fn no_byte_is_kept_beyond_one_line(
            bytes in proptest::collection::vec(any::<u8>(), 0..9000),
        ) {
            let mut bytes = bytes;
            let lines = take_lines(&mut bytes);
            prop_assert!(bytes.len() < LINE_BYTES_MAX);
            prop_assert!(!bytes.contains(&b'\n'));
            prop_assert!(lines.iter().all(|line| !line.contains('\n')));
        }
    }
}
