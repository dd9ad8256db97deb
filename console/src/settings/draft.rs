//! A draft: the changes that a user or a program wants to make, and the package that results from
//! them.

use std::collections::BTreeMap;

use havre_runtime::packages::{
    ModuleFolders,
    archive::{CONFIGURATION, Package, PackedFile},
};

use super::{
    form,
    refusal::SettingsRefusal,
    stored::{SettingsVersion, text_of},
};

pub(super) const SCRIPTS: &str = "bin/";
const NAME_BYTES_MAX: usize = 64;
const BYTE_ORDER_MARK: &str = "\u{feff}";

#[derive(Clone)]
pub(super) struct SettingsDraft {
    /// The version that was active when the author began editing.
    pub(super) base: SettingsVersion,
    pub(super) edit: DraftEdit,
}

#[derive(Clone)]
pub(super) enum DraftEdit {
    /// New values, by the keys of the form's fields.
    Fields(BTreeMap<String, String>),
    /// New texts, by path. An empty text removes a script.
    Files(BTreeMap<String, String>),
    /// The label of an earlier version.
    Restore(String),
}

impl SettingsDraft {
    /// Builds a draft from the fields that the editor posts.
    pub(super) fn posted(mut posted: BTreeMap<String, String>) -> Self {
        let base = SettingsVersion(posted.remove("base").unwrap_or_default());
        let edit = match (posted.remove("restore"), posted.remove("path"), posted.remove("text")) {
            (Some(label), ..) => DraftEdit::Restore(label),
            (None, Some(path), Some(text)) => DraftEdit::Files([(path, text)].into()),
            _ => DraftEdit::Fields(form::changed(&posted)),
        };
        Self { base, edit }
    }
}

impl DraftEdit {
    pub(super) fn package(
        &self,
        folders: &ModuleFolders,
        module: &str,
        mut package: Package,
    ) -> Result<Package, SettingsRefusal> {
        match self {
            Self::Fields(values) => {
                let text = form::written(editable(&package, CONFIGURATION)?, values)?;
                put(&mut package, CONFIGURATION, text);
            }
            Self::Files(texts) => {
                for (path, typed) in texts {
                    let before = editable(&package, path)?;
                    if as_typed(before) != as_typed(typed) {
                        let text = with_format_of(before, typed);
                        put(&mut package, path, text);
                    }
                }
            }
            Self::Restore(label) => {
                let kept = folders.earlier(module)?.into_iter().find(|kept| kept.label == *label);
                return Ok(kept.ok_or_else(|| SettingsRefusal::Unknown(label.clone()))?.pack()?);
            }
        }
        package.make_readable();
        Ok(package)
    }
}

/// Returns the text of an existing file, or an empty text for a new script with a valid name.
pub(super) fn editable<'a>(package: &'a Package, path: &str) -> Result<&'a str, SettingsRefusal> {
    let is_plain = |name: &str| {
        name.len() <= NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
    };
    let named =
        package.files.contains_key(path) || path.strip_prefix(SCRIPTS).is_some_and(is_plain);
    let text = text_of(package, path).filter(|_| named);
    text.ok_or_else(|| SettingsRefusal::NotEditable(path.to_owned()))
}

fn put(package: &mut Package, path: &str, text: String) {
    let executable = package.files.remove(path).is_none_or(|file| file.executable);
    if !text.is_empty() || !path.starts_with(SCRIPTS) {
        package.files.insert(path.to_owned(), PackedFile { bytes: text.into_bytes(), executable });
    }
}

/// Normalises a text as a browser's text area does: no byte order mark, and `\n` line endings.
pub(super) fn as_typed(text: &str) -> String {
    text.trim_start_matches(BYTE_ORDER_MARK).replace("\r\n", "\n").replace('\r', "\n")
}

/// Converts an edited text to the format of the file that it replaces: the same line endings, and a
/// byte order mark if that file had one.
fn with_format_of(before: &str, typed: &str) -> String {
    let marked = before.starts_with(BYTE_ORDER_MARK) && !typed.is_empty();
    let mark = if marked { BYTE_ORDER_MARK } else { "" };
    let of_windows = before.split_inclusive('\n').next().is_some_and(|line| line.ends_with("\r\n"));
    format!("{mark}{}", as_typed(typed).replace('\n', if of_windows { "\r\n" } else { "\n" }))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn edited(before: &[u8], path: &str, typed: &str) -> Result<Option<String>, SettingsRefusal> {
        let mut package = Package::default();
        let file = PackedFile { bytes: before.to_vec(), executable: true };
        package.files.insert("bin/start".to_owned(), file);
        let edit = DraftEdit::Files([(path.to_owned(), typed.to_owned())].into());
        let mut package = edit.package(&ModuleFolders::of("unused".as_ref()), "db", package)?;
        Ok(package.files.remove(path).map(|file| String::from_utf8(file.bytes).expect("text")))
    }

    #[test]
    fn a_file_keeps_its_line_ends_whatever_the_browser_sends() {
        for (before, typed, after) in [
            ("a\n", "a\r\nb\r\n", Some("a\nb\n")),
            ("\u{feff}a\r\n", "a\nb\n", Some("\u{feff}a\r\nb\r\n")),
            ("a\r\nb\n", "a\nb\n", Some("a\r\nb\n")),
            ("a\n", "", None),
        ] {
            let found = edited(before.as_bytes(), "bin/start", typed).expect("a text");
            assert_eq!(found.as_deref(), after);
        }
    }

    #[test]
    fn other_encodings_and_paths_outside_of_the_scripts_are_refused() {
        for path in ["bin/start", "bin/../../x", "/tmp/x", "id", "bin/", "bin/..", "bin/a\\b"] {
            let found = edited(b"caf\xe9", path, "x");
            assert_matches!(found, Err(SettingsRefusal::NotEditable(_)), "{path}");
        }
        assert_eq!(edited(b"", "bin/new.sh", "x").expect("a plain name").as_deref(), Some("x"));
    }
}
