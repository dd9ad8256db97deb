//! The two files of the write-intent log (`havre_replication::files::intent_log`).
//!
//! They are written in full when they are created, so a full disk cannot stop the application from
//! being marked. A file system that copies on write is told to write them in place, which btrfs
//! does. Measured: prewritten with `O_DIRECT|O_DSYNC` beats a growing file (docs/performance.md).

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

/// Unit of layout and of writing.
const BLOCK: usize = 4096;
/// Size of each of the two files unless the caller says otherwise.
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

/// Opens the log `name` in directory `dir`, creating it if it is not there.
///
/// Fails if the directory cannot be written or has no room for twice `capacity` bytes.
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

/// Opens the file and makes sure that every block of it is allocated and written, and stays where
/// it is.
fn open_prewritten(path: &Path, capacity_blocks: usize) -> io::Result<File> {
    let length = (capacity_blocks * BLOCK) as u64;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut buffered = options.open(path)?;
    let present = buffered.metadata()?.len();
    if present == 0 {
        keep_in_place(&buffered);
    } else if moves_on_write(&buffered) {
        match place_anew(path, &buffered) {
            Ok(file) => buffered = file,
            Err(error) => tracing::warn!(path = %path.display(), %error, "a full disk may stop it"),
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
            // A file system without O_DIRECT: correct all the same, only slower.
            options.custom_flags(OFlags::DSYNC.bits().cast_signed()).open(path)
        }
        other => other,
    }
}

/// Asks btrfs to overwrite blocks in place, which it grants only to an empty file. Other file
/// systems do so anyway, or cannot.
fn keep_in_place(file: &File) {
    let Ok(flags) = ioctl_getflags(file) else { return };
    let plain = flags.difference(IFlags::COMPRESSED);
    if plain != flags {
        // The directory hands compression down, which excludes overwriting in place: clear it
        // first.
        let _ = ioctl_setflags(file, plain);
    }
    let _ = ioctl_setflags(file, plain.union(IFlags::NOCOW));
}

/// Whether btrfs gives each overwritten block of a file a new place.
fn moves_on_write(file: &File) -> bool {
    const BTRFS: i64 = 0x9123_683e;
    fstatfs(file).is_ok_and(|about| about.f_type == BTRFS)
        && ioctl_getflags(file).is_ok_and(|flags| !flags.contains(IFlags::NOCOW))
}

/// Replaces a file whose blocks move when they are overwritten by a copy whose blocks stay.
fn place_anew(path: &Path, mut old: &File) -> io::Result<File> {
    let beside = path.with_added_extension("new");
    let mut options = OpenOptions::new();
    let new =
        options.read(true).write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
    keep_in_place(&new);
    // Not `fs::copy`, which would share the blocks.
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
