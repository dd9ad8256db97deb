//! Checks that every public type has a unique name. Also checks that every function in the map of
//! core (the table in `core/src/lib.rs`) exists.

use std::collections::BTreeMap;

use super::{SourceFile, text_of};

/// The file with the map of core, where newcomers begin to read.
const MAP: &str = "core/src/lib.rs";

/// Finds public types in different files that have the same name.
pub(super) fn types(files: &[SourceFile]) -> Vec<String> {
    let mut homes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let is_product = |file: &&SourceFile| {
        let path = &file.path;
        path.ends_with(".rs") && !path.contains("tests") && !path.starts_with("modules/")
    };
    for file in files.iter().filter(is_product) {
        for name in file.text.lines().filter_map(public_type) {
            homes.entry(name).or_default().push(&file.path);
        }
    }
    homes.retain(|_, files| files.len() > 1);
    let describe = |(name, files): (&str, Vec<&str>)| {
        format!("{}: another type is called {name} (see {})", files[1], files[0])
    };
    homes.into_iter().map(describe).collect()
}

/// Returns the name of the type that this line defines, if the type is visible outside its file.
fn public_type(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("pub")?;
    let rest = if rest.starts_with('(') { rest.split_once(')')?.1 } else { rest };
    let (kind, rest) = rest.trim_start().split_once(' ')?;
    let end = rest.find(|c: char| !c.is_alphanumeric()).unwrap_or(rest.len());
    ["struct", "enum", "trait", "type", "union"].contains(&kind).then_some(&rest[..end])
}

/// Checks the table "Where is it decided?", and reports each row that names a missing function.
pub(super) fn map(files: &[SourceFile]) -> Vec<String> {
    let rows =
        text_of(files, MAP).unwrap_or_default().lines().filter(|line| line.contains("` | `"));
    let mut findings = Vec::new();
    for row in rows {
        let mut names = row.split('`').skip(1).step_by(2);
        let (file, function) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());
        let text = text_of(files, &format!("core/src/{file}")).unwrap_or_default();
        if !text.contains(&format!("fn {function}(")) {
            findings.push(format!("{MAP}: {file} has no function {function}"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn a_public_type_has_a_name_of_its_own() {
        let found = types(&[
            file("a.rs", "pub(crate) struct Mark;\nstruct Own;\npub enum Other<T> {}"),
            file("b.rs", "pub struct Mark {}\npub struct Own;\npub type Others = Other;"),
            file("b/tests.rs", "pub struct Mark;"),
        ]);
        assert_eq!(found, ["b.rs: another type is called Mark (see a.rs)"]);
    }

    #[test]
    fn the_map_of_core_names_functions_that_exist() {
        let map_of = |function: &str| {
            let row = format!("//! | Who decides? | `a/b.rs` | `{function}` |");
            map(&[file(MAP, &row), file("core/src/a/b.rs", "fn decide(now: Instant) {}")])
        };
        assert!(map_of("decide").is_empty());
        assert_eq!(map_of("judge").len(), 1);
    }
}
