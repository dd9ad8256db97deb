//! The packet filter in user mode on Linux: the portable filter behind a TAP device.

use std::{
    fs::{self, File},
    io,
    net::IpAddr,
    os::unix::fs::FileExt,
    path::PathBuf,
};

use havre_core::{members::BucketSet, time::Instant};
use havre_ebpf::counters::Counter;
use havre_runtime::system::filter::{binding::FilterPlace, plan::InterfacePlan, user::UserFilter};
use rustix::fs::{MemfdFlags, memfd_create};
use tracing::info;

use super::{diversion, tap::TapLink};
use crate::{
    daemon::clock,
    network::{
        arp::EthernetAddress,
        interface::{self, Interface},
        netlink::{Netlink, NetlinkFamily},
        tcp_reset::connections_of,
        xdp::reader::own_share,
    },
};

/// The name of a TAP device is this prefix and the index of the interface that it serves.
const PREFIX: &str = "havre-f";

pub(super) struct TapFilter {
    filter: UserFilter,
    nic: u32,
    tap: u32,
    /// The Ethernet address and the virtual IP addresses that the diversion was made for.
    diverted: (EthernetAddress, Vec<IpAddr>),
    /// The priority of each entry that the diversion has made on the interface.
    rules: Vec<u32>,
    /// A file in memory that shows the accepted buckets to other processes. See [`PublishedShare`].
    published: File,
    /// The module whose deadline is published.
    module: u8,
}

impl TapFilter {
    pub(super) fn start(place: &FilterPlace, plan: &InterfacePlan) -> io::Result<Self> {
        diversion::check_precedence(place.index)?;
        let name = format!("{PREFIX}{}", place.index);
        let link = TapLink::open(&name, mark()?)?;
        // With IPv6, the device would send frames of its own. The file is absent without IPv6.
        let _ = fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
        let tap = device_of(place.index)?.ok_or(io::ErrorKind::NotFound)?.index;
        let mut filter = Self {
            filter: UserFilter::start(vec![link], plan, clock::now, connections_of)?,
            nic: place.index,
            tap,
            diverted: ([0; 6], Vec::new()),
            rules: Vec::new(),
            published: memfd_create(&name, MemfdFlags::CLOEXEC)?.into(),
            module: 0,
        };
        filter.set(plan)?;
        info!(interface = place.name, mode = "user", "packet filter attached");
        Ok(filter)
    }

    pub(super) fn set(&mut self, plan: &InterfacePlan) -> io::Result<()> {
        self.filter.set(plan)?;
        let wanted = (plan.own, plan.addresses.clone());
        if self.diverted != wanted {
            let mut netlink = Netlink::open(NetlinkFamily::Route)?;
            // The kernel ignores an accepted frame unless it is addressed to the TAP device too.
            interface::bring_up(&mut netlink, self.tap, plan.own)?;
            diversion::divert(&mut netlink, (self.nic, self.tap), mark()?, &plan.addresses)?;
            self.rules = diversion::installed(&mut netlink, self.nic)?;
            self.diverted = wanted;
        }
        let (own, module) = own_share(&plan.table);
        self.module = module;
        let until = plan.deadlines.iter().find(|(number, _)| *number == module);
        let until = until.and_then(|(_, until)| *until).unwrap_or(Instant::FAR_FUTURE);
        let mut bytes = until.as_nanos().to_ne_bytes().to_vec();
        bytes.extend((0..=u8::MAX).map(|bucket| u8::from(own.contains(bucket))));
        self.published.write_all_at(&bytes, 0)
    }

    pub(super) fn extend(&self, module: u8, until: Instant) {
        self.filter.extend(module, until);
        if module == self.module {
            // The filter does not depend on this file.
            let _ = self.published.write_all_at(&until.as_nanos().to_ne_bytes(), 0);
        }
    }

    pub(super) fn counters(&self, group: u8) -> Vec<(Counter, u64)> {
        self.filter.counters(group)
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.filter.failure()
    }

    pub(super) fn check_precedence(&self) -> io::Result<()> {
        diversion::check_precedence(self.nic)
    }

    /// Returns whether the rules and the device are still as [`set`](Self::set) has made them.
    pub(super) fn is_attached(&self) -> io::Result<bool> {
        let works = |tap: Interface| tap.up && tap.mac == Some(self.diverted.0);
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        Ok(device_of(self.nic)?.is_some_and(works)
            && diversion::installed(&mut netlink, self.nic)? == self.rules
            && !diversion::installed(&mut netlink, self.tap)?.is_empty())
    }

    pub(super) fn detach(self) -> io::Result<()> {
        drop(self.filter);
        remove_leftover(self.nic)
    }
}

/// Returns the Ethernet address that marks accepted frames. It is the same for all daemons until
/// the next boot, because a daemon inherits the rules of the one before it.
fn mark() -> io::Result<EthernetAddress> {
    let digest = blake3::hash(&fs::read("/proc/sys/kernel/random/boot_id")?);
    let [_, b, c, d, e, f, ..] = *digest.as_bytes();
    Ok([2, b, c, d, e, f])
}

/// Returns the TAP devices, each with the index of the interface that it serves.
fn devices() -> io::Result<Vec<(u32, Interface)>> {
    let all = interface::interfaces(&mut Netlink::open(NetlinkFamily::Route)?)?;
    let served = |tap: Interface| Some((tap.name.strip_prefix(PREFIX)?.parse().ok()?, tap));
    Ok(all.into_iter().filter_map(served).collect())
}

fn device_of(nic: u32) -> io::Result<Option<Interface>> {
    Ok(devices()?.into_iter().find(|(served, _)| *served == nic).map(|(_, tap)| tap))
}

/// Removes the rules and the TAP device of an interface, unless a daemon is using them.
pub(super) fn remove_leftover(nic: u32) -> io::Result<()> {
    let Some(tap) = device_of(nic)? else { return Ok(()) };
    let _open = match TapLink::open(&tap.name, [0; 6]) {
        Err(error) if error.raw_os_error() == Some(libc::EBUSY) => return Ok(()),
        link => link?,
    };
    let mut netlink = Netlink::open(NetlinkFamily::Route)?;
    diversion::remove(&mut netlink, nic)?;
    interface::delete(&mut netlink, tap.index)
}

pub(super) fn remove_leftovers() -> io::Result<()> {
    devices()?.into_iter().try_for_each(|(nic, _)| remove_leftover(nic))
}

/// The buckets that a running daemon's filter in user mode accepts. Like the pinned maps of the XDP
/// program, they can be read without the daemon's help.
#[derive(Debug)]
pub struct PublishedShare(PathBuf);

impl PublishedShare {
    /// Returns `None` unless the process filters the interface with this index in user mode.
    pub fn find(pid: u32, nic: u32) -> Option<Self> {
        let name = PathBuf::from(format!("/memfd:{PREFIX}{nic} (deleted)"));
        let mut open = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().map(|fd| fd.path());
        open.find(|fd| fs::read_link(fd).is_ok_and(|target| target == name)).map(Self)
    }

    /// Returns the buckets of the first load-balancing group that the filter accepts now, or
    /// `None` if the filter is gone.
    pub fn own(&self, now: Instant) -> Option<BucketSet> {
        // The daemon may have closed the file and reused its number.
        fs::read_link(&self.0).ok()?.to_str()?.strip_prefix("/memfd:")?.strip_prefix(PREFIX)?;
        let bytes = fs::read(&self.0).ok()?;
        let (until, own) = bytes.split_first_chunk()?;
        let valid = now.as_nanos() < u64::from_ne_bytes(*until);
        Some(
            (0..=u8::MAX).zip(own).filter(|(_, own)| valid && **own == 1).map(|(b, _)| b).collect(),
        )
    }
}
