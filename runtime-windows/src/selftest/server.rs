//! A child process that serves a disk as a daemon does. It is a separate process so that the
//! self-test can kill it. This file also holds the disk checks that do not need Windows' iSCSI
//! initiator.

use std::{
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::{Child, ChildStdout, Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, ensure};
use havre_runtime::{
    iscsi::{self, IscsiInitiator},
    terminal::say,
    volume::block::{BlockBuffer, BlockSettings, BlockVolume, DiskAccess, DiskImage},
};

use super::{TICK, WAIT_LIMIT, report::not_tried};
use crate::{
    process::job,
    storage::{
        disk::place::DiskPlace,
        image::{SYSTEM, resident::ResidentMemory},
    },
};

pub(super) const PIECE_BYTES: usize = 1 << 20;

/// Returns incompressible bytes that differ for each number.
pub(super) fn piece(number: u64) -> Vec<u8> {
    let mut bytes = vec![0; PIECE_BYTES];
    blake3::Hasher::new().update(&number.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

pub(super) fn settings(place: &DiskPlace) -> BlockSettings {
    BlockSettings::lone(
        &place.name("selftest"),
        &place.image(),
        &place.folder.join("notes"),
        SYSTEM,
    )
}

/// Runs the child process. It serves the disk, replies to each input line with its counters, and
/// exits when its parent does.
pub(super) fn serve(dir: &Path) -> Result<()> {
    let mut settings = settings(&DiskPlace::of(dir, &[]));
    // Require a folder that only the self-test creates, so that a real module's image is never
    // served by mistake.
    ensure!(settings.notes.is_dir(), "{} is not a directory of a self-test", dir.display());
    settings.iscsi_port = DiskAccess::read(&settings.notes)?.map_or(0, |it| it.portal.port());
    // Wait for the port, which may stay bound for a while after the previous process was killed.
    let (begun, portal) = (Instant::now(), (Ipv4Addr::LOCALHOST, settings.iscsi_port));
    while TcpListener::bind(portal).is_err() && begun.elapsed() < WAIT_LIMIT {
        std::thread::sleep(TICK);
    }
    let _serving = (ResidentMemory::reserve(), BlockVolume::serve_alone(settings)?);
    io::stdin().lines().map_while(Result::ok).try_for_each(|_| {
        let counts = iscsi::counted();
        say(format!("{:?}", [counts.flushes, counts.writes_through, counts.refused]))
    })
}

/// The child process that serves the disk. It is killed when this value is dropped.
pub(super) struct DiskServer {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl DiskServer {
    /// Starts the child process, and returns when it serves the disk.
    pub(super) fn start(place: &DiskPlace) -> Result<Self> {
        fs::create_dir_all(settings(place).notes)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["selftest", "--serve"]).arg(&place.dir);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut server = Self { child, answers };
        server.counts().map(|_| server)
    }

    /// Returns three counts since the server started: flushes, writes with FUA (force unit access)
    /// and refused commands.
    pub(super) fn counts(&mut self) -> Result<[u64; 3]> {
        let mut line = String::new();
        writeln!(self.child.stdin.as_mut().expect("it is piped"))?;
        self.answers.read_line(&mut line)?;
        serde_json::from_str(&line).ok().context("the process that serves the disk has exited")
    }

    /// Suspends the process. The disk then completes no request, like the disk of a primary that
    /// waits for its secondary.
    pub(super) fn stall(&self) -> Result<DiskStall<'_>> {
        job::suspend(&self.child)?;
        Ok(DiskStall(&self.child))
    }
}

/// Resumes the process that serves the disk when this value is dropped.
pub(super) struct DiskStall<'a>(&'a Child);

impl Drop for DiskStall<'_> {
    fn drop(&mut self) {
        // If this fails, the next request to the disk fails too, and reports the error.
        let _ = job::resume(self.0);
    }
}

impl Drop for DiskServer {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

pub(super) fn holes(folder: &Path) -> Result<String> {
    let (path, len) = (folder.join("holes"), PIECE_BYTES as u64);
    fs::write(&path, [])?;
    let file = (SYSTEM.open)(&path)?;
    file.extend_to(3 * len)?;
    file.write(&BlockBuffer::new(PIECE_BYTES), len)?;
    ensure!(!file.is_hole(len, len), "written blocks are reported as a hole");
    match file.punch(len, len) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            return not_tried(
                "this file system cannot punch holes: images will not release free space",
            );
        }
        punched => punched.and_then(|()| file.flush())?,
    }
    ensure!(file.is_hole(len, len), "freed blocks still take space: use a drive with NTFS");
    Ok("freed blocks take no space".into())
}

pub(super) fn whole_disk(folder: &Path) -> Result<String> {
    const PIECES: u64 = 4;
    let place = DiskPlace::of(&folder.join("whole"), &[]);
    let at = |number| number * PIECE_BYTES as u64;
    DiskImage::create(SYSTEM.open, &place.image(), at(PIECES))?;
    let server = DiskServer::start(&place)?;
    let notes = settings(&place).notes;
    let connect = || -> Result<_> {
        let access = DiskAccess::read(&notes)?.context("the disk is not served")?;
        Ok(IscsiInitiator::connect(&access, 0)?)
    };
    let mut disk = connect()?;
    (0..PIECES).try_for_each(|number| disk.write_through(at(number), &piece(number)))?;
    drop((disk, server));
    // Make the next server use a new port, because Wine may never release the port of a killed
    // process.
    DiskAccess::withdraw(&notes)?;
    let _server = DiskServer::start(&place)?;
    let (mut disk, mut bytes) = (connect()?, vec![0; PIECE_BYTES]);
    for number in 0..PIECES {
        disk.read(at(number), &mut bytes)?;
        ensure!(bytes == piece(number), "an acknowledged write is lost");
    }
    Ok("data written by Havre's own initiator are intact after the server was killed and restarted"
        .into())
}
