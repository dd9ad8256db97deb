//! Checks a module's scripts for typographic quotes, which often appear when a script is copied
//! from a web page.

use std::path::Path;

use crate::config::{
    error::{DIAGNOSTICS_MAX, Diagnostic, DiagnosticReport},
    xml::position::LineIndex,
};

/// Typographic quotes. Shells treat them as ordinary characters, not as quotes.
const QUOTES: [char; 6] = ['\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}', '\u{201f}'];

/// Returns a warning for each typographic quote in a script. `file` is the name to use in the
/// warnings.
pub fn check(file: &Path, text: &str) -> Vec<Diagnostic> {
    let mut report = DiagnosticReport::new(file);
    let index = LineIndex::new(text);
    let quotes = text.char_indices().filter(|(_, c)| QUOTES.contains(c));
    for (offset, quote) in quotes.take(DIAGNOSTICS_MAX) {
        let message = format!("typographic quote {quote} (U+{:04X})", u32::from(quote));
        let remedy = "shells do not treat it as a quote: type \" or '";
        report.warning(index.position(offset), message, remedy);
    }
    report.into_diagnostics()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typographic_quotes_in_a_script_cause_warnings() {
        let text = "@echo off\r\n\u{201c}%SAFE%safekit\u{201d} printi ok\r\n";
        let found = check(Path::new("start_prim.cmd"), text);
        let lines: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].starts_with("start_prim.cmd:2:1: warning: typographic quote"));
        assert!(lines[1].starts_with("start_prim.cmd:2:15: warning: typographic quote"));
        assert!(check(Path::new("start_prim"), "#!/bin/sh\nexit 0\n").is_empty());
    }
}
