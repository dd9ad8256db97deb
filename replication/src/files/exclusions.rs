//! Decides which entries are never replicated: the housekeeping directory, `lost+found`, and the
//! entries that `<notreplicated>` excludes.

use std::path::Path;

use havre_core::config::{module::ReplicatedConfig, pattern};
use regex::bytes::Regex;

use crate::ReplicationError;

/// The directory for Havre's own files inside each replicated directory. It is never replicated.
pub const HOUSEKEEPING: &[u8] = b".havre";

/// The entries that are excluded in one replicated directory: those that `<notreplicated>` names,
/// and Havre's own files.
#[derive(Debug, Clone, Default)]
pub struct ExcludedEntries {
    paths: Vec<Vec<u8>>,
    names: Vec<Regex>,
    /// If this list is not empty, a file is replicated only if its name matches one of these
    /// patterns. Directories are not affected, because any directory may contain a matching file.
    only: Vec<Regex>,
}

impl ExcludedEntries {
    /// Reads the `<notreplicated>` elements of one `<replicated>` element.
    ///
    /// Fails if a regular expression is invalid. The error contains the expression and the reason.
    pub fn new(config: &ReplicatedConfig) -> Result<Self, ReplicationError> {
        let paths = config.excluded_paths.iter().map(|path| relative(path)).collect();
        let (mut names, mut only) = (Vec::new(), Vec::new());
        for text in &config.excluded_names {
            let (list, expression) = match text.strip_prefix('!') {
                Some(rest) => (&mut only, rest),
                None => (&mut names, text.as_str()),
            };
            let regex = pattern::compile(expression)
                .map_err(|error| ReplicationError::Exclusion { expression: text.clone(), error })?;
            list.push(regex);
        }
        Ok(Self { paths, names, only })
    }

    /// Returns whether the entry at `path` is excluded. The path is relative to the replicated
    /// directory.
    ///
    /// Everything below an excluded directory is excluded too, so a caller that walks a tree can
    /// skip excluded directories. `is_directory` is called only if the result depends on it.
    pub fn contains(&self, path: &[u8], is_directory: impl FnOnce() -> bool) -> bool {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let omitted = !self.only.is_empty() && !self.only.iter().any(|regex| regex.is_match(name));
        self.names_any_of(path) || omitted && !is_directory()
    }

    /// Returns whether there is an excluded path below `path`.
    pub(super) fn lie_below(&self, path: &[u8]) -> bool {
        let is_below = |excluded: &Vec<u8>| {
            excluded.strip_prefix(path).is_some_and(|rest| rest.starts_with(b"/"))
        };
        self.paths.iter().any(is_below)
    }

    fn names_any_of(&self, path: &[u8]) -> bool {
        let mut end = 0;
        path.split(|byte| *byte == b'/').any(|name| {
            end += name.len();
            let excluded = self.excludes_entry(&path[..end], name, end == name.len());
            end += 1;
            excluded
        })
    }

    fn excludes_entry(&self, path: &[u8], name: &[u8], top: bool) -> bool {
        (top && (name == HOUSEKEEPING || name == b"lost+found"))
            || self.paths.iter().any(|excluded| excluded == path)
            || self.names.iter().any(|regex| regex.is_match(name))
    }
}

/// Converts a configured relative path to the form of `Location::path`.
fn relative(path: &Path) -> Vec<u8> {
    let bytes = path.as_os_str().as_encoded_bytes();
    let bytes = bytes.strip_prefix(b"./").unwrap_or(bytes);
    let end = bytes.iter().rposition(|byte| *byte != b'/').map_or(0, |at| at + 1);
    let start = bytes.iter().position(|byte| *byte != b'/').unwrap_or(end);
    bytes[start..end].to_vec()
}
