//! Injects single faults into a site, and ends them. Unlike the standard faults, these neither wait
//! for a recovery nor judge it. `havre lab fault` and scenario files use them.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, Result, bail, ensure};
use clap::{Subcommand, ValueEnum};
use havre_core::status::State;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use super::{
    faults,
    site::{MACHINES, NODES, TriedSite},
    wrapping::{START_MUST_FAIL, START_SCRIPT},
};
use crate::machines::{
    Lab,
    firewall::{LinkFaults, MachineLink},
    servers::HangingDisk,
};

pub(super) const WITNESS: usize = 2;

/// A server by its name or by its current role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ServerName {
    Node1,
    Node2,
    Witness,
    /// The machine of the test client.
    Client,
    /// The node of a mirror that runs the application now.
    Primary,
    /// The other node.
    Secondary,
}

impl ServerName {
    pub(super) const fn of(number: usize) -> Self {
        [Self::Node1, Self::Node2, Self::Witness, Self::Client][number]
    }

    pub(super) fn number(self, primary: impl FnOnce() -> Option<usize>) -> Result<usize> {
        let primary = || primary().context("there is no single primary now: name the server");
        Ok(match self {
            Self::Primary => primary()?,
            Self::Secondary => 1 - primary()?,
            named => named as usize,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Subcommand, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ServerFault {
    /// The server loses power, and all data that its disks have not written.
    PowerCut { server: ServerName },
    /// The server boots.
    PowerOn { server: ServerName },
    /// The application's processes get SIGKILL.
    Kill { server: ServerName },
    /// The application's processes get SIGSTOP.
    Hang { server: ServerName },
    /// Havre's daemon gets SIGKILL. systemd starts it again after a second.
    KillDaemon { server: ServerName },
    /// The whole server is frozen.
    Freeze { server: ServerName },
    /// The frozen server continues.
    Resume { server: ServerName },
    /// The server is cut off from all others, including the client.
    Isolate { server: ServerName },
    /// The switch drops frames between two servers.
    Cut {
        from: ServerName,
        to: ServerName,
        /// Drop only the frames from the first server to the second.
        #[arg(long)]
        one_way: bool,
        /// The share of the frames that is dropped. 0 ends the cut.
        #[arg(long, value_name = "PERCENT", default_value_t = 100)]
        #[arg(value_parser = clap::value_parser!(u8).range(..=100))]
        loss: u8,
    },
    /// Every cut and isolation ends.
    Heal,
    /// The data disk runs out of space.
    FullDisk { server: ServerName },
    /// The data disk's file system is aborted, until the server boots again.
    FailedDisk { server: ServerName },
    /// Every write to the data disk blocks.
    HangingDisk { server: ServerName },
    /// The data disk has free space and responds again.
    HealDisk { server: ServerName },
    /// From now on, start_prim fails a second after it has started the application.
    FailedStart { server: ServerName },
    /// Every fault ends. Then waits until the module runs on both nodes.
    Repair,
}

/// A fault that lasts until it is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LastingFault {
    Off,
    Frozen,
    Isolated,
    Cut,
    FullDisk,
    FailedDisk,
    HangingDisk,
    FailedStart,
}

/// The faults that are in effect on a site. Drop this value before the site, because a server with
/// a hanging disk cannot be switched off.
#[derive(Debug, Default)]
pub(super) struct InjectedFaults {
    lasting: BTreeSet<(usize, LastingFault)>,
    links: LinkFaults,
    hanging: [Option<HangingDisk>; 2],
}

impl InjectedFaults {
    pub(super) fn of(&self, server: usize) -> Vec<LastingFault> {
        self.lasting.iter().filter(|(at, _)| *at == server).map(|(_, fault)| *fault).collect()
    }

    pub(super) fn has(&self, server: usize, fault: LastingFault) -> bool {
        self.lasting.contains(&(server, fault))
    }

    pub(super) fn has_any(&self) -> bool {
        !self.lasting.is_empty()
    }

    /// Returns whether a server is on and not frozen.
    pub(super) fn is_live(&self, server: usize) -> bool {
        !self.has(server, LastingFault::Off) && !self.has(server, LastingFault::Frozen)
    }

    /// Returns the node of a mirror that is primary, if exactly one is.
    pub(super) fn primary(&self, site: &TriedSite<'_>) -> Option<usize> {
        let is_primary = |node: &usize| {
            let status = self.is_live(*node).then(|| site.servers.status(*node, &site.module.name));
            status.flatten().is_some_and(|it| matches!(it.state, State::Prim | State::Alone))
        };
        let primaries: Vec<usize> = NODES.into_iter().filter(is_primary).collect();
        primaries.first().copied().filter(|_| primaries.len() == 1)
    }

    fn target(&self, site: &TriedSite<'_>, name: ServerName) -> Result<usize> {
        ensure!(name != ServerName::Client, "the client's machine gets no faults");
        name.number(|| self.primary(site))
    }

    fn live(&self, site: &TriedSite<'_>, name: ServerName) -> Result<usize> {
        let server = self.target(site, name)?;
        ensure!(self.is_live(server), "{} is off or frozen", MACHINES[server]);
        Ok(server)
    }

    fn node(&self, site: &TriedSite<'_>, name: ServerName) -> Result<usize> {
        ensure!(name != ServerName::Witness, "this fault applies only to a node");
        self.live(site, name)
    }

    /// Fails if a fault cannot be injected, because a fault without effect proves nothing.
    pub(super) fn inject(&mut self, site: &mut TriedSite<'_>, fault: ServerFault) -> Result<()> {
        site.log_progress(&format!("{fault:?}"));
        match fault {
            ServerFault::PowerCut { server } => self.power_off(site, self.target(site, server)?),
            ServerFault::PowerOn { server } => self.power_on(site, self.target(site, server)?),
            ServerFault::Kill { server } => {
                faults::send_signal(site, self.node(site, server)?, Signal::KILL).map(drop)
            }
            ServerFault::Hang { server } => {
                faults::send_signal(site, self.node(site, server)?, Signal::STOP).map(drop)
            }
            ServerFault::KillDaemon { server } => {
                let server = self.live(site, server)?;
                let unit = if server == WITNESS { "havre-witness" } else { "havre" };
                let command = format!("systemctl kill --kill-who=main --signal=KILL {unit}");
                site.servers.shell(server, &command).map(drop)
            }
            ServerFault::Freeze { server } => {
                let server = self.live(site, server)?;
                stop_watching(site, server);
                self.lasting.insert((server, LastingFault::Frozen));
                site.servers.freeze(server, true)
            }
            ServerFault::Resume { server } => self.resume(site, self.target(site, server)?),
            ServerFault::Isolate { server } => {
                let server = self.target(site, server)?;
                ensure!(!self.has(server, LastingFault::Off), "{} is off", MACHINES[server]);
                self.lasting.insert((server, LastingFault::Isolated));
                site.servers.each_cable(server, Lab::isolate)
            }
            ServerFault::Cut { from, to, one_way, loss } => {
                let number = |name: ServerName| name.number(|| self.primary(site));
                let (from, to) = (number(from)?, number(to)?);
                ensure!(from != to, "name two different servers");
                let pairs = [(from, to), (to, from)];
                self.lose(site, &pairs[..2 - usize::from(one_way)], u32::from(loss) * 10_000)
            }
            ServerFault::Heal => self.heal(site),
            ServerFault::FullDisk { server } => self.spoil(site, server, LastingFault::FullDisk),
            ServerFault::FailedDisk { server } => {
                self.spoil(site, server, LastingFault::FailedDisk)
            }
            ServerFault::HangingDisk { server } => {
                self.spoil(site, server, LastingFault::HangingDisk)
            }
            ServerFault::HealDisk { server } => self.heal_disk(site, self.node(site, server)?),
            ServerFault::FailedStart { server } => {
                let node = self.node(site, server)?;
                let has_script = site.module.package.files.contains_key(START_SCRIPT);
                ensure!(has_script, "the module has no start_prim");
                self.lasting.insert((node, LastingFault::FailedStart));
                Ok(fs::write(start_marker(site, node), "")?)
            }
            ServerFault::Repair => self.repair(site),
        }
    }

    fn power_off(&mut self, site: &mut TriedSite<'_>, server: usize) -> Result<()> {
        ensure!(!self.has(server, LastingFault::Off), "{} is already off", MACHINES[server]);
        stop_watching(site, server);
        // Unplug the cables first, so that the peer does not see the disk work again.
        site.servers.each_cable(server, Lab::unplug)?;
        drop(self.hanging.get_mut(server).map(Option::take));
        use LastingFault::{FailedDisk, Frozen, HangingDisk, Isolated};
        for ended in [FailedDisk, Frozen, HangingDisk, Isolated] {
            self.lasting.remove(&(server, ended));
        }
        self.lasting.insert((server, LastingFault::Off));
        site.servers.power_off(server)
    }

    fn power_on(&mut self, site: &mut TriedSite<'_>, server: usize) -> Result<()> {
        ensure!(self.has(server, LastingFault::Off), "{} is already on", MACHINES[server]);
        site.servers.power_on(server)?;
        self.lasting.remove(&(server, LastingFault::Off));
        if server != WITNESS {
            site.watch.follow(server, site.servers.group(server));
        }
        Ok(())
    }

    fn resume(&mut self, site: &mut TriedSite<'_>, server: usize) -> Result<()> {
        let was_frozen = self.lasting.remove(&(server, LastingFault::Frozen));
        ensure!(was_frozen, "{} is not frozen", MACHINES[server]);
        match server {
            WITNESS => site.servers.freeze(server, false),
            node => faults::resume(site, node),
        }
    }

    /// Drops `ppm` millionths of the frames from the first to the second server of each pair.
    pub(super) fn lose(
        &mut self,
        site: &TriedSite<'_>,
        pairs: &[(usize, usize)],
        ppm: u32,
    ) -> Result<()> {
        let (links, is_cut) = (links(site, pairs), ppm >= 1_000_000);
        self.links.cut(site.servers.lab(), &links, is_cut)?;
        self.links.lose(site.servers.lab(), &links, if is_cut { 0 } else { ppm })?;
        self.lasting.retain(|(_, fault)| *fault != LastingFault::Cut);
        let faulty = self::links(site, &all_pairs()).into_iter();
        let faulty = faulty.filter(|link| self.links.loss_of(*link) > 0);
        self.lasting.extend(faulty.map(|link| (link.from, LastingFault::Cut)));
        Ok(())
    }

    /// Returns how many frames have been dropped between these pairs of servers.
    pub(super) fn dropped(&self, site: &TriedSite<'_>, pairs: &[(usize, usize)]) -> Result<u64> {
        Ok(self.links.hits(site.servers.lab(), &links(site, pairs))?.dropped)
    }

    fn heal(&mut self, site: &TriedSite<'_>) -> Result<()> {
        for server in 0..MACHINES.len() {
            if self.lasting.remove(&(server, LastingFault::Isolated)) {
                site.servers.each_cable(server, Lab::repair)?;
            }
        }
        self.lose(site, &all_pairs(), 0)
    }

    fn spoil(&mut self, site: &TriedSite<'_>, name: ServerName, fault: LastingFault) -> Result<()> {
        let node = self.node(site, name)?;
        ensure!(!site.module.servers.data.is_empty(), "the module replicates nothing");
        use LastingFault::{FailedDisk, FullDisk, HangingDisk};
        if [FailedDisk, FullDisk, HangingDisk].iter().any(|it| self.has(node, *it)) {
            bail!("the data disk of {} already has a fault", MACHINES[node]);
        }
        match fault {
            FullDisk => site.servers.fill_disk(node)?,
            FailedDisk => site.servers.fail_data_disk(node)?,
            _ => self.hanging[node] = Some(site.servers.hang_data_disk(node)?),
        }
        self.lasting.insert((node, fault));
        Ok(())
    }

    fn heal_disk(&mut self, site: &mut TriedSite<'_>, node: usize) -> Result<()> {
        self.hanging[node] = None;
        self.lasting.remove(&(node, LastingFault::HangingDisk));
        if self.has(node, LastingFault::FailedDisk) {
            site.servers.flush_system_disk(node)?;
            self.power_off(site, node)?;
            self.power_on(site, node)?;
        }
        if self.lasting.remove(&(node, LastingFault::FullDisk)) {
            site.servers.free_disk(node)?;
        }
        Ok(())
    }

    fn repair(&mut self, site: &mut TriedSite<'_>) -> Result<()> {
        self.heal(site)?;
        for server in (0..MACHINES.len()).rev() {
            if self.lasting.remove(&(server, LastingFault::FailedStart)) {
                fs::remove_file(start_marker(site, server))?;
            }
            if self.has(server, LastingFault::Off) {
                self.power_on(site, server)?;
            }
            if self.has(server, LastingFault::Frozen) {
                self.resume(site, server)?;
            }
        }
        NODES.into_iter().try_for_each(|node| self.heal_disk(site, node))?;
        site.recover()
    }
}

fn stop_watching(site: &TriedSite<'_>, server: usize) {
    if server != WITNESS {
        site.watch.follow(server, None);
    }
}

fn start_marker(site: &TriedSite<'_>, node: usize) -> std::path::PathBuf {
    site.servers.shared().join(format!("{START_MUST_FAIL}{}", MACHINES[node]))
}

/// Returns every pair of two machines, including the client's machine.
fn all_pairs() -> Vec<(usize, usize)> {
    let all = || 0..=MACHINES.len();
    all().flat_map(|from| all().map(move |to| (from, to))).filter(|(from, to)| from != to).collect()
}

fn links(site: &TriedSite<'_>, pairs: &[(usize, usize)]) -> Vec<MachineLink> {
    let networks = (0..).zip(&site.module.servers.lans).map(|(network, _)| network);
    let on = |network| pairs.iter().map(move |&(from, to)| MachineLink { network, from, to });
    networks.flat_map(on).collect()
}
