//! What scripts and the programs they start print.
//!
//! A pipe would break when the daemon is restarted. So each script appends to a file, whose first
//! eight bytes say how far it has been read: the next daemon goes on from there. A file that has
//! grown long is emptied, which may lose a line that is printed at that moment.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::{self, File, OpenOptions},
    io,
    os::windows::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use havre_runtime::system::script::{ScriptLineSink, ScriptLines};
use tracing::debug;

const SUFFIX: &str = ".havre-output";
const HEADER_BYTES: u64 = 8;
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// Windows tells of a file's growth only when its cache is written out, so it is looked at.
const LOOK_PERIOD: Duration = Duration::from_millis(250);

/// The files of one module.
#[derive(Debug)]
pub(super) struct OutputFiles {
    directory: PathBuf,
    sink: ScriptLineSink,
    files: Mutex<BTreeMap<String, OutputFile>>,
}

impl OutputFiles {
    /// Reads them, those of an earlier run too, until the result is dropped.
    pub(super) fn follow(directory: &Path, sink: ScriptLineSink) -> io::Result<Arc<Self>> {
        let all = Arc::new(Self { directory: directory.to_owned(), sink, files: Mutex::default() });
        for entry in fs::read_dir(directory)? {
            if let Some(script) = entry?.file_name().to_string_lossy().strip_suffix(SUFFIX) {
                // The script's next run tries again, and tells.
                let _ = all.open(script);
            }
        }
        let followed = Arc::downgrade(&all);
        let drain = |all: Arc<Self>| all.files().values_mut().for_each(OutputFile::drain);
        std::thread::Builder::new().name("script-output".to_owned()).spawn(move || {
            while followed.upgrade().map(drain).is_some() {
                std::thread::sleep(LOOK_PERIOD);
            }
        })?;
        Ok(all)
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<String, OutputFile>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the file of a script for a process to print into.
    pub(super) fn open(&self, script: &str) -> io::Result<File> {
        let path = self.directory.join(format!("{script}{SUFFIX}"));
        if let Entry::Vacant(place) = self.files().entry(script.to_owned()) {
            let mut options = OpenOptions::new();
            let file = options.read(true).write(true).create(true).truncate(false).open(&path)?;
            if file.metadata()?.len() < HEADER_BYTES {
                file.set_len(HEADER_BYTES)?;
            }
            place.insert(OutputFile { file, lines: ScriptLines::new(script, self.sink.clone()) });
        }
        // Some programs ask for the attributes of their output, which takes the right to read.
        OpenOptions::new().read(true).append(true).open(path)
    }

    /// Passes on everything that has been printed so far, now that a script has ended.
    pub(super) fn finish(&self, script: &str) {
        if let Some(output) = self.files().get_mut(script) {
            output.drain();
            output.lines.finish(Instant::now());
        }
    }
}

#[derive(Debug)]
struct OutputFile {
    file: File,
    lines: ScriptLines,
}

impl OutputFile {
    fn drain(&mut self) {
        if let Err(error) = self.read_on() {
            debug!(%error, "the output of a script cannot be read");
        }
    }

    fn read_on(&mut self) -> io::Result<()> {
        let mut header = [0; HEADER_BYTES as usize];
        self.file.seek_read(&mut header, 0)?;
        let end = self.file.metadata()?.len().max(HEADER_BYTES);
        let noted = Some(u64::from_le_bytes(header)).filter(|at| (HEADER_BYTES..=end).contains(at));
        let mut at = noted.unwrap_or(HEADER_BYTES);
        if at == end {
            return Ok(());
        }
        let mut bytes = vec![0; (end - at).min(FILE_BYTES_MAX) as usize];
        let length = self.file.seek_read(&mut bytes, at)?;
        at += length as u64;
        let is_full = at > FILE_BYTES_MAX;
        if is_full {
            self.file.set_len(HEADER_BYTES)?;
        }
        self.file.seek_write(&if is_full { HEADER_BYTES } else { at }.to_le_bytes(), 0)?;
        self.lines.take(Instant::now(), &bytes[..length]);
        if is_full && at < end {
            self.lines.finish(Instant::now());
            self.lines.skipped(end - at);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, sync::mpsc::channel};

    use super::*;
    use crate::testing::{WAIT_LIMIT, until};

    #[test]
    fn the_next_daemon_reads_on_and_a_flood_leaves_a_small_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (tell, told) = channel();
        let sink = ScriptLineSink::new(move |_, line| drop(tell.send(line.to_owned())));
        let next = || told.recv_timeout(WAIT_LIMIT).expect("a line");
        let first = OutputFiles::follow(directory.path(), sink.clone()).expect("follows");
        let mut program = first.open("start_prim").expect("opens");
        program.write_all(b"one\r\n").expect("prints");
        assert_eq!(next(), "one");
        let gone = Arc::downgrade(&first);
        drop(first);
        until("nobody reads", || gone.strong_count() == 0);
        program.write_all(b"two\r\n").expect("prints without a daemon");
        program.write_all(&vec![b'x'; 3 * FILE_BYTES_MAX as usize]).expect("floods");
        let _second = OutputFiles::follow(directory.path(), sink).expect("follows");
        assert_eq!(next(), "two");
        while !next().contains("bytes left out") {}
        program.write_all(b"three").expect("prints");
        assert_eq!(program.metadata().expect("it is open").len(), HEADER_BYTES + 5);
    }
}
