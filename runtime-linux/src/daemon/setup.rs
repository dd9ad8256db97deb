//! Provides what the console's set-up needs from Linux: addresses, free space and systemd services.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use havre_console::{AddressUse, ServiceFacts, SetupMachine};
use havre_runtime::{
    packages::InstalledModule,
    system::{
        script::ScriptPlace,
        vip::{is_for_others, is_host},
        watchdog::services_of,
    },
};

use crate::{
    network::{
        netlink::{Netlink, NetlinkFamily},
        vip::{DuplicateDetection, detect, place::MachineNetwork},
    },
    process::service::{answer, systemctl},
};

/// The timeout for running a program. Another node may be waiting for the result, so this is
/// shorter than that node's timeout.
const LIMIT: Duration = Duration::from_secs(12);

pub(crate) struct LinuxMachine;

fn network() -> io::Result<MachineNetwork> {
    MachineNetwork::read(&mut Netlink::open(NetlinkFamily::Route)?)
}

impl SetupMachine for LinuxMachine {
    fn kill_application(&self, state_dir: &Path, module: &InstalledModule) -> io::Result<()> {
        let place = ScriptPlace::of(state_dir, module).ok_or(io::ErrorKind::Unsupported)?;
        crate::process::watchdog::services::kill(&services_of(&module.config));
        crate::process::script::kill_all(&place).map(drop)
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let all = network().into_iter().flat_map(|network| network.addresses);
        all.map(|own| own.addr).filter(is_for_others).collect()
    }

    fn address_use(&self, address: IpAddr) -> io::Result<AddressUse> {
        let network = network()?;
        if network.addresses.iter().any(|own| own.addr == address) {
            return Ok(AddressUse::Taken);
        }
        let near = network.network_of(address, None, &[]);
        let near = near.filter(|own| is_for_others(&address) && is_host(address, own.prefix));
        let nic = near.and_then(|own| network.interfaces.iter().find(|i| i.index == own.index));
        let Some(nic) = nic else { return Ok(AddressUse::Outside) };
        let claimant = detect::claimant(nic, address, DuplicateDetection::Thorough)?;
        Ok(claimant.map_or(AddressUse::Free, |_| AddressUse::Taken))
    }

    fn room(&self, folder: &Path) -> io::Result<u64> {
        let disk = rustix::fs::statvfs(folder)?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn version(&self, program: &str, option: &str) -> io::Result<String> {
        // nginx prints its version on standard error.
        let output = answer("sh", &["-c", "exec \"$0\" \"$1\" 2>&1", program, option], LIMIT);
        Ok(output.map_err(io::Error::other)?.lines().next().unwrap_or_default().to_owned())
    }

    fn service(&self, name: &str) -> io::Result<Option<ServiceFacts>> {
        if !Path::new("/run/systemd/system").is_dir() {
            // Without systemd, the modules' scripts use `service`.
            return Ok(Path::new("/etc/init.d").join(name).is_file().then(ServiceFacts::default));
        }
        let unit = Unit::named(name)?;
        if unit.property("LoadState") != "loaded" {
            return Ok(None);
        }
        Ok(Some(ServiceFacts {
            starts_at_boot: !unit.enabled()?.is_empty(),
            runs: !["inactive", "failed"].contains(&unit.property("ActiveState")),
            listens: listening(&Path::new("/proc").join(unit.property("MainPID"))),
        }))
    }

    fn processes(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir("/proc")?.flatten();
        let names = entries.filter_map(|entry| fs::read(entry.path().join("comm")).ok());
        Ok(names.map(|name| String::from_utf8_lossy(&name).trim_end().to_owned()).collect())
    }

    fn disable(&self, service: &str) -> io::Result<()> {
        Unit::named(service)?.enabled()?.iter().try_for_each(|unit| command("disable", unit))
    }

    fn stop(&self, service: &str) -> io::Result<()> {
        command("stop", service)
    }
}

fn command(verb: &str, unit: &str) -> io::Result<()> {
    systemctl(&[verb, "--", unit], LIMIT).map(drop).map_err(io::Error::other)
}

/// The output of `systemctl show` for a unit.
struct Unit(String);

impl Unit {
    fn named(name: &str) -> io::Result<Self> {
        let wanted = "--property=Id,LoadState,ActiveState,UnitFileState,MainPID,TriggeredBy";
        systemctl(&["show", wanted, "--", name], LIMIT).map(Self).map_err(io::Error::other)
    }

    fn property(&self, name: &str) -> &str {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or("")
    }

    /// Checks this unit, and the sockets and timers that trigger it. Returns those that start at
    /// boot.
    fn enabled(&self) -> io::Result<Vec<String>> {
        let triggers = self.property("TriggeredBy").split_whitespace().map(Self::named);
        let triggers: Vec<Self> = triggers.collect::<io::Result<_>>()?;
        let all = triggers.iter().chain([self]);
        let enabled = all.filter(|unit| unit.property("UnitFileState") == "enabled");
        Ok(enabled.map(|unit| unit.property("Id").to_owned()).collect())
    }
}

/// Returns the TCP addresses on which a process listens (proc_pid_net(5)). `process` is its
/// directory in `/proc`.
fn listening(process: &Path) -> Vec<SocketAddr> {
    const LISTEN: &str = "0A";
    let open = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    let open: BTreeSet<PathBuf> = open.flat_map(|entry| fs::read_link(entry.path())).collect();
    let tables = ["net/tcp", "net/tcp6"].map(|table| fs::read_to_string(process.join(table)));
    let own = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTEN, _, _, _, _, _, inode, ..] => {
            socket_address(local).filter(|_| open.contains(Path::new(&format!("socket:[{inode}]"))))
        }
        _ => None,
    };
    tables.iter().flatten().flat_map(|table| table.lines()).filter_map(own).collect()
}

/// Parses an address from `/proc/net/tcp`, where it is printed as 32-bit words in native byte
/// order.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let v4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listening_address_of_a_process_is_found() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        assert!(listening(Path::new("/proc/self")).contains(&address));
    }
}
