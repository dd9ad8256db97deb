//! `havre module install` finds a module, copies it into the state directory, and prints the next
//! steps.

use std::{io::Read, path::Path};

use anyhow::{Context, Result};
use havre_core::config::{
    error::{Diagnostic, Severity},
    text::{self, TEXT_BYTES_MAX},
};
use havre_runtime::{
    network::cluster::ClusterMembership,
    packages::{
        ModuleFolders,
        archive::{CONFIGURATION, Package},
        check_name, fill, shipped,
    },
    system::{host, plain},
    terminal::print,
};

use super::assignment;

pub(super) fn run(
    dir: &Path,
    name: Option<String>,
    from: &Path,
    id: Option<u16>,
    values: &[(String, String)],
) -> Result<()> {
    let modules = &ModuleFolders::of(dir);
    let from = &shipped::locate(from, &host::shipped_dir())?;
    let membership = ClusterMembership::load(dir)?;
    let name = match name {
        Some(name) => name,
        None => {
            let path = from.canonicalize().with_context(|| from.display().to_string())?;
            let stem = if path.is_dir() { path.file_name() } else { path.file_stem() };
            let stem = stem.unwrap_or_default().to_string_lossy().into_owned();
            let name = without_copy_suffix(&stem);
            check_name(name).with_context(|| {
                format!("\"{stem}\" cannot be the module's name: choose one with -m")
            })?;
            name.to_owned()
        }
    };
    let done = modules.install_filled(&name, from, (id, values), membership.config())?;
    let lines_of =
        |all: &[Diagnostic]| all.iter().map(|one| format!("{one}\n")).collect::<String>();
    print(&lines_of(&done.notices))?;
    let programs = programs_of(&done.dir);
    let (id, place) = (done.id.0, done.dir.display());
    let mut text = format!("module {name} installed as number {id} in {place}\n");
    if !programs.is_empty() {
        text += &format!("  its programs run as {}: {}\n", host::DAEMON_USER, programs.join(", "));
    }
    let missing = done.missing.iter().filter(|one| one.severity == Severity::Error);
    let missing: Vec<Diagnostic> = missing.cloned().collect();
    if !missing.is_empty() {
        text += &format!(
            "  the module is a template; fill in these values first:\n{}",
            lines_of(&missing)
        );
    }
    if let Ok(Some((_, active))) = modules.pack_active(&name) {
        text += &beside_active(&name, &active, &modules.pack(&name)?.1, values);
    }
    print(&format!("{text}  apply it with: havre module config -m {name}\n"))
}

/// Returns the warnings to print if a different version of the module is active. `given` holds the
/// values of `--set`.
fn beside_active(
    name: &str,
    active: &Package,
    new: &Package,
    given: &[(String, String)],
) -> String {
    if active.files == new.files {
        return String::new();
    }
    let mut text = format!(
        "  another version of the module is still active; see what would change: havre config \
         check -m {name}\n"
    );
    let before = macros_of(active);
    for (name, value) in macros_of(new) {
        let differs = before.iter().any(|old| old.0 == name && old.1 != value);
        // Do not print the values, because they may be passwords.
        if differs && given.iter().all(|set| set.0 != name) {
            text += &format!(
                "  warning: {name} has a different value in the active version; use --set to keep \
                 the active value\n"
            );
        }
    }
    text
}

fn macros_of(package: &Package) -> Vec<(String, String)> {
    let file = package.files.get(CONFIGURATION);
    let text = file.map(|file| String::from_utf8_lossy(&file.bytes)).unwrap_or_default();
    fill::macros(&text).into_iter().map(|(name, value)| (name, text[value].to_owned())).collect()
}

/// Removes the suffix that browsers and file managers add when they duplicate a file. For example,
/// `db (1)` and `db - Copy` become `db`.
fn without_copy_suffix(stem: &str) -> &str {
    let stem = stem.trim();
    let numbered = stem.strip_suffix(')').and_then(|rest| rest.rsplit_once('('));
    let stem = match numbered {
        Some((name, number)) if number.chars().all(|c| c.is_ascii_digit()) => name.trim_end(),
        _ => stem,
    };
    stem.strip_suffix(" - Copy").or_else(|| stem.strip_suffix(" copy")).unwrap_or(stem).trim_end()
}

/// Returns the sorted names of the files in a module's `bin` folder.
fn programs_of(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir.join("bin")).into_iter().flatten().flatten();
    let files = entries.filter(|entry| entry.path().is_file());
    let mut names: Vec<String> =
        files.map(|entry| format!("bin/{}", entry.file_name().display())).collect();
    names.sort();
    names
}

/// Reads `NAME=VALUE` lines from a file, or from standard input for `-`.
pub(super) fn assignments(file: &Path) -> Result<Vec<(String, String)>> {
    let bytes = if file == Path::new("-") {
        let mut bytes = Vec::new();
        let most = u64::try_from(TEXT_BYTES_MAX).unwrap_or(u64::MAX);
        std::io::stdin().take(most).read_to_end(&mut bytes)?;
        bytes
    } else {
        plain::read(file, TEXT_BYTES_MAX).with_context(|| file.display().to_string())?
    };
    let text = text::decode(file, bytes)?;
    let lines = text.trim_start_matches('\u{feff}').lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    let read = |(at, line): (usize, &str)| {
        let place = || format!("{}:{}", file.display(), at + 1);
        assignment(line).map_err(anyhow::Error::msg).with_context(place)
    };
    lines.map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suffix_of_a_duplicate_file_is_not_part_of_the_name() {
        for name in ["db (1)", "db(12)", "db - Copy", "db - Copy (2)", "db copy", " db "] {
            assert_eq!(without_copy_suffix(name), "db", "{name:?}");
        }
        for name in ["db", "db-1", "db (old)", "copy"] {
            assert_eq!(without_copy_suffix(name), name);
        }
    }

    #[test]
    fn values_come_from_a_file_too() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("values");
        std::fs::write(&file, "\u{feff}# secrets\r\nPASSWORD=a=b c\r\n\nIP=10.0.0.1\n")
            .expect("writes");
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let expected = [pair("PASSWORD", "a=b c"), pair("IP", "10.0.0.1")];
        assert_eq!(assignments(&file).expect("reads"), expected);
        std::fs::write(&file, "IP=10.0.0.1\nnonsense\n").expect("writes");
        let error = format!("{:#}", assignments(&file).expect_err("no value"));
        assert!(error.contains("values:2: write NAME=VALUE"), "{error}");
    }
}
