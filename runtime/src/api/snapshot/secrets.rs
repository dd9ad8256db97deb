//! Removes secrets from a support snapshot: private keys, passwords, and every value that a module
//! passes to its scripts.
//!
//! A name does not always reveal that a value is secret. The value of every `<var>` is therefore
//! masked, and so are the macros that those values use. In addition, a setting whose name suggests
//! a secret is masked in every file. If a `<var>` or `<macro>` has a name of that kind, its value
//! is also masked wherever else the value occurs, because scripts may print it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::bytes::{Captures, Regex};

/// The text that replaces a secret.
const MASK: &[u8] = b"***";
/// A secret value is searched for in other files only if it has at least this length. Shorter
/// values would match by chance.
const VALUE_BYTES_MIN: usize = 6;
/// Macros can use other macros. Such references are followed up to this depth.
const ROUNDS: usize = 8;
/// The name suffixes of files that contain nothing but secrets.
const SECRET_FILE_SUFFIXES: [&str; 12] = [
    ".p12",
    ".pfx",
    ".jks",
    ".keystore",
    ".kdbx",
    ".gpg",
    ".pgpass",
    ".netrc",
    ".htpasswd",
    "shadow",
    ".keytab",
    ".ppk",
];

const SECRET_NAME: &str =
    r"[\w.-]*(?:pass|pwd|secret|token|credential|api_?key|access_?key|private_?key|bearer)[\w.-]*";

fn expression(text: &str) -> Regex {
    Regex::new(&format!("(?-u){text}")).expect("the expression is constant")
}

/// Matches a `<var>` or `<macro>` element with its attributes.
static ELEMENT: LazyLock<Regex> =
    LazyLock::new(|| expression(r#"(?s)<(?:var|macro)\b(?:[^>"']|"[^"]*"|'[^']*')*>?"#));
static NAME: LazyLock<Regex> =
    LazyLock::new(|| expression(r#"\bname\s*=\s*(?:"\s*([^"]*?)\s*"|'\s*([^']*?)\s*')"#));
static VALUE: LazyLock<Regex> =
    LazyLock::new(|| expression(r#"(?s)(\bvalue\s*=\s*)(?:"([^"]*)"|'([^']*)')"#));
/// Matches `%NAME%` in a value.
static MACRO: LazyLock<Regex> = LazyLock::new(|| expression(r"%([^%\s]+)%"));
static IS_SECRET: LazyLock<Regex> = LazyLock::new(|| expression(&format!("(?i)^{SECRET_NAME}$")));
/// Matches a setting whose name suggests a secret. It covers shell, INI, JSON and YAML syntax.
static PLAIN: LazyLock<Regex> = LazyLock::new(|| {
    expression(&format!(r#"((?i:\b{SECRET_NAME}\\?["']?\s*[=:]\s*\\?["']?))[^\s"'<>;,\\]+"#))
});
/// Matches the password in a URL such as `postgres://user:PASSWORD@host`.
static IN_ADDRESS: LazyLock<Regex> = LazyLock::new(|| expression(r"(://[^\s/:@]*:)[^\s/@]+@"));
static PRIVATE_KEY: LazyLock<Regex> = LazyLock::new(|| {
    expression(
        r"(?s)-----BEGIN [A-Z0-9 ]*PRIVATE KEY[A-Z ]*-----.*?(?:-----END [A-Z0-9 ]*-----|\z)",
    )
});

fn group<'a>(found: &Captures<'a>, groups: [usize; 2]) -> &'a [u8] {
    groups.iter().find_map(|at| found.get(*at)).map_or(b"", |found| found.as_bytes())
}

/// Returns `(is_var, name, value)` for each `<var>` and `<macro>` in `text`.
fn elements(text: &[u8]) -> Vec<(bool, Vec<u8>, Vec<u8>)> {
    let read = |element: regex::bytes::Match<'_>| {
        let element = element.as_bytes();
        let name = NAME.captures(element).map_or(&b""[..], |found| group(&found, [1, 2]));
        let value = VALUE.captures(element).map_or(&b""[..], |found| group(&found, [2, 3]));
        (element.starts_with(b"<var"), name.to_vec(), value.to_vec())
    };
    ELEMENT.find_iter(text).map(read).collect()
}

/// Returns the names of the macros whose values must be masked.
fn secret_macros(elements: &[(bool, Vec<u8>, Vec<u8>)]) -> BTreeSet<Vec<u8>> {
    let mut secret = BTreeSet::new();
    for _ in 0..ROUNDS {
        let before = secret.len();
        for (is_var, name, value) in elements {
            if *is_var || IS_SECRET.is_match(name) || secret.contains(name) {
                secret.extend(MACRO.captures_iter(value).map(|found| found[1].to_vec()));
            }
        }
        if secret.len() == before {
            break;
        }
    }
    secret
}

/// Returns whether a file must be omitted. This applies to files that contain only secrets, and to
/// binary files, which cannot be searched for secrets.
pub(super) fn is_left_out(name: &str, content: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_FILE_SUFFIXES.iter().any(|end| name.ends_with(end)) || content.contains(&0)
}

/// Masks every secret in the files.
pub(super) fn mask(files: &mut BTreeMap<String, Vec<u8>>) {
    let mut values = BTreeSet::new();
    for content in files.values_mut() {
        let all = elements(content);
        let macros = secret_macros(&all);
        let secret = all.iter().filter(|(_, name, _)| IS_SECRET.is_match(name));
        values.extend(
            secret
                .map(|(_, _, value)| value.clone())
                .filter(|value| value.len() >= VALUE_BYTES_MIN && !value.contains(&b'%')),
        );
        let masked = ELEMENT.replace_all(content, |found: &Captures<'_>| {
            let element = &found[0];
            let name = NAME.captures(element).map_or(&b""[..], |found| group(&found, [1, 2]));
            let is_secret =
                element.starts_with(b"<var") || macros.contains(name) || IS_SECRET.is_match(name);
            match is_secret {
                true => VALUE.replace_all(element, &b"$1\"***\""[..]).into_owned(),
                false => element.to_vec(),
            }
        });
        let masked =
            PRIVATE_KEY.replace_all(&masked, &b"*** private key left out"[..]).into_owned();
        let masked = IN_ADDRESS.replace_all(&masked, &b"$1***@"[..]).into_owned();
        *content = PLAIN.replace_all(&masked, &b"$1***"[..]).into_owned();
    }
    let values: Vec<String> = values
        .iter()
        .filter_map(|value| std::str::from_utf8(value).ok())
        .map(regex::escape)
        .collect();
    if values.is_empty() {
        return;
    }
    if let Ok(known) = Regex::new(&values.join("|")) {
        for content in files.values_mut() {
            *content = known.replace_all(content, MASK).into_owned();
        }
    }
}
