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

use havre_runtime::{system::process_status::ProcessStatus, terminal};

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
        let begun = Instant::now();
        let mut progress = ResticProgress::default();
        while progress.silence(begun.elapsed()) < self.stall_limit {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(status));
            }
            let counters = std::fs::read_to_string(format!("/proc/{}/io", child.id()));
            let read = counters.ok().and_then(|it| it.split_whitespace().nth(1)?.parse().ok());
            if let Some(read) = read.filter(|read| progress.note_read(begun.elapsed(), *read)) {
                (self.progress)(format!("restic has read {}.", terminal::bytes(read)));
            }
            if let Some(process) = ProcessStatus::read(child.id()) {
                progress.note_computed(begun.elapsed(), process.cpu_ticks);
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

/// What restic had done when it last made progress. Times count from restic's start.
#[derive(Default)]
struct ResticProgress {
    bytes: u64,
    read_at: Duration,
    ticks: u64,
    computed_at: Duration,
}

impl ResticProgress {
    /// Returns whether having read `bytes` in all is progress.
    fn note_read(&mut self, now: Duration, bytes: u64) -> bool {
        let is_progress = bytes >= self.bytes + PROGRESS_BYTES;
        if is_progress {
            (self.bytes, self.read_at) = (bytes, now);
        }
        is_progress
    }

    fn note_computed(&mut self, now: Duration, ticks: u64) {
        if ticks >= self.ticks + PROGRESS_TICKS && now < self.read_at + COMPUTING_LIMIT {
            (self.ticks, self.computed_at) = (ticks, now);
        }
    }

    fn silence(&self, now: Duration) -> Duration {
        now.saturating_sub(self.read_at.max(self.computed_at))
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computing_is_progress_only_for_a_limited_time() {
        let (mut progress, second) = (ResticProgress::default(), Duration::from_secs(1));
        progress.note_computed(second * 10, PROGRESS_TICKS);
        progress.note_computed(second * 20, PROGRESS_TICKS + 1);
        assert_eq!(progress.silence(second * 20), second * 10);
        progress.note_computed(COMPUTING_LIMIT, PROGRESS_TICKS * 2);
        assert_eq!(progress.silence(COMPUTING_LIMIT), COMPUTING_LIMIT - second * 10);
        assert!(progress.note_read(COMPUTING_LIMIT, PROGRESS_BYTES));
        assert_eq!(progress.silence(COMPUTING_LIMIT), Duration::ZERO);
    }
}
