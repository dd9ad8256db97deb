//! Reads the output of scripts and of the programs that they start, line by line and with a size
//! limit.
//!
//! Each script writes to its own named pipe. The script has the pipe open for both reading and
//! writing, so the pipe always has a reader. A program that keeps running while this daemon
//! restarts therefore gets no error and loses no output. The next daemon finds the pipe by its
//! name.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::{self, File, OpenOptions},
    io::{self, Read},
    os::{
        fd::AsFd,
        unix::fs::{FileTypeExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::Instant,
};

use havre_runtime::system::script::{ScriptLineSink, ScriptLines};
use rustix::{
    event::{PollFd, PollFlags, poll},
    fs::{CWD, FileType, Mode, OFlags, fcntl_getfl, fcntl_setfl, mknodat},
};

use crate::process::waker::Waker;

/// The maximum number of bytes that are read from one pipe before the others get their turn.
const DRAIN_BYTES_MAX: usize = 1024 * 1024;
const SUFFIX: &str = "output";

/// Reads up to `most` of the bytes that are already in a pipe. Does not wait for the end of the
/// output, because another program may still have the pipe open.
pub(crate) fn written(pipe: impl AsFd, most: usize) -> Vec<u8> {
    let mut text = Vec::new();
    let mut buffer = [0; 4096];
    let flags = fcntl_getfl(&pipe).unwrap_or(OFlags::empty());
    if fcntl_setfl(&pipe, flags | OFlags::NONBLOCK).is_ok() {
        while text.len() < most
            && let Ok(length @ 1..) = rustix::io::read(&pipe, &mut buffer)
        {
            text.extend_from_slice(&buffer[..length]);
        }
    }
    text.truncate(most);
    text
}

/// Creates the pipe of a script if it does not exist, and returns its path.
pub(super) fn make_pipe(directory: &Path, script: &str) -> io::Result<PathBuf> {
    let path = directory.join(format!("{script}.{SUFFIX}"));
    match fs::symlink_metadata(&path).map(|about| about.file_type().is_fifo()) {
        Ok(true) => {}
        Ok(false) => {
            return Err(io::Error::other(format!("{} is not a pipe: remove it", path.display())));
        }
        Err(_) => mknodat(CWD, &path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0)?,
    }
    Ok(path)
}

/// The thread that reads the output of all modules' scripts.
#[derive(Debug)]
pub struct OutputReader {
    shared: Arc<SharedPipes>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct SharedPipes {
    pipes: Mutex<OutputPipes>,
    waker: Waker,
}

/// Identifies a pipe by the `number` of its [`ModuleOutput`] and the name of its script.
type PipeKey = (u64, String);

#[derive(Debug, Default)]
struct OutputPipes {
    open: BTreeMap<PipeKey, Arc<Pipe>>,
    outputs: u64,
    closing: bool,
}

impl OutputReader {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the thread or a descriptor cannot be created.
    pub fn start() -> io::Result<Arc<Self>> {
        let shared = Arc::new(SharedPipes { pipes: Mutex::default(), waker: Waker::new()? });
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("script-output".to_owned());
        let thread = thread.stack_size(128 * 1024).spawn(move || own.read_on())?;
        Ok(Arc::new(Self { shared, thread: Some(thread) }))
    }
}

impl Drop for OutputReader {
    fn drop(&mut self) {
        self.shared.lock().closing = true;
        self.shared.waker.wake();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The pipes of one module.
#[derive(Debug)]
pub(super) struct ModuleOutput {
    number: u64,
    directory: PathBuf,
    reader: Arc<OutputReader>,
    sink: ScriptLineSink,
}

impl ModuleOutput {
    /// Creates the module's output. Also opens the pipes that an earlier daemon left, so that the
    /// output of surviving programs is read.
    pub(super) fn new(
        directory: &Path,
        reader: Arc<OutputReader>,
        sink: ScriptLineSink,
    ) -> io::Result<Self> {
        let number = {
            let mut pipes = reader.shared.lock();
            pipes.outputs += 1;
            pipes.outputs
        };
        let output = Self { number, directory: directory.to_owned(), reader, sink };
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == SUFFIX)
                && let Some(script) = path.file_stem().and_then(|s| s.to_str())
            {
                output.open(script)?;
            }
        }
        Ok(output)
    }

    /// Opens the pipe of a script, for use as the standard output of a new process.
    pub(super) fn open(&self, script: &str) -> io::Result<File> {
        let path = make_pipe(&self.directory, script)?;
        let mut options = OpenOptions::new();
        let both = options.read(true).write(true).open(&path)?;
        // Open the read end for writing too, because a pipe without a writer always polls as ready.
        // Open it before taking the lock, because the control loop needs that lock too.
        let read = options.custom_flags(libc::O_NONBLOCK).open(&path)?;
        let key = (self.number, script.to_owned());
        if let Entry::Vacant(place) = self.reader.shared.lock().open.entry(key) {
            let text = Mutex::new(ScriptLines::new(script, self.sink.clone()));
            place.insert(Arc::new(Pipe { read, text }));
            self.reader.shared.waker.wake();
        }
        Ok(both)
    }

    /// Passes on all remaining output after a script has exited, including an unterminated last
    /// line. Also reports how many lines were dropped.
    pub(super) fn finish(&self, script: &str) {
        let now = Instant::now();
        let key = (self.number, script.to_owned());
        let pipe = self.reader.shared.lock().open.get(&key).cloned();
        if let Some(pipe) = pipe {
            pipe.drain(now);
            pipe.text().finish(now);
        }
    }
}

impl Drop for ModuleOutput {
    fn drop(&mut self) {
        self.reader.shared.lock().open.retain(|(number, _), _| *number != self.number);
        self.reader.shared.waker.wake();
    }
}

impl SharedPipes {
    fn lock(&self) -> MutexGuard<'_, OutputPipes> {
        self.pipes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_on(&self) {
        loop {
            let open: Vec<Arc<Pipe>> = {
                let pipes = self.lock();
                if pipes.closing {
                    return;
                }
                pipes.open.values().cloned().collect()
            };
            let mut fds: Vec<PollFd<'_>> =
                open.iter().map(|pipe| PollFd::new(&pipe.read, PollFlags::IN)).collect();
            fds.push(PollFd::new(&self.waker, PollFlags::IN));
            // An interruption only causes one more iteration.
            let _ = poll(&mut fds, None);
            self.waker.reset();
            let now = Instant::now();
            // Read without the lock, so that a flood of output from one module cannot block the
            // scripts of another module.
            for (pipe, fd) in open.iter().zip(&fds) {
                if !fd.revents().is_empty() {
                    pipe.drain(now);
                }
            }
        }
    }
}

#[derive(Debug)]
struct Pipe {
    read: File,
    text: Mutex<ScriptLines>,
}

impl Pipe {
    fn text(&self) -> MutexGuard<'_, ScriptLines> {
        self.text.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes on the complete lines that are in the pipe.
    fn drain(&self, now: Instant) {
        let mut text = self.text();
        let mut buffer = [0; 16 * 1024];
        let mut bytes = 0;
        while bytes < DRAIN_BYTES_MAX {
            let length = match (&self.read).read(&mut buffer) {
                Ok(0) => break,
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // The pipe is empty for now.
                Err(_) => break,
            };
            bytes += length;
            text.take(now, &buffer[..length]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc::channel, time::Duration};

    use super::*;

    #[test]
    fn a_pipe_whose_last_writer_has_gone_is_not_ready_for_ever() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let sink = ScriptLineSink::new(|_, _| {});
        let reader = OutputReader::start().expect("starts");
        let output = ModuleOutput::new(directory.path(), reader, sink).expect("opens");
        let mut writer = output.open("start_prim").expect("opens");
        std::io::Write::write_all(&mut writer, b"the end\n").expect("written");
        drop(writer);
        output.finish("start_prim");
        let pipes = output.reader.shared.lock();
        let end = &pipes.open.values().next().expect("it was opened").read;
        let none = rustix::event::Timespec { tv_sec: 0, tv_nsec: 0 };
        let ready = poll(&mut [PollFd::new(end, PollFlags::IN)], Some(&none));
        assert_eq!(ready, Ok(0), "the reader would never sleep again");
        drop(pipes);
    }

    #[test]
    fn one_modules_output_does_not_block_another_modules_script() {
        let directories = [(), ()].map(|()| tempfile::tempdir().expect("a temporary directory"));
        let [first, second] = directories.each_ref().map(|directory| directory.path().to_owned());
        let reader = OutputReader::start().expect("starts");
        let (entered, entries) = channel();
        let (release, released) = channel::<()>();
        let released = Mutex::new(released);
        let slow = ScriptLineSink::new(move |_, _| {
            entered.send(()).expect("the test waits");
            // Block until the sender is dropped.
            let _ = released.lock().expect("no panic").recv();
        });
        let output = ModuleOutput::new(&first, Arc::clone(&reader), slow).expect("opens");
        let mut writer = output.open("start_prim").expect("opens");
        std::io::Write::write_all(&mut writer, b"a line\n").expect("written");
        entries.recv_timeout(Duration::from_secs(10)).expect("the line is passed on");
        let (done, ended) = channel();
        std::thread::spawn(move || {
            let output =
                ModuleOutput::new(&second, reader, ScriptLineSink::new(|_, _| {})).expect("opens");
            drop(output.open("start_prim").expect("opens"));
            output.finish("start_prim");
            done.send(()).expect("the test waits");
        });
        let free = ended.recv_timeout(Duration::from_secs(10));
        drop(release);
        free.expect("the other module's script runs meanwhile");
    }
}
