//! Hashes the timeline of a run, to check that two builds of Havre behave identically.
//!
//! A change that only moves code must leave every digest unchanged. If the change also renames
//! words that appear in timelines, pass the old and new words to the older build (see [`Renamed`]).
//! That build then replaces the words before it hashes a timeline.

use std::{collections::BTreeMap, str::FromStr};

use crate::{report, run::RunReport};

/// Maps words in this build's timelines to the words that the other build prints instead.
#[derive(Debug, Clone, Default)]
pub struct Renamed(BTreeMap<String, String>);

/// One renamed word, given on the command line as `old=new`.
#[derive(Debug, Clone)]
pub struct Renaming(String, String);

impl FromStr for Renaming {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((old, new)) if !old.is_empty() && old.chars().all(is_word_character) => {
                Ok(Self(old.to_owned(), new.to_owned()))
            }
            _ => Err("write a renamed word as old=new"),
        }
    }
}

impl FromIterator<Renaming> for Renamed {
    fn from_iter<T: IntoIterator<Item = Renaming>>(all: T) -> Self {
        Self(all.into_iter().map(|Renaming(old, new)| (old, new)).collect())
    }
}

fn is_word_character(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

impl Renamed {
    /// Returns `text` with the renames applied to whole words.
    fn apply(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while !rest.is_empty() {
            let is_word = rest.starts_with(is_word_character);
            let end = rest.find(|c| is_word_character(c) != is_word).unwrap_or(rest.len());
            let (part, after) = rest.split_at(end);
            out.push_str(self.0.get(part).map_or(part, String::as_str));
            rest = after;
        }
        out
    }
}

/// Returns the digest of a recorded run's full timeline, as 32 hexadecimal digits.
pub fn of(report: &RunReport, renamed: &Renamed) -> String {
    let text = report::timeline(report, true);
    let text = if renamed.0.is_empty() { text } else { renamed.apply(&text) };
    blake3::hash(text.as_bytes()).to_hex()[..32].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        faults::{ClusterKind, HealingSequence, PlanRecipe},
        fuzz,
        run::{Engine, RunOptions},
    };

    #[test]
    fn equal_runs_have_equal_digests_and_a_renamed_word_changes_them() {
        let recipe = PlanRecipe { subject: ClusterKind::Mirror, ending: HealingSequence::Heal };
        let options = RunOptions { record: true, stop_at_violation: false };
        let run = |seed| fuzz::perform(Engine::Direct, &recipe.plan(seed), seed, options);
        let none = Renamed::default();
        assert_eq!(of(&run(1), &none), of(&run(1), &none));
        assert_ne!(of(&run(1), &none), of(&run(2), &none));
        let renamed: Renamed =
            ["daemon=service".parse().expect("the rename is valid")].into_iter().collect();
        assert_ne!(of(&run(1), &none), of(&run(1), &renamed));
        assert_eq!(
            renamed.apply("daemon starts, daemons: daemon"),
            "service starts, daemons: service"
        );
        assert!("daemon".parse::<Renaming>().is_err());
    }
}
