//! Stores the ledger's records in a directory. This lets tests cover the different ways in which
//! applications write files.
//!
//! Four methods are used in turn:
//! - append the record to a file;
//! - write the record in place in a table;
//! - create a file for the record;
//! - write a temporary file and then rename it.
//!
//! Between records, parts of a scratch file are overwritten and never synced. If the subdirectory
//! `shuffled` exists, files in it are also written, linked, renamed and removed.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use havre_core::rng::mix;

/// The size of one slot in the table.
const SLOT_BYTES: usize = 128;
/// The size of the scratch file, which is never synced.
const SCRATCH_BYTES: u64 = 8 << 20;
const PAGE_BYTES: u64 = 4096;

/// A directory that holds records.
#[derive(Debug)]
pub(super) struct ScatteredRecords {
    folder: PathBuf,
    lines: File,
    table: File,
    scratch: File,
    slots: u64,
    turn: u64,
}

impl ScatteredRecords {
    pub(super) fn open(folder: &Path) -> io::Result<Self> {
        for subdirectory in ["own", "named"] {
            fs::create_dir_all(folder.join(subdirectory))?;
        }
        let open = |name: &str| {
            let mut options = OpenOptions::new();
            options.create(true).truncate(false).read(true).write(true).open(folder.join(name))
        };
        let (lines, table, scratch) = (open("lines")?, open("table")?, open("scratch")?);
        super::cut_torn_line(&lines)?;
        let slots = table.metadata()?.len().div_ceil(SLOT_BYTES as u64);
        for name in ["", "own", "named"] {
            File::open(folder.join(name))?.sync_all()?;
        }
        Ok(Self { folder: folder.to_owned(), lines, table, scratch, slots, turn: 0 })
    }

    /// Stores a line durably.
    pub(super) fn append(&mut self, text: &str) -> io::Result<()> {
        let line = format!("{text}\n");
        self.turn += 1;
        match self.turn % 4 {
            0 => {
                let end = self.lines.metadata()?.len();
                self.lines.write_all_at(line.as_bytes(), end)?;
                self.lines.sync_data()?;
            }
            1 if line.len() <= SLOT_BYTES => {
                let slot = format!("{line:<SLOT_BYTES$}");
                self.table.write_all_at(slot.as_bytes(), self.slots * SLOT_BYTES as u64)?;
                self.slots += 1;
                self.table.sync_data()?;
            }
            2 => self.write_file("own", text, &line)?,
            _ => {
                let whole = self.folder.join("named").join(text.replace('/', "_"));
                let draft = self.folder.join("draft");
                let file = File::create(&draft)?;
                file.write_all_at(line.as_bytes(), 0)?;
                file.sync_all()?;
                fs::rename(&draft, &whole)?;
                File::open(self.folder.join("named"))?.sync_all()?;
            }
        }
        self.write_unsynced()
    }

    fn write_file(&self, subdirectory: &str, name: &str, line: &str) -> io::Result<()> {
        let folder = self.folder.join(subdirectory);
        let file = File::create(folder.join(name.replace('/', "_")))?;
        file.write_all_at(line.as_bytes(), 0)?;
        file.sync_all()?;
        File::open(folder)?.sync_all()
    }

    /// Makes changes that are never synced.
    fn write_unsynced(&self) -> io::Result<()> {
        let place = mix(self.turn) % (SCRATCH_BYTES / PAGE_BYTES) * PAGE_BYTES;
        self.scratch.write_all_at(&[self.turn.to_le_bytes()[0]; PAGE_BYTES as usize], place)?;
        self.shuffle();
        let passing = self.folder.join("passing");
        if self.turn.is_multiple_of(2) { fs::write(passing, "") } else { remove(&passing) }
    }

    /// Applies one random operation to a small set of file names. Errors are ignored, because many
    /// operations are impossible in the current state of the directory.
    fn shuffle(&self) {
        const NAMES: [&str; 8] = ["a", "b", "d/a", "d/b", "e/a", "e/b", "local/a", "local/b"];
        let (top, drawn) = (self.folder.join("shuffled"), mix(mix(self.slots) ^ self.turn));
        let [from, to] = [8, 16].map(|shift| top.join(NAMES[(drawn >> shift) as usize % 8]));
        let _ = match drawn % 8 {
            0 => fs::hard_link(from, to),
            1 | 2 => fs::rename(from, to),
            3 => fs::remove_file(from),
            4 if drawn >> 24 & 1 == 0 => fs::create_dir(top.join("d")),
            4 => fs::rename(top.join("d"), top.join("e"))
                .or_else(|_| fs::remove_dir_all(top.join("e"))),
            _ => (File::options().create(true).truncate(false).write(true).open(from))
                .and_then(|file| file.write_all_at(&drawn.to_le_bytes(), drawn >> 32 & 0x3fff)),
        };
    }

    /// Returns every complete record.
    pub(super) fn lines(&self) -> io::Result<Vec<String>> {
        let mut texts = vec![fs::read(self.folder.join("lines"))?];
        texts.extend(fs::read(self.folder.join("table"))?.chunks(SLOT_BYTES).map(<[u8]>::to_vec));
        for subdirectory in ["own", "named"] {
            for entry in fs::read_dir(self.folder.join(subdirectory))? {
                texts.push(fs::read(entry?.path())?);
            }
        }
        let whole = |text: Vec<u8>| {
            let text = String::from_utf8_lossy(&text).into_owned();
            let end = text.rfind('\n').map_or(0, |end| end + 1);
            let lines = text[..end].lines().map(|line| line.trim().to_owned());
            lines.filter(|line| !line.is_empty()).collect::<Vec<_>>()
        };
        Ok(texts.into_iter().flat_map(whole).collect())
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_found_again_in_every_place_and_torn_ones_are_not() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path();
        let mut texts: Vec<String> = (0..9).map(|number| format!("record {number}")).collect();
        for half in texts.chunks(5) {
            let mut kept = ScatteredRecords::open(path).expect("it opens");
            for text in half {
                kept.append(text).expect("it is durable");
            }
            let torn = File::options().append(true).open(path.join("lines"));
            io::Write::write_all(&mut torn.expect("it is there"), b"rec").expect("written");
            fs::write(path.join("own/torn"), "rec").expect("written");
        }
        let mut found =
            ScatteredRecords::open(path).expect("it opens").lines().expect("it is read");
        found.sort();
        texts.sort();
        assert_eq!(found, texts);
    }
}
