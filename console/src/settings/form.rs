//! A form for the most important settings of a module.
//!
//! Types, ranges and defaults come from the configuration schema. Only changed values are written
//! back. Each is replaced in place in the XML text.

use std::collections::{BTreeMap, BTreeSet};

use havre_core::config::{
    self,
    edit::{self, WrittenElement},
    error::TextPosition,
    schema::{AttributePresence, AttributeSpec, ValueKind},
    time::DurationText,
};
use havre_runtime::packages::archive::CONFIGURATION;
use maud::{Html, html};

use super::{
    items::{self, ItemChanges},
    refusal::SettingsRefusal,
    words::labels,
};
use crate::words::Language;

type Label = fn(Language) -> String;
/// A setting in the form: element, attribute and label. A setting without a label is shown under
/// its name.
type FormSetting = (&'static str, &'static str, Option<Label>);

/// A hidden field holds the original value of each setting. Its key is the setting's key with this
/// prefix.
const WAS: &str = "was.";

#[rustfmt::skip]
const GROUPS: [(Label, &[FormSetting]); 4] = [
    (labels::address_and_data, &[
        ("virtual_addr", "addr", Some(labels::address)),
        ("rule", "port", Some(labels::shared_port)),
        ("host", "power", Some(labels::weight)),
        ("replicated", "dir", Some(labels::folder)),
        ("rfs", "async", Some(labels::write_waits)),
        ("rfs", "reiallowedbw", Some(labels::copy_speed)),
    ]),
    (labels::failures, &[
        ("heart", "timeout", Some(labels::timeout)),
        ("heart", "pulse", Some(labels::pulse)),
        ("farm", "pulse", Some(labels::pulse)),
        ("service", "failover", Some(labels::failover)),
        ("service", "maxloop", Some(labels::repairs)),
        ("service", "loop_interval", Some(labels::repairs_within)),
        ("service", "maxloop_retry", Some(labels::retry_after)),
    ]),
    (labels::start_and_stop, &[
        ("service", "boot", Some(labels::boot)),
        ("service", "onstartfailure", Some(labels::start_failure)),
        ("user", "nicestoptimeout", Some(labels::stop_limit)),
    ]),
    (labels::values, &[("var", "value", None), ("macro", "value", None)]),
];

pub(super) struct FormField {
    /// The key of the field. It identifies the same setting in later versions of the text.
    pub(super) key: String,
    /// The position of this setting in the text, as the parser reports it in its findings.
    pub(super) position: Option<TextPosition>,
    group: usize,
    label: Option<Label>,
    name: Option<String>,
    spec: &'static AttributeSpec,
    /// Where the value is written. This is normally the attribute itself. If the attribute contains
    /// nothing but a macro, it is the macro's definition.
    home: (WrittenElement, &'static str),
}

/// Returns the label of a setting, if the form has one.
pub(super) fn label_of(l: Language, element: &str, attribute: &str) -> Option<String> {
    let mut settings = GROUPS.iter().flat_map(|(_, settings)| *settings);
    Some(settings.find(|offer| (offer.0, offer.1) == (element, attribute))?.2?(l))
}

pub(super) fn fields(text: &str) -> Vec<FormField> {
    let elements = edit::elements(text).unwrap_or_default();
    let named = |name| elements.iter().filter(move |element| element.spec.name == name);
    let macros: BTreeMap<_, _> = named("macro").map(|one| (one.value("name"), one)).collect();
    let is_mirror = named("heart").next().is_some();
    let (mut found, mut homes, mut counts) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    for (group, (_, settings)) in GROUPS.iter().enumerate() {
        for &(kind, attribute, label) in settings.iter().filter(|o| is_mirror || o.1 != "failover")
        {
            for element in named(kind) {
                let Some(spec) = element.spec.attribute(attribute) else { continue };
                let used = || element.value(attribute)?.strip_circumfix('%', '%');
                let home = used().and_then(|name| macros.get(&Some(name)));
                let home = home.map_or((element, attribute), |home| (*home, "value"));
                let name = element.value("name");
                let count = counts.entry((kind, name, attribute)).or_insert(0);
                *count += 1;
                // Skip a value that contains line breaks, because a single-line field would lose
                // them. Also skip a macro's value if an earlier setting already has a field for it.
                if home.0.value(home.1).is_some_and(|value| value.contains(char::is_control))
                    || home.0.position(home.1).is_some_and(|at| !homes.insert(at))
                {
                    continue;
                }
                found.push(FormField {
                    key: format!("{kind}-{}-{count}", name.unwrap_or(attribute)),
                    position: element.position(attribute),
                    name: name.map(str::to_owned),
                    home: (home.0.clone(), home.1),
                    group,
                    label,
                    spec,
                });
            }
        }
    }
    found
}

/// Returns the posted fields whose values differ from their original values, and the fields that
/// add or remove items.
pub(super) fn changed(posted: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let differs = |(key, was): (&String, &String)| {
        let (key, value) = posted.get_key_value(key.strip_prefix(WAS)?)?;
        (value != was).then(|| (key.clone(), value.clone()))
    };
    let of_items = posted.iter().filter(|(key, _)| items::is_key(key));
    let of_items = of_items.map(|(key, value)| (key.clone(), value.clone()));
    posted.iter().filter_map(differs).chain(of_items).collect()
}

/// Returns the text with these values written into it. An empty value resets a setting to its
/// default.
pub(super) fn written(
    text: &str,
    values: &BTreeMap<String, String>,
) -> Result<String, SettingsRefusal> {
    let item_changes = ItemChanges::of(text, values);
    let mut settings = values.iter().filter(|(key, _)| !items::is_key(key));
    let text = settings.try_fold(text.to_owned(), |text, (key, value)| {
        // Parse the text again, because each change shifts the positions after it.
        let field = fields(&text).into_iter().find(|field| field.key == *key);
        let written = field.and_then(|FormField { home: (element, attribute), .. }| {
            let needed = element.spec.attribute(attribute)?.presence == AttributePresence::Required;
            element.with(&text, attribute, (needed || !value.is_empty()).then_some(value))
        });
        written.ok_or_else(|| SettingsRefusal::Unknown(key.clone()))
    })?;
    item_changes.written(text).ok_or_else(|| SettingsRefusal::NotEditable(CONFIGURATION.to_owned()))
}

pub(super) fn render(l: Language, text: &str) -> Html {
    html! {
        @for group in fields(text).chunk_by(|one, next| one.group == next.group) {
            section.card {
                h2 { (GROUPS[group[0].group].0(l)) }
                div.fields { @for field in group { (field.render(l)) } }
            }
        }
        (items::render(l, text, &config::names(text, &BTreeMap::new())))
    }
}

impl FormField {
    pub(super) fn label(&self, l: Language) -> String {
        let parts = self.label.map(|label| label(l)).into_iter().chain(self.name.clone());
        parts.collect::<Vec<_>>().join(": ")
    }

    fn render(&self, l: Language) -> Html {
        let default = match self.spec.presence {
            AttributePresence::Default(value) => value,
            _ => "",
        };
        let value = self.home.0.value(self.home.1).unwrap_or(default);
        let choices = match self.spec.kind {
            ValueKind::OnOff => &["on", "off"],
            ValueKind::Choice(choices) => choices,
            _ => &[],
        };
        html! {
            input type="hidden" name={ (WAS) (self.key) } value=(value);
            label {
                (self.label(l))
                @if choices.contains(&value) {
                    select id=(self.key) name=(self.key) {
                        @for choice in choices {
                            option value=(choice) selected[*choice == value] {
                                (labels::of_choice(l, self.spec.name, choice))
                            }
                        }
                    }
                } @else {
                    input id=(self.key) name=(self.key) value=(value) placeholder=(default);
                }
                @if let ValueKind::Time(unit, least, most) = self.spec.kind {
                    @let (least, most) = (DurationText(least), DurationText(most));
                    span.help { (labels::time_range(l, least, most, unit.suffix())) }
                } @else if self.spec.kind == ValueKind::Directory {
                    span.help { (labels::files_stay(l)) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSTGRESQL: &str = include_str!("../../../modules/postgresql/conf/userconfig.xml");

    #[test]
    fn values_go_into_their_macros_and_the_rest_of_the_text_stays() {
        let values = [
            ("virtual_addr-addr-1", "10.0.0.9"),
            ("heart-timeout-1", "8s"),
            ("service-boot-1", ""),
        ];
        let values = values.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let expected = (POSTGRESQL.replace("VIRTUAL_IP_TO_BE_DEFINED", "10.0.0.9"))
            .replace("timeout=\"5000\"", "timeout=\"8s\"")
            .replace(" boot=\"auto\"", "");
        assert_eq!(written(POSTGRESQL, &values).expect("known fields"), expected);
    }

    #[test]
    fn a_macro_has_one_field_however_often_it_is_used() {
        let names: Vec<_> = fields(POSTGRESQL).into_iter().filter_map(|one| one.name).collect();
        let variables = ["PGPORT", "PGBIN", "PGCONF", "ACCEPT_LOSS", "CONFCHECK_INTERVAL_S"];
        assert_eq!(names, [&variables[..], &["VERSION"]].concat());
    }
}
