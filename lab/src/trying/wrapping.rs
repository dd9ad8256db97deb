//! Scripts of the laboratory that take the place of a module's own, and call them.

use havre_runtime::packages::archive::{Package, PackedFile};

use crate::machines::servers::SHARED;

pub(super) const START_SCRIPT: &str = "bin/start_prim";
/// In the shared folder, followed by a node's name: the start script fails on that node.
pub(super) const START_MUST_FAIL: &str = ".start-must-fail-";
/// In the shared folder: it has done so.
pub(super) const START_HAS_FAILED: &str = ".start-has-failed";

/// Replaces a script with these lines, in which `$own` is the module's script if there is one. That
/// keeps its name and its neighbours, in the folder `own-bin`.
pub(super) fn wrap(package: &mut Package, path: &str, lines: &str) {
    let is_copied = package.files.keys().any(|path| path.starts_with("own-bin/"));
    if !is_copied {
        let scripts = package.files.iter().filter(|(path, _)| path.starts_with("bin/"));
        let copies: Vec<_> = scripts.map(|(path, f)| (format!("own-{path}"), f.clone())).collect();
        package.files.extend(copies);
    }
    let script = format!("#!/bin/sh\nown=${{0%/*}}/../own-{path}\n{lines}");
    package.files.insert(path.to_owned(), PackedFile { bytes: script.into(), executable: true });
}

/// Lets the start fail on request. The application runs for a moment first, so that clients can
/// write to it: those writes must come back to the other node too.
pub(super) fn let_start_fail(package: &mut Package) {
    let lines = format!(
        r#"[ -e "{SHARED}/{START_MUST_FAIL}$(uname -n)" ] || exec "$own" "$@"
"$own" "$@"
sleep 1
echo "the laboratory makes this start fail" | tee {SHARED}/{START_HAS_FAILED}
exit 1
"#
    );
    if package.files.contains_key(START_SCRIPT) {
        wrap(package, START_SCRIPT, &lines);
    }
}
