//! Text on its way to a terminal. Much of it comes from others: an answer to a health check, a
//! script's output, a file name in a package. A character that would steer the terminal, or that
//! reorders what a reader sees, is shown as `\u001b` instead, which is also how JSON has it.

use std::{
    borrow::Cow,
    fmt::{Display, Write as _},
    io::Write as _,
};

/// Whether a character controls the terminal or reorders the text instead of being seen.
fn steers(c: char) -> bool {
    // Line ends of Unicode, and what turns the direction of writing (UAX #9, section 2).
    let hidden = matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
        | '\u{2066}'..='\u{2069}');
    c != '\t' && (c.is_control() || hidden)
}

/// Makes a text safe to show as one line: line ends inside it are escaped, too.
pub fn line(text: &str) -> Cow<'_, str> {
    let text = text.trim_end_matches(['\r', '\n']);
    if text.contains(steers) { escaped(text, steers).into() } else { text.into() }
}

/// Makes a text of several lines safe to show; its line ends stay.
pub fn lines(text: &str) -> Cow<'_, str> {
    let steers = |c| c != '\n' && steers(c);
    if !text.contains(steers) {
        return text.into();
    }
    escaped(&text.replace("\r\n", "\n"), steers).into()
}

fn escaped(text: &str, steers: impl Fn(char) -> bool) -> String {
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if steers(c) {
            write!(shown, "\\u{:04x}", u32::from(c)).expect("writing to a string cannot fail");
        } else {
            shown.push(c);
        }
    }
    shown
}

/// An error with its causes. A cause that the text before it already contains is left out.
pub fn told(error: &anyhow::Error) -> String {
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

/// Prints a text that may come from elsewhere, with control characters made visible.
pub fn print(text: &str) -> anyhow::Result<()> {
    print_verbatim(&lines(text))
}

/// Prints a text of our own. A reader that has gone away (`havre log | head`) is no error.
pub fn print_verbatim(text: &str) -> anyhow::Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Prints one line like [`print`].
pub fn say(line: impl Display) -> anyhow::Result<()> {
    print(&format!("{line}\n"))
}

/// A size for people, such as "1.5 GiB".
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
    use anyhow::{Context, anyhow};

    use super::*;

    #[test]
    fn what_steers_a_terminal_is_shown_and_the_rest_stays() {
        let evil = "HTTP/1.1 \u{1b}]0;TITLE\u{7}\u{1b}[31m\u{9b}2J\rroot\u{202e}txt.exe";
        let shown = r"HTTP/1.1 \u001b]0;TITLE\u0007\u001b[31m\u009b2J\u000droot\u202etxt.exe";
        assert_eq!((line(evil), lines(evil)), (shown.into(), shown.into()));
        for good in ["caf\u{e9}\t\u{65e5}\u{672c} \\ \"", ""] {
            assert!(matches!(lines(good), Cow::Borrowed(text) if text == good));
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
    fn an_error_and_its_causes_are_each_told_once() {
        let cause = std::io::Error::other("no space left");
        let error = anyhow!(cause).context("/x: no space left").context("cannot install");
        assert_eq!(told(&error), "cannot install: /x: no space left");
        let plain: anyhow::Result<()> = Err(anyhow!("b\u{1b}[2J")).context("a");
        assert_eq!(told(&plain.expect_err("an error")), "a: b\\u001b[2J");
    }
}
