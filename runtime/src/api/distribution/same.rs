//! Compares the values that must be equal on all nodes. A module's `confcheck` script prints them
//! as lines of the form `same: WHAT = VALUE`.

use std::collections::BTreeMap;

use super::{NodeObjection, ObjectionCause};

/// Compares each value with the value from the first node that reported it. Returns an objection
/// for each difference.
///
/// A missing value is not a difference. For example, a node that has no data yet cannot report the
/// data's version. Daemons of earlier releases report no values at all.
pub(crate) fn differences<'a>(
    nodes: impl IntoIterator<Item = (&'a str, &'a [String])>,
) -> Vec<NodeObjection> {
    let (mut first, mut objections) = (BTreeMap::new(), Vec::new());
    for (node, lines) in nodes {
        for (what, here) in values(lines) {
            let (other, there) = first.entry(what).or_insert_with(|| (node, here.clone()));
            if *there != here {
                let cause = ObjectionCause::NotTheSame {
                    what: what.to_owned(),
                    here: here.join(", "),
                    other: (*other).to_owned(),
                    there: there.join(", "),
                };
                objections.push(NodeObjection::of(node, cause));
            }
        }
    }
    objections
}

fn values(lines: &[String]) -> BTreeMap<&str, Vec<&str>> {
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for line in lines.iter().filter_map(|line| line.strip_prefix("confcheck: same:")) {
        if let Some((what, value)) = line.split_once(" =").or_else(|| line.split_once('=')) {
            values.entry(what.trim()).or_default().push(value.trim());
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objections_between(one: &str, two: &str) -> String {
        let lines = |text: &str| text.lines().map(|line| format!("confcheck: {line}")).collect();
        let (one, two): (Vec<_>, Vec<_>) = (lines(one), lines(two));
        NodeObjection::list(&differences([("node1", &one[..]), ("node2", &two[..])]))
    }

    #[test]
    fn every_difference_is_named_with_both_values() {
        let text = objections_between(
            "same: version = 10\nsame: user = id=1",
            "same: user =\nsame: version = 11",
        );
        assert!(
            text.contains("node2: version is \"11\" on this node but \"10\" on node1"),
            "{text}"
        );
        assert!(text.contains("node2: user is \"\" on this node but \"id=1\" on node1"), "{text}");
    }

    #[test]
    fn other_lines_and_missing_values_are_ignored() {
        assert_eq!(objections_between("same: a = 1\nsize = 2", "size = 3\nsame: a=1"), "");
        assert_eq!(objections_between("same: a = 1\nsame: a = 2", "same: a = 1\nsame: a = 2"), "");
        assert_eq!(objections_between("same: a = 1", ""), "");
    }
}
