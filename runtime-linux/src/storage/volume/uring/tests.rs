//! Tests that every flush completes with its own result, even if the ring overflows or `io_uring`
//! is unavailable.

use std::{collections::BTreeSet, fs::File, io::Write as _};

use havre_harness::need;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::*;

fn wait(ring: &mut FlushRing, waker: &Waker) -> (u64, io::Result<()>) {
    ring.submit().expect("submitted");
    loop {
        if let Some(done) = ring.completed() {
            return done;
        }
        let mut fds = vec![PollFd::new(waker, PollFlags::IN)];
        fds.extend(ring.fd().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
        let minute = Timespec { tv_sec: 60, tv_nsec: 0 };
        assert!(poll(&mut fds, Some(&minute)).expect("poll") > 0, "a flush does not end");
        waker.reset();
    }
}

fn both_ways(act: impl Fn(FlushRing, &Waker)) {
    for make in [FlushRing::new, FlushRing::without] {
        let waker = Arc::new(Waker::new().expect("a descriptor"));
        act(make(&waker), &waker);
    }
}

#[test]
fn each_flush_is_reported_once() {
    both_ways(|mut ring, waker| {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(b"content").expect("write");
        let file = Arc::new(OwnedFd::from(file));
        let mut done = BTreeSet::new();
        for token in 0..600 {
            ring.flush(token, Arc::clone(&file), token % 2 == 0).expect("queued");
        }
        while !ring.in_flight.is_empty() {
            let (token, result) = wait(&mut ring, waker);
            result.expect("flushed");
            assert!(done.insert(token));
        }
        assert_eq!(done.len(), 600);
    });
}

#[test]
fn a_flush_that_is_impossible_reports_an_error() {
    both_ways(|mut ring, waker| {
        let socket = File::open("/proc/self/mounts").expect("open");
        ring.flush(7, Arc::new(OwnedFd::from(socket)), false).expect("queued");
        let (token, result) = wait(&mut ring, waker);
        assert_eq!(token, 7);
        assert!(result.is_err());
    });
}

#[test]
fn a_rejected_request_does_not_block_later_requests() {
    let waker = Arc::new(Waker::new().expect("a descriptor"));
    let mut ring = FlushRing::new(&waker);
    let FlushMethod::Kernel(inner) = &mut ring.way else {
        need::missing("io_uring");
    };
    let unknown = types::FsyncFlags::from_bits_retain(1 << 7);
    let refused = opcode::Fsync::new(types::Fd(0)).flags(unknown).build().user_data(1);
    // SAFETY: the entry refers to no memory.
    unsafe { inner.submission().push(&refused) }.expect("the ring is empty");
    let file = Arc::new(OwnedFd::from(tempfile::tempfile().expect("a file")));
    ring.flush(2, file, false).expect("queued");
    let (token, result) = wait(&mut ring, &waker);
    assert_eq!((token, result.is_err()), (1, true));
    let (token, result) = wait(&mut ring, &waker);
    assert_eq!((token, result.is_ok()), (2, true));
}
