//! `cargo xtask tidy`: checks the rules of the style guide that rustfmt and clippy do not check.
//!
//! Each check returns its findings as lines of the form `file:line: problem (remedy)`. Only files
//! that git tracks or would add are checked, so build output and ignored files do not count.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

mod arrows;
mod budgets;
mod links;
mod manifests;
mod names;
mod prerequisites;
mod sources;
mod words;

/// A file of the project, read as text.
pub(crate) struct SourceFile {
    /// The path relative to the workspace's directory, with `/` as separator.
    pub(crate) path: String,
    /// The file's text. Bytes that are not valid UTF-8 are replaced.
    pub(crate) text: String,
}

/// Runs all checks.
pub(crate) fn run(root: &Path) -> Result<()> {
    let files = files(root)?;
    let mut findings = Vec::new();
    for file in &files {
        findings.extend(sources::size(file));
        findings.extend(sources::header(file));
        findings.extend(sources::machine_paths(file, root));
        findings.extend(sources::string_errors(file));
        findings.extend(words::retired(file));
        findings.extend(arrows::inside_core(file));
        findings.extend(arrows::inside_console(file));
        findings.extend(prerequisites::silent_skips(file));
    }
    findings.extend(arrows::between_crates(&files)?);
    findings.extend(manifests::dependencies_explained(&files)?);
    findings.extend(manifests::core_bans(&files));
    findings.extend(manifests::unlisted_pages(&files));
    findings.extend(budgets::exceeded(&files));
    findings.extend(links::broken(&files));
    findings.extend(names::types(&files));
    findings.extend(names::map(&files));
    if findings.is_empty() {
        return Ok(());
    }
    bail!("{}\ntidy: {} findings", findings.join("\n"), findings.len())
}

/// Returns every file that git tracks or would add.
pub(crate) fn files(root: &Path) -> Result<Vec<SourceFile>> {
    let listed = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root)
        .output()
        .context("cannot run git ls-files")?;
    if !listed.status.success() {
        bail!("git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    }
    let names = String::from_utf8(listed.stdout).context("a file name is not UTF-8")?;
    let mut found = Vec::new();
    for path in names.split('\0').filter(|name| !name.is_empty()) {
        let place: PathBuf = root.join(path);
        // Skip files that were deleted in the work tree, and links that do not lead to a file.
        if !place.is_file() {
            continue;
        }
        let bytes = fs::read(&place).with_context(|| format!("cannot read {path}"))?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        found.push(SourceFile { path: path.to_owned(), text });
    }
    Ok(found)
}

pub(crate) fn text_of<'a>(files: &'a [SourceFile], path: &str) -> Option<&'a str> {
    files.iter().find(|f| f.path == path).map(|f| f.text.as_str())
}
