//! The standard faults of `havre lab try`. Each function injects one fault into the servers under
//! test (the *site*) and checks that the service recovers.

use std::{fs, thread::sleep, time::Instant};

use anyhow::{Result, bail, ensure};
use clap::ValueEnum;
use havre_core::{config::module::StartFailure, status::State};
use rustix::process::{Signal, kill_process};
use serde::Deserialize;

use super::{
    site::{MACHINES, NODES, TriedSite},
    wrapping::{START_HAS_FAILED, START_MUST_FAIL, START_SCRIPT},
};
use crate::machines::{
    Lab,
    servers::processes::{ServerProcess, names_of},
};

const NOT_BACK: &str = "the service did not come back";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StandardFault {
    /// `havre swap` on the primary.
    Swap,
    /// `havre stop` on the node that runs the application, then `havre start`.
    Stop,
    /// The server loses power and all unwritten data. Then it boots again.
    #[value(alias = "return")]
    PowerCut,
    /// The application's processes are killed.
    Kill,
    /// The application's processes are frozen.
    Hang,
    /// The whole server is frozen, and resumes after the takeover.
    Freeze,
    /// The server is cut off from all networks, and is reconnected after the takeover.
    Cable,
    /// The data disk is full for a while, first on the secondary and then on the primary.
    FullDisk,
    /// The primary's data disk fails. After the failover, that server is rebooted.
    FailedDisk,
    /// The primary's data disk hangs, and works again after the failover.
    HangingDisk,
    /// A switchover to a node whose start script fails.
    FailedStart,
    /// Both nodes lose power at the same time. Then they boot again.
    PowerCutBoth,
    /// No fault: only install and start the module.
    None,
}

/// One step of a fault, which becomes one row of the results table. Holds the step's name and the
/// function that performs the step. The function receives the number of the node that runs the
/// application.
pub(super) type FaultStep = (&'static str, fn(&mut TriedSite<'_>, usize) -> Result<()>);

impl StandardFault {
    pub(super) const fn steps(self) -> &'static [FaultStep] {
        match self {
            Self::Swap => &[("swap", swap)],
            Self::Stop => &[("stop", stop)],
            Self::PowerCut => &[("power cut", cut_power), ("return", bring_back)],
            Self::Kill => &[("kill", kill)],
            Self::Hang => &[("hang", hang)],
            Self::Freeze => &[("freeze", freeze)],
            Self::Cable => &[("cable", cut_cables)],
            Self::FullDisk => {
                &[("full disk, secondary", fill_secondary), ("full disk, primary", fill_primary)]
            }
            Self::FailedDisk => &[("failed disk", fail_disk)],
            Self::HangingDisk => &[("hanging disk", hang_disk)],
            Self::FailedStart => &[("failed start", fail_start)],
            Self::PowerCutBoth => &[("power cut, both", cut_all_power)],
            Self::None => &[],
        }
    }

    /// Returns the reason why this fault does not apply to the site, or `None` if it applies.
    pub(super) fn reason_to_skip(self, site: &TriedSite<'_>) -> Option<String> {
        let module = site.module;
        let why = match self {
            Self::Swap | Self::FailedStart if module.is_farm() => "a farm has no primary",
            Self::FullDisk | Self::FailedDisk | Self::HangingDisk
                if module.servers.data.is_empty() =>
            {
                "nothing is replicated"
            }
            Self::FailedStart if !module.package.files.contains_key(START_SCRIPT) => {
                "the module has no start_prim"
            }
            Self::FailedStart if on_start_failure(site) == StartFailure::Ignore => {
                "the module ignores a failed start: set onstartfailure"
            }
            _ => return module.case.skip.get(&self).cloned(),
        };
        Some(why.to_owned())
    }
}

/// Returns the nodes that get the fault, one after the other. In a farm both nodes get it, because
/// either node may be serving the client.
pub(super) fn victims(site: &TriedSite<'_>, fault: StandardFault) -> Vec<usize> {
    if site.module.is_farm() && fault != StandardFault::PowerCutBoth {
        return NODES.into();
    }
    vec![usize::from(site.processes(0).is_empty())]
}

fn swap(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    check_planned_stop(site, |site| {
        site.havre(node, "swap")?;
        is_taken_over(site, node)
    })?;
    site.recover()
}

fn stop(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    check_planned_stop(site, |site| {
        site.havre(node, "stop")?;
        site.until("the module does not stop", |site| Ok(site.state(node) == Some(State::Stop)))?;
        is_taken_over(site, node)
    })?;
    site.havre(node, "start")?;
    site.recover()
}

/// Runs a planned stop, and fails if the stop script leaves processes running. Only planned stops
/// are checked this way. After a fault, the script may rely on Havre to kill the remaining
/// processes.
fn check_planned_stop(
    site: &mut TriedSite<'_>,
    stop: impl FnOnce(&mut TriedSite<'_>) -> Result<()>,
) -> Result<()> {
    site.watch.take_left_behind();
    let stopped = stop(site);
    match (site.watch.take_left_behind(), stopped) {
        (None, stopped) => stopped,
        (Some(left), Ok(())) => bail!("{left}"),
        (Some(left), Err(then)) => bail!("{left}\n{then:#}"),
    }
}

fn is_taken_over(site: &mut TriedSite<'_>, from: usize) -> Result<()> {
    site.until(NOT_BACK, |site| {
        let state = site.state(1 - from);
        ensure!(state != Some(State::Stop), "{NOT_BACK}\n{}", site.situation());
        Ok(matches!(state, Some(State::Alone | State::Prim | State::Up)))
    })?;
    site.is_served(NOT_BACK)
}

fn cut_power(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    site.watch.follow(node, None);
    site.servers.power_off(node)?;
    is_taken_over(site, node)
}

fn bring_back(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    site.servers.power_on(node)?;
    site.watch.follow(node, site.servers.group(node));
    site.recover()
}

fn kill(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    signal(site, node, Signal::KILL)?;
    site.until("the killed application was not restarted", |site| {
        let elsewhere = !site.module.is_farm() && !site.processes(1 - node).is_empty();
        Ok(elsewhere || !site.processes(node).is_empty() || site.state(node) == Some(State::Stop))
    })?;
    site.is_served(NOT_BACK)?;
    site.recover()
}

fn hang(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    signal(site, node, Signal::STOP)?;
    site.is_served(NOT_BACK)?;
    site.recover()
}

/// Sends a signal to the application's processes, and waits until they are gone.
fn signal(site: &mut TriedSite<'_>, node: usize, signal: Signal) -> Result<()> {
    let hit = send_signal(site, node, signal)?;
    let stays = format!(
        "{} hangs, and neither a <custom> checker that queries the application nor a stop script \
         ended the hang",
        names_of(&hit)
    );
    site.until(&stays, |site| Ok(!site.processes(node).iter().any(|now| hit.contains(now))))
}

/// Sends a signal to the application's processes on a node, and returns them.
pub(super) fn send_signal(
    site: &TriedSite<'_>,
    node: usize,
    signal: Signal,
) -> Result<Vec<ServerProcess>> {
    let hit = site.processes(node);
    ensure!(!hit.is_empty(), "the application does not run on {}", MACHINES[node]);
    for process in &hit {
        // The process may have exited since it was listed.
        let _ = kill_process(process.pid, signal);
    }
    Ok(hit)
}

fn freeze(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    site.watch.follow(node, None);
    site.servers.freeze(node, true)?;
    sleep(site.module.timeout);
    let taken = is_taken_over(site, node);
    let resumed = resume(site, node);
    taken.and(resumed)?;
    site.recover()
}

pub(super) fn resume(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    site.servers.freeze(node, false)?;
    // Give Havre time to stop the old application, which was impossible while the server was
    // frozen. Only then watch this node again. Meanwhile the old application can use neither the
    // data nor the virtual IP address.
    let woke = Instant::now();
    site.until(NOT_BACK, |site| {
        Ok(site.processes(node).is_empty() || woke.elapsed() > site.module.timeout * 2)
    })?;
    site.watch.follow(node, site.servers.group(node));
    Ok(())
}

fn cut_cables(site: &mut TriedSite<'_>, node: usize) -> Result<()> {
    site.servers.each_cable(node, Lab::isolate)?;
    sleep(site.module.timeout);
    is_taken_over(site, node)?;
    site.servers.each_cable(node, Lab::repair)?;
    site.recover()
}

fn fill_secondary(site: &mut TriedSite<'_>, primary: usize) -> Result<()> {
    site.servers.fill_disk(1 - primary)?;
    // Write a new file, because an application that writes into preallocated space would never
    // notice the full disk.
    let growth = site.servers.path(primary, &site.module.servers.data[0]).join(".lab-growth");
    fs::write(&growth, vec![1; 1 << 20])?;
    sleep(site.module.timeout);
    site.is_served("the primary did not continue without its secondary")?;
    fs::remove_file(growth)?;
    site.servers.free_disk(1 - primary)?;
    site.recover()
}

/// Fills the primary's data disk for a while. The application may reject writes or exit during that
/// time, but it must not acknowledge a write that it cannot store.
fn fill_primary(site: &mut TriedSite<'_>, primary: usize) -> Result<()> {
    site.servers.fill_disk(primary)?;
    sleep(site.module.timeout * 2);
    site.servers.free_disk(primary)?;
    site.recover()
}

fn fail_disk(site: &mut TriedSite<'_>, primary: usize) -> Result<()> {
    site.servers.fail_data_disk(primary)?;
    is_taken_over(site, primary)?;
    site.watch.follow(primary, None);
    site.servers.flush_system_disk(primary)?;
    site.servers.power_off(primary)?;
    bring_back(site, primary)
}

fn hang_disk(site: &mut TriedSite<'_>, primary: usize) -> Result<()> {
    let hanging = site.servers.hang_data_disk(primary)?;
    is_taken_over(site, primary)?;
    drop(hanging);
    site.recover()
}

fn on_start_failure(site: &TriedSite<'_>) -> StartFailure {
    site.module.config.service.on_start_failure
}

fn fail_start(site: &mut TriedSite<'_>, primary: usize) -> Result<()> {
    let (secondary, shared) = (1 - primary, site.servers.shared());
    let marker = shared.join(format!("{START_MUST_FAIL}{}", MACHINES[secondary]));
    fs::write(&marker, "")?;
    site.havre(primary, "swap")?;
    let note = shared.join(START_HAS_FAILED);
    site.until("the other node does not try to start", |_| Ok(note.exists()))?;
    let stops = on_start_failure(site) == StartFailure::Stop
        && site.module.config.service.maxloop_retry.is_none();
    let end = if stops { State::Stop } else { State::Second };
    site.until("the application did not fail back to its original node", |site| {
        let serves = matches!(site.state(primary), Some(State::Alone | State::Prim));
        Ok(serves && site.state(secondary) == Some(end))
    })?;
    site.is_served(NOT_BACK)?;
    fs::remove_file(marker)?;
    fs::remove_file(note)?;
    if stops {
        site.havre(secondary, "start")?;
    }
    site.recover()
}

/// Cuts the power of both nodes. The former secondary boots first, so that it must decide without
/// its peer whether to become primary.
fn cut_all_power(site: &mut TriedSite<'_>, primary: usize) -> Result<()> {
    // Unplug the cables first. Otherwise the node that dies last could react to the death of the
    // other node.
    for node in NODES {
        site.watch.follow(node, None);
        site.servers.each_cable(node, Lab::unplug)?;
    }
    NODES.into_iter().try_for_each(|node| site.servers.power_off(node))?;
    for node in [1 - primary, primary] {
        site.servers.power_on(node)?;
        site.watch.follow(node, site.servers.group(node));
    }
    site.recover()
}
