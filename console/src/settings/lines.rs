//! A simple line-by-line diff of two texts.

/// After a difference, the diff looks at most this many lines ahead for a line that both texts
/// share.
const LOOK_AHEAD_MAX: usize = 100;
/// The maximum number of changed lines that are reported.
pub(super) const LINES_MAX: usize = 400;

/// A changed line. Its number refers to the old text if it was removed, and to the new text if it
/// was added.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ChangedLine<'a> {
    Removed(usize, &'a str),
    Added(usize, &'a str),
}

pub(super) fn changed<'a>(old: &'a str, new: &'a str) -> Vec<ChangedLine<'a>> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let (mut left, mut right, mut found) = (0, 0, Vec::new());
    while (left < old.len() || right < new.len()) && found.len() < LINES_MAX {
        let (old_end, new_end) = (0..LOOK_AHEAD_MAX)
            .flat_map(|far| (0..=far).map(move |gone| (left + gone, right + far - gone)))
            .find(|&(left, right)| left < old.len() && old.get(left) == new.get(right))
            .unwrap_or((old.len(), new.len()));
        found.extend((left..old_end).map(|at| ChangedLine::Removed(at + 1, old[at])));
        found.extend((right..new_end).map(|at| ChangedLine::Added(at + 1, new[at])));
        (left, right) = (old_end + 1, new_end + 1);
    }
    found.truncate(LINES_MAX);
    found
}

#[cfg(test)]
mod tests {
    use super::{ChangedLine::*, *};

    #[test]
    fn lines_between_two_changes_are_left_out() {
        let found = changed("a\nb\nc\nd\n", "a\r\nB\r\nc\r\nd\r\ne");
        assert_eq!(found, [Removed(2, "b"), Added(2, "B"), Added(5, "e")]);
        assert_eq!(changed("a", ""), [Removed(1, "a")]);
        assert_eq!(changed("", &"x\n".repeat(9_999)).len(), LINES_MAX);
    }
}
