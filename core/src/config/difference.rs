//! What two configurations of a module say differently, and whether the new one can take effect
//! while the module runs.
//!
//! [`changes`] compares the files, element by element, for readers. [`needs_stop`] decides, on
//! the types: both nodes must agree about everything in [`fixed`], the rest may change under a
//! running application and differ between the nodes for a moment.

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

/// Attributes that tell elements of one name apart, best first.
const KEYS: [&str; 6] = ["ident", "name", "dir", "addr", "path", "regexpath"];
/// Longest value shown.
const SHOWN_CHARS_MAX: usize = 60;

/// One thing that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigurationChange {
    /// Where: the elements from the outside in, then the attribute; or a file of the module.
    pub place: String,
    /// The value before; `None`: it was not there.
    pub from: Option<String>,
    /// The value after; `None`: it is gone. Both `None`: a file whose content differs.
    pub to: Option<String>,
    /// Whether the table lets it change while the module runs.
    pub live: bool,
}

/// One element in the active configuration and in the new one.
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

/// The differences between two texts of `userconfig.xml`, with their macros expanded.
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

/// The elements of one name, each under a key that tells it from the others, such as `<ping
/// ident="gw">`.
fn keyed<'e>(around: &'e XmlElement, spec: &ElementSpec) -> BTreeMap<String, &'e XmlElement> {
    let mut found = BTreeMap::new();
    let mut numbers: BTreeMap<String, u32> = BTreeMap::new();
    for element in around.children_named(spec.name) {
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

/// The value in effect, written or by default, in one spelling: `700` ms and `700ms` are equal.
fn effective(element: &XmlElement, spec: &AttributeSpec) -> Option<String> {
    let written = element.attribute(spec.name).map(|a| a.value.trim());
    let value = match (written, spec.presence) {
        (Some(value), _) => value,
        // An element that is not there at all has no defaults either.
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

/// The part of a configuration that both nodes must agree about, and that cannot change while the
/// module runs.
///
/// Every other setting gets a constant value, so that two results compare equal if only those
/// differ. Under a lease the time-outs stay: the length of the nodes' promises derives from them.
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
    fixed.checks.errd = None;
    // Heartbeats carry the states of shared resources by position: both nodes need the same list.
    let remote = config.checks.failover.rules.iter().any(looks_over);
    fixed.checks.checkers.retain(|checker| remote || checker.shared);
    if let QuorumPolicy::Ping(hosts) = &mut fixed.quorum {
        hosts.clear();
    }
    fixed
}

/// Whether a rule looks at a resource of the other node.
fn looks_over(rule: &FailoverRule) -> bool {
    let mut found = false;
    rule.when.references(&mut |reference| found |= reference.side == ResourceSide::Remote);
    found
}

fn fixed_heart(config: &ModuleConfig) -> HeartConfig {
    let mut heart = config.heart.clone();
    // The data path stays on the network on which it was opened.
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

/// Whether the new configuration can take effect only while the module is stopped.
pub fn needs_stop(old: &ModuleConfig, new: &ModuleConfig) -> bool {
    fixed(old) != fixed(new)
}
