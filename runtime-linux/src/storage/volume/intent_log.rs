//! The two files of the write-intent log (`havre_replication::files::intent_log`).
//!
//! The files are written in full when they are created, so that the application's writes can still
//! be logged when the disk is full. On a copy-on-write file system, this code requests that the
//! files be overwritten in place. Btrfs supports this request. In measurements, a prewritten file
//! with `O_DIRECT|O_DSYNC` is faster than a growing file (docs/performance.md).

use std::{
    ffi::OsString,
    fs::{self, File, OpenOptions},
    hash::{BuildHasher as _, Hasher as _, RandomState},
    io::{self, ErrorKind, Read as _},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use havre_core::rng::Rng;
use havre_replication::files::{
    dirty_set::DirtySet,
    intent_log::{IntentLog, IntentLogFile, IntentLogFiles, LoadedIntentLog},
};
use rustix::fs::{IFlags, OFlags, fstatfs, ioctl_getflags, ioctl_setflags};

/// The size of a block in the log. Writes use the same block size.
const BLOCK: usize = 4096;
/// The default size of each of the two files.
const CAPACITY_DEFAULT: u64 = 8 << 20;

#[derive(Debug)]
struct PrewrittenFile(File);

impl IntentLogFile for PrewrittenFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }
}

/// Reads the dirty set from the log `name` in the state directory.
pub fn open_dirty_set(state: &Path, name: &str) -> io::Result<DirtySet> {
    DirtySet::recovered(open_log(state, name, CAPACITY_DEFAULT)?)
}

/// Opens the log `name` in directory `dir`, creating it if it does not exist.
///
/// Fails if the directory is not writable. A new log also needs twice `capacity` bytes of free
/// space.
pub fn open_log(dir: &Path, name: &str, capacity: u64) -> io::Result<LoadedIntentLog> {
    let capacity_blocks = usize::try_from(capacity).map_or(2, |bytes| bytes / BLOCK).max(2);
    let [first, second] = ['a', 'b'].map(|which| file_path(dir, name, which));
    let lacks_one = first.exists() != second.exists();
    let open = |path| {
        io::Result::Ok(Box::new(PrewrittenFile(open_prewritten(path, capacity_blocks)?)) as _)
    };
    let files = [open(&first)?, open(&second)?];
    File::open(dir)?.sync_all()?;
    let rng = Rng::new(RandomState::new().build_hasher().finish());
    IntentLog::open(IntentLogFiles { files, lacks_one, block_bytes: BLOCK, capacity_blocks }, rng)
}

fn file_path(dir: &Path, name: &str, which: char) -> PathBuf {
    let mut file_name = OsString::from(name);
    file_name.push(format!(".{which}"));
    dir.join(file_name)
}

/// Opens the file. Ensures that all its blocks are allocated and written, and that later writes
/// overwrite them in place.
fn open_prewritten(path: &Path, capacity_blocks: usize) -> io::Result<File> {
    let length = (capacity_blocks * BLOCK) as u64;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut buffered = options.open(path)?;
    let present = buffered.metadata()?.len();
    if present == 0 {
        keep_in_place(&buffered);
    } else if moves_on_write(&buffered) {
        match replace_with_nocow_copy(path, &buffered) {
            Ok(file) => buffered = file,
            Err(error) => tracing::warn!(path = %path.display(), %error, "cannot disable \
                copy-on-write for the write-intent log: a full disk may stop replication"),
        }
    }
    if present < length {
        let zeros = vec![0u8; 64 * BLOCK];
        let mut offset = present;
        while offset < length {
            let step = (length - offset).min(zeros.len() as u64);
            buffered.write_all_at(&zeros[..usize::try_from(step).unwrap_or(0)], offset)?;
            offset += step;
        }
        buffered.sync_all()?;
    }
    let direct = OFlags::DIRECT.union(OFlags::DSYNC).bits();
    options.custom_flags(direct.cast_signed());
    match options.open(path) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            // The file system lacks `O_DIRECT`. `O_DSYNC` alone is still correct, but slower.
            options.custom_flags(OFlags::DSYNC.bits().cast_signed()).open(path)
        }
        other => other,
    }
}

/// Asks btrfs to overwrite the file's blocks in place. Btrfs accepts this request only for an empty
/// file. Other file systems either always overwrite in place or cannot do so.
fn keep_in_place(file: &File) {
    let Ok(flags) = ioctl_getflags(file) else { return };
    let plain = flags.difference(IFlags::COMPRESSED);
    if plain != flags {
        // The file inherited the compression flag from its directory. Clear this flag first,
        // because it prevents overwriting in place.
        let _ = ioctl_setflags(file, plain);
    }
    let _ = ioctl_setflags(file, plain.union(IFlags::NOCOW));
}

/// Returns whether the file is on btrfs and has copy-on-write enabled.
fn moves_on_write(file: &File) -> bool {
    const BTRFS: i64 = 0x9123_683e;
    fstatfs(file).is_ok_and(|about| about.f_type == BTRFS)
        && ioctl_getflags(file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW))
}

/// Replaces a copy-on-write file with a copy that is overwritten in place.
fn replace_with_nocow_copy(path: &Path, mut old: &File) -> io::Result<File> {
    let beside = path.with_added_extension("new");
    let mut options = OpenOptions::new();
    let new =
        options.read(true).write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
    keep_in_place(&new);
    // Avoid `fs::copy`, because it would share the blocks with the old file.
    let copied = (|| {
        let mut content = Vec::new();
        old.read_to_end(&mut content)?;
        new.write_all_at(&content, 0)?;
        new.sync_all()?;
        fs::rename(&beside, path)
    })();
    if copied.is_err() {
        let _ = fs::remove_file(&beside);
    }
    copied.map(|()| new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_found_again_and_a_missing_file_is_noticed() {
        let dir = tempfile::tempdir().expect("tempdir");
        let open = || open_log(dir.path(), "marks", 256 << 10).expect("the log opens");
        open().log.append(&["one"]).expect("append");
        let loaded = open();
        assert!(!loaded.rotten && loaded.records == [b"one"]);
        fs::remove_file(file_path(dir.path(), "marks", 'a')).expect("remove");
        assert!(open().rotten);
    }
}
