//! Collects the output of scripts, and of the programs that they start.
//!
//! A pipe would break when the daemon is restarted, so each script appends to a file instead. The
//! file's first eight bytes record how far the file has been read, and the next daemon continues
//! from there. When a file has grown too long, it is truncated. A line that is being printed at
//! that moment may be lost.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::{self, File, OpenOptions},
    io,
    os::windows::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use havre_runtime::system::{
    script::{ScriptLineSink, ScriptLines},
    store::write_options,
};
use tracing::debug;

const SUFFIX: &str = ".havre-output";
const HEADER_BYTES: u64 = 8;
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The interval at which the files are polled. Change notifications cannot be used, because Windows
/// reports a file's growth only when its cache is flushed.
const LOOK_PERIOD: Duration = Duration::from_millis(250);

/// The output files of one module.
#[derive(Debug)]
pub(super) struct OutputFiles {
    directory: PathBuf,
    sink: ScriptLineSink,
    files: Mutex<BTreeMap<String, OutputFile>>,
}

impl OutputFiles {
    /// Starts reading the output files in `directory`, including those from an earlier daemon.
    /// Reading continues until the returned value is dropped.
    pub(super) fn follow(directory: &Path, sink: ScriptLineSink) -> io::Result<Arc<Self>> {
        let all = Arc::new(Self { directory: directory.to_owned(), sink, files: Mutex::default() });
        for entry in fs::read_dir(directory)? {
            if let Some(script) = entry?.file_name().to_string_lossy().strip_suffix(SUFFIX) {
                // Ignore errors here. The script's next run tries again and reports the error.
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

    /// Opens a script's output file, for use as the standard output of a process.
    pub(super) fn open(&self, script: &str) -> io::Result<File> {
        let path = self.directory.join(format!("{script}{SUFFIX}"));
        if let Entry::Vacant(place) = self.files().entry(script.to_owned()) {
            let file = write_options().read(true).create(true).truncate(false).open(&path)?;
            if file.metadata()?.len() < HEADER_BYTES {
                file.set_len(HEADER_BYTES)?;
            }
            place.insert(OutputFile { file, lines: ScriptLines::new(script, self.sink.clone()) });
        }
        // Open the file for reading too, because some programs query the attributes of their
        // output.
        OpenOptions::new().read(true).append(true).open(path)
    }

    /// Passes on everything that a script has printed so far. Called when the script has exited.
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
        if let Err(error) = self.read_new_output() {
            debug!(%error, "the output of a script cannot be read");
        }
    }

    fn read_new_output(&mut self) -> io::Result<()> {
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
    fn the_next_daemon_continues_reading_and_a_flood_leaves_a_small_file() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (sender, receiver) = channel();
        let sink = ScriptLineSink::new(move |_, line| drop(sender.send(line.to_owned())));
        let next = || receiver.recv_timeout(WAIT_LIMIT).expect("a line");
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
