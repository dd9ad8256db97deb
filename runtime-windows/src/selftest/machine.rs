//! The checks that need no virtual disk. Each returns what it saw.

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

/// A longer pause between two ticks is taken for a sleep.
const SLEEP_MIN: Duration = Duration::from_secs(20);

pub(super) fn memory_bytes() -> io::Result<u64> {
    let mut memory = MEMORYSTATUSEX::default();
    memory.dwLength = bytes_of(&memory);
    // SAFETY: the structure says its size.
    check(unsafe { GlobalMemoryStatusEx(&mut memory) }).map(|()| memory.ullTotalPhys)
}

pub(super) fn system() -> Result<String> {
    let mut version = OSVERSIONINFOW::default();
    version.dwOSVersionInfoSize = bytes_of(&version);
    // SAFETY: the structure says its size.
    unsafe { RtlGetVersion(&mut version) };
    let OSVERSIONINFOW {
        dwMajorVersion: major, dwMinorVersion: minor, dwBuildNumber: build, ..
    } = version;
    let (processors, memory) = (std::thread::available_parallelism()?, bytes(memory_bytes()?));
    Ok(format!("Windows {major}.{minor}.{build}, {processors} processors, {memory}"))
}

fn output(command: &mut Command) -> Result<String> {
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

/// What the node's clock counts of a pause, and the time of day just within and just around that.
fn timed(pause: Duration) -> (Duration, [Duration; 2]) {
    let (around, before, within) = (SystemTime::now(), clock::now(), SystemTime::now());
    std::thread::sleep(pause);
    let (least, counted, most) = (within.elapsed(), clock::now() - before, around.elapsed());
    (counted, [least, most].map(Result::unwrap_or_default))
}

fn agree((counted, [least, most]): (Duration, [Duration; 2])) -> Result<String> {
    let seen = format!("it counted {counted:.2?} of {least:.2?}");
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
    eprintln!("  within {WAIT_LIMIT:?}, put this machine to sleep or save it, for a minute");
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
            "an old one came back"
        );
    }
    Ok(format!("written, flushed and read in {:.1?} each", begun.elapsed() / u32::from(WRITES)))
}

pub(super) fn jobs() -> Result<String> {
    let (job, mut script) = (Job::new()?, Command::new("cmd.exe"));
    // The inner one waits for commands.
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
    ensure!(scripts()? == 0, "processes outlive the end of their job");
    Ok("a script and its child were counted and killed".into())
}

pub(super) fn code_page() -> Result<String> {
    // Two signs of whichever page this is, or one of two bytes.
    let sent = codepage::decode(b"\xe0\xe1");
    let came = output(Command::new("cmd.exe").args(["/d", "/c", "echo", &sent]))?;
    // SAFETY: it takes nothing and cannot fail.
    let page = unsafe { GetOEMCP() };
    ensure!(came == sent, "{page}: a script printed {sent}, and logs would show {came}");
    Ok(format!("{page}: a script's output beyond ASCII is understood"))
}

pub(super) fn address(addr: Option<IpAddr>) -> Result<String> {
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
    addresses.remove(addr).map_err(Error::msg)?;
    ensure!(!is_set()?, "{addr} stays: remove it with Remove-NetIPAddress");
    Ok(format!("usable after {elapsed:.1?}, and removed"))
}

pub(super) fn announcement() -> Result<String> {
    not_tried("watch ARP on another machine (tcpdump -n arp) during a run with --address")
}

pub(super) fn resident() -> Result<String> {
    Ok(ResidentMemory::reserve().map(|_| "the minimum for one mirror is granted".into())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_stands_still_during_a_sleep_fails() {
        let minute = Duration::from_secs(60);
        assert!(agree((minute + TICK, [minute; 2])).is_ok());
        assert!(agree((TICK, [minute; 2])).is_err());
    }
}
