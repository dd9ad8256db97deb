//! Changes single attribute values in the text of a `userconfig.xml`. Comments, macros, quotes and
//! layout stay as the author wrote them. The new value is not validated here.

use std::{ops::Range, path::Path};

use crate::config::{
    error::{DiagnosticReport, TextPosition},
    schema::{ElementSpec, SAFE},
    xml::{self, XmlElement},
};

/// An element as it is written in the text, with its macros not expanded.
#[derive(Debug, Clone)]
pub struct WrittenElement {
    pub spec: &'static ElementSpec,
    /// The element without its children.
    element: XmlElement,
}

/// Returns the elements of `text` in document order, leaving out any that are not in the schema.
/// Returns `None` if the text is not well-formed.
pub fn elements(text: &str) -> Option<Vec<WrittenElement>> {
    let mut report = DiagnosticReport::new(Path::new(""));
    let mut found = Vec::new();
    for top in xml::read(text, &mut report) {
        let spec = if top.name == SAFE.name { Some(&SAFE) } else { SAFE.child(&top.name) };
        collect(top, spec, &mut found);
    }
    (!report.has_errors()).then_some(found)
}

fn collect(
    mut element: XmlElement,
    spec: Option<&'static ElementSpec>,
    found: &mut Vec<WrittenElement>,
) {
    let Some(spec) = spec else { return };
    let children = std::mem::take(&mut element.children);
    found.push(WrittenElement { spec, element });
    for child in children {
        let inner = spec.child(&child.name);
        collect(child, inner, found);
    }
}

/// Converts a line and column, as used in diagnostics, into a byte offset in `text`.
pub fn offset_of(text: &str, at: TextPosition) -> Option<usize> {
    let body = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = body.split_inclusive('\n').take(at.line.checked_sub(1)? as usize);
    let start = text.len() - body.len() + lines.map(str::len).sum::<usize>();
    Some(start + text[start..].char_indices().nth(at.column.checked_sub(1)? as usize)?.0)
}

/// Returns the byte range between the quotes of the attribute that begins at `start`.
fn quoted(text: &str, start: usize) -> Option<Range<usize>> {
    let open = start + text[start..].find(['"', '\''])?;
    let length = text[open + 1..].find(&text[open..=open])?;
    Some(open + 1..open + 1 + length)
}

impl WrittenElement {
    pub fn value(&self, attribute: &str) -> Option<&str> {
        self.element.attribute(attribute).map(|found| found.value.as_str())
    }

    /// Returns the position that diagnostics report for this attribute.
    pub fn position(&self, attribute: &str) -> Option<TextPosition> {
        self.element.attribute(attribute).map(|found| found.at)
    }

    /// Returns a copy of `text` with this element's attribute set to `value`. If `value` is `None`,
    /// the attribute is removed. `text` must be the text that the element was read from.
    pub fn with(&self, text: &str, attribute: &str, value: Option<&str>) -> Option<String> {
        let value = value.map(|value| quick_xml::escape::escape(value).into_owned());
        let (place, new) = match (self.position(attribute), value) {
            (Some(at), Some(value)) => (quoted(text, offset_of(text, at)?)?, value),
            (Some(at), None) => {
                let start = offset_of(text, at)?;
                (text[..start].trim_end().len()..quoted(text, start)?.end + 1, String::new())
            }
            (None, Some(value)) => {
                let end = match self.element.attributes.last() {
                    Some(last) => quoted(text, offset_of(text, last.at)?)?.end + 1,
                    None => offset_of(text, self.element.at)? + 1 + self.element.name.len(),
                };
                (end..end, format!(" {attribute}=\"{value}\""))
            }
            (None, None) => return Some(text.to_owned()),
        };
        Some(format!("{}{new}{}", text.get(..place.start)?, text.get(place.end..)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\u{feff}<safe><!-- é <heart pulse=\"1\"> --><macro name='A' \
        value = 'x\"'/>\r\n\t<service mode=\"%A%\" boot=\"on\" ><heart/></service></safe>";

    fn with(element: &str, attribute: &str, value: Option<&str>) -> String {
        let all = elements(TEXT).expect("well-formed");
        let found = all.iter().find(|one| one.spec.name == element).expect("it is there");
        found.with(TEXT, attribute, value).expect("the same text")
    }

    #[test]
    fn one_value_is_replaced_added_or_removed_and_every_other_byte_stays() {
        assert_eq!(with("macro", "value", Some("<'&")), TEXT.replace("x\"", "&lt;&apos;&amp;"));
        assert_eq!(with("heart", "pulse", Some("9")), TEXT.replace("t/>", "t pulse=\"9\"/>"));
        assert_eq!(with("service", "maxloop", Some("1")), TEXT.replace(" >", " maxloop=\"1\" >"));
        assert_eq!(with("service", "boot", None), TEXT.replace(" boot=\"on\"", ""));
        assert_eq!(with("heart", "pulse", None), TEXT);
    }

    #[test]
    fn a_text_that_is_not_well_formed_cannot_be_edited() {
        assert!(elements("<safe><service mode=\"mirror></safe>").is_none());
    }
}
