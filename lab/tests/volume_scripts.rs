//! Runs the simulator's file scripts on a real pair of FUSE mounts. A file script is a sequence of
//! file operations and faults.
//!
//! The simulator uses its own code in place of the kernel and of the translation of FUSE requests.
//! Only these tests run the scripts through the real kernel and the real translation.

use std::os::unix::fs::{OpenOptionsExt as _, fchown, lchown};

use havre_core::replication::item::REGION_BYTES;
use havre_sim::files::{
    script::{FileScript, FileStep, OPEN, PairAction, PairEvent, PathAction, START},
    search::drawn,
};
use rustix::fs::{AtFlags, CWD, FallocateFlags, Mode, OFlags, RenameFlags, XattrFlags};

use crate::need;
use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::*,
};
use havre_linux::storage::volume::fs::magic_path;
use havre_linux::storage::volume::testkit::{pair::*, *};
use std::{
    fs::{self, File},
    os::unix::fs::{FileExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

/// Scripts give offsets and sizes in abstract units. One unit is this many bytes.
const UNIT: u64 = REGION_BYTES / 4;

fn is_excluded(path: &Path) -> bool {
    path == "x" || path == "d/x" || path.extension().is_some_and(|it| it == "tmp")
}

struct ScriptedApplication {
    root: PathBuf,
    open: Option<File>,
    /// A counter that makes each written value differ from the previous ones.
    count: u8,
    /// Whether each change is followed by a sync. Without a sync, the kernel passes a write to the
    /// daemon only when the file is closed.
    syncs: bool,
}

impl ScriptedApplication {
    /// Performs one step of a script. A call that is impossible returns an error, as it does in the
    /// simulator.
    fn call(&mut self, step: &FileStep) -> std::io::Result<()> {
        self.count = self.count % u8::MAX + 1;
        match step {
            FileStep::On(action, path) if path == OPEN => {
                self.open.as_ref().map_or(Ok(()), |file| self.change(*action, file))
            }
            FileStep::On(action, path) => self.on(*action, &self.root.join(path)),
            FileStep::Between(action, from, to) => self.between(*action, from, &self.root.join(to)),
            _ => {
                self.open = None;
                Ok(())
            }
        }
    }

    fn on(&mut self, action: PathAction, path: &Path) -> std::io::Result<()> {
        let open = |flags: OFlags, path: &Path| {
            let flags = (flags | OFlags::NOFOLLOW).bits().cast_signed();
            File::options().read(true).write(true).custom_flags(flags).open(path)
        };
        let kind = fs::symlink_metadata(path).map(|about| about.file_type());
        match (action, kind) {
            (PathAction::Create, Err(_)) => File::create_new(path).map(drop),
            (PathAction::Mkdir, Err(_)) => fs::create_dir(path),
            (PathAction::Symlink, Err(_)) => symlink(format!("nowhere{}", self.count), path),
            (PathAction::Mkfifo, Err(_)) => Ok(rustix::fs::mkfifoat(CWD, path, Mode::RUSR)?),
            (PathAction::Tmpfile, Err(_)) => {
                self.open = Some(open(OFlags::TMPFILE, path.parent().unwrap_or(path))?);
                Ok(())
            }
            (_, Err(error)) => Err(error),
            (PathAction::Remove, Ok(kind)) if kind.is_dir() => fs::remove_dir(path),
            (PathAction::Remove, _) => fs::remove_file(path),
            (PathAction::Chown, _) => lchown(path, Some(self.count.into()), None),
            (PathAction::Open, Ok(kind)) if kind.is_file() => {
                self.open.insert(open(OFlags::empty(), path)?).sync_all()
            }
            (_, Ok(kind)) if kind.is_file() => self.change(action, &open(OFlags::empty(), path)?),
            (_, Ok(kind)) if kind.is_dir() => self.change(action, &File::open(path)?),
            _ => Ok(()),
        }
    }

    fn change(&self, action: PathAction, file: &File) -> std::io::Result<()> {
        let kind = if file.metadata()?.is_dir() { "default" } else { "access" };
        let list = format!("system.posix_acl_{kind}");
        let allocate = |mode, at, len| rustix::fs::fallocate(file, mode, at * UNIT, len * UNIT);
        match action {
            PathAction::Write(at) => file.write_all_at(&[self.count], at * UNIT)?,
            PathAction::Truncate(size) => file.set_len(size * UNIT)?,
            PathAction::Chown => fchown(file, Some(self.count.into()), None)?,
            PathAction::Chmod => {
                file.set_permissions(fs::Permissions::from_mode(0o700 | u32::from(self.count)))?;
            }
            PathAction::Acl => {
                // The ACL starts with its version number. Five entries follow, for the owner, one
                // user, the group, the mask and all other users.
                let entry = |tag| [tag, 0, 6, 0, self.count, 0, 0, 0];
                let value = [&[2, 0, 0, 0][..], &[1, 2, 4, 0x10, 0x20].map(entry).concat()];
                rustix::fs::fsetxattr(file, list, &value.concat(), XattrFlags::empty())?;
            }
            PathAction::RemoveAcl => rustix::fs::fremovexattr(file, list)?,
            PathAction::Punch => {
                allocate(FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 3, 6)?;
            }
            PathAction::Zero => allocate(FallocateFlags::ZERO_RANGE, 7, 10)?,
            _ => {}
        }
        if self.syncs { file.sync_data() } else { Ok(()) }
    }

    fn between(&self, action: PairAction, from: &str, to: &Path) -> std::io::Result<()> {
        use std::os::fd::AsFd as _;
        let path = self.root.join(from);
        match (action, &self.open) {
            (PairAction::Link, Some(file)) if from == OPEN => {
                let from = magic_path(file.as_fd(), b"");
                Ok(rustix::fs::linkat(CWD, from, CWD, to, AtFlags::SYMLINK_FOLLOW)?)
            }
            (PairAction::Link, _) => fs::hard_link(path, to),
            (PairAction::Rename, _) => fs::rename(path, to),
            (PairAction::Exchange, _) => {
                Ok(rustix::fs::renameat_with(CWD, path, CWD, to, RenameFlags::EXCHANGE)?)
            }
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SecondaryState {
    Away,
    Resyncing,
    InSync,
}

struct ScriptedPair {
    pair: Pair,
    secondary: SecondaryState,
}

impl ScriptedPair {
    /// Handles the primary's pending events as the control loop would.
    fn take_events(&mut self) {
        let next_event = |node: &mut TestVolume| node.running.as_mut()?.1.try_recv().ok();
        while let Some(event) = next_event(&mut self.pair.source) {
            match (event, self.secondary) {
                (_, SecondaryState::Away) => {}
                (VolumeEvent::CaughtUp { .. }, _) => self.secondary = SecondaryState::InSync,
                (VolumeEvent::PeerLost { .. }, _) => self.away(),
                _ => {}
            }
        }
    }

    fn away(&mut self) {
        self.pair.target.crash();
        self.pair.standalone();
        self.secondary = SecondaryState::Away;
    }

    fn admit(&mut self) {
        self.take_events();
        if self.secondary == SecondaryState::Away {
            self.pair.admit(false);
            self.pair.follow();
            self.secondary = SecondaryState::Resyncing;
        }
    }

    fn resync(&mut self) {
        until("the end of the resync", || {
            self.admit();
            self.secondary == SecondaryState::InSync
        });
    }

    /// Waits for the resync and closes both nodes cleanly, which clears all dirty regions. Returns
    /// `false` if the last file operation has broken the replication stream.
    fn end_in_sync(&mut self) -> bool {
        self.resync();
        self.pair.source.ask_ok(VolumeRequest::Close { clean: true });
        let (_, receiver) = self.pair.source.running.as_mut().expect("it runs");
        let mut events = std::iter::from_fn(|| receiver.try_recv().ok());
        !events.any(|it| matches!(it, VolumeEvent::PeerLost { .. }))
            && self.pair.target.ask(VolumeRequest::Close { clean: false }) == Outcome::Done
    }

    fn compare(&mut self) {
        if !self.end_in_sync() {
            self.restart();
            assert!(self.end_in_sync(), "the stream is lost without a change");
        }
        let Pair { source, target, .. } = &self.pair;
        let [first, second] = [source, target].map(|it| Tree::read_without(&it.dir, is_excluded));
        assert_equal(&first, &second.without_leftovers(&target.dir, &first));
    }

    fn restart(&mut self) {
        self.pair.target.crash();
        self.pair.source.crash();
        self.pair.source.boot();
        self.pair.generation += 1;
        self.pair.serve();
        self.secondary = SecondaryState::Away;
    }

    /// Runs one step of the application in a thread. The primary's events are handled meanwhile,
    /// because the step may be waiting for the secondary.
    fn call(&mut self, application: &mut ScriptedApplication, step: &FileStep) {
        application.root.clone_from(&self.pair.source.dir);
        std::thread::scope(|scope| {
            let call = scope.spawn(|| application.call(step));
            until("the end of a call", || {
                let has_ended = call.is_finished();
                self.take_events();
                has_ended
            });
        });
    }

    fn play(&mut self, application: &mut ScriptedApplication, step: &FileStep) {
        use PairEvent::{Away, Cut, Failover, PowerCutOfPrimary, PowerCutOfSecondary, Restart};
        match step {
            FileStep::On(..) | FileStep::Between(..) => self.call(application, step),
            FileStep::Resync(u32::MAX) => self.resync(),
            FileStep::Resync(_) => self.admit(),
            FileStep::Event(Away | Cut | PowerCutOfSecondary) => self.away(),
            FileStep::Event(event @ (Restart | PowerCutOfPrimary | Failover)) => {
                // Passing the event to the application makes it close its open file.
                self.call(application, step);
                if *event == Restart {
                    self.compare();
                } else if *event == Failover && self.secondary == SecondaryState::InSync {
                    self.pair.swap_roles();
                }
                self.restart();
            }
            FileStep::Event(_) | FileStep::Damage(_) => {}
        }
    }
}

fn play(script: &FileScript, seed: u64) {
    println!("seed {seed}: {script}");
    let write = if seed.is_multiple_of(5) { WriteMode::Through } else { WriteMode::Back };
    let mut pair = Pair::new(BarrierAcknowledgement::Received, write);
    for node in [&mut pair.source, &mut pair.target] {
        node.settings.rfs.directories[0].excluded_paths = vec!["x".into(), "d/x".into()];
    }
    let mut scripted = ScriptedPair { pair, secondary: SecondaryState::Away };
    let syncs = !seed.is_multiple_of(3);
    let mut application = ScriptedApplication { root: PathBuf::new(), open: None, count: 0, syncs };
    let start: FileScript = format!("{START}; restart; resync").parse().expect("it is a script");
    scripted.restart();
    for step in start.0.iter().chain(&script.0) {
        scripted.play(&mut application, step);
    }
    scripted.call(&mut application, &FileStep::Event(PairEvent::Restart));
    scripted.compare();
}

#[test]
fn the_regression_scripts_of_the_simulator_end_in_equal_copies() {
    need::root();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/files");
    for entry in fs::read_dir(folder).expect("the folder of the scripts") {
        let text = fs::read_to_string(entry.expect("an entry").path()).expect("a script");
        play(&text.parse().expect("a script"), 1);
    }
}

/// Runs random scripts for the seeds 1 to 4. `HAVRE_SEED=100-900` selects other seeds.
#[test]
fn random_scripts_of_the_simulator_end_in_equal_copies() {
    need::root();
    let seeds = std::env::var("HAVRE_SEED").unwrap_or_else(|_| "1-4".into());
    let (first, last) = seeds.split_once('-').unwrap_or((&seeds, &seeds));
    let [first, last] = [first, last].map(|seed| seed.parse().expect("HAVRE_SEED is FIRST-LAST"));
    (first..=last).for_each(|seed| play(&drawn(seed), seed));
}

#[test]
#[ignore = "soak: plays more seeds"]
fn more_random_scripts_end_in_equal_copies() {
    need::root();
    (5..=20).for_each(|seed| play(&drawn(seed), seed));
}
