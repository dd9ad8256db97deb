//! Explains a *blank*, which is a value of an imported package that the user must fill in. The
//! explanation is a label from the setting that the blank fills, and the comment of the package's
//! author.

use havre_core::config::edit::WrittenElement;

use crate::{settings::title_of, setup::words, words::Language};

const COMMENT_CHARS_MAX: usize = 600;

/// The attribute of the configuration that an answer ends up in.
#[derive(Debug, Clone)]
pub(in crate::setup) struct BlankSetting {
    /// The element. For the target `<to>` of a checker, this is the checker.
    element: &'static str,
    attribute: &'static str,
    /// The attribute `name` of a variable.
    variable: Option<String>,
    /// The description in the configuration reference, in English.
    pub(in crate::setup) about: &'static str,
}

impl BlankSetting {
    pub(super) fn of(
        all: &[WrittenElement],
        one: &WrittenElement,
        attribute: &str,
    ) -> Option<Self> {
        let spec = one.spec.attribute(attribute)?;
        let checker = all.iter().find(|parent| one.spec.name == "to" && one.is_child_of(parent));
        let variable = one.value("name").filter(|_| one.spec.name == "var").map(str::to_owned);
        let element = checker.unwrap_or(one).spec.name;
        Some(Self { element, attribute: spec.name, variable, about: spec.about })
    }

    /// Returns whether the setting only passes a value on, and so says nothing about its meaning.
    pub(in crate::setup) fn is_variable(&self) -> bool {
        ["var", "macro"].contains(&self.element)
    }

    pub(in crate::setup) fn is_address(&self) -> bool {
        (self.element, self.attribute) == ("virtual_addr", "addr")
    }

    pub(in crate::setup) fn label(&self, l: Language) -> String {
        if let Some(name) = &self.variable {
            return name.clone();
        }
        let title = title_of(l, self.element).unwrap_or_else(|| format!("<{}>", self.element));
        let part = match (self.element, self.attribute) {
            ("virtual_addr", "addr") | ("replicated", "dir") | ("rule", "port") => return title,
            ("heartbeat" | "lan", "name") => return words::network(l),
            (_, "name" | "ident") => words::its_name(l),
            (_, "port") => words::port(l),
            (_, "addr") => words::its_address(l),
            (_, "exec") => words::its_script(l),
            (_, "arg") => words::its_arguments(l),
            (_, other) => other.to_owned(),
        };
        words::part_of(l, title, part)
    }
}

/// Returns the author's comment on an element. The comment follows the element on its line, or
/// precedes it with nothing but start tags in between.
pub(super) fn comment_on(text: &str, element: &WrittenElement) -> Option<String> {
    let place = element.range(text)?;
    let after = text[place.end..].trim_start_matches([' ', '\t']);
    let mut found: Vec<&str> =
        after.strip_prefix("<!--").and_then(|it| it.split("-->").next()).into_iter().collect();
    if found.is_empty() {
        let (mut before, mut gap) = text[..place.start].rsplit_once("-->")?;
        let is_start_tags = |gap: &str| !["/>", "</", "<safe"].iter().any(|it| gap.contains(it));
        while is_start_tags(gap) && (found.is_empty() || gap.trim().is_empty()) {
            let (rest, comment) = before.rsplit_once("<!--")?;
            // A comment at the end of a line belongs to the element before it.
            if rest.trim_end_matches([' ', '\t']).ends_with("/>") {
                break;
            }
            found.insert(0, comment);
            let Some(earlier) = rest.rsplit_once("-->") else { break };
            (before, gap) = earlier;
        }
    }
    // Leave out settings that are commented out, and lines that only draw a rule.
    found.retain(|comment| !comment.trim_start().starts_with('<'));
    let is_rule = |word: &&str| word.len() > 2 && word.chars().all(|c| "*=#-_".contains(c));
    let words = found.iter().flat_map(|comment| comment.split_whitespace());
    let joined = words.filter(|word| !is_rule(word)).collect::<Vec<_>>().join(" ");
    Some(joined.chars().take(COMMENT_CHARS_MAX).collect()).filter(|it: &String| !it.is_empty())
}
