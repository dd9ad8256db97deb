//! Reads what the kernel reports about this machine and its processes. Source: proc(5).

use std::{fs, time::Duration};

use anyhow::{Context, Result};
use havre_runtime::system::process_status::ProcessStatus;

/// The unit of the CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

fn cpu_count() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Returns one line with the kernel, CPUs, memory and load of this machine.
pub(super) fn description() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name)).map(str::to_owned);
        line.and_then(|l| l.split_once(':').map(|(_, v)| v.trim().to_owned())).unwrap_or_default()
    };
    format!(
        "Linux {}, {} CPUs {}, memory {}, load {}",
        read("/proc/sys/kernel/osrelease").trim(),
        cpu_count(),
        field(&read("/proc/cpuinfo"), "model name"),
        field(&read("/proc/meminfo"), "MemTotal"),
        read("/proc/loadavg").trim()
    )
}

/// Returns the busy time of all CPUs together. Only the difference between two calls is meaningful.
///
/// The value is derived from the idle time, because the kernel measures idle time exactly but only
/// samples busy time.
pub(super) fn busy_time() -> Duration {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let now: Duration =
        rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into().unwrap_or_default();
    let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
    let ticks = Vec::from_iter(lines.next().unwrap_or_default().split_whitespace().skip(1));
    // These three fields count as idle time: idle, iowait and steal.
    let idle_ticks: u64 =
        [3, 4, 7].iter().filter_map(|at| ticks.get(*at)?.parse::<u64>().ok()).sum();
    // Add one day, so that the result is never negative.
    (now * lines.count() as u32 + Duration::from_hours(24))
        .saturating_sub(Duration::from_millis(idle_ticks * TICK.as_millis() as u64))
}

/// Returns the size of the machine's page cache in MB, without file systems in memory.
pub(super) fn page_cache_mb() -> f64 {
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = |name: &str| -> Option<f64> {
        let rest = memory.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse().ok()
    };
    (kib("Cached:").unwrap_or(0.0) - kib("Shmem:").unwrap_or(0.0)) * 1.024 / 1000.0
}

/// Drops the clean pages of all files. A file in a replicated directory may be cached twice, and
/// only this call reaches the backing file's cache.
pub(super) fn drop_page_cache() {
    const SETTING: &str = "/proc/sys/vm/drop_caches";
    if let Err(error) = fs::write(SETTING, "1") {
        eprintln!("{SETTING}: {error}; the reads may come from the cache instead of the disk");
    }
}

/// Returns the CPU time of this process, without that of its children.
pub(super) fn own_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.try_into().unwrap_or_default()
}

/// Returns the CPU time that all threads of a process have used so far.
pub(super) fn cpu_time(pid: u32) -> Result<Duration> {
    let process = ProcessStatus::read(pid).context("the daemon is not running")?;
    Ok(TICK * u32::try_from(process.cpu_ticks)?)
}

/// Returns a number from `/proc/PID/status`, such as `VmRSS:` in KiB.
pub(super) fn status_of(pid: u32, name: &str) -> Result<u64> {
    let status =
        fs::read_to_string(format!("/proc/{pid}/status")).context("the daemon is not running")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let value = line.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    value.with_context(|| name.to_owned())
}

/// Resets this process's peak memory use, which the kernel reports as `VmHWM`.
pub(super) fn forget_memory_peak() -> Result<()> {
    fs::write("/proc/self/clear_refs", "5").context("/proc/self/clear_refs")
}
