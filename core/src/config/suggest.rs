//! Finds the known name that a misspelt one was probably meant to be.

use crate::config::error::Remedy;

/// Longest name that is compared, in characters; no known name is half as long.
const LENGTH_MAX: usize = 64;

/// The nearest of `known` to `name`, if it is near enough to be what was meant.
///
/// Near enough: at most one difference per three characters of the longer name, at least one.
/// Case does not count. Of equally near names the first wins.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.chars().nth(LENGTH_MAX).is_some() {
        return None;
    }
    let wanted = name.to_lowercase();
    let mut best: Option<(usize, &'a str)> = None;
    for candidate in known {
        let longer = wanted.chars().count().max(candidate.chars().count());
        // Names of one letter have nothing in common unless they are equal.
        let limit = (longer / 3).max(1).min(longer.saturating_sub(1));
        let distance = strsim::osa_distance(&wanted, &candidate.to_lowercase());
        if distance <= limit && best.is_none_or(|(least, _)| distance < least) {
            best = Some((distance, candidate));
        }
    }
    best.map(|(_, candidate)| candidate)
}

/// A remedy that names the nearest known name, or else all of them.
pub fn remedy<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Remedy {
    let known: Vec<&str> = known.into_iter().collect();
    match nearest(name, known.iter().copied()) {
        Some(candidate) => Remedy::did_you_mean("\"", candidate, "\""),
        None if known.is_empty() => "remove it".into(),
        None => format!("known here: {}", known.join(", ")).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_name_survives_a_missing_a_swapped_and_a_wrong_letter() {
        let known = ["heartbeat", "heart", "vip", "rfs"];
        assert_eq!(nearest("hearbeat", known), Some("heartbeat"));
        assert_eq!(nearest("haert", known), Some("heart"));
        assert_eq!(nearest("HeartBeet", known), Some("heartbeat"));
        assert_eq!(nearest("farm", known), None);
        assert_eq!(nearest(&"heart".repeat(100_000), known), None);
    }
}
