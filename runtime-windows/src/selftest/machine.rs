//! The self-test's checks that need no virtual disk. Each check returns a description of its
//! result.

use std::{
    io,
    net::{IpAddr, UdpSocket},
    os::windows::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Error, Result, ensure};
use havre_core::status::VirtualIp;
use havre_runtime::{
    system::{
        store::Store,
        vip::{AddressSet, VipSettings},
    },
    terminal::bytes,
};
use windows_sys::{
    Wdk::System::SystemServices::RtlGetVersion,
    Win32::{
        Globalization::GetOEMCP,
        System::{
            SystemInformation::{GlobalMemoryStatusEx, MEMORYSTATUSEX, OSVERSIONINFOW},
            Threading::CREATE_NO_WINDOW,
        },
    },
};

use super::{TICK, WAIT_LIMIT, report::not_tried};
use crate::{
    daemon::clock,
    network::{IpHelper, NetworkStack, vip::ModuleAddresses},
    process::job::Job,
    storage::{disk::native::powershell, image::resident::ResidentMemory},
    win32::{bytes_of, check, codepage},
};

/// If more than this time passes between two ticks, the machine is assumed to have slept.
const SLEEP_MIN: Duration = Duration::from_secs(20);

pub(super) fn memory_bytes() -> io::Result<u64> {
    let mut memory = MEMORYSTATUSEX::default();
    memory.dwLength = bytes_of(&memory);
    // SAFETY: the structure's size field is set.
    check(unsafe { GlobalMemoryStatusEx(&mut memory) }).map(|()| memory.ullTotalPhys)
}

pub(super) fn system() -> Result<String> {
    let mut version = OSVERSIONINFOW::default();
    version.dwOSVersionInfoSize = bytes_of(&version);
    // SAFETY: the structure's size field is set.
    unsafe { RtlGetVersion(&mut version) };
    let OSVERSIONINFOW {
        dwMajorVersion: major, dwMinorVersion: minor, dwBuildNumber: build, ..
    } = version;
    let (cpus, memory) = (std::thread::available_parallelism()?, bytes(memory_bytes()?));
    Ok(format!("Windows {major}.{minor}.{build}, {cpus} CPUs, {memory}"))
}

pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.creation_flags(CREATE_NO_WINDOW).output()?;
    let text = codepage::decode(&output.stdout).trim().to_owned();
    ensure!(output.status.success(), "{}: {text}", output.status);
    Ok(text)
}

pub(super) fn filters() -> Result<String> {
    let table = output(&mut Command::new("fltmc.exe"));
    let table = table.or_else(|error| not_tried(error.context("fltmc.exe")))?;
    let rows = table.lines().skip_while(|line| !line.starts_with("--")).skip(1);
    Ok(Vec::from_iter(rows.filter_map(|row| row.split_whitespace().next())).join(", "))
}

pub(super) fn protection() -> Result<String> {
    powershell::run(include_str!("protection.ps1"), &[]).or_else(not_tried)
}

/// Sleeps for `pause`. Returns the duration according to the node's monotonic clock. Also returns a
/// lower and an upper bound for that duration, measured with the wall clock.
fn timed(pause: Duration) -> (Duration, [Duration; 2]) {
    let (around, before, within) = (SystemTime::now(), clock::now(), SystemTime::now());
    std::thread::sleep(pause);
    let (least, counted, most) = (within.elapsed(), clock::now() - before, around.elapsed());
    (counted, [least, most].map(Result::unwrap_or_default))
}

fn agree((counted, [least, most]): (Duration, [Duration; 2])) -> Result<String> {
    let seen = format!("the clock counted {counted:.2?} while {least:.2?} passed");
    let is_right = (least.mul_f32(0.9)..most.mul_f32(1.1)).contains(&counted);
    ensure!(is_right, "{seen}: this node could serve after its lease has ended");
    Ok(seen)
}

pub(super) fn clock() -> Result<String> {
    agree(timed(Duration::from_secs(1)))
}

pub(super) fn clock_over_sleep(is_wanted: bool) -> Result<String> {
    if !is_wanted {
        return not_tried("give --sleep");
    }
    eprintln!(
        "  within the next {WAIT_LIMIT:?}, put this machine to sleep (or save its state, if \
        it is virtual), and resume it a minute later"
    );
    let mut ticks = (0..WAIT_LIMIT.div_duration_f32(TICK) as u32).map(|_| timed(TICK));
    let sleep = ticks.find(|(_, [least, _])| *least > SLEEP_MIN);
    sleep.map_or_else(|| not_tried("the machine did not sleep"), agree)
}

pub(super) fn records(folder: &Path) -> Result<String> {
    const WRITES: u8 = 10;
    let (folder, begun) = (folder.join("records"), Instant::now());
    for number in 0..WRITES {
        Store::open(&folder)?.write("record", &[number])?;
        ensure!(
            Store::open(&folder)?.read("record")? == Some(vec![number]),
            "an outdated record was read back"
        );
    }
    Ok(format!("written, flushed and read in {:.1?} each", begun.elapsed() / u32::from(WRITES)))
}

pub(super) fn jobs() -> Result<String> {
    let (job, mut script) = (Job::new()?, Command::new("cmd.exe"));
    // The inner `cmd.exe` waits for input, so both processes stay alive.
    script.args(["/d", "/c", "cmd.exe", "/d"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let (_child, begun) = (job.spawn(&mut script, None)?, Instant::now());
    let scripts = || -> Result<usize> {
        let inside = job.processes()?;
        let all = crate::process::list()?.into_iter().filter(|it| inside.contains(&it.pid));
        Ok(all.filter(|it| it.name.eq_ignore_ascii_case("cmd.exe")).count())
    };
    while scripts()? < 2 {
        ensure!(begun.elapsed() < WAIT_LIMIT, "the child of a script is not in its job");
        std::thread::sleep(TICK);
    }
    job.kill()?;
    ensure!(scripts()? == 0, "some processes survived although their job was killed");
    Ok("a script and its child were counted and killed".into())
}

pub(super) fn code_page() -> Result<String> {
    // In any code page, these two bytes are two characters or one double-byte character.
    let sent = codepage::decode(b"\xe0\xe1");
    let echoed = output(Command::new("cmd.exe").args(["/d", "/c", "echo", &sent]))?;
    // SAFETY: the function takes no arguments and cannot fail.
    let page = unsafe { GetOEMCP() };
    ensure!(
        echoed == sent,
        "code page {page}: a script printed {sent}, but logs would show {echoed}"
    );
    Ok(format!("code page {page}: non-ASCII output of scripts is decoded correctly"))
}

/// Adds the address, keeps it for the time `held`, and removes it.
pub(super) fn address(addr: Option<IpAddr>, held: Duration) -> Result<String> {
    let Some(addr) = addr else { return not_tried("give --address with a free address") };
    let is_set = || IpHelper.read().map(|network| network.find(addr).is_some());
    let is_special = addr.is_loopback() || addr.is_unspecified() || addr.is_multicast();
    ensure!(!is_special && !is_set()?, "{addr} is not free on this machine: name another");
    let addresses = ModuleAddresses::start(IpHelper, VipSettings::default(), || true);
    let begun = Instant::now();
    let vip = VirtualIp { addr, prefix: None, interface: None, shared: false };
    addresses.add(&vip).map_err(Error::msg)?;
    UdpSocket::bind((addr, 0))?;
    let elapsed = begun.elapsed();
    std::thread::sleep(held);
    addresses.remove(addr).map_err(Error::msg)?;
    ensure!(!is_set()?, "{addr} is still set: remove it with Remove-NetIPAddress");
    Ok(format!("usable after {elapsed:.1?}, and removed"))
}

pub(super) fn resident() -> Result<String> {
    Ok(ResidentMemory::reserve()
        .map(|_| "Windows grants the resident memory that one mirror needs".into())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_stops_during_a_sleep_fails() {
        let minute = Duration::from_secs(60);
        assert!(agree((minute + TICK, [minute; 2])).is_ok());
        assert!(agree((TICK, [minute; 2])).is_err());
    }
}
