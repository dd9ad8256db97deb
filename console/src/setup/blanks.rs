//! The *blanks* of an imported package, which are the values that the user must fill in. Every
//! macro is a blank. So is every attribute that the package's author left empty or marked as "to be
//! defined". The name of a monitored process is an optional blank, because it differs between
//! distributions.

mod meaning;

use std::{collections::BTreeMap, ops::Range, path::Path};

use havre_core::config::{
    self,
    cluster::ClusterConfig,
    edit::{self, WrittenElement, offset_of},
    error::TextPosition,
};
use havre_runtime::packages::{archive::CONFIGURATION, fill};

pub(super) use self::meaning::BlankSetting;
use self::meaning::comment_on;
use super::question::{AnswerKind, SetupQuestion, SetupValues};

/// The maximum number of questions for one package. Further blanks keep the author's values.
const BLANKS_MAX: usize = 100;

pub(super) struct PackageBlank {
    pub(super) question: SetupQuestion,
    place: Range<usize>,
}

/// Returns the blanks in the order in which they appear. `environment` contains the variables that
/// values may refer to.
pub(super) fn of(
    text: &str,
    cluster: &ClusterConfig,
    environment: &BTreeMap<String, String>,
) -> Vec<PackageBlank> {
    let all = edit::elements(text).unwrap_or_default();
    let values = config::names(text, environment);
    let of_macro = |(name, place): (String, Range<usize>)| {
        let usual = values.get(&name).filter(|value| !value.contains("TO_BE_DEFINED"));
        let question = macro_question(text, &all, name, usual.map_or("", String::as_str));
        PackageBlank { question, place }
    };
    let mut blanks: Vec<_> =
        fill::macros(text).into_iter().take(BLANKS_MAX).map(of_macro).collect();
    let parsed = config::module::parse(Path::new(CONFIGURATION), text, cluster, environment);
    let errors = parsed.err().map(|errors| errors.0).unwrap_or_default();
    let empty = errors.iter().filter(|error| error.is_blank());
    let empty = empty.map(|error| TextPosition { line: error.line, column: error.column });
    blanks.extend(empty.filter_map(|at| attribute_at(text, &all, at)));
    let procs =
        all.iter().filter(|one| one.spec.name == "proc" && one.value("nameregex").is_none());
    blanks.extend(procs.take(BLANKS_MAX).filter_map(|proc| {
        let mut blank = attribute_at(text, &all, proc.position("name")?)?;
        (blank.question.usual, blank.question.is_optional) = (proc.value("name")?.to_owned(), true);
        Some(blank)
    }));
    blanks.sort_by_key(|blank| blank.place.start);
    blanks.dedup_by(|later, earlier| later.place.start <= earlier.place.end);
    blanks.truncate(BLANKS_MAX);
    blanks
}

fn attributes(one: &WrittenElement) -> impl Iterator<Item = (&WrittenElement, &'static str)> {
    one.spec.attributes.iter().map(move |attribute| (one, attribute.name))
}

/// Returns the question for a macro, which is explained by the first setting that consists of it.
fn macro_question(text: &str, all: &[WrittenElement], name: String, usual: &str) -> SetupQuestion {
    let reference = format!("%{name}%");
    let mut users =
        all.iter().flat_map(attributes).filter(|it| it.0.value(it.1) == Some(&reference));
    let user = users.find_map(|(one, attribute)| {
        Some((one, BlankSetting::of(all, one, attribute).filter(|it| !it.is_variable())?))
    });
    let own = all.iter().find(|one| one.spec.name == "macro" && one.value("name") == Some(&name));
    let mut commented = own.into_iter().chain(user.as_ref().map(|user| user.0));
    SetupQuestion {
        comment: commented.find_map(|one| comment_on(text, one)),
        setting: user.map(|user| user.1),
        ..SetupQuestion::new(&name, AnswerKind::Text, usual)
    }
}

/// Returns the blank for the attribute at `at`, which is named `element.attribute.line`. Returns
/// `None` if the value comes from a macro.
fn attribute_at(text: &str, all: &[WrittenElement], at: TextPosition) -> Option<PackageBlank> {
    let start = offset_of(text, at)?;
    let quote = start + text[start..].find(['"', '\''])?;
    let place = quote + 1..quote + 1 + text[quote + 1..].find(&text[quote..=quote])?;
    let mut words =
        text[..quote].rsplit_once('<')?.1.trim_end_matches(['=', ' ']).split_whitespace();
    let name = format!("{}.{}.{}", words.next()?, words.last()?, at.line);
    let found = all.iter().flat_map(attributes).find(|it| it.0.position(it.1) == Some(at));
    let question = SetupQuestion {
        setting: found.and_then(|(one, attribute)| BlankSetting::of(all, one, attribute)),
        comment: found.and_then(|(one, _)| comment_on(text, one)),
        ..SetupQuestion::new(&name, AnswerKind::Text, "")
    };
    (!text[place.clone()].contains('%')).then_some(PackageBlank { question, place })
}

/// Fills in the answers. A value that the user did not change keeps its original text. If that text
/// refers to other macros, the references are thus preserved.
pub(super) fn filled(text: &str, blanks: &[PackageBlank], values: &SetupValues) -> String {
    let mut text = text.to_owned();
    for PackageBlank { question, place } in blanks.iter().rev() {
        if let Some(value) = values.get(&question.name).filter(|value| **value != question.usual) {
            text.replace_range(place.clone(), &fill::escaped(value));
        }
    }
    text
}
