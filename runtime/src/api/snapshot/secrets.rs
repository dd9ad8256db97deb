//! Removes secrets from a support snapshot: private keys, passwords, and every value that a module
//! passes to its scripts.
//!
//! A name does not always reveal that a value is secret. The value of every `<var>` is therefore
//! masked in the configuration and in the output of scripts. If the name of a `<var>` or `<macro>`
//! suggests a secret, its value is masked in every file. So are the usual ways to write a password
//! into a script or a configuration file.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    sync::LazyLock,
};

use regex::bytes::{Captures, Regex, RegexBuilder};

/// The text that replaces a secret.
const MASK: &[u8] = b"***";
/// A secret value is searched for in other files only if it has at least this length. Shorter
/// values would match by chance.
const VALUE_BYTES_MIN: usize = 6;
/// Macros are no longer replaced in a value that has grown to this length.
const VALUE_BYTES_MAX: usize = 4_096;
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
    "pgpass",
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
/// Each expression matches a password. Its first group is the text before the password, and its
/// second group is the text after it.
static PASSWORDS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let setting = format!(r#"(?i:\b{SECRET_NAME}\\?["']?\s*[=:]\s*)"#);
    let value = r#"(?:"[^"\n]*"|'[^'\n]*'|[^\s"'\\]+)"#;
    let all = [
        // A setting in shell, INI, JSON or YAML syntax. The first form is quoted within JSON.
        format!(r#"({setting}\\")(?:[^"\\\n]|\\[^"\n])*(\\")"#),
        format!(r#"({setting}")(?:[^"\\\n]|\\.)*(")"#),
        format!(r"({setting}')[^'\n]*(')"),
        format!(r#"({setting}\\?["']?)[^\s"'<>;,\\]+()"#),
        format!(r"(?i)(<{SECRET_NAME}>)[^<]+(</)"),
        format!(
            r"(?im)(^[ \t]*(?:requirepass|masterauth|password|auth_pass|bindpw)[ \t]+){value}()"
        ),
        format!(r"(?i)(\s--{SECRET_NAME}[ \t]+){value}()"),
        format!(r"(\b(?:mysql|mariadb)[\w-]*\b[^\n|;]*?\s-p){value}()"),
        r#"(\bcurl\b[^\n|;]*?\s(?:-u|--user)[ \t]*\\?["']?[^\s:"']*:)[^\s"'\\]+()"#.to_owned(),
        r"(://[^\s/:@]*:)[^\s/@]+(@)".to_owned(),
    ];
    all.iter().map(|text| expression(text)).collect()
});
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

/// Values that are replaced wherever they occur in a text.
#[derive(Debug, Default)]
pub(crate) struct SecretValues(Option<Regex>);

impl SecretValues {
    fn new(values: impl IntoIterator<Item = String>) -> Self {
        let values = values.into_iter().filter(|value| value.len() >= VALUE_BYTES_MIN);
        let mut forms = Vec::new();
        for value in values {
            let json = serde_json::Value::from(value.as_str()).to_string();
            forms.extend([json[1..json.len() - 1].to_owned(), value]);
        }
        // The longest value comes first, because it may begin with a shorter one.
        forms.sort_by_key(|form| Reverse(form.len()));
        let forms: Vec<String> = forms.iter().map(|form| regex::escape(form)).collect();
        let all = || RegexBuilder::new(&forms.join("|")).size_limit(usize::MAX).build();
        Self((!forms.is_empty()).then(|| all().expect("the values are escaped")))
    }

    /// Takes the values of those variables whose name suggests a secret.
    pub(crate) fn among(variables: &[(String, String)]) -> Self {
        let secret = variables.iter().filter(|(name, _)| IS_SECRET.is_match(name.as_bytes()));
        Self::new(secret.map(|(_, value)| value.clone()))
    }

    pub(crate) fn mask<'a>(&self, text: &'a [u8]) -> Cow<'a, [u8]> {
        self.0.as_ref().map_or(text.into(), |values| values.replace_all(text, MASK))
    }

    pub(super) fn occur_in(&self, bytes: &[u8]) -> bool {
        self.0.as_ref().is_some_and(|values| values.is_match(bytes))
    }
}

/// Returns an attribute's value as a script receives it: with entities and macros replaced.
fn expanded(value: &[u8], all: &[(bool, Vec<u8>, Vec<u8>)]) -> String {
    let mut value = value.to_vec();
    for _ in 0..ROUNDS {
        if value.len() > VALUE_BYTES_MAX {
            break;
        }
        let replace = |found: &Captures<'_>| {
            let definition = all.iter().find(|(is_var, name, _)| !is_var && *name == found[1]);
            definition.map_or_else(|| found[0].to_vec(), |(.., value)| value.clone())
        };
        value = MACRO.replace_all(&value, replace).into_owned();
    }
    let text = String::from_utf8_lossy(&value);
    quick_xml::escape::unescape(&text).map_or_else(|_| text.to_string(), Cow::into_owned)
}

/// Masks every secret in the files. Returns the values that were masked in all files.
pub(super) fn mask(files: &mut BTreeMap<String, Vec<u8>>) -> SecretValues {
    let (mut secret, mut others) = (BTreeSet::new(), BTreeSet::new());
    for content in files.values_mut() {
        let all = elements(content);
        let macros = secret_macros(&all);
        for (is_var, name, written) in &all {
            let value = expanded(written, &all);
            // Support needs paths and addresses to understand the output of a script.
            let is_plain = Path::new(&value).has_root() || value.parse::<IpAddr>().is_ok();
            if IS_SECRET.is_match(name) {
                secret.extend([value, String::from_utf8_lossy(written).into_owned()]);
            } else if *is_var && !is_plain {
                others.insert(value);
            }
        }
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
        *content = PRIVATE_KEY.replace_all(&masked, &b"*** private key left out"[..]).into_owned();
    }
    let (secret, others) = (SecretValues::new(secret), SecretValues::new(others));
    for (name, content) in files {
        *content = secret.mask(content).into_owned();
        if name.contains(".output.jsonl") {
            *content = others.mask(content).into_owned();
        }
        for password in PASSWORDS.iter() {
            *content = password.replace_all(content, &b"$1***$2"[..]).into_owned();
        }
    }
    secret
}
