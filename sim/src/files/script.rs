//! The script of one run on simulated file systems, and its text form. Steps are separated by `;`
//! or by line breaks.
//!
//! At the start of every run, both nodes hold the tree that [`START`] creates. They are in sync and
//! have no dirty regions. A region is 4 bytes long. The paths `x` and `d/x`, and names that end in
//! `.tmp`, are excluded from replication.

use std::{fmt, str::FromStr};

use crate::syntax::SyntaxError;

/// The script that creates the initial tree: a small file, a large file, hard links, a directory
/// and an excluded directory.
pub const START: &str = "create a; write a 0; create b; write b 0; write b 5; write b 9; mkdir d; \
    create d/a; write d/a 0; link b d/b; mkdir x; create x/a; write x/a 1; acl d";

/// An operation of the application on one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathAction {
    Create,
    Mkdir,
    Symlink,
    /// Removes a file or an empty directory.
    Remove,
    /// Writes one byte at this offset.
    Write(u64),
    Truncate(u64),
    Chown,
    /// Sets an access control list (ACL). On a directory, sets the default ACL that new entries
    /// inherit. On a symbolic link, sets an ordinary extended attribute instead.
    Acl,
    /// Opens the file, so that later steps can refer to it by the path [`OPEN`].
    Open,
    Chmod,
    /// Removes the ACL that [`Self::Acl`] sets.
    RemoveAcl,
    Mkfifo,
    /// Creates an unnamed file in the path's directory, and opens it as [`OPEN`].
    Tmpfile,
    /// Punches a hole over bytes 3 to 8.
    Punch,
    /// Fills bytes 7 to 16 with zeros, which may extend the file.
    Zero,
    /// Gives a file capabilities.
    Capability,
    /// Sets the set-user-id and set-group-id bits of a file.
    SetId,
}

/// The path that refers to the most recently opened file, even if that file was renamed or removed.
pub const OPEN: &str = "@";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PairAction {
    Rename,
    Exchange,
    Link,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PairEvent {
    /// The stream breaks, but the primary does not become standalone yet.
    Cut,
    /// The secondary reconnects before the primary has become standalone.
    Reconnect,
    /// The secondary disconnects, and the primary continues standalone.
    Away,
    /// Clears every dirty region that may be cleared.
    Checkpoint,
    /// Both daemons restart, so they keep only their durable state.
    Restart,
    PowerCutOfPrimary,
    PowerCutOfSecondary,
    /// The primary loses power. The secondary takes over, unless its copy is out of date.
    Failover,
    /// One of the next changes on the secondary's disk fails.
    DiskError,
    /// Every `fsync` on the primary fails from now on, until the primary's next power cut.
    SyncError,
    /// The secondary disconnects, and its next resync quarantines the files that it would
    /// overwrite.
    Quarantine,
    /// The application's next change of a file's content fails half-way.
    FailHalfway,
    /// The secondary's disk has no more space than it uses now.
    DiskFull,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileStep {
    On(PathAction, String),
    Between(PairAction, String, String),
    Event(PairEvent),
    /// The secondary connects if necessary, and the resync runs for this many steps.
    Resync(u32),
    /// A file on the stopped secondary is removed without Havre's knowledge.
    Damage(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileScript(pub Vec<FileStep>);

pub(super) const PATH_ACTIONS: [(&str, PathAction); 7] = [
    ("create", PathAction::Create),
    ("mkdir", PathAction::Mkdir),
    ("symlink", PathAction::Symlink),
    ("remove", PathAction::Remove),
    ("chown", PathAction::Chown),
    ("acl", PathAction::Acl),
    ("open", PathAction::Open),
];
/// The actions that only random scripts use. The exhaustive search omits them.
pub(super) const RARE_ACTIONS: [(&str, PathAction); 8] = [
    ("chmod", PathAction::Chmod),
    ("remove-acl", PathAction::RemoveAcl),
    ("mkfifo", PathAction::Mkfifo),
    ("tmpfile", PathAction::Tmpfile),
    ("punch", PathAction::Punch),
    ("zero", PathAction::Zero),
    ("capability", PathAction::Capability),
    ("set-id", PathAction::SetId),
];
pub(super) const PAIR_ACTIONS: [(&str, PairAction); 3] = [
    ("rename", PairAction::Rename),
    ("exchange", PairAction::Exchange),
    ("link", PairAction::Link),
];
/// The events of random scripts. `disk-full` is missing, because their data need not fit.
pub(super) const EVENTS: [(&str, PairEvent); 12] = [
    ("cut", PairEvent::Cut),
    ("reconnect", PairEvent::Reconnect),
    ("away", PairEvent::Away),
    ("checkpoint", PairEvent::Checkpoint),
    ("restart", PairEvent::Restart),
    ("power-cut-of-primary", PairEvent::PowerCutOfPrimary),
    ("power-cut-of-secondary", PairEvent::PowerCutOfSecondary),
    ("failover", PairEvent::Failover),
    ("disk-error", PairEvent::DiskError),
    ("sync-error", PairEvent::SyncError),
    ("quarantine", PairEvent::Quarantine),
    ("fail-halfway", PairEvent::FailHalfway),
];

fn word<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> &'static str {
    table.iter().find(|(_, known)| known == value).map_or("", |(word, _)| word)
}

fn value<T: Copy>(table: &[(&str, T)], word: &str) -> Option<T> {
    table.iter().find(|(known, _)| *known == word).map(|(_, value)| *value)
}

impl fmt::Display for FileStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::On(PathAction::Write(offset), path) => write!(f, "write {path} {offset}"),
            Self::On(PathAction::Truncate(size), path) => write!(f, "truncate {path} {size}"),
            Self::On(action, path) => {
                write!(f, "{} {path}", word(&[&PATH_ACTIONS[..], &RARE_ACTIONS].concat(), action))
            }
            Self::Between(action, from, to) => {
                write!(f, "{} {from} {to}", word(&PAIR_ACTIONS, action))
            }
            Self::Event(PairEvent::DiskFull) => f.write_str("disk-full"),
            Self::Event(event) => f.write_str(word(&EVENTS, event)),
            Self::Resync(u32::MAX) => f.write_str("resync"),
            Self::Resync(steps) => write!(f, "resync {steps}"),
            Self::Damage(path) => write!(f, "damage {path}"),
        }
    }
}

impl fmt::Display for FileScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    }
}

impl FileStep {
    fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse::<u8>().ok().map(u64::from);
        Some(match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["write", path, at] => Self::On(PathAction::Write(number(at)?), path.into()),
            ["truncate", path, size] => Self::On(PathAction::Truncate(number(size)?), path.into()),
            ["disk-full"] => Self::Event(PairEvent::DiskFull),
            ["resync"] => Self::Resync(u32::MAX),
            ["resync", steps] => Self::Resync(steps.parse().ok()?),
            ["damage", path] => Self::Damage(path.into()),
            [word] => Self::Event(value(&EVENTS, word)?),
            [word, path] => {
                Self::On(value(&[&PATH_ACTIONS[..], &RARE_ACTIONS].concat(), word)?, path.into())
            }
            [word, from, to] => Self::Between(value(&PAIR_ACTIONS, word)?, from.into(), to.into()),
            _ => return None,
        })
    }
}

impl FromStr for FileScript {
    type Err = SyntaxError;

    /// Parses a script. `#` begins a comment.
    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default());
        let steps =
            lines.flat_map(|line| line.split(';')).map(str::trim).filter(|it| !it.is_empty());
        let parse = |step| {
            FileStep::parse(step).ok_or_else(|| {
                SyntaxError::Invalid(format!("`{step}` is not a step; see scenarios/README.md"))
            })
        };
        steps.map(parse).collect::<Result<_, _>>().map(Self)
    }
}
