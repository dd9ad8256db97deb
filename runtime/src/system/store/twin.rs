//! Stores a record in two files that are overwritten one after the other. This is used on Windows,
//! which guarantees that a flush is durable but gives no such guarantee for a rename.
//!
//! The main file is used if it is intact. Otherwise its twin is used. Both files receive every
//! change, so that damage to one of them does not bring back an older record.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use super::{checked, when_released, write_options, write_private};

pub(super) fn of(path: &Path) -> PathBuf {
    path.with_extension("twin")
}

pub(super) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_order(path)?.iter().try_for_each(|file| overwrite(file, bytes))
}

/// Returns the order in which to write the two files. The file that a reader would use comes last,
/// so that it is modified only when the other file is intact.
fn write_order(path: &Path) -> io::Result<[PathBuf; 2]> {
    match when_released(|| fs::read(path)) {
        Ok(bytes) if checked(&bytes).is_some() => Ok([of(path), path.to_owned()]),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok([path.to_owned(), of(path)]),
    }
}

fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if !path.exists() {
        // Create the file atomically, because a partly written first record would look like a
        // damaged one.
        write_private(path, bytes)?;
    }
    let mut file = when_released(|| write_options().open(path))?;
    file.write_all(bytes)?;
    when_released(|| file.set_len(bytes.len() as u64))?;
    file.sync_all()
}

/// Makes the current content of both files durable.
pub(super) fn flush(path: &Path) -> io::Result<()> {
    for file in [path.to_owned(), of(path)].iter().filter(|file| file.exists()) {
        when_released(|| write_options().open(file))?.sync_all()?;
    }
    Ok(())
}

/// Reads the main file, or its twin if the main file is damaged. The result is damaged only if both
/// files are.
pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let read = |file: &Path| when_released(|| fs::read(file));
    let whole = |bytes: Vec<u8>| checked(&bytes).is_some().then_some(bytes);
    let found = whole(read(path)?).or_else(|| whole(read(&of(path)).ok()?));
    // Both files looked damaged. Read the main file again, because each of the two reads may have
    // overlapped a write by another process.
    found.map_or_else(|| read(path), Ok)
}

#[cfg(test)]
mod tests {
    use super::{super::framed, *};

    #[test]
    fn after_any_three_interrupted_writes_a_record_is_the_one_before_or_the_new_one() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a.record");
        for cuts in 0..27 {
            let mut before = framed(b"the first and longest");
            write(&path, &before).expect("writes");
            for (cut, round) in [cuts % 3, cuts / 3 % 3, cuts / 9].into_iter().zip(0..) {
                let (new, [one, other]) = (framed(&[round]), write_order(&path).expect("reads"));
                let steps = [(&one, &new[..20]), (&one, &new[..]), (&other, &new[..20])];
                for (file, bytes) in &steps[..=cut] {
                    fs::write(file, bytes).expect("writes");
                }
                let found = read(&path).expect("reads");
                assert!(found == before || found == new, "cuts {cuts}, round {round}");
                before = found;
            }
        }
    }

    #[test]
    fn damage_to_either_file_brings_back_no_older_record() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("a.record");
        for corrupt in [path.clone(), of(&path)] {
            write(&path, &framed(b"older")).expect("writes");
            write(&path, &framed(b"new")).expect("writes");
            fs::write(corrupt, "rot").expect("writes");
            assert_eq!(read(&path).expect("reads"), framed(b"new"));
        }
    }
}
