//! Makes text safe to print on a terminal.
//!
//! Much of the printed text is untrusted, such as the reply to a health check, a script's output or
//! a file name in a package. Some characters control the terminal or reorder the displayed text.
//! They are escaped as in JSON, for example as `\u001b`.

use std::{
    borrow::Cow,
    fmt::{Display, Write as _},
    io::Write as _,
};

/// Returns whether a character controls the terminal or reorders text instead of being displayed.
fn is_unsafe(c: char) -> bool {
    // These are Unicode's line separators and its bidirectional controls (UAX #9, section 2).
    let hidden = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
        | '\u{2066}'..='\u{2069}');
    c != '\t' && (c.is_control() || hidden)
}

/// Escapes a text so that it is displayed as one line. Line breaks within the text are escaped too.
pub fn line(text: &str) -> Cow<'_, str> {
    let text = text.trim_end_matches(['\r', '\n']);
    if text.contains(is_unsafe) { escaped(text, is_unsafe).into() } else { text.into() }
}

/// Escapes a text of several lines, keeping its line breaks.
pub fn lines(text: &str) -> Cow<'_, str> {
    let is_unsafe = |c| c != '\n' && is_unsafe(c);
    if !text.contains(is_unsafe) {
        return text.into();
    }
    escaped(&text.replace("\r\n", "\n"), is_unsafe).into()
}

fn escaped(text: &str, is_unsafe: impl Fn(char) -> bool) -> String {
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_unsafe(c) {
            write!(shown, "\\u{:04x}", u32::from(c)).expect("writing to a string cannot fail");
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Formats an error with its chain of causes. A cause is omitted if the preceding text already
/// contains it.
pub fn describe(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text += &format!(": {cause}");
        }
    }
    lines(&text).into_owned()
}

/// Prints untrusted text, with its control characters escaped.
pub fn print(text: &str) -> anyhow::Result<()> {
    print_verbatim(&lines(text))
}

/// Prints trusted text without escaping. A closed pipe (`havre log | head`) is not an error.
pub fn print_verbatim(text: &str) -> anyhow::Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Prints trusted text like `std::print!`, but never panics. A long test run therefore still cleans
/// up and writes its reports after the reader of its output has gone (`| head`).
#[macro_export]
macro_rules! out {
    ($($text:tt)*) => {
        if let Err(error) = $crate::terminal::print_verbatim(&format!($($text)*)) {
            eprintln!("cannot write to standard output: {error}");
        }
    };
}

/// Prints one line with [`out!`].
#[macro_export]
macro_rules! outln {
    () => { $crate::out!("\n") };
    ($($text:tt)*) => { $crate::out!("{}\n", format_args!($($text)*)) };
}

/// Prints one line, escaped as by [`print`].
pub fn say(line: impl Display) -> anyhow::Result<()> {
    print(&format!("{line}\n"))
}

/// Formats a size for display, such as "1.5 GiB".
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let mut tenths = count.saturating_mul(10) / 1024;
    let mut unit = 0;
    while tenths >= 10 * 1024 && unit + 1 < UNITS.len() {
        tenths /= 1024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use anyhow::{Context, anyhow};

    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let evil = "HTTP/1.1 \u{1b}]0;TITLE\u{7}\u{1b}[31m\u{9b}2J\rroot\u{202e}txt.exe";
        let shown = r"HTTP/1.1 \u001b]0;TITLE\u0007\u001b[31m\u009b2J\u000droot\u202etxt.exe";
        assert_eq!((line(evil), lines(evil)), (shown.into(), shown.into()));
        for good in ["caf\u{e9}\t\u{65e5}\u{672c} \\ \"", ""] {
            assert_matches!(lines(good), Cow::Borrowed(text) if text == good);
        }
        assert_eq!(lines("a\r\nb\u{7}\n"), "a\nb\\u0007\n");
        assert_eq!(line("a\n| 2026 | havre | E | b\r\n"), "a\\u000a| 2026 | havre | E | b");
    }

    #[test]
    fn sizes_have_readable_units() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1536), "1.5 KiB");
        assert_eq!(bytes(u64::MAX), "1638.3 PiB");
    }

    #[test]
    fn an_error_and_its_causes_each_appear_once() {
        let cause = std::io::Error::other("no space left");
        let error = anyhow!(cause).context("/x: no space left").context("cannot install");
        assert_eq!(describe(&error), "cannot install: /x: no space left");
        let plain: anyhow::Result<()> = Err(anyhow!("b\u{1b}[2J")).context("a");
        assert_eq!(describe(&plain.expect_err("an error")), "a: b\\u001b[2J");
    }
}
