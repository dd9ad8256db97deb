//! Computes the settings in effect: a `userconfig.xml` with its macros expanded and its defaults
//! filled in.
//!
//! `havre config show` prints the result. The parser must already have accepted the file.

use std::{collections::BTreeMap, path::Path};

use serde::Serialize;

use crate::{
    checks_record::SwitchPositions,
    config::{
        error::DiagnosticReport,
        macros,
        module::{ModuleConfig, QuorumPolicy},
        schema::{AttributePresence, AttributeSpec, ElementSpec, SAFE, SettingSupport, ValueKind},
        xml::{self, XmlElement},
    },
    ids::ModuleId,
};

/// One element of the file, with every attribute that has an effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EffectiveElement {
    pub element: &'static str,
    pub settings: Vec<EffectiveSetting>,
    /// The text inside the element, such as failover rules.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub text: String,
    pub children: Vec<Self>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EffectiveSetting {
    pub name: &'static str,
    pub value: String,
    /// The unit that applies if the value is a time written as a plain number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<&'static str>,
    pub source: SettingSource,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingSource {
    /// The file sets the value.
    File,
    /// The value is the default.
    Default,
    /// The default depends on other settings. The value is then a description of that default in
    /// words.
    Derived,
    /// The value is hidden, because variables and arguments of programs often hold passwords.
    Hidden,
    /// A command such as `havre failover off` has overridden the value.
    Command,
}

/// Returns the effective `<service>` element of a `userconfig.xml`. `environment` holds the
/// variables that macros may use.
pub fn service(text: &str, environment: &BTreeMap<String, String>) -> Option<EffectiveElement> {
    let expanded = macros::expanded(text, &macros::names(text, environment));
    let tops = xml::read(&expanded, &mut DiagnosticReport::new(Path::new("")));
    let safe = tops.iter().find(|top| top.name == SAFE.name)?;
    Some(effective(safe.children_named("service").next()?, SAFE.child("service")?))
}

impl EffectiveElement {
    /// Fills in the actual quorum policy and ports of a `<service>`, where the settings so far only
    /// describe their defaults in words.
    pub fn resolve(&mut self, config: &ModuleConfig, module: ModuleId) {
        for setting in self.settings.iter_mut().filter(|it| it.source == SettingSource::Derived) {
            setting.value = match (self.element, setting.name, &config.quorum) {
                (_, "quorum", QuorumPolicy::None) => "none".to_owned(),
                (_, "quorum", QuorumPolicy::Ping(_)) => "ping".to_owned(),
                (_, "quorum", QuorumPolicy::Lease) => "lease".to_owned(),
                ("rfs", "port", _) => config.data_port(module).to_string(),
                ("rfs", "iscsiport", _) => config.iscsi_port(module).to_string(),
                _ => continue,
            };
            setting.source = SettingSource::Default;
        }
        self.children.iter_mut().for_each(|child| child.resolve(config, module));
    }

    /// Overrides the settings of a `<service>` with the switches from `havre failover` and
    /// `havre boot`.
    pub fn apply_switches(&mut self, switches: &SwitchPositions) {
        for setting in &mut self.settings {
            let switch = match setting.name {
                "failover" => switches.failover,
                // Any other value of `boot` takes precedence over the switch.
                "boot" if setting.value == "ignore" => switches.boot,
                _ => None,
            };
            if let Some(is_on) = switch {
                setting.value = if is_on { "on" } else { "off" }.to_owned();
                setting.source = SettingSource::Command;
            }
        }
    }
}

fn effective(element: &XmlElement, spec: &'static ElementSpec) -> EffectiveElement {
    let attributes = spec.attributes.iter().filter(|known| known.support == SettingSupport::Acted);
    let child = |child: &XmlElement| {
        let spec = spec.child(&child.name).filter(|spec| spec.support == SettingSupport::Acted)?;
        Some(effective(child, spec))
    };
    EffectiveElement {
        element: spec.name,
        settings: attributes.filter_map(|known| setting(element, known)).collect(),
        text: element
            .sections
            .iter()
            .map(|part| part.text.as_str())
            .collect::<String>()
            .trim()
            .into(),
        children: element.children.iter().filter_map(child).collect(),
    }
}

fn setting(element: &XmlElement, spec: &AttributeSpec) -> Option<EffectiveSetting> {
    let (value, source) = match (element.attribute(spec.name), spec.presence) {
        (Some(_), _)
            if matches!((element.name.as_str(), spec.name), ("var", "value") | (_, "arg")) =>
        {
            ("***", SettingSource::Hidden)
        }
        (Some(written), _) => (written.value.trim(), SettingSource::File),
        (None, AttributePresence::Optional("") | AttributePresence::Required) => return None,
        (None, AttributePresence::Default(value)) => (value, SettingSource::Default),
        (None, AttributePresence::Optional(words)) => (words, SettingSource::Derived),
    };
    let unit = match spec.kind {
        ValueKind::Time(unit, ..) | ValueKind::WordOr(_, &ValueKind::Time(unit, ..))
            if value.parse::<f64>().is_ok() =>
        {
            Some(unit.suffix())
        }
        _ => None,
    };
    Some(EffectiveSetting { name: spec.name, value: value.to_owned(), unit, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macros_are_expanded_defaults_are_added_and_variables_are_hidden() {
        let text = r#"<safe><macro name="P" value="250"/><service mode="mirror">
            <heart pulse="%P%"><heartbeat name="default"/></heart>
            <user><var name="PASSWORD" value="secret"/></user></service></safe>"#;
        let service = service(text, &BTreeMap::new()).expect("it has a service");
        let [heart, user] = &service.children[..] else { panic!("{service:?}") };
        let of_heart = |name| {
            let found = heart.settings.iter().find(|setting| setting.name == name).expect(name);
            (found.value.as_str(), found.unit, found.source)
        };
        assert_eq!(of_heart("pulse"), ("250", Some("ms"), SettingSource::File));
        assert_eq!(of_heart("timeout"), ("30000", Some("ms"), SettingSource::Default));
        assert!(!format!("{user:?}").contains("secret"));

        let mut switched = service.clone();
        switched.apply_switches(&SwitchPositions { failover: Some(false), ..Default::default() });
        let changed = switched.settings.iter().filter(|it| it.source == SettingSource::Command);
        assert_eq!(Vec::from_iter(changed.map(|it| (it.name, &*it.value))), [("failover", "off")]);
    }
}
