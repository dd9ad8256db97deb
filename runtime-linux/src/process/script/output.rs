//! What scripts and the programs they start print, line by line, bounded.
//!
//! Each script prints into a named pipe of its own, opened for reading and writing: a program
//! that outlives a restart of this daemon neither gets an error nor loses its output, and the
//! next run finds the pipe by its name.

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

/// Bytes read from one pipe before the others get their turn.
const DRAIN_BYTES_MAX: usize = 1024 * 1024;
const SUFFIX: &str = "output";

/// What is in a pipe now, up to `most` bytes. Does not wait for its end: another program may still
/// have it open.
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

/// Makes the pipe of a script unless it is there, and returns its path.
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

/// The thread that reads what the scripts of all modules print.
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

/// Number of the [`ModuleOutput`], and name of the script.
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
    /// The kernel refuses a thread or a descriptor.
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
    /// Also opens the pipes that an earlier run left, so that what their programs print is read.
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

    /// Opens the pipe of a script for a process to print into.
    pub(super) fn open(&self, script: &str) -> io::Result<File> {
        let path = make_pipe(&self.directory, script)?;
        let mut options = OpenOptions::new();
        let both = options.read(true).write(true).open(&path)?;
        // Open for writing too: a pipe whose last writer has gone would be ready for ever. Opened
        // before the lock is taken, which the control loop takes too.
        let read = options.custom_flags(libc::O_NONBLOCK).open(&path)?;
        let key = (self.number, script.to_owned());
        if let Entry::Vacant(place) = self.reader.shared.lock().open.entry(key) {
            let text = Mutex::new(ScriptLines::new(script, self.sink.clone()));
            place.insert(Arc::new(Pipe { read, text }));
            self.reader.shared.waker.wake();
        }
        Ok(both)
    }

    /// Passes on everything that has been printed so far, now that a script has ended: also a last
    /// line without a line end, and how many lines were left out.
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
            // An interruption leads to one more look.
            let _ = poll(&mut fds, None);
            self.waker.reset();
            let now = Instant::now();
            // Without the lock: the flood of one module must not hold up the scripts of another.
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

    /// Passes on the whole lines that have been printed.
    fn drain(&self, now: Instant) {
        let mut text = self.text();
        let mut buffer = [0; 16 * 1024];
        let mut bytes = 0;
        while bytes < DRAIN_BYTES_MAX {
            let length = match (&self.read).read(&mut buffer) {
                Ok(0) => break,
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                // Nothing is there now.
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
    fn what_one_module_prints_holds_up_no_script_of_another() {
        let directories = [(), ()].map(|()| tempfile::tempdir().expect("a temporary directory"));
        let [first, second] = directories.each_ref().map(|directory| directory.path().to_owned());
        let reader = OutputReader::start().expect("starts");
        let (entered, entries) = channel();
        let (release, released) = channel::<()>();
        let released = Mutex::new(released);
        let slow = ScriptLineSink::new(move |_, _| {
            entered.send(()).expect("the test waits");
            // It ends with the other end of the channel.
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
