//! Diagnostics for configuration files, worded so that an administrator can fix the file.
//!
//! A [`Diagnostic`] gives the position, the severity, the problem and the remedy. A
//! [`DiagnosticReport`] collects the diagnostics while a file is parsed, so that the user sees all
//! of them together. `havre config check` and the console display them.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// The maximum number of diagnostics for one file. Further ones are dropped, because a file with
/// that many problems is probably not a configuration file at all.
pub const DIAGNOSTICS_MAX: usize = 200;
/// The maximum length of a message or a remedy, in characters. The limit keeps a huge quoted value
/// from flooding the output.
const MESSAGE_CHARS_MAX: usize = 400;

/// A position in a text. Line and column both start at 1, and columns count characters, not bytes.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct TextPosition {
    pub line: u32,
    pub column: u32,
}

/// The severity of a diagnostic.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The file cannot be used.
    #[default]
    Error,
    /// The file can be used, but it probably does not do what its author intended.
    Warning,
    /// The file can be used, but a setting has no effect or a useful setting is missing.
    Notice,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Notice => "notice",
        })
    }
}

/// One problem found in a file. It is displayed as `file:line:column: error: message (remedy)`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Diagnostic {
    /// The file name that was passed to the parser.
    pub file: PathBuf,
    /// The line number, starting at 1.
    pub line: u32,
    /// The character position in the line, starting at 1.
    pub column: u32,
    pub severity: Severity,
    pub message: String,
    /// How to fix the problem. It may be empty.
    pub remedy: String,
    #[serde(default)]
    pub kind: DiagnosticKind,
    /// The word that was probably intended, if the problem is a misspelling.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suggestion: Option<String>,
}

/// The kinds of diagnostic that other code treats specially.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiagnosticKind {
    /// An element or attribute that this release does not know.
    UnknownName,
    /// A placeholder in a template that has not been filled in.
    Blank,
    /// A limit that applies only on Linux.
    LinuxLimit,
    #[default]
    Other,
}

/// Advice on how to fix a problem. A plain string converts into a `Remedy`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Remedy {
    pub text: String,
    /// See [`Diagnostic::suggestion`].
    pub suggestion: Option<String>,
    pub kind: DiagnosticKind,
}

impl Remedy {
    /// Creates a remedy that suggests `word`. The text shows `word` between `before` and `after`,
    /// which may be quotes, for example.
    pub fn did_you_mean(before: &str, word: &str, after: &str) -> Self {
        let text = format!("did you mean {before}{word}{after}?");
        Self { suggestion: Some(word.to_owned()), ..text.into() }
    }

    pub(crate) fn of_kind(kind: DiagnosticKind, remedy: impl Into<Self>) -> Self {
        Self { kind, ..remedy.into() }
    }
}

impl From<String> for Remedy {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

impl From<&str> for Remedy {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Diagnostic {
    /// Returns whether this diagnostic reports a template placeholder that has not been filled in.
    pub fn is_blank(&self) -> bool {
        self.kind == DiagnosticKind::Blank
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (file, line, column) = (self.file.display(), self.line, self.column);
        write!(f, "{file}:{line}:{column}: {}: {}", self.severity, self.message)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, " ({})", self.remedy) }
    }
}

/// The result for a file that cannot be used: all its errors, warnings and notices, in file order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<Diagnostic>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, diagnostic) in self.0.iter().enumerate() {
            let separator = if number == 0 { "" } else { "\n" };
            write!(f, "{separator}{diagnostic}")?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// A value parsed from a usable file, with the warnings and notices for the file's author.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parsed<T> {
    pub value: T,
    /// The warnings and notices, in file order.
    pub notices: Vec<Diagnostic>,
}

/// Collects the diagnostics of one file.
#[derive(Debug)]
pub(crate) struct DiagnosticReport<'a> {
    file: &'a Path,
    found: Vec<Diagnostic>,
    damaged: bool,
    expressions: usize,
}

impl<'a> DiagnosticReport<'a> {
    pub(crate) const fn new(file: &'a Path) -> Self {
        Self { file, found: Vec::new(), damaged: false, expressions: 0 }
    }

    pub(crate) fn error(
        &mut self,
        at: TextPosition,
        message: impl Into<String>,
        remedy: impl Into<Remedy>,
    ) {
        self.add(at, Severity::Error, message.into(), remedy.into());
    }

    pub(crate) fn warning(
        &mut self,
        at: TextPosition,
        message: impl Into<String>,
        remedy: impl Into<Remedy>,
    ) {
        self.add(at, Severity::Warning, message.into(), remedy.into());
    }

    pub(crate) fn notice(
        &mut self,
        at: TextPosition,
        message: impl Into<String>,
        remedy: impl Into<Remedy>,
    ) {
        self.add(at, Severity::Notice, message.into(), remedy.into());
    }

    fn add(&mut self, at: TextPosition, severity: Severity, message: String, remedy: Remedy) {
        // Always record the first error, even if the report is full of notices. Otherwise an
        // invalid file would be accepted.
        let full = self.found.len() >= DIAGNOSTICS_MAX;
        if full && (severity != Severity::Error || self.has_errors()) {
            return;
        }
        let Remedy { text, suggestion, kind } = remedy;
        let (file, message, remedy) = (self.file.to_path_buf(), clipped(message), clipped(text));
        let diagnostic = Diagnostic {
            file,
            line: at.line,
            column: at.column,
            severity,
            message,
            remedy,
            kind,
            suggestion,
        };
        if !self.found.contains(&diagnostic) {
            self.found.push(diagnostic);
        }
    }

    /// Returns whether the report is full, in which case there is no point in looking for more
    /// problems.
    pub(crate) fn is_full(&self) -> bool {
        self.found.len() >= DIAGNOSTICS_MAX && self.has_errors()
    }

    /// Counts one regular expression of the file and returns the total so far. The number is
    /// limited because each expression takes time to compile.
    pub(crate) const fn count_expression(&mut self) -> usize {
        self.expressions += 1;
        self.expressions
    }

    /// Records that some tags did not match. An element that seems to be missing may then be
    /// elsewhere in the tree.
    pub(crate) const fn note_damage(&mut self) {
        self.damaged = true;
    }

    /// Returns whether all tags matched. If so, an element that is missing from the tree is really
    /// missing from the file.
    pub(crate) const fn is_intact(&self) -> bool {
        !self.damaged
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.found.iter().any(|d| d.severity == Severity::Error)
    }

    /// Finishes the parse. Returns the value if there is one and no error was reported. Otherwise
    /// returns all diagnostics.
    pub(crate) fn finish<T>(mut self, value: Option<T>) -> Result<Parsed<T>, ConfigErrors> {
        if value.is_none() && !self.has_errors() {
            let at = TextPosition { line: 1, column: 1 };
            self.error(
                at,
                "the file contains no configuration",
                "compare the file with the configuration reference",
            );
        }
        let usable = !self.has_errors();
        let found = self.into_diagnostics();
        match value {
            Some(value) if usable => Ok(Parsed { value, notices: found }),
            _ => Err(ConfigErrors(found)),
        }
    }

    /// Returns all diagnostics collected so far, in file order.
    pub(crate) fn into_diagnostics(mut self) -> Vec<Diagnostic> {
        self.found.sort_by_key(|d| (d.line, d.column, d.severity));
        self.found
    }
}

/// Truncates a text that has more than [`MESSAGE_CHARS_MAX`] characters.
fn clipped(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(MESSAGE_CHARS_MAX) {
        text.truncate(end);
        text += "...";
    }
    text
}
