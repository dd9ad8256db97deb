//! Loads, attaches, updates, reads and detaches the XDP packet filter of one network interface. The
//! filter decides which clients of a farm this node accepts.
//!
//! The program, its maps and its link are pinned in the daemon's own BPF file system (`bpffs`), so
//! they outlive the daemon. While the daemon restarts, the filter keeps using its last table. The
//! next daemon takes over the maps and replaces the program without a gap. If no daemon returns,
//! the filter does no harm. Its table expires automatically (`DEADLINES`), and the kernel removes
//! virtual IPs that are not renewed (`vip`).
//!
//! `havre_ebpf` contains the filter's logic, and `havre_runtime::system::filter` builds its
//! tables.
//!
//! Sources: bpf(2); Linux 6.1 `kernel/bpf/syscall.c`, `net/core/dev.c` (`dev_xdp_attach`).

pub mod bpffs;
pub mod capability;
pub mod reader;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use aya::{
    Ebpf, EbpfError, EbpfLoader,
    maps::{Array, MapData, MapError, PerCpuArray},
    programs::{
        ProgramError, Xdp,
        links::{FdLink, LinkError, PinnedLink},
        xdp::{XdpLink, XdpMode},
    },
};
use havre_ebpf::{
    counters::{COUNTERS_TOTAL, Counter},
    layout::{InterfaceTable, NO_DEADLINE, TABLES, map},
};
use havre_runtime::system::filter::binding::AttachMode;
use thiserror::Error;
use tracing::{info, warn};

/// The compiled program, built by `cargo xtask bpf`.
static OBJECT: &[u8] = aya::include_bytes_aligned!("../../../ebpf/prebuilt/filter.bpf.o");

/// Why a filter cannot work. After an error, nothing new is attached. A node without its filter
/// must not accept any clients.
#[derive(Debug, Error)]
pub enum FilterError {
    /// The daemon lacks the necessary capabilities.
    #[error(
        "the packet filter on {interface} needs {}: add that to AmbientCapabilities= in the \
         service's unit, or run the daemon as root",
        .missing.join(" and ")
    )]
    Capability {
        interface: String,
        /// Names of the capabilities that are missing.
        missing: Vec<&'static str>,
    },
    /// Another program is attached.
    #[error(
        "{interface} already has another XDP program; see `ip link show dev {interface}`, and \
         remove it with `ip link set dev {interface} xdp off` if it is not needed"
    )]
    Occupied { interface: String },
    /// Neither the driver nor the kernel can run a program on this interface.
    #[error(
        "{interface} cannot run a packet filter, neither in its driver ({driver}) nor in the \
         kernel ({generic}); use another network interface for the virtual address"
    )]
    Unsupported {
        interface: String,
        /// The kernel's error for native mode.
        driver: String,
        /// The kernel's error for generic mode.
        generic: String,
    },
    /// There is no such interface.
    #[error("there is no interface {interface}; `ip link` lists this machine's interfaces")]
    NoInterface {
        /// The name of the interface.
        interface: String,
    },
    /// There is no BPF file system in which to pin the filter across restarts.
    #[error(
        "no BPF file system at {dir}: {error}; {remedy}",
        dir = .dir.display(),
        remedy = if .error.kind() == io::ErrorKind::PermissionDenied {
            "give the service CAP_SYS_ADMIN, or mount one there beforehand (`mount -t bpf bpf DIR`)"
        } else {
            "the kernel needs CONFIG_BPF_SYSCALL"
        }
    )]
    NoFileSystem {
        /// The intended mount point.
        dir: PathBuf,
        /// The kernel's error.
        error: io::Error,
    },
    /// The kernel refused the program.
    #[error("the kernel refuses the packet filter on {interface}: {error}")]
    Refused {
        interface: String,
        /// The kernel's error, including the verifier's log.
        error: String,
    },
    /// A map cannot be read or written.
    #[error("cannot access the packet filter's {map} on {interface}: {error}")]
    Map {
        interface: String,
        /// Name of the map.
        map: &'static str,
        /// The kernel's error.
        error: String,
    },
}

impl FilterError {
    /// Returns whether the kernel cannot run the program, so that only a filter in user mode helps.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Unsupported { .. } | Self::NoFileSystem { .. } | Self::Refused { .. })
    }
}

/// An [`InterfaceTable`] that can be written to a BPF map.
#[derive(Clone, Copy)]
#[repr(transparent)]
struct RawTable(InterfaceTable);

// SAFETY: an `InterfaceTable` consists of integers and arrays of integers, without padding. Its
// layout is `repr(C)`, and a test compares its size with the sum of its fields.
unsafe impl aya::Pod for RawTable {}

/// The filter of one interface. Dropping this value leaves the filter active.
/// [`detach`](Self::detach) removes it.
#[derive(Debug)]
pub struct InterfaceFilter {
    interface: String,
    index: u32,
    dir: PathBuf,
    ebpf: Ebpf,
    active: u32,
    link: Option<(PinnedLink, AttachMode)>,
    generic_only: bool,
}

impl InterfaceFilter {
    /// Loads the filter of an interface. If an earlier daemon left a filter, takes over its maps,
    /// and that filter's table stays active. Nothing is attached until [`set`](Self::set) is
    /// called.
    ///
    /// `bpffs` is this daemon's own BPF file system. See [`bpffs::mount`].
    pub fn open(interface: &str, index: u32, bpffs: &Path) -> Result<Self, FilterError> {
        let missing = capability::missing();
        if !missing.is_empty() {
            return Err(FilterError::Capability { interface: interface.to_owned(), missing });
        }
        let dir = reader::place(bpffs, index);
        let maps = reader::maps_in(&dir);
        fs::create_dir_all(&maps)
            .map_err(|error| FilterError::NoFileSystem { dir: maps.clone(), error })?;
        let mut ebpf = load(&maps).map_err(|error| FilterError::Refused {
            interface: interface.to_owned(),
            error: chain(&error),
        })?;
        program(&mut ebpf).load().map_err(|error| FilterError::Refused {
            interface: interface.to_owned(),
            error: chain(&error),
        })?;
        let mut filter = Self {
            interface: interface.to_owned(),
            index,
            dir,
            ebpf,
            active: 0,
            link: None,
            generic_only: false,
        };
        filter.active = filter.numbers(map::ACTIVE)?.get(&0, 0).map_err(filter.map(map::ACTIVE))?;
        Ok(filter)
    }

    /// Restricts the filter to generic mode. Has no effect if the filter is already attached.
    pub fn prefer_generic(&mut self) {
        self.generic_only = true;
    }

    /// Activates a table. After this call returns, every new packet is filtered with that table.
    /// Attaches the filter if necessary.
    pub fn set(&mut self, table: &InterfaceTable) -> Result<(), FilterError> {
        self.switch(table)?;
        if self.link.is_none() {
            self.attach()?;
        }
        Ok(())
    }

    /// Like [`set`](Self::set), but does not attach the filter. Useful for test runs of the
    /// program.
    pub fn switch(&mut self, table: &InterfaceTable) -> Result<(), FilterError> {
        let next = (self.active + 1) % TABLES;
        let mut tables: Array<&mut MapData, RawTable> = self.array(map::TABLES)?;
        let written = tables.set(next, &RawTable(*table), 0);
        written.map_err(self.map(map::TABLES))?;
        let written = self.array(map::ACTIVE)?.set(0, &next, 0);
        written.map_err(self.map(map::ACTIVE))?;
        self.active = next;
        Ok(())
    }

    /// Sets a module's deadline, as a time on the boot clock. After the deadline, the filter
    /// accepts no new connections to the module's addresses. `None` means no deadline.
    pub fn set_deadline(&mut self, module: u8, until_ns: Option<u64>) -> Result<(), FilterError> {
        let mut deadlines: Array<&mut MapData, u64> = self.array(map::DEADLINES)?;
        let written = deadlines.set(u32::from(module), &until_ns.unwrap_or(NO_DEADLINE), 0);
        written.map_err(self.map(map::DEADLINES))
    }

    /// Returns the packet counts of one load-balancing group, by what the filter did with the
    /// packets.
    pub fn counters(&self, group: u8) -> Result<Vec<(Counter, u64)>, FilterError> {
        let failed = self.map(map::COUNTERS);
        let counters = self.ebpf.map(map::COUNTERS).expect("the object has this map");
        let counters: PerCpuArray<&MapData, u64> =
            PerCpuArray::try_from(counters).map_err(&failed)?;
        let sum = |counter: Counter| {
            let index = counter.index(group);
            assert!((index as usize) < COUNTERS_TOTAL, "groups are below their bound");
            let values = counters.get(&index, 0).map_err(&failed)?;
            Ok((counter, values.iter().sum()))
        };
        Counter::ALL.into_iter().map(sum).collect()
    }

    /// Returns how the filter is attached, or `None` if it is not attached.
    pub fn mode(&self) -> Option<AttachMode> {
        self.link.as_ref().map(|(_, mode)| *mode)
    }

    pub fn interface(&self) -> (&str, u32) {
        (&self.interface, self.index)
    }

    /// Returns the program, for test runs.
    pub fn program(&mut self) -> &mut Xdp {
        program(&mut self.ebpf)
    }

    /// Detaches the filter, and removes everything that was pinned for it.
    pub fn detach(mut self) -> io::Result<()> {
        if let Some((link, _)) = self.link.take() {
            // Closing the last descriptor of the link detaches the program.
            drop(link.unpin()?);
        }
        remove_pins(&self.dir)
    }

    fn attach(&mut self) -> Result<(), FilterError> {
        let place = self.dir.join("link");
        if let Some(link) = self.inherit(&place) {
            self.link = Some((link, AttachMode::Inherited));
            info!(interface = self.interface, "packet filter taken over");
            return Ok(());
        }
        let (id, mode) = self.attach_new()?;
        let interface = self.interface.clone();
        let pinned = (|| {
            let link = program(&mut self.ebpf).take_link(id).map_err(|e| chain(&e))?;
            let link = FdLink::try_from(link).map_err(|e| chain(&e))?;
            link.pin(&place).map_err(|e| chain(&e))
        })();
        let link = pinned.map_err(|error| FilterError::Refused { interface, error })?;
        info!(interface = self.interface, mode = mode.name(), "packet filter attached");
        self.link = Some((link, mode));
        Ok(())
    }

    /// Replaces an earlier daemon's attached program with this daemon's program.
    fn inherit(&mut self, place: &Path) -> Option<PinnedLink> {
        if !place.exists() {
            return None;
        }
        let interface = self.interface.clone();
        let replaced = (|| {
            let program = program(&mut self.ebpf);
            let link = FdLink::from(PinnedLink::from_pin(place).map_err(|e| chain(&e))?);
            let link = XdpLink::try_from(link).map_err(|e: LinkError| chain(&e))?;
            let id = program.attach_to_link(link).map_err(|e| chain(&e))?;
            // Release the program's own reference to the link. Otherwise dropping the program would
            // detach the link.
            drop_without_detaching(program, id).map_err(|error| chain(&*error))?;
            PinnedLink::from_pin(place).map_err(|e| chain(&e))
        })();
        match replaced {
            Ok(link) => Some(link),
            Err(error) => {
                // The interface is gone, or another process has detached the filter. Attach it
                // again.
                info!(interface, error, "an earlier packet filter cannot be taken over");
                let _ = fs::remove_file(place);
                None
            }
        }
    }

    fn attach_new(&mut self) -> Result<(aya::programs::xdp::XdpLinkId, AttachMode), FilterError> {
        let (interface, index) = (self.interface.clone(), self.index);
        let program = program(&mut self.ebpf);
        let mut reason =
            "native mode was not tried, because a veth damages forwarded frames in that mode"
                .to_owned();
        if !self.generic_only {
            match program.attach(index, XdpMode::Driver) {
                Ok(id) => return Ok((id, AttachMode::Native)),
                Err(error) => match obstacle(&error, &interface) {
                    Some(obstacle) => return Err(obstacle),
                    None => reason = chain(&error),
                },
            }
        }
        match program.attach(index, XdpMode::Skb) {
            Ok(id) => {
                warn!(interface, reason, "packet filter in generic mode: slower than native");
                Ok((id, AttachMode::Generic))
            }
            Err(error) => Err(obstacle(&error, &interface).unwrap_or_else(|| {
                let generic = chain(&error);
                FilterError::Unsupported { interface, driver: reason, generic }
            })),
        }
    }

    fn array<V: aya::Pod>(
        &mut self,
        name: &'static str,
    ) -> Result<Array<&mut MapData, V>, FilterError> {
        let failed = self.map(name);
        let map = self.ebpf.map_mut(name).expect("the object has this map");
        Array::try_from(map).map_err(failed)
    }

    fn numbers(&self, name: &'static str) -> Result<Array<&MapData, u32>, FilterError> {
        let map = self.ebpf.map(name).expect("the object has this map");
        Array::try_from(map).map_err(self.map(name))
    }

    fn map(&self, map: &'static str) -> impl Fn(MapError) -> FilterError + use<> {
        let interface = self.interface.clone();
        move |error| FilterError::Map { interface: interface.clone(), map, error: chain(&error) }
    }
}

fn load(maps: &Path) -> Result<Ebpf, EbpfError> {
    EbpfLoader::new().default_map_pin_directory(maps).load(OBJECT)
}

fn program(ebpf: &mut Ebpf) -> &mut Xdp {
    let program = ebpf.program_mut(map::PROGRAM).expect("the object has this program");
    program.try_into().expect("it is an XDP program")
}

fn drop_without_detaching(
    program: &mut Xdp,
    id: aya::programs::xdp::XdpLinkId,
) -> anyhow::Result<()> {
    // The pin keeps the link alive, so closing this descriptor does not detach the program.
    let link = program.take_link(id)?;
    drop(FdLink::try_from(link)?);
    Ok(())
}

/// Removes the pins of a filter. Closing the last reference to its link detaches the filter.
pub(super) fn remove_pins(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes every filter that an earlier daemon left in a BPF file system.
pub fn remove_leftovers(bpffs: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(bpffs) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let entry = entry?;
        // Skip plain files. The kernel itself creates some in a BPF file system.
        if entry.file_type()?.is_dir() {
            remove_pins(&entry.path())?;
        }
    }
    Ok(())
}

/// Formats an error and its causes on one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let words = next.to_string();
        if !text.contains(&words) {
            text.push_str(": ");
            text.push_str(&words);
        }
        cause = next.source();
    }
    text
}

/// Returns a `FilterError` if `error` would prevent attaching in every mode.
fn obstacle(error: &ProgramError, interface: &str) -> Option<FilterError> {
    let interface = interface.to_owned();
    match errno(error)? {
        libc::EBUSY | libc::EEXIST => Some(FilterError::Occupied { interface }),
        libc::ENODEV => Some(FilterError::NoInterface { interface }),
        libc::EPERM => {
            let missing = vec!["CAP_NET_ADMIN"];
            Some(FilterError::Capability { interface, missing })
        }
        _ => None,
    }
}

fn errno(error: &ProgramError) -> Option<i32> {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(next) = cause {
        if let Some(error) = next.downcast_ref::<io::Error>() {
            return error.raw_os_error();
        }
        cause = next.source();
    }
    None
}

#[cfg(test)]
mod tests;
