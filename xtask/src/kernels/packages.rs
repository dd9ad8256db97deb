//! Finds, downloads and unpacks Debian's kernels.
//!
//! The package lists are downloaded from the mirror that this machine uses. They cover several
//! Debian releases, so that both old and new kernels are available. The lists are kept in a
//! separate directory, so this machine's own lists are not changed.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use super::ask;

/// The Debian releases that are searched for kernels.
const SUITES: [&str; 4] = ["bookworm", "bookworm-backports", "trixie", "trixie-backports"];
/// The release with Linux 5.10. It is searched only on request, because mirrors drop old releases.
const OLD_SUITE: &str = "bullseye";
/// The kernel flavour. It is the smallest one with all the features that the tests need.
const FLAVOUR: &str = "-cloud-amd64";

/// A kernel's version, as it appears in package names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    numbers: Vec<u32>,
    name: String,
}

impl Version {
    /// Parses a name such as `6.12.95+deb12-cloud-amd64`.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let own = name.strip_suffix(FLAVOUR)?;
        let numbers =
            own.split(|sign: char| !sign.is_ascii_digit()).filter(|part| !part.is_empty());
        let numbers = numbers.map(str::parse).collect::<Result<Vec<u32>, _>>().ok()?;
        (numbers.len() >= 3).then(|| Self { numbers, name: name.to_owned() })
    }

    /// Returns whether the kernel belongs to this series, such as `6.9`, or to a later series.
    pub(crate) fn is_since(&self, series: &str) -> bool {
        series_numbers(series).is_some_and(|series| self.numbers >= series)
    }

    fn is_of(&self, series: &str) -> bool {
        series == "newest"
            || series_numbers(series).is_some_and(|series| self.numbers.starts_with(&series))
    }

    /// Returns the upstream version. If the name does not contain it, returns Debian's own numbers.
    pub(crate) fn short(&self) -> &str {
        let end = self.name.find('+').unwrap_or(self.name.len() - FLAVOUR.len());
        &self.name[..end]
    }
}

impl fmt::Display for Version {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(&self.name)
    }
}

fn series_numbers(series: &str) -> Option<Vec<u32>> {
    series.split('.').map(|part| part.parse().ok()).collect()
}

/// An unpacked kernel.
pub(crate) struct DebianKernel {
    pub(crate) version: Version,
    /// The directory into which the kernel's packages were unpacked.
    pub(crate) tree: PathBuf,
}

/// Debian's archive.
pub(crate) struct Archive {
    place: PathBuf,
    options: Vec<String>,
}

impl Archive {
    /// Downloads the package lists that may have kernels of these series.
    pub(crate) fn open(place: &Path, series: &[&str]) -> Result<Self> {
        let format = "$(REPO_URI) $(CODENAME)";
        let filter = ["Created-By: Packages", "Origin: Debian"];
        let known =
            ask(Command::new("apt-get").args(["indextargets", "--format", format]).args(filter))?;
        let main = known.lines().find_map(|line| {
            let (mirror, release) = line.split_once(' ')?;
            (!release.contains('-')).then_some(mirror)
        });
        let mirror = main
            .context("apt knows no mirror of Debian: run this on Debian, after apt-get update")?;
        let lists = place.join("lists");
        fs::create_dir_all(lists.join("partial"))?;
        fs::create_dir_all(place.join("packages/partial"))?;
        let key = "[arch=amd64 signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]";
        let old = series.iter().any(|series| series.starts_with("5.")).then_some(OLD_SUITE);
        let suites = SUITES.into_iter().chain(old);
        let sources: String =
            suites.map(|suite| format!("deb {key} {mirror} {suite} main\n")).collect();
        let list = place.join("sources.list");
        fs::write(&list, sources)?;
        let options = [
            format!("Dir::State::Lists={}", lists.display()),
            format!("Dir::Cache={}", place.display()),
            format!("Dir::Etc::SourceList={}", list.display()),
            "Dir::Etc::SourceParts=/dev/null".to_owned(),
            // Hide the installed kernels, because these lists may not offer them.
            "Dir::State::status=/dev/null".to_owned(),
            "APT::Sandbox::User=root".to_owned(),
        ];
        let archive = Self { place: place.to_owned(), options: options.to_vec() };
        ask(archive.apt("apt-get").arg("update"))
            .context("cannot download the lists of kernels")?;
        Ok(archive)
    }

    fn apt(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.args(self.options.iter().flat_map(|option| ["-o", option]));
        command
    }

    /// Returns the newest kernel of a series. `series` is a number such as `6.12`, or the word
    /// `newest`.
    pub(crate) fn newest(&self, series: &str) -> Result<Version> {
        let wanted = format!("^linux-image-[0-9].*{FLAVOUR}$");
        let found = ask(self.apt("apt-cache").args(["search", "--names-only", &wanted]))?;
        let names = found.lines().filter_map(|line| line.split(' ').next());
        let versions = names.filter_map(|name| Version::parse(name.strip_prefix("linux-image-")?));
        let newest = versions.filter(|version| version.is_of(series)).max();
        newest.with_context(|| {
            format!(
                "Debian has no kernel {series}: give a series such as 6.12, or the word `newest`"
            )
        })
    }

    /// Downloads and unpacks a kernel, unless that has already been done.
    pub(crate) fn fetch(&self, version: &Version) -> Result<DebianKernel> {
        let tree = self.place.join(format!("linux-{version}"));
        let kernel = DebianKernel { version: version.clone(), tree: tree.clone() };
        if tree.exists() {
            return Ok(kernel);
        }
        let image = format!("linux-image-{version}");
        // Kernels from 7.2 onwards are split into several packages.
        let needed = ask(self.apt("apt-cache").args(["depends", &image]))?;
        let parts = needed.lines().filter_map(|line| line.trim().strip_prefix("Depends: "));
        let is_part =
            |name: &&str| name.starts_with("linux-binary-") || name.starts_with("linux-modules-");
        let mut names: Vec<&str> = parts.filter(is_part).collect();
        if names.is_empty() {
            names.push(&image);
        }
        let fresh = self.place.join("unpacking");
        let _ = fs::remove_dir_all(&fresh);
        fs::create_dir_all(&fresh)?;
        ask(self.apt("apt-get").arg("download").args(names).current_dir(&fresh))?;
        for entry in fs::read_dir(&fresh)?.collect::<Result<Vec<_>, _>>()? {
            ask(Command::new("dpkg-deb").arg("-x").arg(entry.path()).arg(&fresh))?;
            fs::remove_file(entry.path())?;
        }
        fs::rename(&fresh, &tree)?;
        Ok(kernel)
    }
}

impl DebianKernel {
    /// Returns the path of the kernel image.
    pub(crate) fn image(&self) -> Result<PathBuf> {
        let is_image = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("vmlinuz"))
        };
        let found = files(&self.tree)?.into_iter().find(is_image);
        found.with_context(|| format!("no kernel in {}", self.tree.display()))
    }

    /// Returns the contents of these kernel modules and of their dependencies. Each dependency
    /// comes before the module that needs it. Built-in modules are left out.
    pub(crate) fn modules(&self, names: &[&str]) -> Result<Vec<Vec<u8>>> {
        let files = files(&self.tree)?;
        let mut loaded = Vec::new();
        let mut modules = Vec::new();
        for name in names {
            add_module(name, &files, &mut loaded, &mut modules)?;
        }
        Ok(modules)
    }
}

fn add_module(
    name: &str,
    files: &[PathBuf],
    loaded: &mut Vec<String>,
    modules: &mut Vec<Vec<u8>>,
) -> Result<()> {
    let name = name.replace('-', "_");
    let is_it = |path: &&PathBuf| {
        let file = path.file_name().unwrap_or_default().to_string_lossy().replace('-', "_");
        file.split_once(".ko").is_some_and(|(module, _)| module == name)
    };
    let Some(path) = files.iter().find(is_it) else { return Ok(()) };
    if loaded.contains(&name) {
        return Ok(());
    }
    loaded.push(name);
    let module = if path.extension().is_some_and(|kind| kind == "xz") {
        let output = Command::new("busybox").args(["xz", "-dc"]).arg(path).output()?;
        output.stdout
    } else {
        fs::read(path)?
    };
    for needed in needed_modules(&module)? {
        add_module(&needed, files, loaded, modules)?;
    }
    modules.push(module);
    Ok(())
}

/// Returns a module's dependencies, from its `depends=a,b` entry.
fn needed_modules(module: &[u8]) -> Result<Vec<String>> {
    const KEY: &[u8] = b"\0depends=";
    let Some(at) = module.windows(KEY.len()).position(|part| part == KEY) else {
        bail!("the file is not a kernel module");
    };
    let names = module[at + KEY.len()..].split(|byte| *byte == 0).next().unwrap_or_default();
    let names = String::from_utf8_lossy(names);
    Ok(names.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect())
}

/// Returns every file under a directory.
fn files(top: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut open = vec![top.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                open.push(entry.path());
            } else if kind.is_file() {
                found.push(entry.path());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(name: &str) -> Version {
        Version::parse(&format!("{name}{FLAVOUR}")).expect("a version")
    }

    #[test]
    fn versions_are_ordered_by_their_numbers() {
        assert!(version("6.12.100+deb12") > version("6.12.95+deb12"));
        assert!(version("6.12.95+deb12") > version("6.1.0-57"));
        assert_eq!(Version::parse("amd64"), None);
        assert_eq!(Version::parse("6.12-cloud-amd64"), None, "the name of whatever is newest");
        let newer = version("6.12.95+deb12");
        assert!(newer.is_since("6.9") && newer.is_of("6.12") && newer.is_of("newest"));
        assert!(!newer.is_since("6.13") && !newer.is_of("6.1"));
        assert_eq!((newer.short(), version("6.1.0-57").short()), ("6.12.95", "6.1.0-57"));
    }

    #[test]
    fn a_module_names_those_that_it_needs() -> Result<()> {
        let module = b"\x7fELF\0alias=x\0depends=virtio,virtio-ring\0retpoline=Y\0";
        assert_eq!(needed_modules(module)?, ["virtio", "virtio-ring"]);
        assert!(needed_modules(b"\0depends=\0")?.is_empty());
        assert!(needed_modules(b"text").is_err());
        Ok(())
    }
}
