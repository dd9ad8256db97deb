//! A *resource* is something about a module that can be up or down, such as `tcp.web`. A checker or
//! Havre itself reports its state. Each resource has a name of the form `class.id`, a state and a
//! history of recent changes.
//!
//! Every resource has a state on this node ([`ResourceSide::Local`]). A resource that is sent in
//! heartbeats also has a state on the peer ([`ResourceSide::Remote`]). The code in
//! [`rules`](crate::rules) decides which action follows from the states.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    str::FromStr,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::Instant;

/// The maximum number of changes in the history of one resource.
pub const HISTORY_MAX: usize = 16;
/// The maximum number of resources in a module, whether they are declared in the configuration or
/// created with `havre set`.
pub const RESOURCES_MAX: usize = 4096;
/// The classes of the built-in resources that only Havre sets. Scripts and rules must not set them.
pub const OWN_CLASSES: [&str; 5] = ["proc", "heartbeat", "rfs", "usersetting", "state"];
/// The maximum length of a resource name, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum ResourceState {
    /// The resource has not been reported yet.
    #[default]
    Init,
    Up,
    Down,
    /// Nothing reports the resource, or its checker could not determine the state.
    Unknown,
}

impl fmt::Display for ResourceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Init => "init",
            Self::Up => "up",
            Self::Down => "down",
            Self::Unknown => "unknown",
        })
    }
}

/// The reason why a text is not a valid resource name or state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    #[error("\"{0}\" is not a state: write init, up, down or unknown")]
    State(String),
    #[error("\"{0}\" is not a resource name: write class.id")]
    Name(String),
}

impl FromStr for ResourceState {
    type Err = ResourceError;

    fn from_str(text: &str) -> Result<Self, ResourceError> {
        match text {
            "init" => Ok(Self::Init),
            "up" => Ok(Self::Up),
            "down" => Ok(Self::Down),
            "unknown" => Ok(Self::Unknown),
            _ => Err(ResourceError::State(text.to_owned())),
        }
    }
}

/// The name of a resource, in the form `class.id`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct ResourceName {
    text: String,
    dot: usize,
}

impl ResourceName {
    pub fn new(class: &str, id: &str) -> Self {
        Self { text: format!("{class}.{id}"), dot: class.len() }
    }

    /// Returns the part before the first dot.
    pub fn class(&self) -> &str {
        &self.text[..self.dot]
    }

    /// Returns whether this is a built-in resource that only Havre sets.
    pub fn is_own(&self) -> bool {
        OWN_CLASSES.contains(&self.class())
    }

    /// Returns the part after the first dot, which may contain more dots.
    pub fn id(&self) -> &str {
        &self.text[self.dot + 1..]
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl FromStr for ResourceName {
    type Err = ResourceError;

    fn from_str(text: &str) -> Result<Self, ResourceError> {
        let text = text.strip_prefix("local.").unwrap_or(text);
        let plain = |c: char| c.is_alphanumeric() || "_-.:".contains(c);
        match text.find('.') {
            Some(dot)
                if dot > 0
                    && dot + 1 < text.len()
                    && text.len() <= NAME_BYTES_MAX
                    && text.chars().all(plain) =>
            {
                Ok(Self { text: text.to_owned(), dot })
            }
            _ => Err(ResourceError::Name(text.to_owned())),
        }
    }
}

impl TryFrom<String> for ResourceName {
    type Error = ResourceError;

    fn try_from(text: String) -> Result<Self, ResourceError> {
        text.parse()
    }
}

impl From<ResourceName> for String {
    fn from(name: ResourceName) -> Self {
        name.text
    }
}

impl fmt::Display for ResourceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

/// Selects between this node's and the peer's state of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ResourceSide {
    /// The state on this node.
    Local,
    /// The state on the peer, as reported in its heartbeats.
    Remote,
}

/// One change of a resource's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceChange {
    pub at: Instant,
    pub state: ResourceState,
    /// Who made the change: a checker, a rule or a caller of `havre set`.
    pub by: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceStatus {
    pub name: ResourceName,
    pub state: ResourceState,
    /// The resource's state on the other node. It is unset if the resource is not sent in
    /// heartbeats.
    pub remote: Option<ResourceState>,
    /// The time of the last change of `state`.
    pub since: Instant,
    /// Who set `state`: a checker, a rule or a caller of `havre set`.
    pub by: String,
    /// Details of what the checker observed. It is empty if there are none.
    pub detail: String,
    /// The most recent changes, oldest first.
    pub history: Vec<ResourceChange>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ResourceEntry {
    pub(super) name: ResourceName,
    pub(super) state: ResourceState,
    pub(super) remote: Option<ResourceState>,
    /// Whether the resource's checker is running. If so, the state `init` will soon be replaced.
    pub(super) active: bool,
    since: Instant,
    by: String,
    detail: String,
    history: VecDeque<ResourceChange>,
}

/// The resources of one module on one node. Resources are never removed, so their indices stay
/// valid.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Resources {
    cells: Vec<ResourceEntry>,
    places: BTreeMap<ResourceName, usize>,
}

impl Resources {
    /// Returns the index of a resource, after adding the resource if it is new. Returns `None` if
    /// adding it would exceed [`RESOURCES_MAX`].
    pub fn place(&mut self, name: &ResourceName, now: Instant) -> Option<usize> {
        if let Some(place) = self.places.get(name) {
            return Some(*place);
        }
        if self.cells.len() >= RESOURCES_MAX {
            return None;
        }
        let place = self.cells.len();
        self.cells.push(ResourceEntry {
            name: name.clone(),
            state: ResourceState::Init,
            remote: None,
            active: false,
            since: now,
            by: String::new(),
            detail: String::new(),
            history: VecDeque::new(),
        });
        self.places.insert(name.clone(), place);
        Some(place)
    }

    pub fn find(&self, name: &ResourceName) -> Option<usize> {
        self.places.get(name).copied()
    }

    pub fn len(&self) -> usize {
        self.cells.len()
    }

    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    pub(super) fn cells(&self) -> &[ResourceEntry] {
        &self.cells
    }

    pub fn state(&self, place: usize) -> ResourceState {
        self.cells[place].state
    }

    /// Returns the name of the checker, rule or user that set the current state.
    pub fn by(&self, place: usize) -> &str {
        &self.cells[place].by
    }

    /// Sets a resource. Returns whether its state changed.
    pub fn set(
        &mut self,
        now: Instant,
        place: usize,
        state: ResourceState,
        by: &str,
        detail: &str,
    ) -> bool {
        let cell = &mut self.cells[place];
        detail.clone_into(&mut cell.detail);
        if cell.state == state {
            return false;
        }
        cell.state = state;
        cell.since = now;
        by.clone_into(&mut cell.by);
        if cell.history.len() == HISTORY_MAX {
            cell.history.pop_front();
        }
        cell.history.push_back(ResourceChange { at: now, state, by: by.to_owned() });
        true
    }

    /// Removes the most recent change from the history (`set -n`).
    pub fn forget_last(&mut self, place: usize) {
        self.cells[place].history.pop_back();
    }

    /// Records whether a resource's checker is running. When the checker stops, the state becomes
    /// `init`. Returns whether the state changed.
    pub fn set_active(&mut self, now: Instant, place: usize, active: bool, by: &str) -> bool {
        self.cells[place].active = active;
        !active && self.set(now, place, ResourceState::Init, by, "")
    }

    /// Sets the peer's state of a resource. Returns whether that state changed.
    pub fn set_remote(&mut self, place: usize, state: ResourceState) -> bool {
        self.cells[place].remote.replace(state) != Some(state)
    }

    /// Returns the status of every resource, sorted by name.
    pub fn status(&self) -> Vec<ResourceStatus> {
        let shown = |place: &usize| {
            let cell = &self.cells[*place];
            ResourceStatus {
                name: cell.name.clone(),
                state: cell.state,
                remote: cell.remote,
                since: cell.since,
                by: cell.by.clone(),
                detail: cell.detail.clone(),
                history: cell.history.iter().cloned().collect(),
            }
        };
        self.places.values().map(shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_a_class_and_an_id() {
        let name: ResourceName = "local.ip.192.0.2.1".parse().expect("a name");
        assert_eq!((name.class(), name.id()), ("ip", "192.0.2.1"));
        for wrong in ["", "ping", ".x", "ping.", "ping.a b", "ping.?"] {
            assert!(wrong.parse::<ResourceName>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn history_keeps_the_last_changes_only() {
        let mut resources = Resources::default();
        let place = resources.place(&ResourceName::new("tcp", "x"), Instant::ZERO).expect("room");
        for second in 0..40u64 {
            let state = [ResourceState::Up, ResourceState::Down][second as usize % 2];
            let at = Instant::from_millis(second * 1_000);
            assert!(resources.set(at, place, state, "tcpcheck", ""));
            assert!(!resources.set(at, place, state, "tcpcheck", "again"));
        }
        let status = resources.status();
        assert_eq!(status[0].history.len(), HISTORY_MAX);
        assert_eq!(status[0].since, Instant::from_millis(39_000));
        assert_eq!(status[0].detail, "again");
    }

    #[test]
    fn the_number_of_resources_is_limited() {
        let mut resources = Resources::default();
        for number in 0..RESOURCES_MAX + 1 {
            let name = ResourceName::new("custom", &number.to_string());
            let made = resources.place(&name, Instant::ZERO).is_some();
            assert_eq!(made, number < RESOURCES_MAX);
        }
    }
}
