//! What the kernel tells of this machine and its processes. Source: proc(5).

use std::{fs, time::Duration};

use anyhow::{Context, Result};

/// Unit of the processor times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Kernel, processors, memory and load of this machine, in one line.
pub(super) fn description() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name)).map(str::to_owned);
        line.and_then(|l| l.split_once(':').map(|(_, v)| v.trim().to_owned())).unwrap_or_default()
    };
    format!(
        "Linux {}, {} processors {}, memory {}, load {}",
        read("/proc/sys/kernel/osrelease").trim(),
        processors(),
        field(&read("/proc/cpuinfo"), "model name"),
        field(&read("/proc/meminfo"), "MemTotal"),
        read("/proc/loadavg").trim()
    )
}

/// A clock that runs for each processor that is busy. Only differences mean anything.
///
/// It is reckoned from the idle time, which the kernel measures; busy time it only samples.
pub(super) fn busy_time() -> Duration {
    let stat = fs::read_to_string("/proc/stat").unwrap_or_default();
    let now: Duration =
        rustix::time::clock_gettime(rustix::time::ClockId::Boottime).try_into().unwrap_or_default();
    let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
    let ticks = Vec::from_iter(lines.next().unwrap_or_default().split_whitespace().skip(1));
    // Idle, waiting for a disk, and taken by the host of a virtual machine.
    let resting: u64 = [3, 4, 7].iter().filter_map(|at| ticks.get(*at)?.parse::<u64>().ok()).sum();
    // A day more, so that it is never negative.
    (now * lines.count() as u32 + Duration::from_hours(24))
        .saturating_sub(Duration::from_millis(resting * TICK.as_millis() as u64))
}

/// Processor time of this process, and none of its children's.
pub(super) fn own_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.try_into().unwrap_or_default()
}

/// Processor time of a process so far, all threads.
pub(super) fn processor_time(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("the daemon runs")?;
    // The name before may hold any character; user and system time are fields 14 and 15.
    let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3).and_then(|f| f.parse::<u32>().ok());
    Ok(TICK * (field(14).context("user time")? + field(15).context("system time")?))
}

/// A number in the status of a process, such as `VmRSS:` in KiB.
pub(super) fn status_of(pid: u32, name: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).context("the daemon runs")?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let value = line.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
    value.with_context(|| name.to_owned())
}

/// Resets the peak of this process that the kernel reports as `VmHWM`.
pub(super) fn forget_memory_peak() -> Result<()> {
    fs::write("/proc/self/clear_refs", "5").context("/proc/self/clear_refs")
}
