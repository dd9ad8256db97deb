//! Validates an XML tree against the schema table, and reads typed values from the tree.
//!
//! [`check`] reports every problem that the schema alone can detect: unknown or misplaced names,
//! missing or invalid values, and settings that are accepted but have no effect. [`ElementReader`]
//! then reads one element. If a value is absent or invalid, the reader returns the schema's default
//! so that parsing can continue.

use std::{net::IpAddr, time::Duration};

use crate::config::{
    error::{DiagnosticKind, DiagnosticReport, Remedy, TextPosition},
    schema::{
        AttributePresence, AttributeSpec, ElementOccurrence, ElementSpec, SettingSupport, ValueKind,
    },
    suggest, time, value,
    xml::{TextSection, XmlElement},
};

/// The maximum number of regular expressions in one file.
const EXPRESSIONS_MAX: usize = 1_000;

/// Reports all schema violations in `element` and its descendants.
///
/// `quiet` suppresses the notices that a setting has no effect. It is set if an enclosing element
/// has already been reported.
pub(crate) fn check(
    element: &XmlElement,
    spec: &'static ElementSpec,
    quiet: bool,
    report: &mut DiagnosticReport<'_>,
) {
    let quiet = note_support(element, spec, quiet, report);
    check_attributes(element, spec, quiet, report);
    for child in &element.children {
        if report.is_full() {
            return;
        }
        match spec.child(&child.name) {
            Some(inner) => check(child, inner, quiet, report),
            None => unknown_element(child, element, spec, report),
        }
    }
    for inner in spec.children {
        check_occurrences(element, inner, report);
    }
    let text = element.sections.iter().find(|section| !section.text.trim().is_empty());
    if let (false, Some(section)) = (spec.text, text) {
        let word: String = section.text.trim().chars().take(20).collect();
        let message = format!("unexpected text \"{word}\" inside <{}>", element.name);
        report.error(element.at, message, "remove it, or put it into a comment");
    }
}

fn note_support(
    element: &XmlElement,
    spec: &ElementSpec,
    quiet: bool,
    report: &mut DiagnosticReport<'_>,
) -> bool {
    let name = &element.name;
    match spec.support {
        SettingSupport::Acted => return quiet,
        SettingSupport::Later if !quiet => {
            report.notice(element.at, format!("<{name}> is accepted but not implemented yet"), "");
        }
        SettingSupport::Unneeded(why) if !quiet => {
            let message = format!("<{name}> is accepted and has no effect: {why}");
            report.notice(element.at, message, "it can be removed");
        }
        SettingSupport::Refused(remedy) => {
            report.error(element.at, format!("<{name}> is not supported here"), remedy);
        }
        SettingSupport::Later | SettingSupport::Unneeded(_) | SettingSupport::Lacking(_) => {}
    }
    true
}

fn check_attributes(
    element: &XmlElement,
    spec: &'static ElementSpec,
    quiet: bool,
    report: &mut DiagnosticReport<'_>,
) {
    let name = &element.name;
    for attribute in &element.attributes {
        let Some(known) = spec.attribute(&attribute.name) else {
            let names = spec.attributes.iter().map(|a| a.name);
            let message = format!("<{name}> has no attribute {}", attribute.name);
            let remedy = suggest::remedy(&attribute.name, names);
            report.error(
                attribute.at,
                message,
                Remedy::of_kind(DiagnosticKind::UnknownName, remedy),
            );
            continue;
        };
        if known.kind == ValueKind::Pattern && report.count_expression() > EXPRESSIONS_MAX {
            let message = format!("the file has more than {EXPRESSIONS_MAX} regular expressions");
            report.error(attribute.at, message, "merge some of them with |");
            continue;
        }
        if let Some((message, remedy)) = value::fault(known.name, &known.kind, &attribute.value) {
            report.error(attribute.at, format!("<{name}> {message}"), remedy);
        }
        let written = format!("<{name} {}=\"{}\">", attribute.name, attribute.value);
        match known.support {
            SettingSupport::Later if !quiet => {
                let message = format!("{written} is accepted but not implemented yet");
                report.notice(attribute.at, message, "");
            }
            SettingSupport::Unneeded(why) if !quiet => {
                let message = format!("{written} is accepted and has no effect: {why}");
                report.notice(attribute.at, message, "it can be removed");
            }
            SettingSupport::Refused(remedy) => {
                report.error(attribute.at, format!("{written} is not supported"), remedy);
            }
            _ => {}
        }
    }
    for known in spec.attributes {
        if known.presence == AttributePresence::Required && element.attribute(known.name).is_none()
        {
            let message = format!("<{name}> lacks the attribute {}", known.name);
            let remedy = format!("add {}=\"...\" ({})", known.name, known.kind.words());
            report.error(element.at, message, remedy);
        }
    }
}

fn unknown_element(
    child: &XmlElement,
    parent: &XmlElement,
    spec: &'static ElementSpec,
    report: &mut DiagnosticReport<'_>,
) {
    let names = spec.children.iter().map(|c| c.name);
    let message = format!("<{}> is not known inside <{}>", child.name, parent.name);
    let near = suggest::nearest(&child.name, names.clone());
    let remedy = suggest::remedy(&child.name, names);
    report.error(child.at, message, Remedy::of_kind(DiagnosticKind::UnknownName, remedy));
    // Check the element's contents under the name that was probably intended, to find further
    // errors.
    if let Some(inner) = near.and_then(|near| spec.child(near)) {
        check(child, inner, true, report);
    }
}

fn check_occurrences(element: &XmlElement, inner: &ElementSpec, report: &mut DiagnosticReport<'_>) {
    let name = inner.name;
    let mut found = element.children_named(name);
    let first = found.next();
    let needed = matches!(inner.occurs, ElementOccurrence::Once | ElementOccurrence::OneOrMore);
    let misspelt = || {
        let unknown = element.children.iter().filter(|c| c.name != name);
        unknown.map(|c| c.name.as_str()).any(|c| suggest::nearest(c, [name]).is_some())
    };
    if needed && first.is_none() && report.is_intact() && !misspelt() {
        let message = format!("<{}> contains no <{name}>", element.name);
        report.error(element.at, message, format!("add <{name}>: {}", inner.about));
    }
    let single = matches!(inner.occurs, ElementOccurrence::Once | ElementOccurrence::Optional);
    if let (true, Some(first)) = (single, first) {
        for again in found {
            let message = format!("<{name}> occurs more than once in <{}>", element.name);
            let remedy = format!("merge it with the one on line {}", first.at.line);
            report.error(again.at, message, remedy);
        }
    }
}

/// Reads the values of one element, using the schema for types and defaults.
#[derive(Clone, Copy)]
pub(crate) struct ElementReader<'e> {
    element: &'e XmlElement,
    spec: &'static ElementSpec,
}

impl<'e> ElementReader<'e> {
    pub(crate) const fn new(element: &'e XmlElement, spec: &'static ElementSpec) -> Self {
        Self { element, spec }
    }

    pub(crate) const fn name(&self) -> &'static str {
        self.spec.name
    }

    /// Returns whether the attribute is present in the file, even if its value is invalid.
    pub(crate) fn is_written(&self, name: &str) -> bool {
        self.element.attribute(name).is_some()
    }

    pub(crate) const fn at(&self) -> TextPosition {
        self.element.at
    }

    /// Returns the position of the attribute, or the position of the element if the attribute is
    /// absent.
    pub(crate) fn at_attribute(&self, name: &str) -> TextPosition {
        self.element.attribute(name).map_or(self.element.at, |a| a.at)
    }

    /// Returns whether the schema defines this attribute for the element.
    pub(crate) fn knows(&self, name: &str) -> bool {
        self.spec.attribute(name).is_some()
    }

    /// Returns whether the schema defines this child for the element.
    pub(crate) fn has_child(&self, name: &str) -> bool {
        self.spec.child(name).is_some()
    }

    /// Returns the children that the schema defines, in file order.
    pub(crate) fn every_child(&self) -> impl Iterator<Item = ElementReader<'e>> + use<'e> {
        let spec = self.spec;
        let children = self.element.children.iter();
        children.filter_map(move |element| {
            Some(ElementReader { element, spec: spec.child(&element.name)? })
        })
    }

    /// Returns the text sections directly inside the element.
    pub(crate) fn sections(&self) -> &'e [TextSection] {
        &self.element.sections
    }

    /// Returns the children with this name.
    pub(crate) fn children(
        &self,
        name: &'static str,
    ) -> impl Iterator<Item = ElementReader<'e>> + use<'e> {
        let spec = self.spec.child(name).expect("the code asks for elements of the table only");
        self.element.children_named(name).map(move |element| ElementReader { element, spec })
    }

    /// Returns the first child with this name.
    pub(crate) fn child(&self, name: &'static str) -> Option<ElementReader<'e>> {
        self.children(name).next()
    }

    fn known(&self, name: &str) -> &'static AttributeSpec {
        self.spec.attribute(name).expect("the code asks for attributes of the table only")
    }

    /// Returns the attribute's value if it is present and valid. Otherwise returns the schema's
    /// default, if there is one.
    fn valid(&self, name: &str) -> Option<&'e str> {
        let known = self.known(name);
        let written = self.element.attribute(name).map(|a| a.value.as_str());
        // Do not validate a regular expression again, because compiling is slow and `check` has
        // already done it.
        let checked = matches!(known.kind, ValueKind::Pattern);
        let good = |value: &&str| checked || value::fault(name, &known.kind, value).is_none();
        let written = written.filter(good);
        written.or(match known.presence {
            AttributePresence::Default(value) => Some(value),
            AttributePresence::Required | AttributePresence::Optional(_) => None,
        })
    }

    /// Returns the attribute's value or default, without surrounding white space.
    pub(crate) fn word(&self, name: &str) -> Option<&'e str> {
        self.valid(name).map(str::trim)
    }

    /// Returns the attribute's value or default, including any white space.
    pub(crate) fn text(&self, name: &str) -> &'e str {
        self.valid(name).unwrap_or("")
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.word(name) == Some("on")
    }

    pub(crate) fn time(&self, name: &str) -> Option<Duration> {
        let unit = match self.known(name).kind {
            ValueKind::Time(unit, ..) | ValueKind::WordOr(_, &ValueKind::Time(unit, ..)) => unit,
            _ => panic!(
                "a time was read from an attribute that the schema does not declare as a time"
            ),
        };
        self.valid(name).and_then(|value| time::parse(value, unit).ok())
    }

    /// Returns the value of a time attribute. The attribute must have a default in the schema.
    pub(crate) fn time_or_default(&self, name: &str) -> Duration {
        self.time(name).expect("the table's defaults are valid, which its test proves")
    }

    pub(crate) fn count(&self, name: &str) -> Option<u64> {
        self.word(name).and_then(|value| value.parse().ok())
    }

    /// Returns the value of a `u32` attribute. The attribute must have a default in the schema.
    pub(crate) fn count_or_default(&self, name: &str) -> u32 {
        let count = self.count(name).and_then(|count| u32::try_from(count).ok());
        count.expect("the table's defaults and limits are valid, which its test proves")
    }

    pub(crate) fn port(&self, name: &str) -> Option<u16> {
        self.word(name).and_then(|value| value.parse().ok())
    }

    pub(crate) fn address(&self, name: &str) -> Option<IpAddr> {
        self.word(name).and_then(value::address)
    }
}
