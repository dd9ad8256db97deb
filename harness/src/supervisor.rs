//! Runs each selected test in its own process, with as many tests at a time as the CPUs allow.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fs::{self, File},
    io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant, SystemTime},
};

use crate::{
    MISSING_FILE, STOPPED,
    options::HarnessOptions,
    report::{self, FinishedTest, TestStatus},
};

/// Each CPU is divided into this many slots. A test's [`TestLoad`] decides how many slots it takes.
const SLOTS_PER_CPU: usize = 10;
/// The maximum number of CPUs that are used. With more, memory and the disk become the bottleneck.
const CPUS_MAX: usize = 8;
/// If a test runs longer than this, a message says that it is still running, as in libtest.
const SLOW: Duration = Duration::from_secs(60);
/// libtest's exit code for a failed run.
const FAILURE: i32 = 101;

/// How much of the machine a test needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TestLoad {
    /// The test measures times or saturates the machine, so no other test runs at the same time.
    Exclusive,
    /// The test keeps about one CPU busy.
    Busy,
    /// Two such tests share a CPU.
    Moderate,
    /// The test mostly waits, so five such tests share a CPU.
    Waiting,
}

impl TestLoad {
    const fn slots(self, all: usize) -> usize {
        match self {
            Self::Exclusive => all,
            Self::Busy => SLOTS_PER_CPU,
            Self::Moderate => SLOTS_PER_CPU / 2,
            Self::Waiting => SLOTS_PER_CPU / 5,
        }
    }
}

/// Runs the tests and exits. Returns only if libtest must run in this process instead.
///
/// Only [`install!`](crate::install) calls this.
pub fn supervise(load_of: fn(&str) -> TestLoad) {
    // Do not supervise under cargo-nextest, which would count an ignored test as passed. A test
    // with a missing prerequisite then fails, which is safer.
    if env::var_os(MISSING_FILE).is_some() || env::var_os("NEXTEST").is_some() {
        return;
    }
    let arguments = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let Some(mut options) = HarnessOptions::parse(arguments) else { return };
    let threads = || env::var("RUST_TEST_THREADS").ok()?.parse().ok();
    options.threads = options.threads.or_else(threads);
    options.no_capture |= env::var_os("RUST_TEST_NOCAPTURE").is_some_and(|value| value != "0");
    match Supervisor::new(options).and_then(|supervisor| supervisor.run(load_of)) {
        Ok(true) => process::exit(0),
        Ok(false) => process::exit(FAILURE),
        Err(error) => {
            eprintln!("error: cannot run the tests: {error}");
            process::exit(FAILURE)
        }
    }
}

struct Supervisor {
    program: PathBuf,
    options: HarnessOptions,
    /// The directory that holds the output of each test and the list of its missing prerequisites.
    scratch: PathBuf,
    /// The tests that `#[ignore]` keeps from running.
    ignored: BTreeSet<String>,
}

impl Supervisor {
    fn new(options: HarnessOptions) -> io::Result<Self> {
        let program = env::current_exe()?;
        let mut ignored = BTreeSet::new();
        if !options.run_ignored {
            ignored.extend(list(&program, &["--ignored".to_owned()])?);
        }
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let scratch = env::temp_dir().join(format!("havre-tests-{}-{now}", process::id()));
        fs::create_dir(&scratch)?;
        Ok(Self { program, options, scratch, ignored })
    }

    /// Runs the selected tests. Returns true if none of them failed.
    fn run(self, load_of: fn(&str) -> TestLoad) -> io::Result<bool> {
        let begun = Instant::now();
        let names = list(&self.program, &self.options.selection)?;
        let filtered_out = list(&self.program, &[])?.len() - names.len();
        println!("\nrunning {} test{}", names.len(), if names.len() == 1 { "" } else { "s" });
        let load = |name: &str| match self.ignored.contains(name) {
            true => TestLoad::Waiting,
            false => load_of(name),
        };
        let queue = in_starting_order(names.into_iter().map(|name| (load(&name), name)).collect());
        let finished = self.run_all(&queue);
        Ok(report::print_summary(&finished, &self.options, filtered_out, begun.elapsed()))
    }

    fn run_all(&self, queue: &[(TestLoad, String)]) -> Vec<FinishedTest> {
        let cpus = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let all_slots = cpus.min(CPUS_MAX) * SLOTS_PER_CPU;
        let slots = |index: usize| queue[index].0.slots(all_slots);
        let tests_max = self.options.threads.map_or(usize::MAX, NonZeroUsize::get);
        let (sender, results) = mpsc::channel();
        // The start time of each running test. It becomes `None` once the test has been reported as
        // slow.
        let mut running = BTreeMap::<usize, Option<Instant>>::new();
        let mut due = (0..queue.len()).peekable();
        let mut finished = Vec::new();
        thread::scope(|scope| {
            while finished.len() < queue.len() {
                let free = all_slots - running.keys().map(|index| slots(*index)).sum::<usize>();
                let fits = |index: &usize| slots(*index) <= free && running.len() < tests_max;
                if let Some(index) = due.next_if(fits) {
                    running.insert(index, Some(Instant::now()));
                    let sender = sender.clone();
                    scope.spawn(move || sender.send((index, self.run_one(index, &queue[index].1))));
                } else if let Ok((index, test)) = results.recv_timeout(Duration::from_secs(1)) {
                    running.remove(&index);
                    report::print_line(&test, &self.options);
                    finished.push(test);
                }
                for (index, begun) in &mut running {
                    if begun.take_if(|begun| begun.elapsed() > SLOW).is_some() {
                        let (name, seconds) = (&queue[*index].1, SLOW.as_secs());
                        println!("test {name} has been running for over {seconds} seconds");
                    }
                }
            }
        });
        finished
    }

    fn run_one(&self, index: usize, name: &str) -> FinishedTest {
        let begun = Instant::now();
        let (status, output) = self
            .start_and_wait(index, name)
            .unwrap_or_else(|error| (TestStatus::Failed, format!("cannot run the test: {error}")));
        FinishedTest { name: name.to_owned(), status, output, duration: begun.elapsed() }
    }

    fn start_and_wait(&self, index: usize, name: &str) -> io::Result<(TestStatus, String)> {
        let [log, missing] =
            ["log", "missing"].map(|it| self.scratch.join(format!("{index}.{it}")));
        let is_ignored = self.ignored.contains(name);
        File::create(&missing)?;
        // Use a file instead of a pipe. If the test left a process running, that process would keep
        // a pipe open.
        let output = File::create(&log)?;
        let mut command = Command::new(&self.program);
        command.args(["--exact", name, "--color=never"]).env(MISSING_FILE, &missing);
        command.args(self.options.run_ignored.then_some("--include-ignored")).stdin(Stdio::null());
        // Cargo sets this for dynamic Rust libraries, which no test uses. Every program that a test
        // starts would search those folders first.
        command.env_remove("LD_LIBRARY_PATH");
        let is_live = self.options.no_capture && !is_ignored;
        if is_live {
            command.stdout(Stdio::piped());
        } else {
            command.stdout(output.try_clone()?).stderr(output);
        }
        // With one thread, libtest would print the test's name and its output on the same line.
        let mut child = command.args(["--nocapture", "--test-threads=2"]).spawn()?;
        let forwarder = child.stdout.take().map(report::forward);
        let exit = child.wait()?;
        if let Some(ended) = forwarder {
            let _ = ended.recv_timeout(Duration::from_secs(1));
        }
        let log = String::from_utf8_lossy(&fs::read(log)?).into_owned();
        if is_ignored && exit.success() {
            let reason = log.lines().find_map(|line| line.split_once(" ... ignored, "));
            return Ok((TestStatus::Ignored(reason.unwrap_or_default().1.to_owned()), log));
        }
        let mut output = report::without_summary(&log);
        if !matches!(exit.code(), Some(0 | FAILURE)) {
            output += &format!("\nthe test's process ended with {exit}");
        }
        Ok((status_of(exit.code(), &fs::read_to_string(missing)?), output))
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.scratch);
    }
}

/// Puts the exclusive tests first, and mixes the other classes evenly, so that busy tests use the
/// CPU time that waiting tests leave. Busy tests last longer, so the last quarter has none.
fn in_starting_order(mut tests: Vec<(TestLoad, String)>) -> Vec<(TestLoad, String)> {
    const PLACES: usize = 1 << 16;
    tests.sort();
    let mut placed = Vec::new();
    for class in tests.chunk_by(|one, other| one.0 == other.0) {
        let places = match class[0].0 {
            TestLoad::Exclusive => 0,
            TestLoad::Busy | TestLoad::Moderate => PLACES * 3 / 4,
            TestLoad::Waiting => PLACES,
        };
        let place = |(rank, test)| (rank * places / class.len(), test);
        placed.extend(class.iter().cloned().enumerate().map(place));
    }
    placed.sort();
    placed.into_iter().map(|(_, test)| test).collect()
}

/// Returns the names of the tests that these arguments select.
fn list(program: &Path, selection: &[String]) -> io::Result<Vec<String>> {
    let listed =
        Command::new(program).args(["--list", "--format=terse"]).args(selection).output()?;
    if !listed.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&listed.stderr).trim().to_owned()));
    }
    let text = String::from_utf8_lossy(&listed.stdout);
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Derives a test's status from its exit code and from what it wrote into its [`MISSING_FILE`].
fn status_of(code: Option<i32>, missing: &str) -> TestStatus {
    let mut needs: BTreeSet<&str> = missing.lines().collect();
    let stopped = needs.remove(STOPPED);
    let list = Vec::from_iter(needs).join(", ");
    match code {
        Some(0 | FAILURE) if stopped => TestStatus::Ignored(format!("needs {list}")),
        Some(0) if list.is_empty() => TestStatus::Passed,
        Some(0) => TestStatus::Ignored(format!("needs {list} for one part; the rest passed")),
        _ => TestStatus::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exclusive_tests_start_first_and_the_others_are_mixed() {
        let load = |name: &str| match &name[..1] {
            "x" => TestLoad::Exclusive,
            "b" => TestLoad::Busy,
            _ => TestLoad::Waiting,
        };
        let tests = "w1 w2 w3 w4 b1 b2 x1 x2".split(' ').map(|name| (load(name), name.to_owned()));
        let order = in_starting_order(tests.collect()).into_iter().map(|(_, name)| name);
        assert_eq!(Vec::from_iter(order).join(" "), "x1 x2 b1 w1 w2 b2 w3 w4");
    }
}
