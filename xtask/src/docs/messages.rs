//! Generates the reference page of messages, with their causes and remedies.
//!
//! The catalogue names each message by its source file and a few of its words. The page quotes the
//! whole string literal that contains those words, so the page changes whenever the message does.
//! The console also shows the page, and its renderer knows neither HTML nor backslash escapes.

use std::{collections::BTreeSet, fmt::Write as _, fs, path::Path};

use anyhow::{Context, Result, bail};
use toml::Value;

use super::literals::literals;

const CATALOGUE: &str = "xtask/messages.toml";
/// The keys that explain a message, and the titles of their columns.
const COLUMNS: [(&str, &str); 4] =
    [("code", "Code"), ("cause", "Cause"), ("consequence", "Consequence"), ("remedy", "Remedy")];
/// Placeholders whose names would mislead a reader, because they stand for a phrase or a command.
const PHRASES: [&str; 9] =
    ["another", "at", "both", "confirm", "how", "look", "older", "whose", "START_DAEMON"];

/// Returns the page for the workspace in `root`. The error lists every message that the catalogue
/// no longer identifies.
pub(super) fn page(root: &Path) -> Result<String> {
    let catalogue = read(root, CATALOGUE)?.parse().context(CATALOGUE)?;
    render(root, &Value::Table(catalogue)).with_context(|| format!("correct {CATALOGUE}"))
}

fn render(root: &Path, catalogue: &Value) -> Result<String> {
    let mut page = format!("# Messages\n\n{}\n", text(catalogue, "introduction")?);
    let mut errors = Vec::new();
    for section in list(catalogue, "section")? {
        writeln!(page, "\n## {}\n", text(section, "title")?)?;
        if let Ok(introduction) = text(section, "introduction") {
            writeln!(page, "{introduction}\n")?;
        }
        let rows = list(section, "row")?;
        let is_used = |key| key == "remedy" || rows.iter().any(|row| row.get(key).is_some());
        let (keys, titles): (Vec<_>, Vec<_>) =
            COLUMNS.into_iter().filter(|(key, _)| is_used(*key)).unzip();
        writeln!(page, "| Message | {} |\n|---|{}", titles.join(" | "), "---|".repeat(keys.len()))?;
        for row in rows {
            let mut quotes = Vec::new();
            for message in list(row, "messages")? {
                match literal(root, message) {
                    Ok(literal) => quotes.push(format!("“{}”", markdown(&placeholders(&literal)))),
                    Err(error) => errors.push(format!("{error:#}")),
                }
            }
            write!(page, "| {} |", cell(&quotes.join(" **or** ")))?;
            for key in &keys {
                write!(page, " {} |", cell(text(row, key)?))?;
            }
            page.push('\n');
        }
    }
    if !errors.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    writeln!(page, "\n`cargo xtask docs` generates this page from the code and `{CATALOGUE}`.")?;
    Ok(page)
}

fn read(root: &Path, path: &str) -> Result<String> {
    fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"))
}

fn text<'a>(table: &'a Value, key: &str) -> Result<&'a str> {
    let text = table.get(key).and_then(Value::as_str).map(str::trim);
    text.with_context(|| format!("`{key}` is missing in {:.200}", table.to_string()))
}

fn list<'a>(table: &'a Value, key: &str) -> Result<&'a Vec<Value>> {
    let list = table.get(key).and_then(Value::as_array);
    list.with_context(|| format!("`{key}` is missing in {:.200}", table.to_string()))
}

/// Returns the literal for an entry `FILE: WORDS`. That is the literal which equals the words, or
/// else the only literal which contains them.
fn literal(root: &Path, entry: &Value) -> Result<String> {
    let Some((path, words)) = entry.as_str().and_then(|entry| entry.split_once(": ")) else {
        bail!("{entry} does not have the form \"FILE: WORDS\"");
    };
    let all = literals(&read(root, path)?).into_iter();
    let mut found: BTreeSet<String> = all.filter(|literal| literal.contains(words)).collect();
    if let Some(whole) = found.take(words) {
        return Ok(whole);
    }
    if found.len() > 1 {
        bail!("{path}: {} messages contain \"{words}\" (give more words)", found.len());
    }
    found.pop_first().with_context(|| {
        format!("{path}: no message contains \"{words}\" (update or remove the entry)")
    })
}

/// Replaces a placeholder with its name in capitals, or with an ellipsis if no name helps.
fn placeholders(mut format: &str) -> String {
    let mut shown = String::new();
    while let Some((before, rest)) = format.split_once('{') {
        shown.push_str(before);
        format = if let Some((inside, after)) = rest.split_once('}')
            && !inside.starts_with('{')
        {
            let name = inside.split(':').next().filter(|name| name.contains(char::is_alphabetic));
            let name = name.filter(|name| !PHRASES.contains(name));
            shown.push_str(&name.map_or("…".to_owned(), str::to_uppercase));
            after
        } else {
            shown.push('{');
            rest.strip_prefix('{').unwrap_or(rest)
        };
    }
    (shown + format).replace("}}", "}")
}

/// Marks XML elements as code, because a browser would hide them as unknown HTML tags.
fn markdown(message: &str) -> String {
    let parts = message.split('`').enumerate().map(|(index, part)| {
        let has_bare_element = index % 2 == 0 && part.contains('<') && part.contains('>');
        if has_bare_element { part.replace('<', "`<").replace('>', ">`") } else { part.to_owned() }
    });
    parts.collect::<Vec<_>>().join("`")
}

fn cell(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page_of(source: &str) -> Result<String> {
        let catalogue = "introduction = 'Search.'\n[[section]]\ntitle = 'Disks'\n[[section.row]]\n\
                         messages = ['a.rs: is full']\ncause = 'a|b'\nremedy = '''Free\nspace.'''";
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("a.rs"), source)?;
        render(folder.path(), &Value::Table(catalogue.parse()?))
    }

    #[test]
    fn the_page_quotes_the_whole_literal() {
        let page = page_of(r#"f("other", "{disk} is full: act")"#).expect("one message matches");
        let table = "## Disks\n\n| Message | Cause | Remedy |\n|---|---|---|\n\
                     | “DISK is full: act” | a\\|b | Free space. |\n";
        assert!(page.contains(table), "{page}");
    }

    #[test]
    fn the_words_must_identify_one_message() {
        let error = |source| page_of(source).expect_err("the entry is stale").to_string();
        assert!(error(r#"f("has no room") // "is full""#).starts_with("a.rs: no message"));
        assert!(error(r#"f("a is full", "b is full")"#).starts_with("a.rs: 2 messages"));
        assert!(page_of(r#"f("a is full", "a is full")"#).is_ok());
        assert!(page_of(r#"f("a is full", "is full")"#).is_ok_and(|p| p.contains("“is full”")));
    }

    #[test]
    fn placeholders_and_elements_are_readable() {
        assert_eq!(placeholders("{node} {how} {0} {:?} {id:016x} {{a}}"), "NODE … … … ID {a}");
        assert_eq!(markdown("<lan> or `<farm>` if a < b"), "`<lan>` or `<farm>` if a < b");
    }
}
