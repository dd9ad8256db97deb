//! The *laboratory*: several simulated machines on one Linux host, which run real daemons.
//!
//! Each machine has its own network, mount and PID namespaces. Virtual switches connect the
//! machines, and tests can break the connections in the ways that a real network fails. The
//! laboratory needs root.
//!
//! The host is not changed. The namespaces have no names and exist only while this process holds
//! descriptors for them. When this process exits or is killed, everything in the namespaces is
//! killed too.
//!
//! ```text
//!   machine 1 [net0] --veth--+
//!             [net1] --veth--|-- switch namespace
//!   machine 2 [net0] --veth--+   (bridges net0,
//!             [net1] --veth--+   net1; clients)
//! ```
//!
//! A machine keeps its network namespace for its whole life. Its mount and PID namespaces last from
//! power-on to power-off, so killing the machine's init process is enough to power it off.

mod boot;
pub mod cable;
pub mod cluster;
pub(crate) mod directory;
pub mod disks;
pub mod farm;
pub mod firewall;
pub mod hogs;
pub mod holder_probe;
pub mod init;
mod namespace;
pub mod pair;
pub mod servers;
pub(crate) mod services;
pub(crate) mod wiring;

use std::{
    ffi::OsStr,
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    process::{Child, Command, Output},
    sync::mpsc,
    time::Duration,
};

use boot::RunningMachine;
use havre_ebpf::layout::InterfaceTable;
use havre_linux::network::xdp::{InterfaceFilter, bpffs};
use namespace::NetworkNamespace;
use wiring::{PortState, SwitchPort};

/// The maximum number of machines in one laboratory. The last byte of a machine's address is
/// derived from its number.
const MACHINES_MAX: usize = 90;
/// The last byte of the switch's own address, which clients use as their source address.
pub(crate) const CLIENT_HOST: u8 = 254;
/// The programs that the laboratory starts, each with the Debian package that provides it.
const PACKAGES: [(&str, &str); 9] = [
    ("ip", "iproute2"),
    ("mkfs.ext4", "e2fsprogs"),
    ("mkfs.xfs", "xfsprogs"),
    ("mount", "mount"),
    ("nft", "nftables"),
    ("ping", "iputils-ping"),
    ("pkill", "procps"),
    ("systemctl", "systemd"),
    ("unshare", "util-linux"),
];

/// One laboratory: a switch with one or more networks, and the machines that are connected to it.
#[derive(Debug)]
pub struct Lab {
    directory: PathBuf,
    program: PathBuf,
    switch: NetworkNamespace,
    networks: u8,
    /// The disk size for machines that are added from now on.
    disk_bytes: u64,
    machines: Vec<LaboratoryMachine>,
    /// XDP packet filters without rules, attached to the switch's ports. See
    /// [`carry_whole_frames`](Self::carry_whole_frames).
    filters: Vec<InterfaceFilter>,
}

/// A directory that has the same path on every machine, but separate contents on each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedPath {
    /// The path on every machine.
    pub path: PathBuf,
}

impl Lab {
    /// Builds a switch with `networks` networks. The files go under `directory`, which must exist
    /// and must not be used for anything else. `program` is the `havre` executable.
    pub fn new(directory: &Path, program: &Path, networks: u8) -> io::Result<Self> {
        if !rustix::process::geteuid().is_root() {
            let text = "a laboratory of network namespaces needs root";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        let switch = NetworkNamespace::new()?;
        switch.enter(|| {
            wiring::switch_on("lo")?;
            for network in 0..networks {
                let bridge = bridge_name(network);
                wiring::create_bridge(&bridge)?;
                wiring::switch_on(&bridge)?;
                wiring::give_address(&bridge, address_v4(network, CLIENT_HOST).into(), 24)?;
                wiring::give_address(&bridge, address_v6(network, CLIENT_HOST).into(), 64)?;
            }
            io::Result::Ok(())
        })?;
        Ok(Self {
            directory: directory.to_owned(),
            program: program.to_owned(),
            switch,
            networks,
            disk_bytes: disks::BYTES,
            machines: Vec::new(),
            filters: Vec::new(),
        })
    }

    /// Adds a machine, connects it to every network and powers it on. The machine's first interface
    /// is `net0`.
    ///
    /// `shared` lists the absolute paths of existing directories. The machine gets its own contents
    /// in each of these directories.
    pub fn add_machine(&mut self, name: &str, shared: &[SharedPath]) -> io::Result<usize> {
        self.add(name, shared, false)
    }

    /// Like [`add_machine`](Self::add_machine), but puts each path on a separate disk. Such a disk
    /// loses unwritten data in a power cut ([`disks`]).
    pub fn add_machine_with_disks(
        &mut self,
        name: &str,
        shared: &[SharedPath],
    ) -> io::Result<usize> {
        self.add(name, shared, true)
    }

    fn add(&mut self, name: &str, shared: &[SharedPath], on_disks: bool) -> io::Result<usize> {
        if on_disks {
            disks::PROGRAMS.into_iter().try_for_each(require)?;
        }
        let number = self.machines.len();
        assert!(number < MACHINES_MAX, "a laboratory has at most {MACHINES_MAX} machines");
        let host = u8::try_from(number + 1).expect("bounded above");
        let namespace = NetworkNamespace::new()?;
        namespace.enter(|| wiring::switch_on("lo"))?;
        let mut ports = Vec::new();
        for network in 0..self.networks {
            let port = self.connect(&namespace, network, host)?;
            ports.push(port);
        }
        let directory = self.directory.join(name);
        fs::create_dir_all(&directory)?;
        let mut binds = Vec::new();
        for (index, path) in shared.iter().enumerate() {
            let own = disk(&directory, index);
            if on_disks {
                disks::format(&own, self.disk_bytes)?;
            } else {
                fs::create_dir_all(&own)?;
            }
            binds.push((own, path.path.clone()));
        }
        let mut machine = LaboratoryMachine {
            name: name.to_owned(),
            host,
            directory,
            program: self.program.clone(),
            namespace,
            ports,
            binds,
            boot: None,
        };
        machine.power_on()?;
        self.machines.push(machine);
        Ok(number)
    }

    fn connect(
        &self,
        namespace: &NetworkNamespace,
        network: u8,
        host: u8,
    ) -> io::Result<SwitchPort> {
        let inner = interface_name(network);
        let outer = format!("p{network}m{host}");
        self.switch.enter(|| {
            wiring::create_veth(&outer, &inner, namespace)?;
            wiring::join_bridge(&outer, &bridge_name(network))?;
            wiring::switch_on(&outer)
        })?;
        namespace.enter(|| {
            wiring::switch_on(&inner)?;
            wiring::give_address(&inner, address_v4(network, host).into(), 24)?;
            wiring::give_address(&inner, address_v6(network, host).into(), 64)
        })?;
        Ok(SwitchPort { name: outer })
    }

    /// Lets the machines' packet filters send frames back to the network, as they can on real
    /// network interfaces. This costs some speed, so only laboratories with farms enable it.
    pub fn carry_whole_frames(&mut self) -> io::Result<()> {
        let names: Vec<String> =
            self.machines.iter().flat_map(|m| &m.ports).map(|port| port.name.clone()).collect();
        let directory = &self.directory;
        // A veth pair accepts frames from an XDP program at one end only if the other end has an
        // XDP program too. Attach an empty filter there for the lifetime of this laboratory.
        let filters = self.switch.enter(|| {
            let mount = bpffs::mount(directory)?;
            let filter = |name: &String| {
                let index = wiring::finish_checksums(name)?;
                let mut filter =
                    InterfaceFilter::open(name, index, &mount).map_err(io::Error::other)?;
                filter.set(&InterfaceTable::EMPTY).map_err(io::Error::other)?;
                Ok(filter)
            };
            let filters: io::Result<Vec<InterfaceFilter>> = names.iter().map(filter).collect();
            bpffs::unmount(directory)?;
            filters
        });
        self.filters = filters?;
        Ok(())
    }

    /// Returns the machine with this number. Machines are numbered in the order in which they were
    /// added.
    pub fn machine(&self, number: usize) -> &LaboratoryMachine {
        &self.machines[number]
    }

    /// Returns the machine with this number mutably, so that it can be powered on and off.
    pub fn machine_mut(&mut self, number: usize) -> &mut LaboratoryMachine {
        &mut self.machines[number]
    }

    /// Unplugs one machine's cable. Both ends see that the link is down.
    pub fn unplug(&self, machine: usize, network: u8) -> io::Result<()> {
        let port = &self.machines[machine].ports[usize::from(network)];
        self.switch.enter(|| wiring::switch_off(&port.name))
    }

    /// Makes the switch drop every frame from and to one machine. The link stays up at both ends.
    pub fn isolate(&self, machine: usize, network: u8) -> io::Result<()> {
        let port = &self.machines[machine].ports[usize::from(network)];
        self.switch.enter(|| wiring::set_port_state(&port.name, PortState::Disabled))
    }

    /// Undoes [`unplug`](Self::unplug) and [`isolate`](Self::isolate).
    pub fn repair(&self, machine: usize, network: u8) -> io::Result<()> {
        let port = &self.machines[machine].ports[usize::from(network)];
        self.switch.enter(|| {
            wiring::switch_on(&port.name)?;
            wiring::set_port_state(&port.name, PortState::Forwarding)
        })
    }

    /// Silently drops everything that `from` sends to `to` on one network. All other traffic is
    /// unaffected.
    pub fn cut_one_way(&self, from: usize, to: usize, network: u8) -> io::Result<()> {
        let to = address_v4(network, self.machines[to].host).into();
        let interface = interface_name(network);
        self.machines[from].namespace.enter(|| wiring::misdirect(&interface, to))
    }

    /// Undoes [`cut_one_way`](Self::cut_one_way).
    pub fn heal_one_way(&self, from: usize, to: usize, network: u8) -> io::Result<()> {
        let to = address_v4(network, self.machines[to].host).into();
        let interface = interface_name(network);
        self.machines[from].namespace.enter(|| wiring::forget_neighbour(&interface, to))
    }

    /// Runs `job` on a thread in the switch's namespace. A client in that namespace can reach every
    /// network. Sockets that `job` creates stay in the namespace.
    pub fn as_client<T: Send>(&self, job: impl FnOnce() -> T + Send) -> T {
        self.switch.enter(job)
    }

    /// Returns a handle with which any thread, scoped or not, can enter the clients' namespace.
    pub fn client_namespace(&self) -> io::Result<ClientNamespace> {
        Ok(ClientNamespace(self.switch.try_clone()?))
    }

    /// Returns the IPv4 address that machine number `machine` has, or will have, on one network.
    pub fn machine_v4(network: u8, machine: usize) -> Ipv4Addr {
        address_v4(network, u8::try_from(machine + 1).expect("a laboratory has few machines"))
    }

    /// Returns an unused IPv4 address on one network, for use as a virtual IP address.
    pub fn virtual_v4(network: u8) -> Ipv4Addr {
        address_v4(network, 100)
    }

    /// Returns an unused IPv6 address on one network, for use as a virtual IP address.
    pub fn virtual_v6(network: u8) -> Ipv6Addr {
        address_v6(network, 100)
    }
}

/// The network namespace in which clients run.
#[derive(Debug)]
pub struct ClientNamespace(NetworkNamespace);

impl ClientNamespace {
    /// Moves the calling thread into the namespace permanently.
    pub fn move_in(&self) -> io::Result<()> {
        self.0.move_in()
    }
}

/// Returns whether a program is on the `PATH`.
pub fn is_installed(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(name).is_file())
}

/// Adds the name of `program` to the error that occurred when the program was started. If the
/// program is missing, the message also names the package to install.
pub(crate) fn start_error(program: &OsStr, error: io::Error) -> io::Error {
    let name = program.to_string_lossy();
    let text = match PACKAGES.iter().find(|(known, _)| *known == name) {
        Some((_, package)) if error.kind() == io::ErrorKind::NotFound => {
            format!("the laboratory needs the program {name}: install the package {package}")
        }
        _ => format!("cannot start {name}: {error}"),
    };
    io::Error::new(error.kind(), text)
}

/// Checks that `program` is installed. The error names the program and its package.
pub(crate) fn require(program: &str) -> io::Result<()> {
    if is_installed(program) {
        return Ok(());
    }
    Err(start_error(program.as_ref(), io::ErrorKind::NotFound.into()))
}

/// Waits until a program has exited and its output is closed.
///
/// # Errors
/// Fails if the program runs longer than `limit`. In that case the program keeps running until its
/// machine is powered off.
pub fn output_within(child: Child, limit: Duration) -> io::Result<Output> {
    let (sender, ended) = mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let late = |_| {
        Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the program did not exit within {limit:?}"),
        ))
    };
    ended.recv_timeout(limit).unwrap_or_else(late)
}

/// One machine of a laboratory.
#[derive(Debug)]
pub struct LaboratoryMachine {
    name: String,
    host: u8,
    directory: PathBuf,
    program: PathBuf,
    namespace: NetworkNamespace,
    ports: Vec<SwitchPort>,
    binds: Vec<(PathBuf, PathBuf)>,
    boot: Option<RunningMachine>,
}

fn disk(directory: &Path, index: usize) -> PathBuf {
    directory.join(format!("disk{index}"))
}

impl LaboratoryMachine {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the machine's IPv4 address on one network.
    pub fn v4(&self, network: u8) -> Ipv4Addr {
        address_v4(network, self.host)
    }

    /// Returns the machine's IPv6 address on one network.
    pub fn v6(&self, network: u8) -> Ipv6Addr {
        address_v6(network, self.host)
    }

    /// Returns the machine's own directory on the host, which survives power cuts.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the path on the host that holds this machine's contents of a shared path. `index` is
    /// the position of the shared path in the list given to [`Lab::add_machine`].
    pub fn disk(&self, index: usize) -> PathBuf {
        disk(&self.directory, index)
    }

    /// Stops the machine's disks, if it has any. Unwritten data is lost, and every later access
    /// fails.
    pub fn stop_disks(&self) -> io::Result<()> {
        let disks: Vec<&Path> = self.disks().map(|(_, at)| at.as_path()).collect();
        match &self.boot {
            Some(boot) if !disks.is_empty() => {
                // Freeze the processes first, so that no program sees one disk fail while another
                // disk still works.
                boot.signal_all(rustix::process::Signal::STOP)?;
                disks.iter().try_for_each(|at| disks::lose_power(&self.seen_from_outside(at)?))
            }
            _ => Ok(()),
        }
    }

    /// Returns the image file and the mount point of each disk. Shared paths that are plain
    /// directories are skipped.
    fn disks(&self) -> impl Iterator<Item = &(PathBuf, PathBuf)> {
        self.binds.iter().filter(|(from, _)| from.is_file())
    }

    /// Translates a path on the machine to the path by which this process reaches it. The machine
    /// must be on.
    pub fn seen_from_outside(&self, path: &Path) -> io::Result<PathBuf> {
        let root = PathBuf::from(format!("/proc/{}/root", self.boot()?.pid()));
        Ok(root.join(path.strip_prefix("/").unwrap_or(path)))
    }

    pub fn is_on(&self) -> bool {
        self.boot.is_some()
    }

    /// Returns the PID of the machine's init process, as the host sees it. `nsenter -a -t PID`
    /// opens a shell on the machine.
    pub fn first_process(&self) -> Option<u32> {
        self.boot.as_ref().map(RunningMachine::pid)
    }

    /// Powers the machine on: creates new mount and PID namespaces and mounts the disks. No program
    /// runs yet.
    pub fn power_on(&mut self) -> io::Result<()> {
        if self.boot.is_none() {
            self.boot = Some(RunningMachine::start(&self.program, &self.namespace, &self.binds)?);
        }
        Ok(())
    }

    /// Cuts the machine's power. If the machine has disks, they first lose their unwritten data.
    /// Then every process is killed with SIGKILL. All mounts and addresses that were added since
    /// power-on disappear.
    pub fn power_off(&mut self) -> io::Result<()> {
        let stopped = self.stop_disks();
        if let Some(boot) = self.boot.take() {
            boot.kill()?;
            stopped?;
            disks::wait_released(self.disks().map(|(image, _)| image.as_path()))?;
        }
        let own: Vec<IpAddr> = (0..self.ports.len())
            .map(|network| u8::try_from(network).expect("few networks"))
            .flat_map(|network| [self.v4(network).into(), self.v6(network).into()])
            .collect();
        self.namespace.enter(|| wiring::remove_addresses_except(&own))
    }

    /// Starts a systemd that manages only `units`. Each unit is given as a name and a text. From
    /// now on, programs are started in that systemd's namespaces. The systemd is not started again
    /// after a power cut.
    ///
    /// # Errors
    /// Fails if the machine is off, or if systemd cannot run on this host.
    pub fn start_services(&mut self, units: &[(String, String)]) -> io::Result<()> {
        services::is_possible().map_err(|why| io::Error::new(io::ErrorKind::Unsupported, why))?;
        let Some(boot) = &mut self.boot else {
            return Err(io::Error::other(format!("{} is off", self.name)));
        };
        services::start(boot, &self.directory, units)
    }

    /// Starts a program on the machine.
    pub fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        self.boot()?.spawn(command)
    }

    /// Runs `job` on a thread in the machine's network and mount namespaces. Threads that `job`
    /// starts inherit these namespaces. To start a program, use [`spawn`](Self::spawn) instead.
    pub fn enter<T: Send>(&self, job: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        self.boot()?.enter(job)
    }

    /// Runs `job` on a thread in the machine's network namespace, even if the machine is off.
    pub fn in_network<T: Send>(&self, job: impl FnOnce() -> T + Send) -> T {
        self.namespace.enter(job)
    }

    /// Stops every process on the machine with SIGSTOP. The kernel keeps running and still answers
    /// pings.
    pub fn freeze(&self) -> io::Result<()> {
        self.boot()?.signal_all(rustix::process::Signal::STOP)
    }

    /// Resumes the processes of a frozen machine.
    pub fn thaw(&self) -> io::Result<()> {
        self.boot()?.signal_all(rustix::process::Signal::CONT)
    }

    fn boot(&self) -> io::Result<&RunningMachine> {
        self.boot.as_ref().ok_or_else(|| io::Error::other(format!("{} is off", self.name)))
    }
}

fn bridge_name(network: u8) -> String {
    format!("switch{network}")
}

fn interface_name(network: u8) -> String {
    format!("net{network}")
}

pub(crate) fn address_v4(network: u8, host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, network, host)
}

pub(crate) fn address_v6(network: u8, host: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd77, u16::from(network), 0, 0, 0, 0, 0, u16::from(host))
}
