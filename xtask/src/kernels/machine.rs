//! The virtual machine for `cargo xtask kernels`: a disk with the test programs, and an initramfs
//! that runs them.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

use super::{KernelTestResult, LIBRARY, Test, ask, packages::DebianKernel};

/// The kernel modules that the tests need, unless they are built into the kernel.
const MODULES: [&str; 6] = ["virtio_pci", "virtio_blk", "ext4", "fuse", "loop", "tcp_diag"];
/// The size of the disk, which holds the programs and the files that the tests write.
const DISK_BYTES: u64 = 3 << 30;
/// If a virtual machine runs longer than this, it is assumed to hang.
const MACHINE_SECONDS: u32 = 3600;
/// The prefix of the line that reports a test's result.
const RESULT: &str = "RESULT";

/// A disk with the test programs. The same disk is used for every kernel.
pub(crate) struct VirtualMachine {
    place: PathBuf,
    disk: PathBuf,
}

impl VirtualMachine {
    /// Puts programs on a disk. Each program is given with its name in the virtual machine.
    pub(crate) fn make(root: &Path, place: &Path, programs: &[(String, PathBuf)]) -> Result<Self> {
        let tree = place.join("disk");
        let _ = fs::remove_dir_all(&tree);
        // The tests create their files in cargo's temporary directory, `target/tmp`.
        let temporary = root.join("target/tmp");
        let temporary =
            temporary.strip_prefix("/").context("the workspace has no absolute path")?;
        for directory in ["bin", "dev", "proc", "sys", "tmp", "run"].map(Path::new) {
            fs::create_dir_all(tree.join(directory))?;
        }
        fs::create_dir_all(tree.join(temporary))?;
        for (name, program) in programs {
            let copy = tree.join("bin").join(name);
            ask(Command::new("strip").arg("-o").arg(&copy).arg(program))?;
            for library in libraries(program)? {
                let to = tree.join(library.strip_prefix("/").unwrap_or(&library));
                fs::create_dir_all(to.parent().context("the library's path has no directory")?)?;
                fs::copy(&library, to)?;
            }
        }
        let disk = place.join("disk.ext4");
        let _ = fs::remove_file(&disk);
        fs::File::create(&disk)?.set_len(DISK_BYTES)?;
        ask(Command::new("mke2fs").args(["-q", "-F", "-t", "ext4", "-d"]).arg(&tree).arg(&disk))?;
        Ok(Self { place: place.to_owned(), disk })
    }

    /// Boots a kernel and runs the tests for which `asked` returns true.
    pub(crate) fn run(
        &self,
        kernel: &DebianKernel,
        tests: &[Test],
        asked: impl Fn(&Test) -> bool,
    ) -> Result<Vec<KernelTestResult>> {
        let printed = self.boot(kernel, &script(tests, &asked))?;
        let ended: Vec<KernelTestResult> = tests
            .iter()
            .enumerate()
            .map(
                |(number, test)| {
                    if asked(test) { ended(&printed, number) } else { KernelTestResult::TooOld }
                },
            )
            .collect();
        if ended
            .iter()
            .any(|ended| matches!(ended, KernelTestResult::Failed | KernelTestResult::Missing))
        {
            println!("{printed}");
        }
        Ok(ended)
    }

    /// Boots a kernel, and returns the report of `havre selftest`.
    pub(crate) fn selftest(&self, kernel: &DebianKernel) -> Result<String> {
        let printed = self.boot(kernel, "selftest\n")?;
        let report = printed.split("SELFTEST\n").nth(1).map(str::to_owned);
        report.with_context(|| format!("the self-test did not start:\n{printed}"))
    }

    /// Boots a kernel, runs shell commands, and returns everything that the machine printed.
    fn boot(&self, kernel: &DebianKernel, commands: &str) -> Result<String> {
        let start = self.start(kernel, commands)?;
        let output = Command::new("timeout")
            .args(["-k", "10", &MACHINE_SECONDS.to_string(), "qemu-system-x86_64"])
            .args(["-accel", "tcg", "-cpu", "max", "-smp", "1", "-m", "2048"])
            // Derive the guest's clock from executed instructions, so that a slow host causes no
            // timeouts.
            .args(["-icount", "shift=2"])
            .args(["-display", "none", "-monitor", "none", "-serial", "stdio", "-nic", "none"])
            .args(["-no-reboot", "-append", "console=ttyS0 quiet panic=-1", "-kernel"])
            .arg(kernel.image()?)
            .arg("-initrd")
            .arg(&start)
            .arg("-drive")
            // All kernels use the same disk, so discard the writes of each virtual machine when it
            // exits.
            .arg(format!("file={},format=raw,if=virtio,snapshot=on", self.disk.display()))
            .stdin(std::process::Stdio::null())
            .output()
            .context("cannot run qemu-system-x86_64")?;
        let printed = String::from_utf8_lossy(&output.stdout).replace('\r', "");
        fs::write(self.place.join(format!("linux-{}.log", kernel.version)), &printed)?;
        if !output.status.success() {
            eprintln!("{}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(printed)
    }

    /// Builds the initramfs for a kernel. It loads the kernel modules and runs `commands`.
    fn start(&self, kernel: &DebianKernel, commands: &str) -> Result<PathBuf> {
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
        fs::write(&init, format!("{}{commands}poweroff -f\n", include_str!("start.sh")))?;
        fs::set_permissions(&init, fs::Permissions::from_mode(0o755))?;
        let image = self.place.join("start.cpio");
        let pack = "find . | busybox cpio -o -H newc >\"$0\"";
        ask(Command::new("sh").args(["-c", pack]).arg(&image).current_dir(&tree))?;
        Ok(image)
    }
}

/// Returns the commands that run the tests.
fn script(tests: &[Test], asked: &impl Fn(&Test) -> bool) -> String {
    let mut text = String::new();
    for (number, test) in tests.iter().enumerate().filter(|(_, test)| asked(test)) {
        text += &format!("ask {number} {} {}\n", test.program, test.name);
    }
    text
}

fn ended(printed: &str, number: usize) -> KernelTestResult {
    let line = format!("{RESULT} {number} ");
    match printed.lines().find_map(|printed| printed.split_once(&line)) {
        Some((_, "ok")) => KernelTestResult::Passed,
        Some(_) => KernelTestResult::Failed,
        None => KernelTestResult::Missing,
    }
}

/// Builds the test programs, and returns the name and the path of each.
pub(super) fn build(root: &Path, tests: &[Test]) -> Result<Vec<(String, PathBuf)>> {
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
    let printed = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        bail!("the tests do not build:\n{printed}");
    }
    let made = printed.lines().filter_map(|line| line.trim().strip_prefix("Executable "));
    let made: Vec<&str> = made.collect();
    let find = |name: &&str| {
        let source = if *name == LIBRARY { "havre_linux" } else { name };
        let line = made.iter().find(|line| line.contains(&format!("/out/{source}-")));
        let path = line.and_then(|line| line.rsplit_once('(')?.1.strip_suffix(')'));
        let path =
            path.with_context(|| format!("cargo did not print the path of {source}:\n{printed}"))?;
        Ok(((*name).to_owned(), root.join(path)))
    };
    names.iter().map(find).collect()
}

/// Returns the shared libraries that a program needs, including the dynamic loader.
fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let printed = ask(Command::new("ldd").arg(program))?;
    let paths = printed.split_whitespace().filter(|word| word.starts_with('/'));
    Ok(paths.map(PathBuf::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_read_even_after_a_kernel_message_on_the_same_line() {
        let printed = "[ 5.1] hello RESULT 1 ok\nRESULT 11 failed\n";
        assert_eq!(ended(printed, 1), KernelTestResult::Passed);
        assert_eq!(ended(printed, 11), KernelTestResult::Failed);
        assert_eq!(ended(printed, 2), KernelTestResult::Missing);
    }

    #[test]
    fn only_what_is_asked_for_is_run() {
        let tests = super::super::TESTS;
        let text = script(&tests, &|test| test.since == "6.1");
        let asked = text.lines().filter(|line| line.starts_with("ask "));
        assert_eq!(asked.count(), tests.iter().filter(|test| test.since == "6.1").count());
    }
}
