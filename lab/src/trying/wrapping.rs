//! Wrapper scripts that replace a module's scripts in the laboratory and call the originals.

use havre_runtime::packages::archive::{Package, PackedFile};

use crate::machines::servers::SHARED;

pub(super) const START_SCRIPT: &str = "bin/start_prim";
/// The prefix of a marker file's name in the shared folder. The name ends with a node's name. If
/// the file exists, the start script fails on that node.
pub(super) const START_MUST_FAIL: &str = ".start-must-fail-";
/// A marker file in the shared folder, which the start script creates when it fails on request.
pub(super) const START_HAS_FAILED: &str = ".start-has-failed";

/// Replaces a script with `lines`. Within `lines`, `$own` is the path of the original script, if
/// the module has one. All original scripts are copied to the folder `own-bin`, so that each keeps
/// its name and still finds the other scripts next to it.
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

/// Wraps the start script so that it fails on request. The application first runs for a moment, so
/// that clients can write to it. Those writes must survive the failback to the other node.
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
