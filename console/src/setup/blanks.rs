//! The *blanks* of an imported package, which are the values that the user must fill in. Every
//! macro is a blank. So is every attribute that the package's author left empty or marked as "to be
//! defined".

use std::{collections::BTreeMap, ops::Range, path::Path};

use havre_core::config::{
    self,
    cluster::ClusterConfig,
    edit::offset_of,
    error::{Diagnostic, TextPosition},
};
use havre_runtime::packages::{archive::CONFIGURATION, fill};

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
    let mut places = fill::macros(text);
    let parsed = config::module::parse(Path::new(CONFIGURATION), text, cluster, environment);
    let errors = parsed.err().map(|errors| errors.0).unwrap_or_default();
    places.extend(errors.iter().filter(|e| e.is_blank()).filter_map(|e| attribute_at(text, e)));
    places.sort_by_key(|(_, place)| place.start);
    places.dedup_by(|(_, later), (_, earlier)| later.start <= earlier.end);
    let values = config::names(text, environment);
    let blank = |(name, place): (String, Range<usize>)| {
        let usual = values.get(&name).filter(|value| !value.contains("TO_BE_DEFINED"));
        let usual = usual.cloned().unwrap_or_default();
        PackageBlank { question: SetupQuestion { name, kind: AnswerKind::Text, usual }, place }
    };
    places.into_iter().take(BLANKS_MAX).map(blank).collect()
}

/// Returns the name of a blank as `element.attribute.line`, and the position of its value. Returns
/// `None` if the value comes from a macro.
fn attribute_at(text: &str, error: &Diagnostic) -> Option<(String, Range<usize>)> {
    let at = offset_of(text, TextPosition { line: error.line, column: error.column })?;
    let quote = at + text[at..].find(['"', '\''])?;
    let place = quote + 1..quote + 1 + text[quote + 1..].find(&text[quote..=quote])?;
    let mut words =
        text[..quote].rsplit_once('<')?.1.trim_end_matches(['=', ' ']).split_whitespace();
    let name = format!("{}.{}.{}", words.next()?, words.last()?, error.line);
    (!text[place.clone()].contains('%')).then_some((name, place))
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
