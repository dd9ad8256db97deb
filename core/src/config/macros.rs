//! Expands `%name%` in configuration values. The name refers to a `<macro>` of the file. If there
//! is no such macro, it refers to an environment variable. The caller supplies the environment.

use std::collections::BTreeMap;

use crate::config::{
    error::{DiagnosticReport, Remedy, TextPosition},
    suggest,
    xml::{self, XmlElement},
};

/// The maximum length of a value after expansion. The limit keeps nested macros from growing
/// without bound.
const VALUE_BYTES_MAX: usize = 64 * 1024;
/// The maximum total size of all values of a file after expansion. [`expanded`] stops replacing
/// names when its copy of the file reaches this size.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// The names that `%name%` may use, with their values.
pub(crate) struct MacroValues {
    known: BTreeMap<String, String>,
    /// The number of bytes of [`EXPANDED_BYTES_MAX`] that are still available.
    left: usize,
}

/// A part of a text: either literal text, or a name between two percent signs.
enum TextPart<'a> {
    Text(&'a str),
    Name(&'a str),
}

/// Splits a text into literal parts and `%name%` references. A percent sign that does not start a
/// reference is literal text.
fn parts(text: &str) -> Vec<TextPart<'_>> {
    let mut found = Vec::new();
    let (mut rest, mut scanned) = (text, 0);
    while let Some(percent) = rest[scanned..].find('%').map(|at| at + scanned) {
        let after = &rest[percent + 1..];
        let is_name = |c: char| c.is_alphanumeric() || matches!(c, '_' | '(' | ')' | '.');
        let length = after.find(|c| !is_name(c)).unwrap_or(after.len());
        let starts = after.starts_with(|c: char| c.is_alphabetic() || c == '_');
        if starts && after[length..].starts_with('%') {
            found.push(TextPart::Text(&rest[..percent]));
            found.push(TextPart::Name(&after[..length]));
            rest = &after[length + 1..];
            scanned = 0;
        } else {
            scanned = percent + 1;
        }
    }
    found.push(TextPart::Text(rest));
    found
}

impl MacroValues {
    /// Reads the `<macro>` definitions in `elements` in order, so that a macro can use earlier
    /// macros.
    pub(crate) fn collect<'e>(
        elements: impl Iterator<Item = &'e XmlElement>,
        environment: &BTreeMap<String, String>,
        report: &mut DiagnosticReport<'_>,
    ) -> Self {
        let mut names = Self { known: environment.clone(), left: EXPANDED_BYTES_MAX };
        let mut places: BTreeMap<String, TextPosition> = BTreeMap::new();
        for element in elements {
            let name = element.attribute("name").map(|a| a.value.trim()).unwrap_or_default();
            let Some(value) = element.attribute("value") else { continue };
            if name.is_empty() {
                continue;
            }
            if let Some(first) = places.insert(name.to_owned(), element.at) {
                let message = format!("macro {name} is defined twice");
                let remedy = format!("remove one definition: the first is on line {}", first.line);
                report.error(element.at, message, remedy);
            }
            let value = names.expand(&value.value, value.at, report);
            names.known.insert(name.to_owned(), value);
        }
        names
    }

    /// Returns the text with every `%name%` expanded. Unknown names are reported and left
    /// unchanged.
    pub(crate) fn expand(
        &mut self,
        text: &str,
        at: TextPosition,
        report: &mut DiagnosticReport<'_>,
    ) -> String {
        if !text.contains('%') {
            return text.to_owned();
        }
        let mut whole = String::with_capacity(text.len());
        for part in parts(text) {
            match part {
                TextPart::Text(text) => whole.push_str(text),
                TextPart::Name(name) => match self.known.get(name) {
                    Some(value) => whole.push_str(value),
                    None if report.is_full() => {}
                    None => {
                        let near = suggest::nearest(name, self.known.keys().map(String::as_str));
                        let remedy = near.map_or_else(
                            || format!("add <macro name=\"{name}\" value=\"...\"/>").into(),
                            |near| Remedy::did_you_mean("%", near, "%"),
                        );
                        let message = format!(
                            "%{name}% is neither a macro nor a variable that scripts get (SAFE...)"
                        );
                        report.error(at, message, remedy);
                        whole.push('%');
                        whole.push_str(name);
                        whole.push('%');
                    }
                },
            }
            if whole.len() > VALUE_BYTES_MAX {
                let message = format!("a value has more than {VALUE_BYTES_MAX} bytes");
                report.error(at, message, "shorten the macros it uses");
                return String::new();
            }
        }
        let Some(left) = self.left.checked_sub(whole.len()) else {
            let message = format!(
                "the file has more than {EXPANDED_BYTES_MAX} bytes after its macros are expanded"
            );
            report.error(at, message, "shorten the macros, or use them less often");
            return String::new();
        };
        self.left = left;
        whole
    }

    /// Expands every `%name%` in the values of `element` and of its descendants.
    pub(crate) fn expand_tree(
        &mut self,
        element: &mut XmlElement,
        report: &mut DiagnosticReport<'_>,
    ) {
        for attribute in &mut element.attributes {
            attribute.value = self.expand(&attribute.value, attribute.at, report);
        }
        for section in &mut element.sections {
            section.text = self.expand(&section.text, section.at, report);
        }
        for child in &mut element.children {
            if child.name != "macro" {
                self.expand_tree(child, report);
            }
        }
    }
}

/// Returns the value of each name that `%name%` may use in this file. The file's macros override
/// the variables in `environment`.
///
/// This function never fails, because the parser reports the file's errors.
pub fn names(text: &str, environment: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut report = DiagnosticReport::new(std::path::Path::new(""));
    let tops = xml::read(text, &mut report);
    let inner = tops.iter().flat_map(|t| t.children.iter());
    let macros = tops.iter().chain(inner).filter(|e| e.name == "macro");
    MacroValues::collect(macros, environment, &mut report).known
}

/// Returns a copy of a file with every known `%name%` expanded, for scripts to read.
///
/// In the inserted values, XML's special characters are escaped. Unknown names are left unchanged.
///
/// Expansion stops when the copy reaches 4 MiB. This does not happen for a valid file, because the
/// parser rejects a file that expands to more than that.
pub fn expanded(text: &str, names: &BTreeMap<String, String>) -> String {
    let mut whole = String::with_capacity(text.len());
    for part in parts(text) {
        match part {
            TextPart::Text(text) => whole.push_str(text),
            TextPart::Name(name) => match names.get(name) {
                Some(value) if whole.len() < EXPANDED_BYTES_MAX => {
                    whole.push_str(&quick_xml::escape::escape(value.as_str()));
                }
                _ => {
                    whole.push('%');
                    whole.push_str(name);
                    whole.push('%');
                }
            },
        }
    }
    whole
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expanded_copy_replaces_known_names_escapes_values_and_keeps_the_rest() {
        let text =
            "<safe><macro name=\"A\" value=\"x&amp;y\"/><v a=\"%A%\\%B%\" b=\"50% %C%\"/></safe>";
        let environment = [("B".to_owned(), "b".to_owned()), ("A".to_owned(), "loses".to_owned())];
        let names = names(text, &environment.into());
        assert_eq!(names["A"], "x&y", "a macro wins over the environment");
        let copy = expanded(text, &names);
        assert!(copy.contains("a=\"x&amp;y\\b\""), "{copy}");
        assert!(copy.contains("b=\"50% %C%\""), "{copy}");
    }

    #[test]
    fn a_percent_sign_that_begins_no_name_is_text() {
        let names = [("A".to_owned(), "1".to_owned())].into();
        assert_eq!(expanded("100%, %, %%, %A%%A%, %A", &names), "100%, %, %%, 11, %A");
    }
}
