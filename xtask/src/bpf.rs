//! `cargo xtask bpf`: builds the packet filter's BPF program and compares it byte for byte with the
//! committed object file. Users therefore do not have to trust a binary.
//!
//! The file `BUILDINFO` next to the object records the toolchain, the command, and the digests of
//! the object and of its sources. An ordinary test (below) uses these digests to detect that a
//! source has changed but the object was not rebuilt. That test needs no BPF toolchain.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};
use ring::digest::{Context as Digest, SHA256};

use crate::cross::{self, Checked, Tools};

const OBJECT: &str = "ebpf/prebuilt/filter.bpf.o";
const BUILDINFO: &str = "ebpf/prebuilt/BUILDINFO";
const PROGRAM: &str = "ebpf/program";
const TARGET: &str = "bpfel-unknown-none";
/// These source files of the library are not part of the BPF program.
const NOT_IN_PROGRAM: [&str; 3] = ["tests.rs", "frames.rs", "memory.rs"];

/// Builds the object and compares it with the committed one.
pub(crate) fn check(root: &Path) -> Result<Checked> {
    let info = Buildinfo::read(root)?;
    let present = rustc_version(root)?;
    if info.rustc != present {
        let text =
            format!("the object was built by {}, but this machine has {present}", info.rustc);
        return Ok(Checked::Skipped(text));
    }
    let Some(built) = build(root)? else {
        return Ok(Checked::Skipped("its toolchain is not available on this machine".to_owned()));
    };
    let committed = fs::read(root.join(OBJECT)).with_context(|| format!("no {OBJECT}"))?;
    if built != committed {
        bail!(
            "{OBJECT} does not match its sources: the new build has the digest {}, but the \
             committed file has {}; review the sources, then run cargo xtask bpf --write",
            digest(&built),
            digest(&committed)
        );
    }
    Ok(Checked::Good)
}

/// Builds the object and replaces the committed one.
pub(crate) fn write(root: &Path) -> Result<()> {
    let Some(built) = build(root)? else { bail!("the toolchain is not available on this machine") };
    fs::write(root.join(OBJECT), &built).with_context(|| format!("cannot write {OBJECT}"))?;
    let info = Buildinfo {
        rustc: rustc_version(root)?,
        linker: linker_version(root)?,
        object: digest(&built),
        sources: sources_digest(root)?,
    };
    fs::write(root.join(BUILDINFO), info.text())
        .with_context(|| format!("cannot write {BUILDINFO}"))
}

/// The contents of `BUILDINFO`.
#[derive(Debug, PartialEq, Eq)]
struct Buildinfo {
    rustc: String,
    linker: String,
    object: String,
    sources: String,
}

impl Buildinfo {
    fn text(&self) -> String {
        format!(
            "# Written by `cargo xtask bpf --write`.\nrustc = \"{}\"\nlinker = \"{}\"\n\
             command = \"RUSTC_BOOTSTRAP=1 cargo build --release --locked --target {TARGET}\"\n\
             object_sha256 = \"{}\"\nsources_sha256 = \"{}\"\n",
            self.rustc, self.linker, self.object, self.sources
        )
    }

    fn read(root: &Path) -> Result<Self> {
        let text = fs::read_to_string(root.join(BUILDINFO));
        let text = text.with_context(|| {
            format!("cannot read {BUILDINFO}: create it with cargo xtask bpf --write")
        })?;
        let table: toml::Table = text.parse().with_context(|| format!("{BUILDINFO} is broken"))?;
        let field = |name: &str| {
            let value = table.get(name).and_then(toml::Value::as_str);
            value.map(str::to_owned).with_context(|| format!("{BUILDINFO} has no {name}"))
        };
        Ok(Self {
            rustc: field("rustc")?,
            linker: field("linker")?,
            object: field("object_sha256")?,
            sources: field("sources_sha256")?,
        })
    }
}

/// Builds the object. Returns `None` if the toolchain is not available.
fn build(root: &Path) -> Result<Option<Vec<u8>>> {
    let Some(tools) = Tools::install(root, TARGET)? else { return Ok(None) };
    let target_dir = tools.place().join("target");
    let status = tools
        .cargo("build")?
        .args(["--quiet", "--release"])
        .current_dir(root.join(PROGRAM))
        // The program uses inline BPF assembly, which is not stable yet.
        .env("RUSTC_BOOTSTRAP", "1")
        .env("CARGO_TARGET_DIR", &target_dir)
        .status()
        .context("cannot run cargo")?;
    if !status.success() {
        bail!("building the program ended with {status}");
    }
    let place = target_dir.join(TARGET).join("release/havre-filter");
    fs::read(&place).map(Some).with_context(|| format!("no {}", place.display()))
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        bail!("{command:?} ended with {}", output.status);
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn rustc_version(root: &Path) -> Result<String> {
    output(Command::new("rustc").arg("--version").current_dir(root))
}

fn linker_version(root: &Path) -> Result<String> {
    let version = output(Command::new(cross::place(root).join("bin/bpf-linker")).arg("--version"))?;
    // Keep only the first line, with the name and the version. The other lines depend on the
    // machine.
    Ok(version.lines().next().unwrap_or_default().to_owned())
}

fn digest(bytes: &[u8]) -> String {
    hex(ring::digest::digest(&SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Returns the digest of the names and contents of all the object's sources, sorted by name.
fn sources_digest(root: &Path) -> Result<String> {
    let mut files = Vec::new();
    collect(&root.join("ebpf/src"), &mut files)?;
    files.push(root.join(PROGRAM).join("Cargo.toml"));
    files.push(root.join(PROGRAM).join("Cargo.lock"));
    files.push(root.join("rust-toolchain.toml"));
    files.sort();
    let mut all = Digest::new(&SHA256);
    for file in files {
        let name = file.strip_prefix(root).expect("collected below the root");
        let bytes = fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        all.update(name.to_string_lossy().as_bytes());
        all.update(&[0]);
        all.update(&(bytes.len() as u64).to_be_bytes());
        all.update(&bytes);
    }
    Ok(hex(all.finish().as_ref()))
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let entry = entry?;
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() {
            collect(&path, files)?;
        } else if !NOT_IN_PROGRAM.iter().any(|apart| name == *apart) {
            files.push(path);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_object_is_the_one_that_buildinfo_names() {
        let info = Buildinfo::read(&crate::root()).expect("BUILDINFO is readable");
        let object = fs::read(crate::root().join(OBJECT)).expect("the object is committed");
        assert_eq!(digest(&object), info.object, "cargo xtask bpf --write");
    }

    #[test]
    fn the_committed_object_has_no_name_that_depends_on_the_directory_of_its_build() {
        let object = fs::read(crate::root().join(OBJECT)).expect("the object is committed");
        let is_mangled = |it: &[u8]| matches!(it, b"\0_RN" | b"\0_ZN");
        assert!(!object.windows(4).any(is_mangled), "inline the function that has a mangled name");
    }

    #[test]
    fn the_committed_object_was_built_from_the_present_sources() {
        let info = Buildinfo::read(&crate::root()).expect("BUILDINFO is readable");
        let sources = sources_digest(&crate::root()).expect("the sources are readable");
        assert_eq!(sources, info.sources, "the sources have changed: run cargo xtask bpf --write");
    }

    #[test]
    fn the_programs_lock_file_names_the_version_that_the_library_has() {
        let read = |name: &str| -> toml::Table {
            let text = fs::read_to_string(crate::root().join(name)).expect("it is there");
            text.parse().expect("it is TOML")
        };
        let (library, lock) = (read("ebpf/Cargo.toml"), read("ebpf/program/Cargo.lock"));
        let packages = lock["package"].as_array().expect("packages");
        let named = packages.iter().find(|package| package["name"] == library["package"]["name"]);
        assert_eq!(named.expect("it is named")["version"], library["package"]["version"]);
    }

    #[test]
    fn buildinfo_reads_back_as_it_was_written() {
        let word = |text: &str| text.to_owned();
        let info = Buildinfo {
            rustc: word("rustc 1.0.0 (a b)"),
            linker: word("bpf-linker 0"),
            object: word("00"),
            sources: word("11"),
        };
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir_all(dir.path().join("ebpf/prebuilt")).expect("a directory");
        fs::write(dir.path().join(BUILDINFO), info.text()).expect("a file");
        assert_eq!(Buildinfo::read(dir.path()).expect("readable"), info);
    }
}
