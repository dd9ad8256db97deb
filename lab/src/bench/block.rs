//! `havre bench --block`: runs the benchmark's workloads on a virtual disk, over iSCSI.

use std::{io, net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use havre_core::config::module::BarrierAcknowledgement;
use havre_linux::storage::image;
use havre_runtime::{
    iscsi::IscsiInitiator,
    volume::{
        block::{BLOCK_BYTES, BlockSettings, BlockVolume, DiskAccess, DiskImage},
        link::PeerLink,
    },
};

use super::{
    BenchmarkPlan,
    paths::{PORT, get_in_sync},
    streaming::SEQUENTIAL_BYTES,
    work::{BenchmarkWork, FILE_BYTES, Offsets, repeat},
};
use crate::machines::cable::Cable;

/// The workloads that are meaningful on a raw disk as well as in a file.
pub(super) const WORKS: [BenchmarkWork; 5] = [
    BenchmarkWork::WriteSync,
    BenchmarkWork::Direct { depth: 1 },
    BenchmarkWork::Threads { count: 16 },
    BenchmarkWork::Sequential { bytes: 128 << 10 },
    BenchmarkWork::Sequential { bytes: 1 << 20 },
];

pub(super) struct BenchmarkDisk {
    access: DiskAccess,
    _volumes: Vec<BlockVolume>,
    cable: Cable,
}

impl BenchmarkDisk {
    /// Creates the disk and serves it. If `contract` is `None`, the disk is not replicated.
    pub(super) fn open(
        plan: &BenchmarkPlan,
        bases: &[PathBuf; 2],
        contract: Option<BarrierAcknowledgement>,
    ) -> Result<Self> {
        let cable = Cable::new().context("cannot connect two network namespaces")?;
        let [here, there] =
            [(0, &plan.security.0), (1, &plan.security.1)].map(|(end, security)| {
                let (path, notes) = (bases[end].join("data/disk.img"), bases[end].join("state"));
                let mut settings = BlockSettings::lone("bench", &path, &notes, image::SYSTEM);
                let [listen, peer] =
                    [end, 1 - end].map(|end| SocketAddr::new(Cable::address(end), PORT));
                settings.link = PeerLink { listen, peer, security: security.clone() };
                settings.rfs.contract = contract.unwrap_or(settings.rfs.contract);
                settings
            });
        DiskImage::create(image::SYSTEM.open, &here.images[0], SEQUENTIAL_BYTES)?;
        let notes = here.notes.clone();
        let volumes = if contract.is_some() {
            let (source, mut events) = cable.at(0, || BlockVolume::start(here))?;
            let volumes = vec![source, cable.at(1, || BlockVolume::start(there))?.0];
            get_in_sync(|end, request| volumes[end].send_command_and_wait(request), &mut events)?;
            volumes
        } else {
            vec![cable.at(0, || BlockVolume::serve_alone(here))?.0]
        };
        let access = DiskAccess::read(&notes)?.context("the disk is not served")?;
        let disk = Self { access, _volumes: volumes, cable };
        fill(&mut disk.connect()?, FILE_BYTES, 1 << 20)?;
        Ok(disk)
    }

    fn connect(&self) -> io::Result<IscsiInitiator> {
        self.cable.at(0, || IscsiInitiator::connect(&self.access, 0))
    }

    /// Runs a workload on the disk and returns operations per second.
    pub(super) fn measure(&self, work: BenchmarkWork, time: Duration) -> io::Result<f64> {
        match work {
            BenchmarkWork::WriteSync => {
                let (mut disk, mut offset) = (self.connect()?, 0);
                repeat(time, || {
                    offset += BLOCK_BYTES as u64;
                    disk.write(offset % FILE_BYTES, &[1; BLOCK_BYTES])?;
                    disk.flush()
                })
            }
            BenchmarkWork::Direct { depth: count } | BenchmarkWork::Threads { count } => {
                scatter((0..count).map(|_| self.connect()).collect::<io::Result<_>>()?, time)
            }
            BenchmarkWork::Sequential { bytes } => {
                let mut disk = self.connect()?;
                let fills = repeat(time, || fill(&mut disk, SEQUENTIAL_BYTES, bytes))?;
                Ok(fills * SEQUENTIAL_BYTES as f64 / bytes as f64)
            }
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

fn fill(disk: &mut IscsiInitiator, bytes: u64, step: usize) -> io::Result<()> {
    let piece = vec![3; step];
    (0..bytes).step_by(step).try_for_each(|offset| disk.write(offset, &piece))?;
    disk.flush()
}

/// Writes at random offsets, with one thread for each session.
fn scatter(sessions: Vec<IscsiInitiator>, time: Duration) -> io::Result<f64> {
    let writers = Vec::from_iter(sessions.into_iter().zip(7..).map(|(mut disk, seed)| {
        let mut offsets = Offsets::within(FILE_BYTES, seed);
        std::thread::spawn(move || repeat(time, || disk.write(offsets.next(), &[5; BLOCK_BYTES])))
    }));
    writers.into_iter().map(|writer| writer.join().map_err(|_| io::ErrorKind::Other)?).sum()
}
