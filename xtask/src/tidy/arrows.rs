//! Checks that dependencies (*arrows*) point only downwards: between crates, between the modules of
//! core, and between the modules of the console.

use std::collections::BTreeSet;

use anyhow::{Context, Result};

use super::SourceFile;

/// Each crate, with the workspace crates that it may use.
const CRATES: [(&str, &str); 12] = [
    ("core", ""),
    ("replication", "core"),
    ("runtime", "core replication ebpf"),
    ("sim", "core replication runtime"),
    ("console", "core runtime"),
    ("runtime-linux", "core replication runtime console ebpf"),
    ("runtime-windows", "core runtime console ebpf"),
    ("lab", "core runtime linux ebpf sim"),
    // The system tests of `lab` are declared in `cli`, and need `replication`, `ebpf` and `sim`.
    ("cli", "core runtime console linux windows lab replication ebpf sim"),
    ("ebpf", ""),
    ("harness", ""),
    ("xtask", "core console cli"),
];

/// The modules of the console in layers, lowest first. A module may use only modules of lower
/// layers.
const CONSOLE_LAYERS: [&str; 12] = [
    "words shared machine outgoing_tls postponement",
    "cluster_status",
    "context",
    "visit",
    "routes",
    "page exchange watcher commands",
    "access backup card history quarantine servers verification whatif",
    "alarms application graphs live settings",
    "choice metrics drill",
    "overview setup",
    "members",
    "service lib",
];

/// The *parts* of core. A part may use the *vocabulary* modules, which are all modules that are
/// neither parts nor [`ROOTS`]. A part may never use another part.
const PARTS: [&str; 8] = [
    "membership",
    "quorum",
    "replication",
    "farm",
    "checks",
    "verdict",
    "reconfiguration",
    "restoration",
];
/// The modules of core above the parts, lowest first.
const ROOTS: [&str; 3] = ["module", "node", "driver"];

/// Finds crates that have a forbidden dependency on another workspace crate.
pub(super) fn between_crates(files: &[SourceFile]) -> Result<Vec<String>> {
    let mut findings = Vec::new();
    let manifests = files.iter().filter(|f| f.path.ends_with("/Cargo.toml"));
    for file in manifests {
        let name = file.path.trim_end_matches("/Cargo.toml");
        let Some((_, allowed)) = CRATES.iter().find(|(known, _)| *known == name) else {
            continue;
        };
        let manifest: toml::Table =
            file.text.parse().with_context(|| format!("cannot read {}", file.path))?;
        let targets = manifest.get("target").and_then(toml::Value::as_table);
        let targets =
            targets.into_iter().flat_map(|all| all.values().filter_map(toml::Value::as_table));
        for (section, table) in targets.chain([&manifest]).flatten() {
            let Some(table) = table.as_table().filter(|_| section.ends_with("dependencies")) else {
                continue;
            };
            for used in table.keys().filter(|used| used.starts_with("havre-")) {
                let for_tests = section == "dev-dependencies"
                    && (*used == format!("havre-{name}") || used == "havre-harness");
                if !for_tests && !allowed.split(' ').any(|known| *used == format!("havre-{known}"))
                {
                    findings.push(format!(
                        "{}: {name} must not use {used} (arrows: ARCHITECTURE.md)",
                        file.path
                    ));
                }
            }
        }
    }
    Ok(findings)
}

/// Returns the level of a module of core: 0 for vocabulary, 1 for parts, and 2 upwards for
/// [`ROOTS`].
fn height(module: &str) -> usize {
    match ROOTS.iter().position(|root| *root == module) {
        Some(place) => place + 2,
        None => usize::from(PARTS.contains(&module)),
    }
}

/// Finds modules of core that use a higher level, and parts that use another part.
pub(super) fn inside_core(file: &SourceFile) -> Vec<String> {
    let Some(inner) = file.path.strip_prefix("core/src/") else { return Vec::new() };
    let inner = inner.trim_end_matches(".rs");
    let module = inner.split('/').next().unwrap_or(inner);
    // `lib.rs` names every module in its map, and tests and the testkit may use any module.
    if module == "lib" || module == "testkit" || inner.contains("tests") {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for used in uses(&file.text) {
        if used == module {
            continue;
        }
        let (own, other) = (height(module), height(used));
        let sibling = own == 1 && other == 1;
        if other > own || sibling {
            let why = if sibling {
                "parts do not use each other"
            } else {
                "a module may not use a higher layer"
            };
            findings.push(format!("{}: uses crate::{used} ({why})", file.path));
        }
    }
    findings
}

/// Finds modules of the console that use a module of the same or a higher layer.
pub(super) fn inside_console(file: &SourceFile) -> Vec<String> {
    let inner = file.path.strip_prefix("console/src/").filter(|inner| !inner.contains("tests"));
    let Some(module) = inner.and_then(|inner| inner.split(['/', '.']).next()) else {
        return Vec::new();
    };
    let layer =
        |name: &str| CONSOLE_LAYERS.iter().position(|layer| layer.split(' ').any(|it| it == name));
    let Some(own) = layer(module) else {
        return vec![format!("{}: {module} is in no layer (add it to CONSOLE_LAYERS)", file.path)];
    };
    let code: Vec<&str> = file.text.lines().filter(|line| !line.trim().starts_with("//")).collect();
    let code = code.join("\n");
    let upwards =
        uses(&code).into_iter().filter(|used| *used != module && layer(used) >= Some(own));
    upwards
        .map(|used| {
            format!("{}: uses crate::{used} (a module may use only lower layers)", file.path)
        })
        .collect()
}

/// Returns the module names that follow `crate::` in a file. The file's inline tests are left out.
fn uses(text: &str) -> BTreeSet<&str> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
    let mut found = BTreeSet::new();
    for piece in code.split("crate::").skip(1) {
        match piece.strip_prefix('{') {
            Some(group) => found.extend(top_entries(group).into_iter().map(first_name)),
            None => _ = found.insert(first_name(piece)),
        }
    }
    found.remove("");
    found
}

/// Returns the top-level entries of a group such as `{a::{b, c}, d}`. `group` starts after the
/// opening brace.
fn top_entries(group: &str) -> Vec<&str> {
    let (mut depth, mut begin) = (0usize, 0);
    let mut entries = Vec::new();
    for (at, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 0 => {
                entries.push(&group[begin..at]);
                return entries;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                entries.push(&group[begin..at]);
                begin = at + 1;
            }
            _ => {}
        }
    }
    entries
}

fn first_name(path: &str) -> &str {
    let path = path.trim_start();
    let end = path.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(path.len());
    &path[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn core(path: &str, text: &str) -> Vec<String> {
        inside_core(&SourceFile { path: format!("core/src/{path}"), text: text.to_owned() })
    }

    #[test]
    fn parts_use_types_and_never_each_other_or_what_stands_above() {
        assert!(core("quorum.rs", "use crate::{ids::{NodeId, Epoch}, time::Instant};").is_empty());
        let nested = "use crate::{filter::{FilterEvent, explain::{A, B},}, time::T};";
        assert!(core("effect.rs", nested).is_empty());
        assert_eq!(core("effect.rs", "use crate::{farm::{election, buckets::B}};").len(), 1);
        assert!(core("module.rs", "use crate::{quorum::Quorum, membership::view};").is_empty());
        assert_eq!(core("quorum.rs", "use crate::membership::View;").len(), 1);
        assert_eq!(core("quorum/policy.rs", "use crate::{\n ids::X,\n node::Node,\n};").len(), 1);
        assert_eq!(core("effect.rs", "fn f(x: crate::replication::sender::S) {}").len(), 1);
        assert_eq!(core("module.rs", "use crate::node::Node;").len(), 1);
        assert!(core("quorum/tests.rs", "use crate::membership::View;").is_empty());
    }

    #[test]
    fn a_module_of_the_console_uses_only_lower_layers() {
        let count = |path: &str, text: &str| {
            inside_console(&SourceFile { path: format!("console/src/{path}"), text: text.into() })
                .len()
        };
        assert_eq!(count("access/guard.rs", "use crate::{access::hosts, page};"), 0);
        assert_eq!(count("page.rs", "use crate::{access, visit::Visit};"), 1);
        assert_eq!(count("new.rs", ""), 1);
    }

    #[test]
    fn crates_use_only_what_lies_below_them() {
        let manifest = |name: &str, used: &str| SourceFile {
            path: format!("{name}/Cargo.toml"),
            text: format!("[dependencies]\n{used}.workspace = true\n"),
        };
        let found = between_crates(&[
            manifest("sim", "havre-runtime"),
            manifest("runtime", "havre-sim"),
            manifest("core", "havre-runtime"),
        ]);
        let found = found.expect("the manifests are readable");
        assert_eq!(found.len(), 2, "{found:?}");
    }
}
