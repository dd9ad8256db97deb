//! Expands the shorthands of a timeline before its steps are parsed: repetitions and named groups.

use std::collections::BTreeMap;

use toml::{Spanned, Table, Value};

use super::SpannedError;
use crate::{plan::Selector, syntax::SyntaxError};

/// The largest number of steps in a timeline, after all repetitions have been expanded.
pub(super) const STEPS_MAX: usize = 100_000;

pub(super) type RawGroups = BTreeMap<String, Spanned<Vec<String>>>;

/// The hosts of each group, written as `a+w`.
pub(super) struct HostGroups(BTreeMap<String, String>);

impl HostGroups {
    pub(super) fn read(raw: &RawGroups) -> Result<Self, SpannedError> {
        let group = |(name, hosts): (&String, &Spanned<Vec<String>>)| {
            let is_plain = name.chars().all(|it| it.is_alphanumeric() || "-_".contains(it));
            let is_word = ["nobody", "both", "copies", "in", "shares", "true"].contains(&&**name);
            if !is_plain || is_word || name.is_empty() || name.parse::<Selector>().is_ok() {
                return Err((hosts.span(), format!("`{name}` cannot be the name of a group")));
            }
            let joined = hosts.get_ref().join("+");
            match joined.parse() {
                Ok(Selector::Host(_) | Selector::Group(_)) => Ok((name.clone(), joined)),
                Ok(_) => Err((hosts.span(), "a group lists hosts, not roles".to_owned())),
                Err(error) => Err((hosts.span(), SyntaxError::to_string(&error))),
            }
        };
        raw.iter().map(group).collect::<Result<_, _>>().map(Self)
    }

    /// Replaces the names of groups in the value of a verb. A host is the first word of each part.
    pub(super) fn resolve(&self, text: &str) -> String {
        let part = |part: &str| {
            let first = part.split([' ', '|', '>', ',']).find(|word| !word.is_empty());
            let group = first.and_then(|name| self.0.get_key_value(name));
            group.map_or(part.to_owned(), |(name, hosts)| part.replacen(name, hosts, 1))
        };
        text.split_inclusive(['|', '>', ',']).map(part).collect()
    }
}

/// Returns the steps that an entry of the timeline stands for. Fails if they are more than `room`.
pub(super) fn steps_of(entry: &Table, room: usize) -> Result<Vec<&Table>, SyntaxError> {
    let too_many = || SyntaxError::Invalid(format!("a timeline has at most {STEPS_MAX} steps"));
    let Some(times) = entry.get("repeat") else {
        return if room == 0 { Err(too_many()) } else { Ok(vec![entry]) };
    };
    let times = times.as_integer().and_then(|it| usize::try_from(it).ok()).filter(|it| *it > 0);
    let times = times.ok_or("`repeat` must be a number above 0")?;
    let (Some(Value::Array(inner)), 2) = (entry.get("steps"), entry.len()) else {
        return Err("`repeat` needs `steps`, a list of steps, and no other key".into());
    };
    let mut once = Vec::new();
    for step in inner {
        let step = step.as_table().ok_or("a step must be a list of keys and values")?;
        if step.contains_key("at") {
            return Err("a repeated step cannot have `at`: use `after`".into());
        }
        once.extend(steps_of(step, room - once.len())?);
    }
    match once.len().checked_mul(times) {
        Some(0) => Err("`steps` is empty".into()),
        Some(count) if count <= room => Ok(once.repeat(times)),
        _ => Err(too_many()),
    }
}
