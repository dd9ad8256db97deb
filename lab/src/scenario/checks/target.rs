//! A machine outside the cluster. Checkers ping its addresses and connect to its services.
//!
//! To make an address or a service fail for one node, `nft` on this machine drops or rejects the
//! packets from that node. If a service must fail for every node, the service is also stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    io,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use havre_linux::network::{
    interface::{self, InterfaceAddress},
    netlink::{Netlink, NetlinkFamily},
};

use super::subject::{CheckerSetup, CheckerSubject, OUTSIDE_PORT};
use crate::machines::{LaboratoryMachine, firewall::nft_here, wiring};

/// The name of the machine outside the cluster.
pub(in crate::scenario) const TARGET: &str = "target";
const TABLE: &str = "havre_target";
/// The prefix length of the laboratory's networks.
const PREFIX: u8 = 24;
/// How long a service may take to start listening.
const LISTEN_LIMIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);

/// The machine's addresses and services, and the nodes for which they fail.
#[derive(Debug, Default)]
pub(super) struct OutsideMachine {
    /// For each resource, its address and the service at that address, if there is one.
    outside: BTreeMap<String, (Ipv4Addr, Option<OutsideService>)>,
    /// The failing resources, each with the address of the node for which it fails.
    failing: BTreeSet<(String, Ipv4Addr)>,
}

/// A program that accepts connections.
#[derive(Debug)]
struct OutsideService {
    command: Vec<PathBuf>,
    address: String,
    process: Option<Child>,
}

impl OutsideMachine {
    /// Adds the addresses to the machine and starts the services.
    pub(super) fn open(
        machine: &LaboratoryMachine,
        watching: &CheckerSetup,
        program: &Path,
    ) -> Result<Self> {
        let mut target = Self::default();
        for (name, subject) in &watching.subjects {
            let CheckerSubject::Outside { addr, service } = subject else { continue };
            machine.in_network(|| wiring::give_address("net0", (*addr).into(), PREFIX))?;
            let service = service.then(|| OutsideService {
                command: vec![program.to_owned(), "ledger".into(), machine.directory().join(name)],
                address: format!("{addr}:{OUTSIDE_PORT}"),
                process: None,
            });
            target.outside.insert(name.clone(), (*addr, service));
        }
        for (_, service) in target.outside.values_mut() {
            if let Some(service) = service {
                service.start(machine)?;
            }
        }
        Ok(target)
    }

    /// Makes a resource fail for one node, or work again. `nodes` holds the addresses of all nodes.
    /// Returns false if nothing changed.
    pub(super) fn change(
        &mut self,
        machine: &LaboratoryMachine,
        name: &str,
        node: Ipv4Addr,
        fails: bool,
        nodes: &[Ipv4Addr],
    ) -> Result<bool> {
        let key = (name.to_owned(), node);
        let changed = if fails { self.failing.insert(key) } else { self.failing.remove(&key) };
        if !changed {
            return Ok(false);
        }
        let fails_for = |node: &Ipv4Addr| self.failing.contains(&(name.to_owned(), *node));
        let for_all = nodes.iter().all(fails_for);
        if let Some((_, Some(service))) = self.outside.get_mut(name) {
            if for_all {
                service.stop()?;
            } else {
                service.start(machine)?;
            }
        }
        let table = self.table();
        machine
            .in_network(|| nft_here(&["-f", "-"], &table))
            .context("cannot change the firewall of the machine outside the cluster")?;
        Ok(true)
    }

    fn table(&self) -> String {
        let mut text = format!("table ip {TABLE}\ndelete table ip {TABLE}\n");
        let _ = writeln!(text, "table ip {TABLE} {{\n chain input {{");
        text.push_str("  type filter hook input priority 0; policy accept;\n");
        for (name, node) in &self.failing {
            let Some((addr, service)) = self.outside.get(name) else { continue };
            let from = format!("ip saddr {node} ip daddr {addr}");
            let _ = match service {
                Some(_) => {
                    writeln!(text, "  {from} tcp dport {OUTSIDE_PORT} reject with tcp reset")
                }
                None => writeln!(text, "  {from} icmp type echo-request drop"),
            };
        }
        text.push_str(" }\n}\n");
        text
    }
}

impl OutsideService {
    fn start(&mut self, machine: &LaboratoryMachine) -> Result<()> {
        if self.process.is_some() {
            return Ok(());
        }
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).arg(&self.address);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        self.process = Some(machine.spawn(&mut command)?);
        let begun = Instant::now();
        let address = &self.address;
        while machine.in_network(|| std::net::TcpStream::connect(address)).is_err() {
            if begun.elapsed() > LISTEN_LIMIT {
                bail!("nothing listens at {address} on the machine outside the cluster");
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    fn stop(&mut self) -> io::Result<()> {
        let Some(mut process) = self.process.take() else { return Ok(()) };
        process.kill()?;
        process.wait().map(drop)
    }
}

/// Removes an address from the interfaces in the calling thread's network namespace, as an
/// administrator might by mistake. Returns false if no interface has the address.
pub(super) fn take_away(addr: IpAddr) -> io::Result<bool> {
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    let all = interface::addresses(&mut netlink)?;
    let own: Vec<InterfaceAddress> = all.into_iter().filter(|own| own.addr == addr).collect();
    for address in &own {
        interface::remove_address(&mut netlink, *address)?;
    }
    Ok(!own.is_empty())
}
