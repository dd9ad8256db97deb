//! Compares two configurations of a module, and decides whether the new one can take effect while
//! the module runs.
//!
//! [`changes`] compares the files element by element, to show the differences to the user.
//! [`needs_stop`] makes the decision, based on the parsed types. Both nodes must always agree on
//! the settings that [`fixed`] returns. All other settings may change while the application runs,
//! and may briefly differ between the nodes.

use std::{collections::BTreeMap, fmt, path::Path};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::{
        error::DiagnosticReport,
        module::{self, HeartConfig, ModuleConfig, QuorumPolicy, StartFailure, UserConfig},
        schema::{AttributePresence, AttributeSpec, ElementSpec, SAFE, ValueKind},
        time::{self, DurationText},
        xml::XmlElement,
    },
    resource::ResourceSide,
    rules::FailoverRule,
};

/// The attributes that distinguish elements of the same name, in order of preference.
const KEYS: [&str; 6] = ["ident", "name", "dir", "addr", "path", "regexpath"];
/// A value is shown with at most this many characters.
const SHOWN_CHARS_MAX: usize = 60;

/// One difference between two configurations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationChange {
    /// Where the difference is. This is either a path of elements followed by an attribute, or the
    /// name of one of the module's files.
    pub place: String,
    /// The old value. It is unset if the item was added.
    pub from: Option<String>,
    /// The new value. It is unset if the item was removed. If both `from` and `to` are unset, the
    /// content of a file has changed.
    pub to: Option<String>,
    /// Whether the schema allows this change while the module runs.
    pub live: bool,
}

/// The same element in the active configuration and in the new configuration.
struct ElementVersions<'a> {
    old: &'a XmlElement,
    new: &'a XmlElement,
}

impl fmt::Display for ConfigurationChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { place, from, to, live } = self;
        match (from.as_deref(), to.as_deref()) {
            (Some(from), Some(to)) => write!(f, "{place}: {from} -> {to}")?,
            (None, Some("")) => write!(f, "{place}: added")?,
            (None, Some(to)) => write!(f, "{place}: {to} added")?,
            (Some(""), None) => write!(f, "{place}: removed")?,
            (Some(from), None) => write!(f, "{place}: {from} removed")?,
            (None, None) => write!(f, "{place}: changed")?,
        }
        f.write_str(if *live { "" } else { "  (needs a stop)" })
    }
}

/// Returns the differences between two texts of `userconfig.xml`, after expanding their macros.
pub fn changes(
    old: &str,
    new: &str,
    environment: &BTreeMap<String, String>,
) -> Vec<ConfigurationChange> {
    let tree = |text: &str| {
        let mut report = DiagnosticReport::new(Path::new(""));
        module::tree(text, environment, &mut report)
    };
    let mut found = Vec::new();
    let empty = XmlElement::default();
    let (old, new) = (tree(old).unwrap_or_default(), tree(new).unwrap_or_default());
    let service = |tree: &XmlElement| tree.children_named("service").next().cloned();
    let spec = SAFE.child("service").expect("the table has <service>");
    let (old, new) = (service(&old), service(&new));
    let (old, new) = (old.as_ref().unwrap_or(&empty), new.as_ref().unwrap_or(&empty));
    compare(ElementVersions { old, new }, spec, spec.live, "<service>", &mut found);
    found
}

fn compare(
    ElementVersions { old, new }: ElementVersions<'_>,
    spec: &'static ElementSpec,
    live: bool,
    place: &str,
    found: &mut Vec<ConfigurationChange>,
) {
    for attribute in spec.attributes {
        let (from, to) = (effective(old, attribute), effective(new, attribute));
        if from != to {
            let place = format!("{place} {}", attribute.name);
            found.push(ConfigurationChange { place, from, to, live: live || attribute.live });
        }
    }
    let text = |element: &XmlElement| -> String {
        element.sections.iter().map(|section| section.text.trim()).collect()
    };
    if spec.text && text(old) != text(new) {
        let place = format!("{place} text");
        found.push(ConfigurationChange {
            place,
            from: Some("".into()),
            to: Some("changed".into()),
            live,
        });
    }
    for inner in spec.children {
        let (before, after) = (keyed(old, inner), keyed(new, inner));
        for key in before.keys().chain(after.keys().filter(|key| !before.contains_key(*key))) {
            let live = live || inner.live;
            let place = format!("{place}{key}");
            match (before.get(key), after.get(key)) {
                (Some(old), Some(new)) => {
                    compare(ElementVersions { old, new }, inner, live, &place, found)
                }
                (Some(_), None) => {
                    found.push(ConfigurationChange {
                        place,
                        from: Some(String::new()),
                        to: None,
                        live,
                    });
                }
                (None, _) => {
                    found.push(ConfigurationChange {
                        place,
                        from: None,
                        to: Some(String::new()),
                        live,
                    });
                }
            }
        }
    }
}

/// Returns the children of `parent` that match `spec`. Each child has a unique key, such as `<ping
/// ident="gw">`.
fn keyed<'e>(parent: &'e XmlElement, spec: &ElementSpec) -> BTreeMap<String, &'e XmlElement> {
    let mut found = BTreeMap::new();
    let mut numbers: BTreeMap<String, u32> = BTreeMap::new();
    for element in parent.children_named(spec.name) {
        let key = KEYS.iter().find_map(|key| Some((key, element.attribute(key)?)));
        let name = match key {
            Some((key, attribute)) => format!("<{} {key}=\"{}\">", spec.name, attribute.value),
            None => format!("<{}>", spec.name),
        };
        let number = numbers.entry(name.clone()).or_default();
        *number += 1;
        let unique = if *number == 1 { name } else { format!("{name} ({number})") };
        found.insert(unique, element);
    }
    found
}

/// Returns the value in effect: the one written in the file, or else the default. Times are
/// normalised, so that `700` and `700ms` compare equal for an attribute in milliseconds.
fn effective(element: &XmlElement, spec: &AttributeSpec) -> Option<String> {
    let written = element.attribute(spec.name).map(|a| a.value.trim());
    let value = match (written, spec.presence) {
        (Some(value), _) => value,
        // Defaults do not apply to an element that is absent.
        (None, AttributePresence::Default(value)) if !element.name.is_empty() => value,
        (None, _) => return None,
    };
    if let ValueKind::Time(unit, ..) = spec.kind
        && let Ok(time) = time::parse(value, unit)
    {
        return Some(DurationText(time).to_string());
    }
    let shown: String = value.chars().take(SHOWN_CHARS_MAX).collect();
    Some(if shown.len() < value.len() { format!("{shown}...") } else { shown })
}

/// Returns the settings that must be the same on both nodes. These settings cannot change while the
/// module runs.
///
/// Every other setting is replaced with a constant, so that a comparison of two results ignores
/// that setting. With `quorum="lease"` the heartbeat timeouts are kept, because they determine how
/// long a node promises not to take over.
pub fn fixed(config: &ModuleConfig) -> ModuleConfig {
    let mut fixed = config.clone();
    fixed.service = super::module::ServiceConfig {
        boot: super::module::BootPolicy::Ignore,
        boot_delay: std::time::Duration::ZERO,
        maxloop: 3,
        loop_interval: std::time::Duration::ZERO,
        automatic_reboot: false,
        maxloop_retry: None,
        on_start_failure: StartFailure::Ignore,
        ..fixed.service
    };
    fixed.heart = fixed_heart(config);
    fixed.disk_timeout = module::DISK_TIMEOUT;
    fixed.user = None::<UserConfig>;
    if let Some(rfs) = &mut fixed.rfs {
        rfs.lacking = module::LackingReplication::default();
    }
    fixed.checks.errd = None;
    // Keep the checkers whose resources the peer may read. Heartbeats identify those resources by
    // index, so both nodes need the same list.
    let remote = config.checks.failover.rules.iter().any(reads_remote_resource);
    fixed.checks.checkers.retain(|checker| remote || checker.shared);
    if let QuorumPolicy::Ping(hosts) = &mut fixed.quorum {
        hosts.clear();
    }
    fixed
}

/// Returns whether a rule reads a resource of the peer node.
fn reads_remote_resource(rule: &FailoverRule) -> bool {
    let mut found = false;
    rule.when.references(&mut |reference| found |= reference.side == ResourceSide::Remote);
    found
}

fn fixed_heart(config: &ModuleConfig) -> HeartConfig {
    let mut heart = config.heart.clone();
    // Keep the network that carries replication, because running replication cannot move to another
    // network.
    let flow = heart.heartbeats.iter().position(|h| h.ident == "flow").unwrap_or(0);
    let slowest = heart.heartbeats.iter().map(|h| h.timing.timeout).max();
    heart.heartbeats = heart.heartbeats.get(flow).cloned().into_iter().collect();
    if config.quorum != QuorumPolicy::Lease {
        heart.timing.timeout = std::time::Duration::ZERO;
    } else if let Some(slowest) = slowest {
        heart.timing.timeout = slowest;
    }
    heart.timing.pulse = std::time::Duration::ZERO;
    for heartbeat in &mut heart.heartbeats {
        heartbeat.ident.clear();
        heartbeat.timing = heart.timing;
    }
    heart
}

/// Returns whether the module must be stopped for the new configuration to take effect.
pub fn needs_stop(old: &ModuleConfig, new: &ModuleConfig) -> bool {
    fixed(old) != fixed(new)
}
