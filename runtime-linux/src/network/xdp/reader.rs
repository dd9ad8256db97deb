//! Reads the active table of an interface's packet filter. The table comes from the daemon's pinned
//! BPF maps, so the daemon itself is not contacted.

use std::{
    fmt, fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use aya::maps::{Array, Map, MapData, MapError};
use havre_core::{
    members::{BucketSet, buckets},
    time::Instant,
};
use havre_ebpf::layout::{InterfaceTable, LAYOUT_VERSION, NO_DEADLINE, NOBODY, OWNER, USED, map};

use super::{RawTable, chain};

/// The maps of one attached filter.
pub struct FilterMapReader {
    active: Array<MapData, u32>,
    tables: Array<MapData, RawTable>,
    deadlines: Array<MapData, u64>,
    /// The index of the table that was read last.
    number: Option<u32>,
    own: BucketSet,
    /// The index of the module's deadline.
    module: u8,
}

/// Returns the directory of an interface's pins within a daemon's BPF file system.
pub fn place(bpffs: &Path, index: u32) -> PathBuf {
    bpffs.join(index.to_string())
}

/// Returns the directory of a filter's pinned maps. Each layout version has its own directory, so
/// the maps of other versions are not touched.
pub(super) fn maps_in(place: &Path) -> PathBuf {
    place.join(format!("maps-{LAYOUT_VERSION}"))
}

/// Returns a number that identifies the current attachment, or `None` if nothing is attached.
pub fn attachment(place: &Path) -> Option<u64> {
    Some(fs::metadata(place.join("link")).ok()?.ino())
}

/// Returns the buckets of the first load-balancing group that this node owns, and the number of the
/// module whose deadline applies to them.
pub(in crate::network) fn own_share(table: &InterfaceTable) -> (BucketSet, u8) {
    let owner = |bucket: &u8| {
        let entry = table.owners[0][usize::from(*bucket)];
        entry & NOBODY == 0 && u32::from(entry & OWNER) == table.own
    };
    let module = table.vips.iter().find(|v| v.flags & USED != 0).map_or(0, |v| v.module);
    (buckets().filter(owner).collect(), module)
}

impl FilterMapReader {
    /// Opens the maps of an attached filter.
    ///
    /// # Errors
    /// Fails if the maps do not exist, or exist only for another layout version.
    pub fn open(place: &Path) -> io::Result<Self> {
        let maps = maps_in(place);
        let open = |name: &str| MapData::from_pin(maps.join(name)).map(Map::Array).map_err(other);
        Ok(Self {
            active: Array::try_from(open(map::ACTIVE)?).map_err(other)?,
            tables: Array::try_from(open(map::TABLES)?).map_err(other)?,
            deadlines: Array::try_from(open(map::DEADLINES)?).map_err(other)?,
            number: None,
            own: BucketSet::EMPTY,
            module: 0,
        })
    }

    /// Returns the buckets (shares of the clients) that this node accepts now. Only the first
    /// load-balancing group is considered. After the table's deadline, the set is empty.
    ///
    /// # Errors
    /// Fails if the maps cannot be read.
    pub fn own(&mut self, now: Instant) -> io::Result<BucketSet> {
        let number = self.active.get(&0, 0).map_err(other)?;
        if self.number != Some(number) {
            let RawTable(table) = self.tables.get(&number, 0).map_err(other)?;
            (self.own, self.module) = own_share(&table);
            self.number = Some(number);
        }
        let until = self.deadlines.get(&u32::from(self.module), 0).map_err(other)?;
        let over = until != NO_DEADLINE && now.as_nanos() >= until;
        Ok(if over { BucketSet::EMPTY } else { self.own })
    }
}

impl fmt::Debug for FilterMapReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("own", &self.own).finish_non_exhaustive()
    }
}

fn other(error: MapError) -> io::Error {
    io::Error::other(chain(&error))
}
