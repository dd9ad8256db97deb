//! Suggests the known name that is closest to a misspelt name.

use crate::config::error::Remedy;

/// No suggestion is made for a name with more characters than this. Every known name is less than
/// half as long.
const LENGTH_MAX: usize = 64;

/// Returns the name in `known` that is closest to `name`, or `None` if no name is close enough.
///
/// A name is close enough if it differs by one edit, or by at most one edit per three characters of
/// the longer name. Case is ignored. If several names are equally close, the first one is returned.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.chars().nth(LENGTH_MAX).is_some() {
        return None;
    }
    let wanted = name.to_lowercase();
    let mut best: Option<(usize, &'a str)> = None;
    for candidate in known {
        let longer = wanted.chars().count().max(candidate.chars().count());
        // Allow no edit between one-letter names, because one edit would turn any of them into any
        // other.
        let limit = (longer / 3).max(1).min(longer.saturating_sub(1));
        let distance = strsim::osa_distance(&wanted, &candidate.to_lowercase());
        if distance <= limit && best.is_none_or(|(least, _)| distance < least) {
            best = Some((distance, candidate));
        }
    }
    best.map(|(_, candidate)| candidate)
}

/// Returns a remedy that suggests the closest known name. If no name is close, the remedy lists all
/// known names.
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
