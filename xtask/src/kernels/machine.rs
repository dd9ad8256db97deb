//! The virtual machine: a disk with the test programs, and a start that runs them.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use super::{KernelTestResult, LIBRARY, Test, ask, packages::DebianKernel};

/// Modules that the tests need, unless they are built into the kernel.
const MODULES: [&str; 5] = ["virtio_pci", "virtio_blk", "ext4", "fuse", "loop"];
/// Room for what the tests write, besides the programs.
const DISK_BYTES: u64 = 3 << 30;
/// Time after which a machine is taken to hang.
const MACHINE_SECONDS: u32 = 3600;
/// Begins the line that tells how a test ended.
const RESULT: &str = "RESULT";

/// A disk that every kernel can start from.
pub(crate) struct VirtualMachine {
    place: PathBuf,
    disk: PathBuf,
}

impl VirtualMachine {
    /// Builds the programs of `tests` and puts them on a disk.
    pub(crate) fn make(root: &Path, place: &Path, tests: &[Test]) -> Result<Self> {
        let tree = place.join("disk");
        let _ = fs::remove_dir_all(&tree);
        // The tests make their files in cargo's directory for temporary ones, `target/tmp`.
        let temporary = root.join("target/tmp");
        let temporary =
            temporary.strip_prefix("/").context("the workspace has no absolute path")?;
        for directory in ["bin", "dev", "proc", "sys", "tmp", "run"].map(Path::new) {
            fs::create_dir_all(tree.join(directory))?;
        }
        fs::create_dir_all(tree.join(temporary))?;
        for (name, program) in build(root, tests)? {
            let copy = tree.join("bin").join(name);
            ask(Command::new("strip").arg("-o").arg(&copy).arg(&program))?;
            for library in libraries(&program)? {
                let to = tree.join(library.strip_prefix("/").unwrap_or(&library));
                fs::create_dir_all(to.parent().context("a library lies in a directory")?)?;
                fs::copy(&library, to)?;
            }
        }
        let disk = place.join("disk.ext4");
        let _ = fs::remove_file(&disk);
        fs::File::create(&disk)?.set_len(DISK_BYTES)?;
        ask(Command::new("mke2fs").args(["-q", "-F", "-t", "ext4", "-d"]).arg(&tree).arg(&disk))?;
        Ok(Self { place: place.to_owned(), disk })
    }

    /// Starts a kernel and has it run the tests for which `asked` holds.
    pub(crate) fn run(
        &self,
        kernel: &DebianKernel,
        tests: &[Test],
        asked: impl Fn(&Test) -> bool,
    ) -> Result<Vec<KernelTestResult>> {
        let start = self.start(kernel, tests, &asked)?;
        let output = Command::new("timeout")
            .args(["-k", "10", &MACHINE_SECONDS.to_string(), "qemu-system-x86_64"])
            .args(["-accel", "tcg", "-cpu", "max", "-smp", "1", "-m", "2048"])
            // Its clock counts executed instructions, so that a slow host causes no time-out.
            .args(["-icount", "shift=2"])
            .args(["-display", "none", "-monitor", "none", "-serial", "stdio", "-nic", "none"])
            .args(["-no-reboot", "-append", "console=ttyS0 quiet panic=-1", "-kernel"])
            .arg(kernel.image()?)
            .arg("-initrd")
            .arg(&start)
            .arg("-drive")
            // All kernels start from the same disk: what one writes is dropped at its end.
            .arg(format!("file={},format=raw,if=virtio,snapshot=on", self.disk.display()))
            .stdin(std::process::Stdio::null())
            .output()
            .context("cannot run qemu-system-x86_64")?;
        let said = String::from_utf8_lossy(&output.stdout).replace('\r', "");
        fs::write(self.place.join(format!("linux-{}.log", kernel.version)), &said)?;
        if !output.status.success() {
            eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        }
        let ended: Vec<KernelTestResult> = tests
            .iter()
            .enumerate()
            .map(
                |(number, test)| {
                    if asked(test) { ended(&said, number) } else { KernelTestResult::TooOld }
                },
            )
            .collect();
        if ended
            .iter()
            .any(|ended| matches!(ended, KernelTestResult::Failed | KernelTestResult::Missing))
        {
            println!("{said}");
        }
        Ok(ended)
    }

    /// Makes the initial file system of a kernel, which loads the modules and runs the tests.
    fn start(
        &self,
        kernel: &DebianKernel,
        tests: &[Test],
        asked: &impl Fn(&Test) -> bool,
    ) -> Result<PathBuf> {
        let tree = self.place.join("start");
        let _ = fs::remove_dir_all(&tree);
        for directory in ["bin", "dev", "proc", "sys", "disk", "modules"] {
            fs::create_dir_all(tree.join(directory))?;
        }
        let busybox = ask(Command::new("sh").args(["-c", "command -v busybox"]))?;
        fs::copy(busybox.trim(), tree.join("bin/busybox"))?;
        for (number, module) in kernel.modules(&MODULES)?.iter().enumerate() {
            fs::write(tree.join(format!("modules/{number:03}.ko")), module)?;
        }
        let init = tree.join("init");
        fs::write(&init, script(tests, asked))?;
        fs::set_permissions(&init, fs::Permissions::from_mode(0o755))?;
        let image = self.place.join("start.cpio");
        let pack = "find . | busybox cpio -o -H newc >\"$0\"";
        ask(Command::new("sh").args(["-c", pack]).arg(&image).current_dir(&tree))?;
        Ok(image)
    }
}

/// What the machine does from its start to its end.
fn script(tests: &[Test], asked: &impl Fn(&Test) -> bool) -> String {
    let mut text = include_str!("start.sh").to_owned();
    for (number, test) in tests.iter().enumerate().filter(|(_, test)| asked(test)) {
        text += &format!("ask {number} {} {}\n", test.program, test.name);
    }
    text + "poweroff -f\n"
}

fn ended(said: &str, number: usize) -> KernelTestResult {
    let line = format!("{RESULT} {number} ");
    match said.lines().find_map(|said| said.split_once(&line)) {
        Some((_, "ok")) => KernelTestResult::Passed,
        Some(_) => KernelTestResult::Failed,
        None => KernelTestResult::Missing,
    }
}

/// Builds the test programs; gives each with its name.
fn build(root: &Path, tests: &[Test]) -> Result<Vec<(String, PathBuf)>> {
    let mut names: Vec<&str> = tests.iter().map(|test| test.program).collect();
    names.sort_unstable();
    names.dedup();
    let mut command = crate::cargo_command(root);
    command.args(["test", "--no-run", "--package", "havre-linux", "--package", "havre-cli"]);
    for name in &names {
        match *name {
            LIBRARY => command.arg("--lib"),
            name => command.args(["--test", name]),
        };
    }
    let output = command.output().context("cannot run cargo")?;
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        bail!("the tests do not build:\n{said}");
    }
    let made = said.lines().filter_map(|line| line.trim().strip_prefix("Executable "));
    let made: Vec<&str> = made.collect();
    let find = |name: &&str| {
        let source = if *name == LIBRARY { "havre_linux" } else { name };
        let line = made.iter().find(|line| line.contains(&format!("/deps/{source}-")));
        let path = line.and_then(|line| line.rsplit_once('(')?.1.strip_suffix(')'));
        let path =
            path.with_context(|| format!("cargo has not said where {source} is:\n{said}"))?;
        Ok(((*name).to_owned(), root.join(path)))
    };
    names.iter().map(find).collect()
}

/// The libraries that a program needs, and the loader that loads them.
fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let said = ask(Command::new("ldd").arg(program))?;
    let paths = said.split_whitespace().filter(|word| word.starts_with('/'));
    Ok(paths.map(PathBuf::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_read_although_the_kernel_speaks_on_the_same_line() {
        let said = "[ 5.1] hello RESULT 1 ok\nRESULT 11 failed\n";
        assert_eq!(ended(said, 1), KernelTestResult::Passed);
        assert_eq!(ended(said, 11), KernelTestResult::Failed);
        assert_eq!(ended(said, 2), KernelTestResult::Missing);
    }

    #[test]
    fn only_what_is_asked_for_is_run() {
        let tests = super::super::TESTS;
        let text = script(&tests, &|test| test.since == "6.1");
        let asked = text.lines().filter(|line| line.starts_with("ask "));
        assert_eq!(asked.count(), tests.iter().filter(|test| test.since == "6.1").count());
    }
}
