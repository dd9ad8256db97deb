//! Limits the length of the documents that people read from beginning to end.
//!
//! Words are separated by white space, as for `wc -w`. Pages for look-up have no budget.

use super::{SourceFile, text_of};

const MANUAL_WORDS_MAX: usize = 42_500;
const PERFORMANCE_WORDS_MAX: usize = 2_500;
const MODULE_READMES_WORDS_MAX: usize = 9_000;
const UNRELEASED_WORDS_MAX: usize = 2_500;

/// Finds the documents that exceed their budget.
pub(super) fn exceeded(files: &[SourceFile]) -> Vec<String> {
    let total = |counts: fn(&str) -> bool| -> usize {
        files.iter().filter(|file| counts(&file.path)).map(|file| words(&file.text)).sum()
    };
    let text = |path| text_of(files, path).unwrap_or_default();
    let budgets = [
        ("docs/user", total(is_manual), MANUAL_WORDS_MAX, "move exceptions to special-cases.md"),
        (
            "docs/performance.md",
            words(text("docs/performance.md")),
            PERFORMANCE_WORDS_MAX,
            "give each current figure once",
        ),
        (
            "modules/**/README.md",
            total(|path| path.starts_with("modules/") && path.ends_with("/README.md")),
            MODULE_READMES_WORDS_MAX,
            "state common steps once",
        ),
        (
            "CHANGELOG.md, first section",
            words(unreleased(text("CHANGELOG.md"))),
            UNRELEASED_WORDS_MAX,
            "merge related entries",
        ),
    ];
    let over = budgets.into_iter().filter(|(_, count, max, _)| count > max);
    over.map(|(what, count, max, remedy)| {
        format!("{what}: {count} words, at most {max} ({remedy})")
    })
    .collect()
}

fn words(text: &str) -> usize {
    text.split_whitespace().count()
}

fn is_manual(path: &str) -> bool {
    path.strip_prefix("docs/user/").is_some_and(|page| {
        page.ends_with(".md") && !page.starts_with("reference/") && page != "special-cases.md"
    })
}

/// Returns the changelog's first section, which describes the next release whatever its title is.
fn unreleased(changelog: &str) -> &str {
    changelog.split("\n## ").nth(1).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, words: usize) -> SourceFile {
        SourceFile { path: path.to_owned(), text: "word \n".repeat(words) }
    }

    #[test]
    fn the_pages_of_a_document_share_its_budget() {
        for (first, second, max) in [
            ("docs/user/a.md", "docs/user/windows/b.md", MANUAL_WORDS_MAX),
            ("modules/README.md", "modules/windows/iis/README.md", MODULE_READMES_WORDS_MAX),
        ] {
            assert!(exceeded(&[file(first, max - 1), file(second, 1)]).is_empty(), "{first}");
            assert_eq!(exceeded(&[file(first, max), file(second, 1)]).len(), 1, "{first}");
        }
    }

    #[test]
    fn a_finding_gives_the_count_and_the_budget() {
        assert_eq!(
            exceeded(&[file("docs/performance.md", 2_501)]),
            ["docs/performance.md: 2501 words, at most 2500 (give each current figure once)"]
        );
    }

    #[test]
    fn pages_for_look_up_and_images_do_not_count() {
        let paths = ["docs/user/reference/a.md", "docs/user/special-cases.md", "docs/user/a.svg"];
        assert!(exceeded(&paths.map(|path| file(path, MANUAL_WORDS_MAX + 1))).is_empty());
    }

    #[test]
    fn only_the_first_section_of_the_changelog_counts() {
        let findings = |new: &str, old: &str| {
            let text = format!("# Changelog\n\n## 2.0\n\n### Added\n{new}\n## 1.0\n{old}");
            exceeded(&[SourceFile { path: "CHANGELOG.md".to_owned(), text }]).len()
        };
        let long = "word ".repeat(UNRELEASED_WORDS_MAX);
        assert_eq!([findings(&long, ""), findings("", &long)], [1, 0]);
    }
}
