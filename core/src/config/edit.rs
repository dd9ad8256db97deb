//! Changes attribute values, and adds and removes elements, in the text of a `userconfig.xml`.
//! Comments, macros, quotes and layout stay as the author wrote them. Nothing is validated here.

use std::{ops::Range, path::Path};

use quick_xml::{Reader, events::Event};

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
    /// The positions of the enclosing elements, outermost first, each with its number of children.
    ancestors: Vec<(TextPosition, usize)>,
}

/// The number of levels that stay even if they are empty: `<safe>` and `<service>`.
const FIXED_LEVELS: usize = 2;

/// Returns the elements of `text` in document order, leaving out any that are not in the schema.
/// Returns `None` if the text is not well-formed.
pub fn elements(text: &str) -> Option<Vec<WrittenElement>> {
    let mut report = DiagnosticReport::new(Path::new(""));
    let mut found = Vec::new();
    for top in xml::read(text, &mut report) {
        let spec = if top.name == SAFE.name { Some(&SAFE) } else { SAFE.child(&top.name) };
        collect(top, spec, &[], &mut found);
    }
    (!report.has_errors()).then_some(found)
}

fn collect(
    mut element: XmlElement,
    spec: Option<&'static ElementSpec>,
    ancestors: &[(TextPosition, usize)],
    found: &mut Vec<WrittenElement>,
) {
    let Some(spec) = spec else { return };
    let children = std::mem::take(&mut element.children);
    let chain = [ancestors, &[(element.at, children.len())]].concat();
    found.push(WrittenElement { spec, element, ancestors: ancestors.to_vec() });
    for child in children {
        let inner = spec.child(&child.name);
        collect(child, inner, &chain, found);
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

/// Returns a copy of `text` with the element `xml` as the last child of the last of `parents`.
///
/// `parents` holds the start tags, without their brackets, from below `<service>` to the new
/// element's parent. Those that the text lacks are added too.
pub fn with_element(text: &str, parents: &[&str], xml: &str) -> Option<String> {
    fn name_of(tag: &str) -> &str {
        tag.split(' ').next().unwrap_or(tag)
    }
    let all = elements(text)?;
    let (mut parent, mut missing) = (all.iter().find(|one| one.spec.name == "service")?, parents);
    while let [tag, rest @ ..] = missing {
        let mut children = all.iter().filter(|one| one.is_child_of(parent));
        let Some(found) = children.rfind(|one| one.spec.name == name_of(tag)) else { break };
        (parent, missing) = (found, rest);
    }
    let place = parent.range(text)?;
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let line = text[..place.start].rsplit('\n').next().unwrap_or_default();
    let indent = &line[..line.len() - line.trim_start_matches([' ', '\t']).len()];
    let at_level =
        |level: usize, tag: &str| format!("{newline}{indent}{}{tag}", "  ".repeat(level));
    let mut new = at_level(missing.len() + 1, xml);
    for (level, tag) in missing.iter().enumerate().rev() {
        let (start, end) = (format!("<{tag}>"), format!("</{}>", name_of(tag)));
        new = at_level(level + 1, &start) + &new + &at_level(level + 1, &end);
    }
    let (before, after) = text.split_at(place.end);
    let end_tag = at_level(0, &format!("</{}>", parent.spec.name));
    Some(match before.strip_suffix("/>") {
        Some(open) => format!("{}>{new}{end_tag}{after}", open.trim_end()),
        None => format!("{}{new}{end_tag}{after}", before[..before.rfind('<')?].trim_end()),
    })
}

/// Returns the bytes of the element that begins at `at`, including its end tag.
fn range_at(text: &str, at: TextPosition) -> Option<Range<usize>> {
    let start = offset_of(text, at)?;
    let mut reader = Reader::from_str(&text[start..]);
    if let Event::Start(tag) = reader.read_event().ok()? {
        reader.read_to_end(tag.name()).ok()?;
    }
    Some(start..start + usize::try_from(reader.buffer_position()).ok()?)
}

impl WrittenElement {
    /// Returns the bytes of this element in `text`, from its start tag to its end tag.
    pub fn range(&self, text: &str) -> Option<Range<usize>> {
        range_at(text, self.element.at)
    }

    pub fn is_child_of(&self, parent: &Self) -> bool {
        self.ancestors.last().is_some_and(|(at, _)| *at == parent.element.at)
    }

    /// Returns a copy of `text` without this element. An enclosing element that would be left empty
    /// is removed too, because the schema allows no empty `<rfs>` or `<vip>`.
    pub fn removed(&self, text: &str) -> Option<String> {
        let enclosing = self.ancestors.iter().skip(FIXED_LEVELS).rev();
        let emptied = enclosing.take_while(|(_, children)| *children == 1).last();
        let place = range_at(text, emptied.map_or(self.element.at, |(at, _)| *at))?;
        Some(format!("{}{}", text[..place.start].trim_end(), &text[place.end..]))
    }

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
    fn an_element_is_added_with_its_missing_parents_and_removed_with_them() {
        let text = "<safe>\r\n <service>\r\n  <user/><!-- </service> -->\r\n </service>\r\n</safe>";
        let one = with_element(text, &["rfs acl='on'"], "<replicated dir='/a'/>").expect("added");
        let rfs = "-->\r\n   <rfs acl='on'>\r\n     <replicated dir='/a'/>\r\n   </rfs>";
        assert_eq!(one, text.replace("-->", rfs));
        let two = with_element(&one, &["rfs"], "<replicated dir='/b'><tocheck/></replicated>");
        let without_last = |text: &str| {
            let all = elements(text).expect("well-formed");
            let last = all.iter().rfind(|one| one.spec.name == "replicated");
            last.and_then(|one| one.removed(text)).expect("removed")
        };
        assert_eq!(without_last(&two.expect("added")), one);
        assert_eq!(without_last(&one), text);
        let opened = with_element(text, &["user"], "<var/>").expect("added");
        assert_eq!(opened, text.replace("<user/>", "<user>\r\n    <var/>\r\n  </user>"));
    }

    #[test]
    fn a_text_that_is_not_well_formed_cannot_be_edited() {
        assert!(elements("<safe><service mode=\"mirror></safe>").is_none());
    }
}
