//! Decides what is never replicated: the housekeeping directory, `lost+found`, and what
//! `<notreplicated>` excludes.

use std::path::Path;

use havre_core::config::{module::ReplicatedConfig, pattern};
use regex::bytes::Regex;

use crate::ReplicationError;

/// Directory inside each replicated directory for Havre's own files; never replicated.
pub const HOUSEKEEPING: &[u8] = b".havre";

/// What `<notreplicated>` names in one replicated directory, besides Havre's own files.
#[derive(Debug, Clone, Default)]
pub struct ExcludedEntries {
    paths: Vec<Vec<u8>>,
    names: Vec<Regex>,
    /// If there is one, only files whose names match one are replicated, and all directories,
    /// because each may lead to such a file.
    only: Vec<Regex>,
}

impl ExcludedEntries {
    /// Reads `<notreplicated>` of one `<replicated>`.
    ///
    /// Fails with the regular expression and its fault.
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

    /// Whether the entry at `path` (relative to the root) is left alone on both nodes.
    ///
    /// Everything below an excluded directory is excluded; callers that walk need to ask only
    /// for entries of directories that are not. `is_directory` is called only if it matters.
    pub fn contains(&self, path: &[u8], is_directory: impl FnOnce() -> bool) -> bool {
        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let omitted = !self.only.is_empty() && !self.only.iter().any(|regex| regex.is_match(name));
        self.names_any_of(path) || omitted && !is_directory()
    }

    /// Whether an excluded path lies below `path`.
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

/// A configured relative path in the form of `Location::path`.
fn relative(path: &Path) -> Vec<u8> {
    let bytes = path.as_os_str().as_encoded_bytes();
    let bytes = bytes.strip_prefix(b"./").unwrap_or(bytes);
    let end = bytes.iter().rposition(|byte| *byte != b'/').map_or(0, |at| at + 1);
    let start = bytes.iter().position(|byte| *byte != b'/').unwrap_or(end);
    bytes[start..end].to_vec()
}
