//! Refuses the words that the project has retired in favour of the usual words of its trade.
//!
//! The check reads names, comments, messages and documents. It skips what stands between backticks
//! and the names in `serde(rename)`, because stored names and JSON fields never change. A line of
//! code that needs a retired word for the same reason ends with the comment [`STORED`].

use super::SourceFile;

/// Each retired word or phrase, and what to write instead.
const RETIRED: [(&str, &str); 33] = [
    ("mark log", "write-intent log"),
    ("mark id", "dirty region"),
    ("first copy", "initial sync"),
    ("first copies", "initial syncs"),
    ("a swap", "a switchover"),
    ("right to run", "lease"),
    ("the guard", "the watchdog"),
    ("loop guard", "restart limit"),
    ("holder of mounts", "descriptor store"),
    ("holder of the mounts", "descriptor store"),
    ("stranger", "out-of-band writer, unknown node"),
    ("strangers", "out-of-band writers, unknown nodes"),
    ("unseen", "offline changes"),
    ("solo", "standalone"),
    ("enlisted", "in sync"),
    ("orphaned", "peer lost"),
    ("half copied", "inconsistent"),
    ("half copy", "inconsistent copy"),
    ("unsettled", "not flushed"),
    ("an order", "a command"),
    ("orders", "commands"),
    ("news", "event"),
    ("picture", "cluster status"),
    ("patience", "grace period, timeout"),
    ("kept aside", "quarantined"),
    ("network card", "network interface"),
    ("network cards", "network interfaces"),
    ("daemon s interface", "API"),
    ("http interface", "API"),
    ("console s authority", "the console's CA"),
    ("cluster s authority", "the cluster's CA"),
    ("processor time", "CPU time"),
    ("processors", "CPUs"),
];

const STORED: &str = " Stored name.";
const EXTENSIONS: [&str; 8] = ["rs", "md", "toml", "ops", "js", "sh", "ps1", "service"];
/// Files that must quote the retired words.
const EXEMPT: [&str; 2] = ["xtask/src/tidy/words.rs", "core/src/status/older_daemons.rs"];

/// The lines of a file that use a retired word.
pub(super) fn retired(file: &SourceFile) -> Vec<String> {
    let extension = file.path.rsplit('.').next().unwrap_or_default();
    if !EXTENSIONS.contains(&extension) || EXEMPT.contains(&file.path.as_str()) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (index, line) in file.text.lines().enumerate() {
        if line.ends_with(STORED) || line.contains("serde(rename") {
            continue;
        }
        let words = words_of(line);
        for (old, new) in RETIRED.iter().filter(|(old, _)| words.contains(&format!(" {old} "))) {
            findings.push(format!(
                "{}:{}: \"{old}\" is retired (write {new})",
                file.path,
                index + 1
            ));
        }
    }
    findings
}

/// Returns the words of a line in lower case, each between two blanks. Names such as `MarkLog` and
/// `mark_log` are split into their words.
fn words_of(line: &str) -> String {
    let mut words = " ".to_owned();
    let mut previous = ' ';
    for c in line.split('`').step_by(2).flat_map(|part| part.chars().chain([' '])) {
        let ends_a_word = !c.is_alphanumeric() || c.is_uppercase() && previous.is_lowercase();
        if ends_a_word && !words.ends_with(' ') {
            words.push(' ');
        }
        words.extend(c.to_lowercase().filter(|c| c.is_alphanumeric()));
        previous = c;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_prose_and_names_but_not_in_stored_names() {
        let count =
            |text: &str| retired(&SourceFile { path: "a.rs".into(), text: text.into() }).len();
        for bad in ["// The First copy.", "struct MarkLog;", "let volume_news = 1;", "half-copied"]
        {
            assert_eq!(count(bad), 1, "{bad}");
        }
        let renamed = "#[serde(rename = \"Solo\")]";
        for good in ["// the field `orders`", renamed, "solo // Stored name.", "newsletter"] {
            assert_eq!(count(good), 0, "{good}");
        }
    }
}
