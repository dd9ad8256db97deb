//! Turns: tests of one file run beside each other, those of different files one file after the
//! other, as if each file were a program. Laboratories on two processors disturb each other's
//! times, and some files change what belongs to the whole process, as its umask.
//!
//! Tests start in the order of their names, so those that wait are the next file's.

use std::{
    panic::Location,
    path::Path,
    sync::{Condvar, Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

/// Files whose names begin with one of these share a turn: they wait for states and words, and
/// judge no times. Neighbours in the alphabet, or sharing would gain nothing.
const SHARED: [&str; 4] = ["console_", "faults_", "health", "site_"];

struct CurrentTurn {
    /// The file, or group of files, whose turn it is while one of its tests runs.
    name: String,
    tests: usize,
}

static PRESENT: Mutex<CurrentTurn> = Mutex::new(CurrentTurn { name: String::new(), tests: 0 });
static FREE: Condvar = Condvar::new();

/// A test's share in the turn of its file; the turn ends with the last of them, also by a panic.
#[must_use = "the turn ends when this is dropped"]
pub(crate) struct TestTurn;

/// Waits until no test of another turn runs. The first line of every test.
#[track_caller]
pub(crate) fn take() -> TestTurn {
    enter(name_of(Path::new(Location::caller().file())))
}

fn enter(name: String) -> TestTurn {
    let present = PRESENT.lock().unwrap_or_else(PoisonError::into_inner);
    let others = |present: &mut CurrentTurn| present.tests > 0 && present.name != name;
    let mut present = FREE.wait_while(present, others).unwrap_or_else(PoisonError::into_inner);
    present.tests += 1;
    present.name = name;
    TestTurn
}

impl Drop for TestTurn {
    fn drop(&mut self) {
        PRESENT.lock().unwrap_or_else(PoisonError::into_inner).tests -= 1;
        FREE.notify_all();
    }
}

fn name_of(file: &Path) -> String {
    let name = file.file_stem().expect("a source file has a name").to_string_lossy();
    let shared = SHARED.iter().find(|shared| name.starts_with(**shared));
    shared.map_or_else(|| name.to_string(), |shared| (*shared).to_owned())
}

#[test]
fn another_turn_begins_when_the_last_test_of_this_one_has_ended_even_by_a_panic() {
    let turn = take();
    let panicked = thread::spawn(|| {
        let _turn = take();
        panic!("on purpose");
    });
    assert!(panicked.join().is_err());
    let (begun, begins) = mpsc::channel();
    let other = thread::spawn(move || {
        let _turn = enter("another file".to_owned());
        begun.send(()).expect("the test waits for it");
    });
    assert!(begins.recv_timeout(Duration::from_millis(50)).is_err(), "a test of this turn runs");
    drop(turn);
    begins.recv().expect("the turn is free");
    other.join().expect("it has its turn");
}
