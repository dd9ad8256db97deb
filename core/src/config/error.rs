//! Findings in a configuration file, in words by which a technician can repair it.
//!
//! Every finding is a [`Diagnostic`]: where, how bad, what, and what to do. A [`DiagnosticReport`]
//! collects them while a file is read, so that all findings of a file reach the reader at once.
//! Left to others: who prints them (`havre config check`, the console).

use std::{
    fmt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// Findings of one file beyond this number are dropped: the file is not what it claims to be.
pub const DIAGNOSTICS_MAX: usize = 200;
/// Longest message and longest remedy, in characters: a reader wants the place, not a megabyte.
const TOLD_CHARS_MAX: usize = 400;

/// A place in a text, both counted from 1; columns count characters, not bytes.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct TextPosition {
    pub line: u32,
    pub column: u32,
}

/// How bad a finding is.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The file cannot be used.
    #[default]
    Error,
    /// The file can be used; what it says is probably not what was meant.
    Warning,
    /// The file can be used; something in it has no effect, or something useful is absent.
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

/// One finding. Shown as `file:line:column: error: message (remedy)`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Diagnostic {
    /// The file, as it was named to the parser.
    pub file: PathBuf,
    /// Line, from 1.
    pub line: u32,
    /// Character in that line, from 1.
    pub column: u32,
    pub severity: Severity,
    pub message: String,
    /// What to do about it; may be empty.
    pub remedy: String,
    #[serde(default)]
    pub kind: DiagnosticKind,
    /// The word that was probably meant in place of a misspelt one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suggestion: Option<String>,
}

/// The findings that other code treats specially.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiagnosticKind {
    /// An element or attribute that this release does not know.
    UnknownName,
    /// A value that the author of a template left to be filled in.
    Blank,
    /// A limit that only Linux has.
    LinuxLimit,
    #[default]
    Other,
}

/// What to do about a finding. A plain text converts into it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Remedy {
    pub text: String,
    /// See [`Diagnostic::suggestion`].
    pub suggestion: Option<String>,
    pub kind: DiagnosticKind,
}

impl Remedy {
    /// Suggests `word`. The text shows it between `before` and `after`, such as quotes.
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
    /// Whether it names a value that the author of a template left to be filled in.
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

/// Everything found in a file that cannot be used: its errors, and its warnings and notices too,
/// in the order of the file.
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

/// A value read from a file, and what its author should know although the file can be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parsed<T> {
    pub value: T,
    /// Warnings and notices in the order of the file.
    pub notices: Vec<Diagnostic>,
}

/// Collects the findings of one file.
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
        // An error is never dropped in favour of notices: the verdict must not change.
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

    /// Whether the report is full: looking for more findings is wasted time.
    pub(crate) fn is_full(&self) -> bool {
        self.found.len() >= DIAGNOSTICS_MAX && self.has_errors()
    }

    /// Counts a regular expression of the file, since each takes time to compile. Returns how many
    /// there are so far.
    pub(crate) const fn count_expression(&mut self) -> usize {
        self.expressions += 1;
        self.expressions
    }

    /// Notes that tags did not match: an element that seems absent may be elsewhere in the tree.
    pub(crate) const fn note_damage(&mut self) {
        self.damaged = true;
    }

    /// Whether all tags matched, so that an element that seems absent really is.
    pub(crate) const fn is_intact(&self) -> bool {
        !self.damaged
    }

    pub(crate) fn has_errors(&self) -> bool {
        self.found.iter().any(|d| d.severity == Severity::Error)
    }

    /// Ends the reading: the value if there is one and no error, else everything found.
    pub(crate) fn finish<T>(mut self, value: Option<T>) -> Result<Parsed<T>, ConfigErrors> {
        if value.is_none() && !self.has_errors() {
            let at = TextPosition { line: 1, column: 1 };
            self.error(at, "the file describes nothing", "compare it with the reference");
        }
        let usable = !self.has_errors();
        let found = self.into_diagnostics();
        match value {
            Some(value) if usable => Ok(Parsed { value, notices: found }),
            _ => Err(ConfigErrors(found)),
        }
    }

    /// Everything found so far, in the order of the file.
    pub(crate) fn into_diagnostics(mut self) -> Vec<Diagnostic> {
        self.found.sort_by_key(|d| (d.line, d.column, d.severity));
        self.found
    }
}

/// Cuts a text that has more than [`TOLD_CHARS_MAX`] characters.
fn clipped(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(TOLD_CHARS_MAX) {
        text.truncate(end);
        text += "...";
    }
    text
}
