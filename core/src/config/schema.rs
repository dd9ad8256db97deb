//! The schema: one table of all elements and attributes of the configuration files. The parser
//! validates files against it, and the reference manual is generated from it.
//!
//! Each [`ElementSpec`] lists the element's allowed children, and its attributes with their kind,
//! default and meaning. `config/read.rs` uses the table to read values, and `cargo xtask docs` uses
//! it to generate the manual pages.

use std::time::Duration;

use crate::config::time::{DurationText, TimeUnit};

mod checkers;
mod cluster;
mod module;
mod vhost;

pub use cluster::CLUSTER;
pub use module::SAFE;

/// The definition of an element. An element of the same name may have another definition under
/// another parent.
#[derive(Debug)]
pub struct ElementSpec {
    pub name: &'static str,
    /// The element's description in the reference manual.
    pub about: &'static str,
    /// Whether Havre supports the element.
    pub support: SettingSupport,
    /// Whether the element and all its contents may change while the module runs.
    pub live: bool,
    /// How many times the element may occur in its parent.
    pub occurs: ElementOccurrence,
    pub attributes: &'static [AttributeSpec],
    /// The allowed child elements.
    pub children: &'static [&'static ElementSpec],
    /// Whether the element may contain text, such as the rules in `<failover>`.
    pub text: bool,
}

/// The definition of one attribute of an element.
#[derive(Debug, Clone, Copy)]
pub struct AttributeSpec {
    pub name: &'static str,
    pub kind: ValueKind,
    /// Whether the attribute is required and, if not, its default.
    pub presence: AttributePresence,
    /// The attribute's description in the reference manual.
    pub about: &'static str,
    /// Whether Havre supports the attribute.
    pub support: SettingSupport,
    /// Whether the attribute may change while the module runs.
    pub live: bool,
}

/// The level of support for an element or attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SettingSupport {
    /// The setting takes effect.
    Acted,
    /// The setting is accepted but not implemented yet.
    Later,
    /// The setting is accepted and ignored, because Havre does not need it. The string gives the
    /// reason.
    Unneeded(&'static str),
    /// Havre lacks what the setting asks for. The parser accepts it, so that an active module keeps
    /// running, and the runtime refuses to apply it. The string says when, and what to do.
    Lacking(&'static str),
    /// The setting is an error. The string says what to write instead.
    Refused(&'static str),
}

/// How often an element may occur.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElementOccurrence {
    /// Exactly once.
    Once,
    /// At most once.
    Optional,
    /// Any number of times.
    Many,
    /// At least once.
    OneOrMore,
}

/// Whether an attribute is required and, if not, which default applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttributePresence {
    /// Omitting the attribute is an error.
    Required,
    /// The code computes the default. The string describes that default in the manual.
    Optional(&'static str),
    /// The default is this value.
    Default(&'static str),
}

/// The values that an attribute accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// Any text, including the empty text.
    Text,
    /// Any non-empty text.
    Filled,
    /// A name: letters, digits, `_ - .`.
    Name,
    /// `on` or `off`.
    OnOff,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A time within an inclusive range. A value without a suffix is in the given unit.
    Time(TimeUnit, Duration, Duration),
    /// An integer within an inclusive range.
    Count(i64, i64),
    /// A TCP or UDP port, 1 to 65535.
    Port,
    /// An IP address or a host name. An IPv6 address may be enclosed in brackets.
    Host,
    /// An IP address. An IPv6 address may be enclosed in brackets.
    Address,
    /// An IPv4 mask such as `255.255.255.0`, or a prefix length.
    Mask,
    /// A unicast MAC address that belongs to no physical interface, such as `5a:fe:0a:00:00:32`.
    Mac,
    /// Either the given keyword or a value of the given kind.
    WordOr(&'static str, &'static ValueKind),
    /// An absolute path.
    Directory,
    /// A relative path that stays inside its base directory.
    RelativePath,
    /// A POSIX extended regular expression.
    Pattern,
}

impl ValueKind {
    /// Describes the accepted values, for messages and for the manual.
    pub fn words(&self) -> String {
        match self {
            Self::Text => "text".to_owned(),
            Self::Filled => "text, not empty".to_owned(),
            Self::Name => "name (letters, digits, `_` `-` `.`)".to_owned(),
            Self::OnOff => "`on`, `off`".to_owned(),
            Self::Choice(words) => {
                words.iter().map(|w| format!("`{w}`")).collect::<Vec<_>>().join(", ")
            }
            Self::Time(unit, least, most) => {
                let unit = unit.suffix();
                format!("time in {unit}, {} to {}", DurationText(*least), DurationText(*most))
            }
            Self::Count(least, most) => format!("{least} to {most}"),
            Self::Port => "port, 1 to 65535".to_owned(),
            Self::Host => "address or host name".to_owned(),
            Self::Address => "numeric address, IPv4 or IPv6".to_owned(),
            Self::Mask => "mask such as `255.255.255.0`, or prefix length".to_owned(),
            Self::Mac => "unicast MAC address such as `5a:fe:0a:00:00:32`".to_owned(),
            Self::WordOr(word, kind) => format!("`{word}`, or {}", kind.words()),
            Self::Directory => "absolute path".to_owned(),
            Self::RelativePath => "relative path".to_owned(),
            Self::Pattern => "POSIX extended regular expression".to_owned(),
        }
    }
}

impl ElementSpec {
    /// Creates a supported, optional element without attributes or children. The builder methods
    /// below change these defaults.
    pub(super) const fn new(name: &'static str, about: &'static str) -> Self {
        Self {
            name,
            about,
            support: SettingSupport::Acted,
            live: false,
            occurs: ElementOccurrence::Optional,
            attributes: &[],
            children: &[],
            text: false,
        }
    }

    const fn support(mut self, support: SettingSupport) -> Self {
        self.support = support;
        self
    }

    const fn live(mut self) -> Self {
        self.live = true;
        self
    }

    pub(super) const fn occurs(mut self, occurs: ElementOccurrence) -> Self {
        self.occurs = occurs;
        self
    }

    pub(super) const fn attributes(mut self, attributes: &'static [AttributeSpec]) -> Self {
        self.attributes = attributes;
        self
    }

    pub(super) const fn children(mut self, children: &'static [&'static Self]) -> Self {
        self.children = children;
        self
    }

    const fn with_text(mut self) -> Self {
        self.text = true;
        self
    }

    pub fn attribute(&self, name: &str) -> Option<&'static AttributeSpec> {
        self.attributes.iter().find(|a| a.name == name)
    }

    /// Returns the definition of the child element with this name.
    pub fn child(&self, name: &str) -> Option<&'static Self> {
        self.children.iter().copied().find(|c| c.name == name)
    }
}

impl AttributeSpec {
    const fn new(
        name: &'static str,
        kind: ValueKind,
        presence: AttributePresence,
        about: &'static str,
    ) -> Self {
        Self { name, kind, presence, about, support: SettingSupport::Acted, live: false }
    }

    pub(super) const fn required(name: &'static str, kind: ValueKind, about: &'static str) -> Self {
        Self::new(name, kind, AttributePresence::Required, about)
    }

    pub(super) const fn optional(
        name: &'static str,
        kind: ValueKind,
        absent: &'static str,
        about: &'static str,
    ) -> Self {
        Self::new(name, kind, AttributePresence::Optional(absent), about)
    }

    pub(super) const fn default(
        name: &'static str,
        kind: ValueKind,
        value: &'static str,
        about: &'static str,
    ) -> Self {
        Self::new(name, kind, AttributePresence::Default(value), about)
    }

    const fn live(mut self) -> Self {
        self.live = true;
        self
    }

    const fn support(mut self, support: SettingSupport) -> Self {
        self.support = support;
        self
    }
}

const fn ms(least_ms: u64, most: Duration) -> ValueKind {
    ValueKind::Time(TimeUnit::Milliseconds, Duration::from_millis(least_ms), most)
}

pub(super) const fn seconds(least_s: u64, most_s: u64) -> ValueKind {
    ValueKind::Time(TimeUnit::Seconds, Duration::from_secs(least_s), Duration::from_secs(most_s))
}

#[cfg(test)]
mod tests;
