//! Property tests of the replicating FUSE file system with random sequences of operations. One
//! group of tests compares a tree on the mount with a plain directory. The other compares one file
//! on the mount with a vector of bytes.

use std::{
    cell::Cell,
    fs,
    os::{
        fd::OwnedFd,
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

use proptest::{prelude::*, test_runner::TestRunner};
use rustix::{
    fs::{CWD, FallocateFlags, Mode, OFlags, RenameFlags, XattrFlags},
    io::Errno,
    mm::{MapFlags, MsyncFlags, ProtFlags},
};

use crate::{
    fs_support::{ServedDirectory, assert_same_trees, pair, temporary},
    need,
};

/// A path in the test tree: a directory number, a name number, and whether the name is inside that
/// directory. If not, the name is at the top of the tree. The tree is small, so that operations
/// often hit the same path.
type TreePlace = (u8, u8, bool);

#[derive(Debug, Clone)]
enum TreeOperation {
    Write(TreePlace, u16, u16),
    Append(TreePlace, u8),
    Truncate(TreePlace, u16),
    Allocate(TreePlace, u8, u16, u16),
    MakeDirectory(TreePlace),
    Unlink(TreePlace),
    RemoveDirectory(TreePlace),
    Rename(TreePlace, TreePlace, u8),
    Link(TreePlace, TreePlace),
    Symlink(TreePlace, TreePlace),
    SetMode(TreePlace, u16),
    SetXattr(TreePlace, u8),
    Keep(TreePlace),
    WriteKept(u16, u8),
    Sync,
}

fn place() -> impl Strategy<Value = TreePlace> {
    (0u8..3, 0u8..3, any::<bool>())
}

fn step() -> impl Strategy<Value = TreeOperation> {
    prop_oneof![
        4 => (place(), 0u16..20_000, 1u16..9000)
            .prop_map(|(s, at, len)| TreeOperation::Write(s, at, len)),
        1 => (place(), any::<u8>()).prop_map(|(s, len)| TreeOperation::Append(s, len)),
        1 => (place(), 0u16..20_000).prop_map(|(s, size)| TreeOperation::Truncate(s, size)),
        1 => (place(), 0u8..4, 0u16..20_000, 1u16..9000)
            .prop_map(|(s, mode, at, len)| TreeOperation::Allocate(s, mode, at, len)),
        3 => place().prop_map(TreeOperation::MakeDirectory),
        2 => place().prop_map(TreeOperation::Unlink),
        1 => place().prop_map(TreeOperation::RemoveDirectory),
        4 => (place(), place(), 0u8..3)
            .prop_map(|(from, to, mode)| TreeOperation::Rename(from, to, mode)),
        2 => (place(), place()).prop_map(|(from, to)| TreeOperation::Link(from, to)),
        1 => (place(), place()).prop_map(|(from, to)| TreeOperation::Symlink(from, to)),
        1 => (place(), 0u16..0o10000).prop_map(|(s, mode)| TreeOperation::SetMode(s, mode)),
        1 => (place(), any::<u8>()).prop_map(|(s, value)| TreeOperation::SetXattr(s, value)),
        2 => place().prop_map(TreeOperation::Keep),
        2 => (0u16..20_000, any::<u8>())
            .prop_map(|(at, value)| TreeOperation::WriteKept(at, value)),
        1 => Just(TreeOperation::Sync),
    ]
}

/// One of the two compared directories, with the file that the test keeps open in it.
struct ComparedTree {
    top: PathBuf,
    kept: Option<OwnedFd>,
}

impl ComparedTree {
    fn at(&self, (directory, name, deep): TreePlace) -> PathBuf {
        let name = format!("n{name}");
        if deep { self.top.join(format!("n{directory}")).join(name) } else { self.top.join(name) }
    }

    fn open(&self, place: TreePlace, flags: OFlags) -> Result<OwnedFd, Errno> {
        let flags = flags | OFlags::NOFOLLOW;
        rustix::fs::open(self.at(place), flags, Mode::from_raw_mode(0o644))
    }

    fn run(&mut self, step: &TreeOperation) -> Result<(), Errno> {
        match step {
            TreeOperation::Write(place, at, len) => {
                let file = self.open(*place, OFlags::RDWR | OFlags::CREATE)?;
                let data = vec![(*at % 255) as u8 + 1; usize::from(*len)];
                rustix::io::pwrite(&file, &data, u64::from(*at)).map(drop)
            }
            TreeOperation::Append(place, len) => {
                let file = self.open(*place, OFlags::WRONLY | OFlags::APPEND)?;
                rustix::io::write(&file, &vec![*len; usize::from(*len)]).map(drop)
            }
            TreeOperation::Truncate(place, size) => {
                rustix::fs::ftruncate(self.open(*place, OFlags::RDWR)?, u64::from(*size))
            }
            TreeOperation::Allocate(place, mode, at, len) => {
                let keep = FallocateFlags::KEEP_SIZE;
                let modes = [
                    FallocateFlags::empty(),
                    keep,
                    FallocateFlags::PUNCH_HOLE | keep,
                    FallocateFlags::ZERO_RANGE,
                ];
                let file = self.open(*place, OFlags::RDWR)?;
                let mode = modes[usize::from(*mode)];
                rustix::fs::fallocate(&file, mode, u64::from(*at), u64::from(*len))
            }
            TreeOperation::MakeDirectory(place) => {
                rustix::fs::mkdir(self.at(*place), Mode::from_raw_mode(0o755))
            }
            TreeOperation::Unlink(place) => rustix::fs::unlink(self.at(*place)),
            TreeOperation::RemoveDirectory(place) => rustix::fs::rmdir(self.at(*place)),
            TreeOperation::Rename(from, to, mode) => {
                let modes = [RenameFlags::empty(), RenameFlags::NOREPLACE, RenameFlags::EXCHANGE];
                let (from, to) = (self.at(*from), self.at(*to));
                rustix::fs::renameat_with(CWD, from, CWD, to, modes[usize::from(*mode)])
            }
            TreeOperation::Link(from, to) => rustix::fs::link(self.at(*from), self.at(*to)),
            TreeOperation::Symlink(from, to) => {
                rustix::fs::symlink(format!("n{}", from.1), self.at(*to))
            }
            TreeOperation::SetMode(place, mode) => {
                let file = self.open(*place, OFlags::RDONLY)?;
                rustix::fs::fchmod(&file, Mode::from_raw_mode(u32::from(*mode)))
            }
            TreeOperation::SetXattr(place, value) => {
                let file = self.open(*place, OFlags::RDONLY)?;
                rustix::fs::fsetxattr(&file, "user.x", &[*value], XattrFlags::empty())
            }
            TreeOperation::Keep(place) => {
                self.kept = Some(self.open(*place, OFlags::RDWR)?);
                Ok(())
            }
            TreeOperation::WriteKept(at, value) => {
                let file = self.kept.as_ref().ok_or(Errno::BADF)?;
                rustix::io::pwrite(file, &[*value; 777], u64::from(*at))?;
                let mut back = [0; 777];
                rustix::io::pread(file, &mut back, u64::from(*at))?;
                assert_eq!(back, [*value; 777]);
                Ok(())
            }
            TreeOperation::Sync => self.kept.as_ref().map_or(Ok(()), rustix::fs::fsync),
        }
    }
}

#[track_caller]
fn compare_random_trees(mode: &str) {
    need::root();
    let top = temporary();
    let (mounted, plain) = pair(top.path()).expect("fresh directories");
    let replica = top.path().join("replica");
    fs::create_dir(&replica).expect("a fresh directory");
    let served = ServedDirectory::start(&mounted, mode);
    let mut runner = TestRunner::new(ProptestConfig {
        cases: 40,
        failure_persistence: None,
        max_shrink_iters: 200,
        ..ProptestConfig::default()
    });
    let count = Cell::new(0u32);
    let steps = proptest::collection::vec(step(), 1..120);
    let outcome = runner.run(&steps, |steps| {
        let number = count.get() + 1;
        count.set(number);
        let name = format!("case-{number}");
        let side = |top: &Path| {
            fs::create_dir(top.join(&name)).expect("a fresh directory");
            ComparedTree { top: top.join(&name), kept: None }
        };
        let (mut left, mut right) = (side(&mounted), side(&plain));
        for (index, step) in steps.iter().enumerate() {
            let (here, there) = (left.run(step), right.run(step));
            prop_assert_eq!(here, there, "step {}: {:?}", index, step);
        }
        assert_same_trees(&left.top, &right.top);
        Ok(())
    });
    drop(served);
    outcome.expect("both sides did the same");
    assert_same_trees(&mounted, &plain);
    if mode.starts_with("mirror") {
        assert_same_trees(&replica, &plain);
    }
}

#[test]
#[ignore = "soak: an ordinary test does the same with a replica"]
fn random_operations_give_equal_trees_with_write_back() {
    compare_random_trees("back");
}

#[test]
#[ignore = "soak: an ordinary test does the same with a replica"]
fn random_operations_give_equal_trees_with_write_through() {
    compare_random_trees("through");
}

#[test]
fn changes_of_random_operations_make_an_equal_replica_with_write_back() {
    compare_random_trees("mirror-back");
}

#[test]
fn changes_of_random_operations_make_an_equal_replica_with_write_through() {
    compare_random_trees("mirror-through");
}

const FILE_BYTES_MAX: usize = 300_000;

#[derive(Debug, Clone)]
enum FileOperation {
    Read(u32, u32),
    Write(u32, u32, u8),
    DirectWrite(u8, u8),
    MapWrite(u32, u32, u8),
    MapRead(u32, u32),
    Truncate(u32),
    Punch(u32, u32),
    Zero(u32, u32),
    Copy(u32, u32, u32),
    Sync,
    Reopen,
}

fn file_operation() -> impl Strategy<Value = FileOperation> {
    let at = || 0u32..250_000;
    let len = || 1u32..40_000;
    prop_oneof![
        3 => (at(), len()).prop_map(|(at, len)| FileOperation::Read(at, len)),
        4 => (at(), len(), any::<u8>())
            .prop_map(|(at, len, value)| FileOperation::Write(at, len, value)),
        1 => (0u8..60, any::<u8>())
            .prop_map(|(block, value)| FileOperation::DirectWrite(block, value)),
        2 => (at(), len(), any::<u8>())
            .prop_map(|(at, len, value)| FileOperation::MapWrite(at, len, value)),
        1 => (at(), len()).prop_map(|(at, len)| FileOperation::MapRead(at, len)),
        2 => at().prop_map(FileOperation::Truncate),
        1 => (at(), len()).prop_map(|(at, len)| FileOperation::Punch(at, len)),
        1 => (at(), len()).prop_map(|(at, len)| FileOperation::Zero(at, len)),
        1 => (at(), at(), len()).prop_map(|(from, to, len)| FileOperation::Copy(from, to, len)),
        1 => Just(FileOperation::Sync),
        1 => Just(FileOperation::Reopen),
    ]
}

fn open_file(path: &Path, flags: OFlags) -> fs::File {
    fs::OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(flags.bits() as i32)
        .open(path)
        .expect("it exists")
}

/// Maps the file into memory and returns the bytes in the range `from..to`. If `value` is given,
/// the range is first filled with that value.
fn map(file: &fs::File, from: usize, to: usize, value: Option<u8>) -> Vec<u8> {
    let start = from / 4096 * 4096;
    let len = to - start;
    // SAFETY: the mapping is new and lies within the file's current size. It is used only in this
    // block, and is unmapped before anything else accesses the file.
    unsafe {
        let protection = ProtFlags::READ | ProtFlags::WRITE;
        let at = rustix::mm::mmap(
            std::ptr::null_mut(),
            len,
            protection,
            MapFlags::SHARED,
            file,
            start as u64,
        )
        .expect("a file can be mapped");
        let bytes = std::slice::from_raw_parts_mut(at.cast::<u8>(), len);
        if let Some(value) = value {
            bytes[from - start..].fill(value);
            if value % 2 == 0 {
                rustix::mm::msync(at, len, MsyncFlags::SYNC).expect("msync");
            }
        }
        let copy = bytes[from - start..].to_vec();
        rustix::mm::munmap(at, len).expect("it is mapped");
        copy
    }
}

struct FileModel {
    path: PathBuf,
    file: fs::File,
    bytes: Vec<u8>,
}

impl FileModel {
    fn fill(&mut self, at: usize, len: usize, value: u8) {
        if self.bytes.len() < at + len {
            self.bytes.resize(at + len, 0);
        }
        self.bytes[at..at + len].fill(value);
    }

    /// Clips a range to the size of the file, and returns its start and end. Returns `None` if the
    /// range lies outside the file.
    fn within(&self, at: u32, len: u32) -> Option<(usize, usize)> {
        let (from, size) = (at as usize, self.bytes.len());
        (from < size).then(|| (from, size.min(from + len as usize)))
    }

    fn run(&mut self, file_operation: &FileOperation) {
        match *file_operation {
            FileOperation::Read(at, len) => {
                let mut data = vec![0; len as usize];
                let got = self.file.read_at(&mut data, u64::from(at)).expect("read");
                let expected = self.within(at, len).map_or(&[][..], |(a, b)| &self.bytes[a..b]);
                assert!(data[..got] == *expected, "{file_operation:?}");
            }
            FileOperation::Write(at, len, value) => {
                let data = vec![value; len as usize];
                self.file.write_all_at(&data, u64::from(at)).expect("write");
                self.fill(at as usize, len as usize, value);
            }
            FileOperation::DirectWrite(block, value) => {
                let memory = vec![value; 2 * 4096];
                let start = memory.as_ptr().align_offset(4096);
                let direct = open_file(&self.path, OFlags::DIRECT);
                let at = u64::from(block) * 4096;
                direct.write_all_at(&memory[start..start + 4096], at).expect("direct write");
                self.fill(at as usize, 4096, value);
            }
            FileOperation::MapWrite(at, len, value) => {
                if let Some((from, to)) = self.within(at, len) {
                    map(&self.file, from, to, Some(value));
                    self.bytes[from..to].fill(value);
                }
            }
            FileOperation::MapRead(at, len) => {
                if let Some((from, to)) = self.within(at, len) {
                    assert!(
                        map(&self.file, from, to, None) == self.bytes[from..to],
                        "{file_operation:?}"
                    );
                }
            }
            FileOperation::Truncate(size) => {
                self.file.set_len(u64::from(size)).expect("truncate");
                self.bytes.resize(size as usize, 0);
            }
            FileOperation::Punch(at, len) => {
                let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                rustix::fs::fallocate(&self.file, flags, u64::from(at), u64::from(len))
                    .expect("punch");
                if let Some((from, to)) = self.within(at, len) {
                    self.bytes[from..to].fill(0);
                }
            }
            FileOperation::Zero(at, len) => {
                let flags = FallocateFlags::ZERO_RANGE;
                rustix::fs::fallocate(&self.file, flags, u64::from(at), u64::from(len))
                    .expect("zero");
                self.fill(at as usize, len as usize, 0);
            }
            FileOperation::Copy(from, to, len) => self.copy(from, to, len),
            FileOperation::Sync => self.file.sync_all().expect("fsync"),
            FileOperation::Reopen => self.file = open_file(&self.path, OFlags::empty()),
        }
        let len = self.file.metadata().expect("stat").len();
        assert_eq!(len, self.bytes.len() as u64, "size after {file_operation:?}");
    }

    fn copy(&mut self, from: u32, to: u32, len: u32) {
        let Some((start, end)) = self.within(from, len) else { return };
        let to = to as usize;
        if to < end && start < to + (end - start) {
            return;
        }
        let (mut source, mut target) = (u64::from(from), to as u64);
        while source < end as u64 {
            let left = (end as u64 - source) as usize;
            let (from, to) = (Some(&mut source), Some(&mut target));
            let copied =
                rustix::fs::copy_file_range(&self.file, from, &self.file, to, left).expect("copy");
            assert!(copied > 0, "a copy within the file makes progress");
        }
        let data = self.bytes[start..end].to_vec();
        self.fill(to, data.len(), 0);
        self.bytes[to..to + data.len()].copy_from_slice(&data);
    }
}

#[track_caller]
fn compare_one_file_with_its_model(mode: &str) {
    need::root();
    let top = temporary();
    let served = ServedDirectory::start(top.path(), mode);
    let mut runner = TestRunner::new(ProptestConfig {
        cases: 25,
        failure_persistence: None,
        max_shrink_iters: 200,
        ..ProptestConfig::default()
    });
    let count = Cell::new(0u32);
    let steps = proptest::collection::vec(file_operation(), 1..120);
    let outcome = runner.run(&steps, |steps| {
        let number = count.get() + 1;
        count.set(number);
        let path = top.path().join(format!("file-{number}"));
        fs::write(&path, "").expect("create");
        let file = open_file(&path, OFlags::empty());
        let mut model = FileModel { path: path.clone(), file, bytes: Vec::new() };
        for step in &steps {
            model.run(step);
        }
        assert!(model.bytes.len() <= FILE_BYTES_MAX, "the steps are bounded");
        assert!(fs::read(&path).expect("read") == model.bytes, "the whole file");
        let bytes = model.bytes.clone();
        drop(model);
        // Read again after the kernel has dropped its cached pages, so that the bytes come from the
        // backing file.
        rustix::fs::fsync(open_file(&path, OFlags::empty())).expect("fsync");
        let file = open_file(&path, OFlags::empty());
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).expect("fadvise");
        drop(file);
        assert!(fs::read(&path).expect("read") == bytes, "the backing file");
        Ok(())
    });
    drop(served);
    outcome.expect("the file is what the model says");
}

#[test]
fn one_file_stays_equal_to_its_model_with_write_back() {
    compare_one_file_with_its_model("back");
}

#[test]
#[ignore = "soak: tries one more cache mode"]
fn one_file_stays_equal_to_its_model_with_write_through() {
    compare_one_file_with_its_model("through");
}

#[test]
fn one_file_stays_equal_to_its_model_with_copies_in_one_change() {
    compare_one_file_with_its_model("copy");
}

#[test]
fn one_file_stays_equal_to_its_model_with_parallel_direct_writes() {
    compare_one_file_with_its_model("parallel-back");
}
