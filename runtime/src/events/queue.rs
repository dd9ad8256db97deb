//! A bounded queue in front of an output that may block, such as a pipe that is not being read.
//!
//! Adding a line never waits for the output, because a separate thread writes the lines, in order.
//! When the queue is full, new lines are dropped and counted.

use std::{
    io::{self, Write},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The capacity of the queue in bytes, not counting the bytes that are being written.
const WAITING_BYTES_MAX: usize = 1024 * 1024;

/// The queue of lines for one output. Clones share the same queue.
#[derive(Debug, Clone, Default)]
pub(super) struct LineQueue(Arc<SharedLines>);

#[derive(Debug, Default)]
struct SharedLines {
    waiting: Mutex<WaitingLines>,
    added: Condvar,
    written: Condvar,
}

#[derive(Debug, Default)]
struct WaitingLines {
    bytes: Vec<u8>,
    dropped: u64,
    is_writing: bool,
}

impl WaitingLines {
    fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.dropped == 0
    }
}

impl LineQueue {
    /// Starts the writer thread, which runs until the process exits. If lines are dropped, the
    /// thread calls `report` with the count as soon as the queue has free space again.
    pub(super) fn start(
        mut output: impl Write + Send + 'static,
        report: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let queue = Self::default();
        let own = queue.clone();
        std::thread::Builder::new().name("trace".to_owned()).spawn(move || {
            loop {
                let WaitingLines { bytes, dropped, .. } = own.take();
                if dropped > 0 {
                    report(dropped);
                }
                // Write each line with a separate call, because other processes write to the same
                // pipe and only short writes are atomic. Errors are ignored, because there is
                // nowhere to report them.
                for line in bytes.split_inclusive(|byte| *byte == b'\n') {
                    let _ = output.write_all(line);
                }
                own.lock().is_writing = false;
                own.0.written.notify_all();
            }
        })?;
        Ok(queue)
    }

    /// Adds whole lines, or drops them if the queue is full. Never waits for the output.
    pub(super) fn push(&self, lines: &[u8]) {
        let mut waiting = self.lock();
        if waiting.dropped > 0 || waiting.bytes.len() + lines.len() > WAITING_BYTES_MAX {
            waiting.dropped += 1;
        } else {
            waiting.bytes.extend_from_slice(lines);
        }
        drop(waiting);
        self.0.added.notify_one();
    }

    /// Waits up to `limit` for the queue to be written out. Returns `false` on timeout.
    pub(super) fn flush(&self, limit: Duration) -> bool {
        let is_busy = |waiting: &mut WaitingLines| waiting.is_writing || !waiting.is_empty();
        let waited = self.0.written.wait_timeout_while(self.lock(), limit, is_busy);
        waited.is_ok_and(|(_, result)| !result.timed_out())
    }

    fn take(&self) -> WaitingLines {
        let waited = self.0.added.wait_while(self.lock(), |waiting| waiting.is_empty());
        let emptied = WaitingLines { is_writing: true, ..WaitingLines::default() };
        std::mem::replace(&mut waited.unwrap_or_else(PoisonError::into_inner), emptied)
    }

    fn lock(&self) -> MutexGuard<'_, WaitingLines> {
        self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each `write` receives whole lines, because the tracing library writes each event with one call.
impl Write for LineQueue {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.push(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead as _, BufReader},
        sync::mpsc::channel,
    };

    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_lines_and_keeps_the_rest_in_order() {
        const LINES: u64 = 50_000;
        let (reader, writer) = io::pipe().expect("a pipe");
        let (report, reports) = channel();
        let report = move |dropped| report.send(dropped).expect("the test waits");
        let queue = LineQueue::start(writer, report).expect("a thread");
        (0..LINES).for_each(|number| queue.push(format!("{number:099}\n").as_bytes()));
        assert!(!queue.flush(Duration::from_millis(20)), "the pipe is not being read yet");
        let reading = std::thread::spawn(move || -> Vec<u64> {
            let lines = BufReader::new(reader).lines().map_while(Result::ok);
            lines.map_while(|line| line.parse().ok()).collect()
        });
        assert!(queue.flush(Duration::from_secs(60)));
        queue.push(b"the end\n");
        let read = reading.join().expect("no panic");
        let dropped: u64 = reports.try_iter().sum();
        assert!(dropped > 0 && read.is_sorted());
        assert_eq!(read.len() as u64 + dropped, LINES);
    }
}
