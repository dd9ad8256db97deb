//! The part of the form that adds and removes *items*: replicated folders, virtual IP addresses,
//! load-balanced ports and checkers. Each item is one element of `userconfig.xml`.
//!
//! The field `remove.ELEMENT.IDENTITY` removes an item, and the fields `add.ELEMENT.QUESTION`
//! describe a new one.

use std::collections::BTreeMap;

use havre_core::config::edit::{self, WrittenElement};
use havre_runtime::packages::fill::escaped;
use maud::{Html, html};

use super::words::labels;
use crate::words::Language;

type Label = fn(Language) -> String;

const ADD: &str = "add.";
const REMOVE: &str = "remove.";
const LOOPBACK: &str = "127.0.0.1";

#[derive(Clone, Copy, PartialEq)]
enum ItemScope {
    Mirror,
    Farm,
    Any,
}

/// A question about a new item: its key, its label, and its choices if it is not a text.
type ItemQuestion = (&'static str, Label, &'static [&'static str]);

struct ItemKind {
    element: &'static str,
    scope: ItemScope,
    title: Label,
    help: Label,
    /// The item is added if the first question is answered.
    questions: &'static [ItemQuestion],
}

const ACTION: ItemQuestion = ("action", labels::action, &["restart", "stopstart", "noaction"]);

const RESOURCES: [ItemKind; 3] = [
    ItemKind {
        element: "replicated",
        scope: ItemScope::Mirror,
        title: labels::folder,
        help: labels::folder_help,
        questions: &[("dir", labels::path, &[])],
    },
    ItemKind {
        element: "virtual_addr",
        scope: ItemScope::Any,
        title: labels::address,
        help: labels::address_help,
        questions: &[("addr", labels::ip_address, &[])],
    },
    ItemKind {
        element: "rule",
        scope: ItemScope::Farm,
        title: labels::shared_port,
        help: labels::shared_port_help,
        questions: &[("port", labels::port, &[]), ("proto", labels::protocol, &["tcp", "udp"])],
    },
];

const CHECKERS: [ItemKind; 4] = [
    ItemKind {
        element: "proc",
        scope: ItemScope::Any,
        title: labels::process_check,
        help: labels::process_help,
        questions: &[("name", labels::process_name, &[]), ACTION],
    },
    ItemKind {
        element: "tcp",
        scope: ItemScope::Any,
        title: labels::port_check,
        help: labels::port_check_help,
        questions: &[("port", labels::port, &[]), ("addr", labels::host, &[]), ACTION],
    },
    ItemKind {
        element: "ping",
        scope: ItemScope::Any,
        title: labels::ping_check,
        help: labels::ping_help,
        questions: &[
            ("addr", labels::host, &[]),
            ("action", labels::action, &["wait", "noaction"]),
        ],
    },
    ItemKind {
        element: "custom",
        scope: ItemScope::Any,
        title: labels::script_check,
        help: labels::script_help,
        questions: &[("exec", labels::script, &[]), ACTION],
    },
];

fn kinds() -> impl Iterator<Item = &'static ItemKind> {
    RESOURCES.iter().chain(&CHECKERS)
}

/// Returns the title of an element that is an item, or that only holds items.
pub(crate) fn title_of(l: Language, element: &str) -> Option<String> {
    let element = match element {
        "rfs" => "replicated",
        "vip" => "virtual_addr",
        "errd" => "proc",
        "check" => return Some(labels::checkers(l)),
        other => other,
    };
    kinds().find(|kind| kind.element == element).map(|kind| (kind.title)(l))
}

pub(super) fn is_key(key: &str) -> bool {
    key.starts_with(ADD) || key.starts_with(REMOVE)
}

fn has(all: &[WrittenElement], name: &str) -> bool {
    all.iter().any(|one| one.spec.name == name)
}

/// Returns the values by which a user recognises an item, as they are written.
fn identity(all: &[WrittenElement], item: &WrittenElement) -> String {
    let target = all.iter().find(|one| one.spec.name == "to" && one.is_child_of(item));
    let keys = ["ident", "name", "dir", "virtual_addr", "addr", "exec", "proto", "port"];
    let values = |one| keys.into_iter().filter_map(move |key| WrittenElement::value(one, key));
    [item].into_iter().chain(target).flat_map(values).collect::<Vec<_>>().join(" ")
}

fn removal_key(all: &[WrittenElement], item: &WrittenElement) -> String {
    format!("{REMOVE}{}.{}", item.spec.name, identity(all, item))
}

/// The additions and removals that a user has asked for.
pub(super) struct ItemChanges<'a> {
    values: &'a BTreeMap<String, String>,
    /// The elements to remove, last element first. Each is given by its name and its index among
    /// the elements of that name. Unlike the key of the element's form field, the index stays valid
    /// when values change or items are added.
    removed: Vec<(&'static str, usize)>,
}

impl<'a> ItemChanges<'a> {
    pub(super) fn of(text: &str, values: &'a BTreeMap<String, String>) -> Self {
        let (all, mut removed) = (edit::elements(text).unwrap_or_default(), Vec::new());
        for kind in kinds() {
            let items = all.iter().filter(|one| one.spec.name == kind.element).enumerate();
            let chosen = items.filter(|(_, item)| values.contains_key(&removal_key(&all, item)));
            removed.extend(chosen.map(|(number, _)| (kind.element, number)));
        }
        removed.reverse();
        Self { values, removed }
    }

    /// Returns the changed text, or `None` if the text is not well-formed. Additions come first, so
    /// that replacing the only item keeps the attributes of the enclosing elements.
    pub(super) fn written(&self, mut text: String) -> Option<String> {
        for kind in kinds() {
            text = self.added(kind, text)?;
        }
        self.removed.iter().try_fold(text, |text, &(name, number)| {
            let all = edit::elements(&text)?;
            all.iter().filter(|one| one.spec.name == name).nth(number)?.removed(&text)
        })
    }

    fn added(&self, kind: &ItemKind, text: String) -> Option<String> {
        let answer = |key: &str| {
            let typed = self.values.get(&format!("{ADD}{}.{key}", kind.element));
            let choices = kind.questions.iter().find(|one| one.0 == key).map(|one| one.2);
            let usual = choices.and_then(<[_]>::first).copied().unwrap_or_default();
            escaped(typed.map_or(usual, |typed| typed.trim()))
        };
        let (main, action) = (answer(kind.questions[0].0), answer("action"));
        if main.is_empty() {
            return Some(text);
        }
        let all = edit::elements(&text)?;
        let is_farm = has(&all, "farm");
        let when = if is_farm { "both" } else { "prim" };
        let checker = |when: &str| {
            let ident = unused_ident(&all, kind.element, &main);
            format!(r#"{} ident="{ident}" when="{when}" action="{action}""#, kind.element)
        };
        let (interface, side) = match is_farm {
            true => (r#"virtual_interface type="vmac_directed""#, "alias"),
            false => ("real_interface", "one_side_alias"),
        };
        let (parents, xml): (&[&str], _) = match kind.element {
            "replicated" => (&["rfs"], format!(r#"<replicated dir="{main}"/>"#)),
            "virtual_addr" => (
                &["vip", "interface_list", r#"interface arpreroute="on""#, interface],
                format!(r#"<virtual_addr addr="{main}" where="{side}"/>"#),
            ),
            "rule" => (
                &["vip", "loadbalancing_list", r#"group name="ports""#],
                format!(r#"<rule port="{main}" proto="{}" filter="on_addr"/>"#, answer("proto")),
            ),
            "proc" => {
                (&["errd"], format!(r#"<proc name="{main}" class="{when}" action="{action}"/>"#))
            }
            "tcp" => {
                let host = Some(answer("addr")).filter(|host| !host.is_empty());
                let (tag, host) = (checker(when), host.as_deref().unwrap_or(LOOPBACK));
                (&["check"], format!(r#"<{tag}><to addr="{host}" port="{main}"/></tcp>"#))
            }
            "ping" => (&["check"], format!(r#"<{}><to addr="{main}"/></ping>"#, checker("pre"))),
            _ => (&["check"], format!(r#"<{} exec="{main}"/>"#, checker(when))),
        };
        edit::with_element(&text, parents, &xml)
    }
}

/// Returns a name for a new checker of `target`, such as `tcp_80`.
fn unused_ident(all: &[WrittenElement], element: &str, target: &str) -> String {
    const TARGET_CHARS_MAX: usize = 40;
    let plain = target.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' });
    let first = format!("{element}_{}", plain.take(TARGET_CHARS_MAX).collect::<String>());
    let is_free = |ident: &String| all.iter().all(|one| one.value("ident") != Some(ident));
    let numbered = (2..=all.len() + 2).map(|number| format!("{first}_{number}"));
    [first.clone()].into_iter().chain(numbered).find(is_free).unwrap_or_default()
}

/// Renders the items of `text`. `macros` holds the values of its macros.
pub(super) fn render(l: Language, text: &str, macros: &BTreeMap<String, String>) -> Html {
    let all = edit::elements(text).unwrap_or_default();
    let applies = |kind: &&ItemKind| match kind.scope {
        ItemScope::Mirror => has(&all, "heart"),
        ItemScope::Farm => has(&all, "farm"),
        ItemScope::Any => true,
    };
    let shown = |item| {
        let expand = |text: String, (name, value)| text.replace(&format!("%{name}%"), value);
        macros.iter().map(|(name, value)| (name, value.as_str())).fold(identity(&all, item), expand)
    };
    html! {
        @let resources = (labels::resources(l), &RESOURCES[..]);
        @for (title, kinds) in [resources, (labels::checkers(l), &CHECKERS)] {
            section.card.items {
                h2 { (title) }
                @for kind in kinds {
                    @for item in all.iter().filter(|one| one.spec.name == kind.element) {
                        label.item {
                            span { ((kind.title)(l)) " " code { (shown(item)) } }
                            input type="checkbox" name=(removal_key(&all, item));
                            (labels::remove(l))
                        }
                    }
                }
                div { @for kind in kinds.iter().filter(applies) { (kind.render(l)) } }
            }
        }
    }
}

impl ItemKind {
    fn render(&self, l: Language) -> Html {
        html! {
            details id={ "add-" (self.element) } {
                summary { (labels::add(l, (self.title)(l))) }
                p.help { ((self.help)(l)) }
                div.fields {
                    @for (key, label, choices) in self.questions {
                        @let name = format!("{ADD}{}.{key}", self.element);
                        label {
                            (label(l))
                            @if choices.is_empty() {
                                @let usual = (self.element, *key) == ("tcp", "addr");
                                input name=(name) placeholder=[usual.then_some(LOOPBACK)]
                                    autocapitalize="none";
                            } @else {
                                select name=(name) {
                                    @for choice in *choices {
                                        option value=(choice) {
                                            (labels::of_choice(l, key, choice))
                                        }
                                    }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use havre_core::config::{cluster, module, module::ModuleConfig};

    use super::*;

    const CLUSTER: &str = r#"<cluster><lans><lan name="default"><node name="a" addr="10.0.0.1"/>
        <node name="b" addr="10.0.0.2"/></lan></lans></cluster>"#;
    const MIRROR: &str = "<safe><service mode='mirror'>\n<heart><heartbeat name='default'/></heart>\
        <user/>\n</service></safe>";

    fn changed(text: &str, values: &[(&str, &str)]) -> String {
        let values = values.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        ItemChanges::of(text, &values).written(text.to_owned()).expect("well-formed")
    }

    #[track_caller]
    fn parsed(text: &str) -> ModuleConfig {
        let cluster = cluster::parse(Path::new("c"), CLUSTER).expect("a cluster").value;
        module::parse(Path::new("u"), text, &cluster, &BTreeMap::new()).expect(text).value
    }

    #[test]
    fn every_item_can_be_added_to_a_bare_mirror_and_removed_again() {
        let added = [
            ("add.replicated.dir", " /srv/a \"<&' b "),
            ("add.virtual_addr.addr", "10.0.0.9"),
            ("add.proc.name", "mariadbd"),
            ("add.tcp.port", "3306"),
            ("add.ping.addr", "10.0.0.254"),
            ("add.custom.exec", "probe.sh"),
        ];
        let text = changed(MIRROR, &added);
        let config = parsed(&text);
        assert_eq!(config.rfs.expect("a folder").directories[0].dir, Path::new("/srv/a \"<&' b"));
        assert_eq!(config.checks.errd.expect("a process").procs[0].name, "mariadbd");
        parsed(&changed(&text, &[("add.tcp.port", "3306"), ("add.tcp.addr", "10.0.0.9")]));

        let all = edit::elements(&text).expect("well-formed");
        let items = all.iter().filter(|one| kinds().any(|kind| kind.element == one.spec.name));
        let keys: Vec<_> = items.map(|item| removal_key(&all, item)).collect();
        assert_eq!(keys.len(), added.len());
        let removed: Vec<_> = keys.iter().map(|key| (key.as_str(), "on")).collect();
        assert_eq!(changed(&text, &removed), MIRROR);
    }

    #[test]
    fn a_farm_gets_an_address_and_a_port_and_a_port_can_be_replaced() {
        let bare = "<safe><service mode='farm'><farm><lan name='default'/></farm><user/></service>\
            </safe>";
        let first = [
            ("add.virtual_addr.addr", "10.0.0.9"),
            ("add.rule.port", "80"),
            ("add.proc.name", "x"),
        ];
        let next =
            [("remove.rule.tcp 80", "on"), ("add.rule.port", "53"), ("add.rule.proto", "udp")];
        let farm = parsed(&changed(&changed(bare, &first), &next)).farm.expect("a farm");
        assert!(farm.groups[0].rules.iter().map(|rule| rule.port).eq([Some(53)]));
    }
}
