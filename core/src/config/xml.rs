//! Parses XML text into a tree of elements, each with its position in the file.
//!
//! The parser is tolerant, so that one pass finds all errors. If a file is malformed, the parser
//! guesses what the author intended and still builds a tree. Every violation of well-formed XML is
//! reported as an error, and the tree of such a file is used only to find further errors.
//!
//! `config/schema.rs` and `config/read.rs` decide which names and values are allowed.

use quick_xml::{
    Reader,
    escape::unescape,
    events::{BytesStart, Event, attributes::AttrError},
};

use crate::config::{
    error::{DiagnosticReport, Remedy, TextPosition},
    suggest,
    text::{TEXT_BYTES_MAX, too_large},
    xml::{
        position::LineIndex,
        repair::{RepairedText, repair},
    },
};

pub(crate) mod position;
mod repair;

/// The maximum nesting depth. The deepest valid element is at depth 7.
const DEPTH_MAX: usize = 32;
/// The maximum number of elements in a file. A thousand checkers and their children use a fifth of
/// this limit.
const ELEMENTS_MAX: usize = 10_000;
/// The maximum number of attributes of one element. Every valid element has fewer than half as
/// many.
const ATTRIBUTES_MAX: usize = 64;
/// The start of an entity declaration. Such declarations are rejected, because nested entities
/// could expand without bound.
const ENTITY: &str = "<!ENTITY";

const CDATA: &str = "<![CDATA[";

#[derive(Debug, Clone, Default)]
pub(crate) struct XmlElement {
    pub(crate) name: String,
    /// The position of the start tag.
    pub(crate) at: TextPosition,
    pub(crate) attributes: Vec<XmlAttribute>,
    pub(crate) children: Vec<XmlElement>,
    /// The text and CDATA sections directly inside the element.
    pub(crate) sections: Vec<TextSection>,
}

/// The text between two tags, or the content of a CDATA section.
#[derive(Debug, Clone)]
pub(crate) struct TextSection {
    /// The position at which the section begins.
    pub(crate) at: TextPosition,
    /// The text with its entities resolved. If a tag or comment interrupts the text, white space
    /// stands in its place.
    pub(crate) text: String,
    /// Whether this is a CDATA section. CDATA is never joined with the surrounding text.
    cdata: bool,
    /// The position at which the section ends. [`Self::join`] needs it to measure the gap before
    /// the next text.
    end: TextPosition,
}

impl TextSection {
    /// Appends text that begins at `at` in the file. The gap since the end of the section is filled
    /// with newlines and spaces, so that positions in the joined text still correspond to the file.
    fn join(&mut self, text: &str, at: TextPosition) {
        let lines = at.line.saturating_sub(self.end.line);
        let blanks =
            if lines > 0 { at.column - 1 } else { at.column.saturating_sub(self.end.column) };
        self.text.extend(std::iter::repeat_n('\n', lines as usize));
        self.text.extend(std::iter::repeat_n(' ', blanks as usize));
        self.text.push_str(text);
    }

    /// Converts a line and column in the section's text into a position in the file. Lines and
    /// columns start at 1.
    pub(crate) const fn place(&self, line: u32, column: u32) -> TextPosition {
        let column = match line {
            0 | 1 => self.at.column.saturating_add(column.saturating_sub(1)),
            _ => column,
        };
        TextPosition { line: self.at.line.saturating_add(line.saturating_sub(1)), column }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct XmlAttribute {
    pub(crate) name: String,
    /// The position of the attribute's name.
    pub(crate) at: TextPosition,
    /// The value, with its entities resolved.
    pub(crate) value: String,
}

impl XmlElement {
    pub(crate) fn attribute(&self, name: &str) -> Option<&XmlAttribute> {
        self.attributes.iter().find(|a| a.name == name)
    }

    pub(crate) fn children_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |c| c.name == name)
    }
}

/// Parses a whole file and returns its top-level elements in order. A valid file has exactly one.
pub(crate) fn read(text: &str, report: &mut DiagnosticReport<'_>) -> Vec<XmlElement> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if text.len() > TEXT_BYTES_MAX {
        too_large(report);
        return Vec::new();
    }
    let index = LineIndex::new(text);
    let repaired = repair(text, &index, report);
    let (open, tops) = (Vec::new(), Vec::new());
    TreeBuilder { index: &index, repaired: &repaired, report, open, tops, count: 0 }.build()
}

struct TreeBuilder<'a, 'r, 'f> {
    index: &'r LineIndex<'a>,
    repaired: &'r RepairedText,
    report: &'r mut DiagnosticReport<'f>,
    open: Vec<XmlElement>,
    tops: Vec<XmlElement>,
    /// The number of elements read so far.
    count: usize,
}

impl TreeBuilder<'_, '_, '_> {
    fn build(mut self) -> Vec<XmlElement> {
        let repaired = self.repaired;
        let mut reader = Reader::from_str(&repaired.text);
        let config = reader.config_mut();
        config.check_end_names = false;
        config.allow_unmatched_ends = true;
        config.allow_dangling_amp = true;
        // An end tag that comes too early also closes the elements inside it. They are listed here,
        // so that their own end tags cause no second error.
        let mut implicitly_closed: Vec<String> = Vec::new();
        let complete = loop {
            let begin = offset(reader.buffer_position());
            if self.report.is_full() {
                self.report.note_damage();
                break false;
            }
            match reader.read_event() {
                Ok(Event::Eof) => break true,
                Ok(Event::Start(tag)) => {
                    if !self.start(&tag, begin) {
                        break false;
                    }
                }
                Ok(Event::Empty(tag)) => {
                    if !self.start(&tag, begin) {
                        break false;
                    }
                    self.close();
                }
                Ok(Event::End(tag)) => self.end(tag.name().0.trim(), begin, &mut implicitly_closed),
                Ok(Event::Text(text)) => {
                    self.text(&text, begin, offset(reader.buffer_position()));
                }
                Ok(Event::GeneralRef(name)) => {
                    self.reference(&name, begin, offset(reader.buffer_position()));
                }
                Ok(Event::CData(section)) => {
                    let begin = begin + CDATA.len();
                    self.append(&section, begin, begin, true);
                }
                Ok(Event::DocType(inside)) => self.document_type(&inside, begin),
                Ok(Event::Comment(_) | Event::Decl(_) | Event::PI(_)) => {}
                Err(error) => {
                    let at = offset(reader.error_position());
                    let remedy = "correct this first: the rest of the file was not read";
                    self.error(at, error.to_string(), remedy);
                    self.report.note_damage();
                    break false;
                }
            }
        };
        while let Some(element) = self.open.last() {
            let (at, name) = (element.at, element.name.clone());
            self.report.note_damage();
            if complete {
                let message = format!("<{name}> is never closed");
                self.report.error(at, message, format!("add </{name}>"));
            }
            self.close();
        }
        self.tops
    }

    fn place(&self, offset: usize) -> TextPosition {
        self.index.position(self.repaired.original(offset))
    }

    fn error(&mut self, offset: usize, message: String, remedy: impl Into<Remedy>) {
        self.report.error(self.place(offset), message, remedy);
    }

    fn document_type(&mut self, inside: &str, begin: usize) {
        if inside.contains(ENTITY) {
            let message = "entity declarations are not supported".to_owned();
            self.error(begin, message, "use <macro name=\"A\" value=\"...\"/> and %A%");
        }
    }

    /// Opens an element. Returns `false` if parsing must stop because there are too many elements
    /// or they are nested too deeply.
    fn start(&mut self, tag: &BytesStart<'_>, begin: usize) -> bool {
        self.count += 1;
        if self.count > ELEMENTS_MAX {
            let message = format!("the file has more than {ELEMENTS_MAX} elements");
            self.error(begin, message, "this cannot be a configuration file");
            self.report.note_damage();
            return false;
        }
        if self.open.len() >= DEPTH_MAX {
            let message = format!("elements are nested more than {DEPTH_MAX} deep");
            self.error(begin, message, "this cannot be a configuration file");
            return false;
        }
        let name = tag.name().0.to_owned();
        let attributes = self.attributes(tag, begin + 1);
        let at = self.place(begin);
        self.open.push(XmlElement { name, at, attributes, ..XmlElement::default() });
        true
    }

    /// Closes the innermost open element and adds it to its parent.
    fn close(&mut self) {
        let Some(element) = self.open.pop() else { return };
        match self.open.last_mut() {
            Some(parent) => parent.children.push(element),
            None => self.tops.push(element),
        }
    }

    fn attributes(&mut self, tag: &BytesStart<'_>, content: usize) -> Vec<XmlAttribute> {
        let mut found: Vec<XmlAttribute> = Vec::new();
        let inside: &str = tag;
        for (number, attribute) in tag.attributes().enumerate() {
            if number == ATTRIBUTES_MAX {
                let message = format!("a tag with more than {ATTRIBUTES_MAX} attributes");
                self.error(content, message, "check the tag for a missing quote or a missing >");
                break;
            }
            match attribute {
                Ok(attribute) => {
                    let name = attribute.key.0;
                    let offset = content + distance(inside, name);
                    let at = self.place(offset);
                    let value = match unescape(&attribute.value) {
                        Ok(value) => value.into_owned(),
                        Err(_) => {
                            let message = format!("{name}: an & is not followed by a known entity");
                            self.error(offset, message, "write it as &amp;");
                            attribute.value.into_owned()
                        }
                    };
                    found.push(XmlAttribute { name: name.to_owned(), at, value });
                }
                Err(error) => self.attribute_error(&error, content),
            }
        }
        found
    }

    fn attribute_error(&mut self, error: &AttrError, content: usize) {
        let (at, message, remedy) = match *error {
            AttrError::ExpectedName(at) => {
                (at, "an attribute has no name", "write attributes as name=\"value\"")
            }
            AttrError::ExpectedEq(at) => {
                (at, "an attribute has no value", "write attributes as name=\"value\"")
            }
            AttrError::ExpectedValue(at) | AttrError::UnquotedValue(at) => {
                (at, "no value between quotes after \"=\"", "write attributes as name=\"value\"")
            }
            AttrError::ExpectedQuote(at, _) => {
                (at, "a quote is not closed", "add the closing quote")
            }
            AttrError::Duplicated(at, _) => {
                (at, "the attribute occurs twice in this tag", "remove one of the two")
            }
        };
        self.error(content + at, message.to_owned(), remedy);
    }

    fn end(&mut self, name: &str, begin: usize, implicitly_closed: &mut Vec<String>) {
        let Some(inner) = self.open.last() else {
            if implicitly_closed.pop_if(|f| f == name).is_none() {
                self.stray_end(name, begin);
            }
            return;
        };
        if inner.name == name {
            return self.close();
        }
        if let Some(depth) = self.open.iter().rposition(|e| e.name == name) {
            self.report.note_damage();
            while self.open.len() > depth + 1 {
                if self.reopened(depth) {
                    continue;
                }
                let element = self.open.last().expect("more elements than depth are open");
                let (inner, at) = (element.name.clone(), element.at);
                let message =
                    format!("<{inner}> of line {} is not closed before </{name}>", at.line);
                self.error(begin, message, format!("put </{inner}> before </{name}>"));
                implicitly_closed.push(inner);
                self.close();
            }
            return self.close();
        }
        if implicitly_closed.pop_if(|f| f == name).is_some() {
            return;
        }
        let (inner, line) = (inner.name.clone(), inner.at.line);
        let closed_already =
            self.open.last().is_some_and(|e| e.children.last().is_some_and(|c| c.name == name));
        if !closed_already && suggest::nearest(name, [inner.as_str()]).is_some() {
            let message = format!("</{name}> does not match <{inner}> of line {line}");
            self.error(begin, message, Remedy::did_you_mean("</", &inner, ">"));
            return self.close();
        }
        self.stray_end(name, begin);
    }

    /// Detects `<x> ... <x>` written instead of `<x> ... </x>`, and returns whether it was found.
    /// If so, the second `<x>` is treated as the end tag, so the elements after it become siblings
    /// of the first `<x>`.
    fn reopened(&mut self, depth: usize) -> bool {
        let count = self.open.len();
        let [.., outer, inner] = self.open.as_slice() else { return false };
        let alike = outer.name == inner.name && inner.attributes.is_empty();
        if !alike || count < depth + 3 {
            return false;
        }
        let (at, name) = (inner.at, inner.name.clone());
        let message = format!("<{name}> opens again inside <{name}> of line {}", outer.at.line);
        self.report.error(at, message, Remedy::did_you_mean("</", &name, ">"));
        let following = self.open.pop().map(|inner| inner.children).unwrap_or_default();
        self.close();
        let around = self.open.last_mut().expect("the end tag's own element is still open");
        around.children.extend(following);
        true
    }

    fn stray_end(&mut self, name: &str, begin: usize) {
        self.report.note_damage();
        let siblings = self.open.last().map_or(&self.tops, |e| &e.children);
        let closed = siblings.last().filter(|e| e.name == name).map(|e| e.at.line);
        let message = match closed {
            Some(line) => {
                format!("</{name}> closes nothing: <{name}> of line {line} is already closed")
            }
            None => format!("</{name}> closes nothing: there is no open <{name}>"),
        };
        let remedy = match closed {
            Some(_) => "remove it, or the \"/\" before the \">\" of the opening tag",
            None => "remove it, or add the opening tag",
        };
        self.error(begin, message, remedy);
    }

    /// Handles text between tags. `begin` and `end` are its offsets in the repaired text.
    fn text(&mut self, text: &str, begin: usize, end: usize) {
        if self.open.is_empty() && !text.trim().is_empty() {
            let blanks = text.len() - text.trim_start().len();
            let word: String = text.trim().chars().take(20).collect();
            let message = format!("text \"{word}\" outside of any element");
            return self.error(begin + blanks, message, "remove it, or put it into a comment");
        }
        self.append(text, begin, end, false);
    }

    fn reference(&mut self, name: &str, begin: usize, end: usize) {
        match unescape(&format!("&{name};")) {
            Ok(text) => self.append(&text, begin, end, false),
            Err(error) => self.error(begin, error.to_string(), "write & as &amp;"),
        }
    }

    fn append(&mut self, text: &str, begin: usize, end: usize, cdata: bool) {
        let (at, end) = (self.place(begin), self.place(end));
        match self.open.last_mut() {
            Some(element) => match element.sections.last_mut() {
                Some(last) if !cdata && !last.cdata => {
                    last.join(text, at);
                    last.end = end;
                }
                _ => element.sections.push(TextSection { at, text: text.to_owned(), cdata, end }),
            },
            None if text.trim().is_empty() => {}
            None => {
                let message = "text outside of any element".to_owned();
                self.error(begin, message, "remove it, or put it into a comment");
            }
        }
    }
}

fn offset(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}

/// Returns the byte offset of `inner` within `outer`. `inner` must be a slice of `outer`.
fn distance(outer: &str, inner: &str) -> usize {
    inner.as_ptr().addr().saturating_sub(outer.as_ptr().addr())
}

#[cfg(test)]
mod tests;
