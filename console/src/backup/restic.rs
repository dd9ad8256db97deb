//! Runs the program restic, version 0.14 or later.
//!
//! The password, and the location, which may contain a password, reach restic through files in
//! memory. They appear in neither its arguments nor its environment.

use std::{
    ffi::OsStr,
    fs::File,
    io::{self, BufRead as _, BufReader, ErrorKind, Read},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};

use havre_runtime::terminal;

use super::BackupRepository;

const POLL: Duration = Duration::from_millis(20);
/// restic makes progress if it reads at least this much. It reads less to renew its lock.
const PROGRESS_BYTES: u64 = 256 << 10;
/// restic also makes progress if it uses this many clock ticks of CPU time, because deriving the
/// key takes long on a busy machine. That extends the wait by at most [`COMPUTING_LIMIT`].
const PROGRESS_TICKS: u64 = 20;
const COMPUTING_LIMIT: Duration = Duration::from_secs(45);
/// A message quotes this many of restic's first and last lines, and this much of each.
const QUOTED_LINES: usize = 2;
const QUOTED_CHARACTERS: usize = 300;

pub struct Restic<'a> {
    pub repository: &'a BackupRepository,
    /// The folder for restic's cache of the repository's index, or `None` for no cache.
    pub cache: Option<PathBuf>,
    /// restic is ended if it makes no progress for this long.
    pub stall_limit: Duration,
    /// Is told how much restic has read, and what it complains about while it retries.
    pub progress: &'a (dyn Fn(String) + Sync),
}

impl<'a> Restic<'a> {
    pub fn new(repository: &'a BackupRepository, state_dir: &Path, stall_limit: Duration) -> Self {
        Self { repository, cache: cache_in(state_dir), stall_limit, progress: &|_| {} }
    }

    /// Runs restic and returns its output.
    pub fn run(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        self.run_in(Path::new("/"), &Vec::from_iter(arguments.iter().map(OsStr::new)))
    }

    pub fn run_in(&self, directory: &Path, arguments: &[&OsStr]) -> Result<Vec<u8>> {
        let mut output = Vec::new();
        self.stream(directory, arguments, &mut |it| Ok(it.read_to_end(&mut output).map(drop)?))?;
        Ok(output)
    }

    /// Runs restic, and lets `read` take its output. Any exit code but 0 is an error. That includes
    /// the code 3, with which restic reports a snapshot that lacks some files.
    pub fn stream(
        &self,
        directory: &Path,
        arguments: &[&OsStr],
        read: &mut (dyn FnMut(&mut dyn Read) -> Result<()> + Send),
    ) -> Result<()> {
        let BackupRepository { name, location, password, environment, .. } = self.repository;
        let secrets = [in_memory(location)?, in_memory(password)?];
        let mut command = Command::new("restic");
        let inherited = std::env::vars_os().map(|(variable, _)| variable);
        for variable in inherited.filter(|it| it.as_encoded_bytes().starts_with(b"RESTIC_")) {
            command.env_remove(variable);
        }
        command.envs(environment).env("TZ", "UTC").current_dir(directory);
        command.arg("--repository-file").arg(&secrets[0].1);
        command.arg("--password-file").arg(&secrets[1].1);
        match &self.cache {
            Some(cache) => command.arg("--cache-dir").arg(cache),
            None => command.arg("--no-cache"),
        };
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| match error.kind() {
            ErrorKind::NotFound => anyhow!("restic is not installed: install it on every node"),
            _ => anyhow!("cannot start restic: {error}"),
        })?;
        let (mut output, errors) = child.stdout.take().zip(child.stderr.take()).context("pipes")?;
        let (status, taken, quoted) = std::thread::scope(|scope| {
            let taken = scope.spawn(move || {
                let taken = read(&mut output);
                io::copy(&mut output, &mut io::sink()).map_err(Into::into).and(taken)
            });
            let quoted = scope.spawn(|| self.quote(errors));
            (self.wait(&mut child), taken.join(), quoted.join().unwrap_or_default())
        });
        match status? {
            Some(status) if status.success() => {
                taken.map_err(|_| anyhow!("a reader has failed"))?
            }
            Some(status) => bail!("restic failed on repository {name} ({status}): {quoted}"),
            None => bail!(
                "repository {name} has not responded for {} s: check its server and the network. \
                 {quoted}",
                self.stall_limit.as_secs()
            ),
        }
    }

    /// Returns `None` if restic was ended because it made no progress.
    fn wait(&self, child: &mut Child) -> io::Result<Option<ExitStatus>> {
        let (mut counted, mut moved_at) = (0, Instant::now());
        let (mut ticks, mut computed_at) = (0, moved_at);
        while moved_at.max(computed_at).elapsed() < self.stall_limit {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(status));
            }
            let counters = std::fs::read_to_string(format!("/proc/{}/io", child.id()));
            let read = counters.ok().and_then(|it| it.split_whitespace().nth(1)?.parse().ok());
            if let Some(read) = read.filter(|read| *read >= counted + PROGRESS_BYTES) {
                (counted, moved_at) = (read, Instant::now());
                (self.progress)(format!("restic has read {}.", terminal::bytes(read)));
            }
            let used = cpu_ticks(child).filter(|used| *used >= ticks + PROGRESS_TICKS);
            if let Some(used) = used.filter(|_| moved_at.elapsed() < COMPUTING_LIMIT) {
                (ticks, computed_at) = (used, Instant::now());
            }
            std::thread::sleep(POLL);
        }
        child.kill()?;
        child.wait().map(|_| None)
    }

    fn quote(&self, errors: impl Read) -> String {
        let mut quoted = Vec::new();
        for line in BufReader::new(errors).split(b'\n').map_while(io::Result::ok) {
            let line = self.repository.without_secrets(String::from_utf8_lossy(&line).trim());
            if !line.is_empty() {
                if quoted.len() == 2 * QUOTED_LINES {
                    quoted.remove(QUOTED_LINES);
                }
                let line = String::from_iter(line.chars().take(QUOTED_CHARACTERS));
                (self.progress)(format!("restic says: {line}"));
                quoted.push(line);
            }
        }
        quoted.join(" / ")
    }
}

/// Returns the CPU time of a process: the fields `utime` and `stime` of proc_pid_stat(5).
fn cpu_ticks(child: &Child) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", child.id())).ok()?;
    let fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.skip(11).take(2).map(|it| it.parse::<u64>().ok()).sum()
}

/// Returns a file in memory, and a path by which a child process can open it.
#[cfg(target_os = "linux")]
fn in_memory(text: &str) -> Result<(File, PathBuf)> {
    use std::{io::Write as _, os::fd::AsRawFd as _};
    let mut file = File::from(rustix::fs::memfd_create("havre", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    let path = Path::new("/proc/self").canonicalize()?.join(format!("fd/{}", file.as_raw_fd()));
    Ok((file, path))
}

#[cfg(not(target_os = "linux"))]
fn in_memory(_: &str) -> Result<(File, PathBuf)> {
    bail!("restore points exist only on Linux")
}

/// Returns the folder for the cache. There is none if the cache could fill the state disk.
#[cfg(target_os = "linux")]
fn cache_in(state_dir: &Path) -> Option<PathBuf> {
    const FREE_BYTES_MIN: u64 = 4 << 30;
    let free = havre_runtime::volume::room::usable_bytes(&rustix::fs::statvfs(state_dir).ok()?)?;
    std::path::absolute(state_dir.join("restic-cache")).ok().filter(|_| free > FREE_BYTES_MIN)
}

#[cfg(not(target_os = "linux"))]
const fn cache_in(_: &Path) -> Option<PathBuf> {
    None
}

/// Returns the pattern for `--include` or `--exclude` that matches exactly this path.
pub fn pattern_of(path: &Path) -> String {
    let mut pattern = String::new();
    for character in path.to_string_lossy().chars() {
        pattern.extend("\\*?[".contains(character).then_some('\\'));
        pattern.push(character);
    }
    pattern
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_computes_has_not_stalled() -> Result<()> {
        let repository = BackupRepository {
            name: "office".into(),
            location: "/nowhere".into(),
            password: String::new(),
            environment: Default::default(),
            append_only: false,
        };
        let restic = Restic::new(&repository, Path::new("/"), Duration::from_secs(5));
        let is_waited_for = |line| -> Result<bool> {
            Ok(restic.wait(&mut Command::new("bash").args(["-c", line]).spawn()?)?.is_some())
        };
        assert!(is_waited_for("while ((SECONDS < 7)); do :; done")?);
        assert!(!is_waited_for("exec sleep 60")?);
        Ok(())
    }
}
