//! Attaches the packet filters of farms on Linux. A filter is the XDP program, unless the kernel
//! refuses that program. It then runs in user mode.
//!
//! - `diversion` makes the kernel divert the frames for virtual IP addresses to a TAP device.
//! - `presence` makes an interface receive those frames.
//! - `tap` reads and writes the TAP device.
//! - [`user`] combines these parts with the portable filter.

mod diversion;
mod presence;
mod tap;
pub mod user;

use std::{
    env, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::{ids::NodeId, status::VirtualIp, time::Instant};
use havre_ebpf::counters::Counter;
use havre_runtime::system::filter::{
    binding::{
        AttachMode, AttachedFilter, FilterPlace, FilterSystem, LinkNeighbour, TcpConnection,
    },
    plan::InterfacePlan,
};
use tracing::warn;

use self::{presence::InterfacePreparation, user::TapFilter};
use crate::network::{
    arp::EthernetAddress,
    interface::{self, Interface},
    netlink::{Netlink, NetlinkFamily},
    tcp_reset::connections_of,
    vip::{self, NodeAddresses, detect::holder},
    xdp::{self, FilterError, InterfaceFilter, bpffs, capability, reader},
};

/// Where the filters may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterChoice {
    /// In the kernel if possible, and otherwise in user mode.
    Automatic,
    /// Like `Automatic`, but in the driver even on a veth, whose other end must be prepared for it.
    Native,
    User,
}

impl FilterChoice {
    /// The environment variable with which an administrator chooses.
    pub const VARIABLE: &str = "HAVRE_PACKET_FILTER";

    /// Returns the value of [`VARIABLE`](Self::VARIABLE) that makes this choice.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Automatic => "auto",
            Self::Native => "native",
            Self::User => "user",
        }
    }

    pub(crate) fn from_environment() -> Result<Self> {
        let value = env::var_os(Self::VARIABLE).filter(|value| !value.is_empty());
        let Some(value) = value else { return Ok(Self::Automatic) };
        let choice =
            [Self::Automatic, Self::Native, Self::User].into_iter().find(|c| value == c.name());
        choice
            .with_context(|| format!("{} is {value:?}: write auto, native or user", Self::VARIABLE))
    }
}

/// The network of a Linux machine, as its packet filters see it.
#[derive(Debug, Clone)]
pub struct LinuxFilters {
    state_dir: PathBuf,
    choice: FilterChoice,
    home: NodeAddresses,
}

impl LinuxFilters {
    pub fn new(state_dir: &Path, choice: FilterChoice, home: NodeAddresses) -> Self {
        Self { state_dir: state_dir.to_owned(), choice, home }
    }

    fn load_xdp(&self, place: &FilterPlace) -> Result<InterfaceFilter, FilterError> {
        let missing = capability::missing();
        if !missing.is_empty() {
            return Err(FilterError::Capability { interface: place.name.clone(), missing });
        }
        let dir = bpffs::mount(&self.state_dir).map_err(|error| FilterError::NoFileSystem {
            dir: bpffs::place(&self.state_dir),
            error,
        })?;
        InterfaceFilter::open(&place.name, place.index, &dir)
    }

    /// Attaches the first filter of an interface. An earlier daemon may have left a filter of the
    /// other kind, which is removed only afterwards, so that no frame goes unfiltered.
    fn attach(&self, place: &FilterPlace, plan: &InterfacePlan) -> Result<RunningFilter> {
        let mut context = format!("cannot filter the packets on {} in user mode", place.name);
        if self.choice != FilterChoice::User {
            let is_veth = read_interface(place.index)?.is_some_and(|nic| nic.is_veth);
            let attached = self.load_xdp(place).and_then(|mut filter| {
                // In native mode, a veth loses the offloads of a frame that the filter forwards. It
                // also ignores a rewritten Ethernet address (Linux 6.1 `drivers/net/veth.c` calls
                // `eth_type_trans` twice).
                let may_be_native =
                    self.choice == FilterChoice::Native && plan.virtual_macs.is_empty();
                if is_veth && !may_be_native {
                    filter.prefer_generic();
                }
                set_xdp(&mut filter, plan)?;
                Ok(filter)
            });
            match attached {
                Ok(filter) => {
                    user::remove_leftover(place.index)?;
                    return Ok(RunningFilter::Kernel(Box::new(filter)));
                }
                Err(error) if error.is_refusal() => {
                    warn!(%error, "the packet filter runs in user mode, which is slower");
                    context = format!("{error}; {context} either");
                }
                Err(error) => bail!(error),
            }
        }
        let filter = TapFilter::start(place, plan).context(context)?;
        let pins = reader::place(&bpffs::place(&self.state_dir), place.index);
        if pins.exists() {
            xdp::remove_pins(&pins).context("cannot remove an earlier daemon's XDP program")?;
        }
        Ok(RunningFilter::User(filter))
    }
}

fn set_xdp(filter: &mut InterfaceFilter, plan: &InterfacePlan) -> Result<(), FilterError> {
    for (module, until) in &plan.deadlines {
        filter.set_deadline(*module, until.map(Instant::as_nanos))?;
    }
    filter.set(&plan.table)
}

fn read_interface(index: u32) -> io::Result<Option<Interface>> {
    interface::interface(&mut Netlink::open(NetlinkFamily::Route)?, index)
}

fn place_of(Interface { index, name, mac, .. }: Interface) -> FilterPlace {
    FilterPlace { index, name, mac }
}

impl FilterSystem for LinuxFilters {
    fn place_of(&self, vip: &VirtualIp) -> Result<FilterPlace> {
        let netlink = Netlink::open(NetlinkFamily::Route);
        let mut netlink = netlink.context("the interfaces cannot be read")?;
        Ok(place_of(vip::interface_of(&mut netlink, vip, &self.home)?))
    }

    fn places(&self) -> io::Result<Vec<FilterPlace>> {
        let all = interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?)?;
        Ok(all.into_iter().map(place_of).collect())
    }

    fn open(&self, _: &FilterPlace) -> Result<Box<dyn AttachedFilter>> {
        let presence = InterfacePreparation::default();
        Ok(Box::new(LinuxFilter { system: self.clone(), running: None, presence }))
    }

    fn remove_leftovers(&self) -> Result<()> {
        let diverted = user::remove_leftovers().context("cannot remove a packet filter");
        let place = bpffs::place(&self.state_dir);
        if place.is_dir() {
            let removed = xdp::remove_leftovers(&place);
            let removed = removed.and_then(|()| bpffs::unmount(&self.state_dir));
            removed.with_context(|| place.display().to_string())?;
        }
        diverted
    }

    fn addresses_of(&self, node: NodeId) -> Vec<IpAddr> {
        self.home.other(node)
    }

    fn resolve(&self, place: &FilterPlace, addr: IpAddr) -> Option<EthernetAddress> {
        holder(&read_interface(place.index).ok()??, addr).ok()?
    }

    fn neighbours(&self) -> Vec<LinkNeighbour> {
        let netlink = Netlink::open(NetlinkFamily::Route);
        netlink.and_then(|mut netlink| interface::neighbours(&mut netlink)).unwrap_or_default()
    }

    fn connections(&self, addr: IpAddr) -> io::Result<Vec<TcpConnection>> {
        connections_of(addr)
    }
}

struct LinuxFilter {
    system: LinuxFilters,
    /// `None` before the first table.
    running: Option<RunningFilter>,
    presence: InterfacePreparation,
}

enum RunningFilter {
    Kernel(Box<InterfaceFilter>),
    User(TapFilter),
}

impl AttachedFilter for LinuxFilter {
    fn set(&mut self, place: &FilterPlace, plan: &InterfacePlan) -> Result<()> {
        match &mut self.running {
            None => self.running = Some(self.system.attach(place, plan)?),
            Some(RunningFilter::Kernel(filter)) => set_xdp(filter, plan)?,
            Some(RunningFilter::User(filter)) => filter
                .set(plan)
                .with_context(|| format!("cannot update the packet filter on {}", place.name))?,
        }
        let present = self.presence.set(place, &plan.virtual_macs, &plan.addresses);
        present.with_context(|| {
            format!("{} cannot receive packets for the virtual address", place.name)
        })
    }

    fn extend(&mut self, module: u8, until: Instant) -> Result<()> {
        match &mut self.running {
            None => {}
            Some(RunningFilter::Kernel(xdp)) => xdp.set_deadline(module, Some(until.as_nanos()))?,
            Some(RunningFilter::User(filter)) => filter.extend(module, until),
        }
        Ok(())
    }

    fn counters(&self, group: u8) -> Result<Vec<(Counter, u64)>> {
        Ok(match &self.running {
            None => Vec::new(),
            Some(RunningFilter::Kernel(filter)) => filter.counters(group)?,
            Some(RunningFilter::User(filter)) => filter.counters(group),
        })
    }

    fn mode(&self) -> Option<AttachMode> {
        match self.running.as_ref()? {
            RunningFilter::Kernel(filter) => filter.mode(),
            RunningFilter::User(_) => Some(AttachMode::User),
        }
    }

    fn check(&self, place: &FilterPlace) -> Result<()> {
        let name = &place.name;
        // If the kernel cannot be asked, assume that the filter is still there.
        let attached = match &self.running {
            Some(RunningFilter::User(filter)) => {
                if let Some(failure) = filter.failure() {
                    bail!("the packet filter on {name} has stopped: {failure}");
                }
                filter
                    .check_precedence()
                    .with_context(|| format!("the packet filter on {name}"))?;
                filter.is_attached().unwrap_or(true)
            }
            _ => read_interface(place.index).ok().flatten().is_none_or(|nic| nic.xdp.is_some()),
        };
        ensure!(attached, "the packet filter on {name} was taken away");
        Ok(())
    }

    fn detach(self: Box<Self>, place: &FilterPlace) -> Result<()> {
        if let Err(error) = self.presence.end(place)
            && error.raw_os_error() != Some(libc::ENODEV)
        {
            let interface = &place.name;
            warn!(interface, %error, "cannot remove the interface's virtual MAC address");
        }
        match self.running {
            None => {}
            Some(RunningFilter::Kernel(filter)) => filter.detach()?,
            Some(RunningFilter::User(filter)) => filter.detach()?,
        }
        Ok(())
    }
}
