//! Tests that the write-intent log keeps acknowledged records across torn appends and compaction,
//! and that it detects corruption.

use std::{
    assert_matches,
    sync::{Arc, Mutex},
};

use havre_core::rng::Rng;
use proptest::prelude::*;

use super::*;

const BLOCK: usize = 4096;
const CAPACITY: u64 = 256 * 1024;
const RECORD_BYTES_MAX: usize = FRAME_BLOCKS_MAX * BLOCK - FRAME_HEAD - 4;

#[derive(Debug, Clone)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl IntentLogFile for MemoryFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        buffer.copy_from_slice(&self.0.lock().expect("lock")[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.lock().expect("lock")[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }
}

struct Disk {
    files: [MemoryFile; 2],
    capacity: u64,
    lacks_one: bool,
    rng: Mutex<Rng>,
}

impl Disk {
    fn new(capacity: u64) -> Self {
        let files = [(); 2].map(|()| MemoryFile(Arc::new(Mutex::new(vec![0; capacity as usize]))));
        Self { files, capacity, lacks_one: false, rng: Mutex::new(Rng::new(1)) }
    }

    fn open(&self) -> LoadedIntentLog {
        let place = IntentLogFiles {
            files: self.files.clone().map(|file| Box::new(file) as _),
            lacks_one: self.lacks_one,
            block_bytes: BLOCK,
            capacity_blocks: self.capacity as usize / BLOCK,
        };
        let seed = self.rng.lock().expect("lock").next_u64();
        IntentLog::open(place, Rng::new(seed)).expect("the log opens")
    }

    /// Corrupts one byte of the file that holds the newest generation.
    fn damage(&self, log: &IntentLog, offset: u64) {
        self.files[log.active].0.lock().expect("lock")[offset as usize] ^= 0x40;
    }
}

#[test]
fn appended_records_are_found_again_in_order() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    log.append(&["one", "two"]).expect("append");
    log.append(&["three"]).expect("append");
    let loaded = disk.open();
    assert!(!loaded.rotten);
    assert_eq!(loaded.records, [b"one".to_vec(), b"two".to_vec(), b"three".to_vec()]);
}

#[test]
fn a_log_longer_than_the_read_window_is_read_completely() {
    let disk = Disk::new((4 * WINDOW_BLOCKS * BLOCK) as u64);
    let reopen = || disk.open();
    let mut log = reopen().log;
    let records: Vec<Vec<u8>> = (0..7).map(|n| vec![n; RECORD_BYTES_MAX - 5]).collect();
    for one in &records[..6] {
        log.append(&[one, &vec![1]]).expect("append");
    }
    let tail = log.next_block;
    let loaded = reopen();
    assert!(!loaded.rotten);
    assert_eq!(loaded.records.len(), 12);
    assert_eq!(loaded.records[10], records[5]);
    // The last frame is intact, but the frame before it is damaged.
    log.append(&[&records[6]]).expect("append");
    disk.damage(&log, ((tail - 1) * BLOCK) as u64);
    assert!(reopen().rotten);
}

#[test]
fn a_torn_tail_loses_only_the_unacknowledged_batch() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    log.append(&["kept"]).expect("append");
    let tail = log.next_block;
    log.append(&[vec![7u8; 3 * BLOCK]]).expect("append");
    disk.damage(&log, ((tail + 2) * BLOCK) as u64);
    let loaded = disk.open();
    assert!(!loaded.rotten, "a torn append does not count as corruption");
    assert_eq!(loaded.records, [b"kept".to_vec()]);
    let mut log = loaded.log;
    log.append(&["after"]).expect("append");
    assert_eq!(disk.open().records, [b"kept".to_vec(), b"after".to_vec()]);
}

#[test]
fn corruption_in_an_acknowledged_batch_is_detected() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    for n in 0..5 {
        log.append(&[format!("record {n}")]).expect("append");
    }
    disk.damage(&log, (3 * BLOCK + FRAME_HEAD + 6) as u64);
    assert!(disk.open().rotten);
}

#[test]
fn corruption_in_the_newest_header_is_detected() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    log.append(&["old"]).expect("append");
    log.replace(&["new"]).expect("replace");
    disk.damage(&log, 9);
    assert!(disk.open().rotten);
}

#[test]
fn a_missing_file_is_detected() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    log.append(&["one"]).expect("append");
    log.replace(&["two"]).expect("replace");
    disk.files[log.active].write(&vec![0; CAPACITY as usize], 0).expect("write");
    let disk = Disk { lacks_one: true, ..disk };
    assert!(disk.open().rotten);
}

#[test]
fn a_full_log_refuses_an_append_but_accepts_a_snapshot() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    let mut accepted = 0;
    let full = loop {
        match log.append(&[format!("{accepted}")]) {
            Ok(()) => accepted += 1,
            Err(error) => break error,
        }
    };
    assert_matches!(full, AppendError::Full, "{full}");
    assert_eq!(accepted, CAPACITY / BLOCK as u64 - 1);
    log.replace(&["snapshot"]).expect("replace");
    log.append(&["more"]).expect("append");
    let loaded = disk.open();
    assert!(!loaded.rotten);
    assert_eq!(loaded.records, [b"snapshot".to_vec(), b"more".to_vec()]);
}

#[test]
fn a_snapshot_that_does_not_fit_leaves_the_log_as_it_was() {
    let disk = Disk::new(CAPACITY);
    let mut log = disk.open().log;
    log.append(&["kept"]).expect("append");
    let too_much = vec![vec![1u8; 100_000]; 4];
    assert_matches!(log.replace(&too_much), Err(AppendError::Full));
    log.append(&["more"]).expect("append");
    let loaded = disk.open();
    assert!(!loaded.rotten);
    assert_eq!(loaded.records, [b"kept".to_vec(), b"more".to_vec()]);
    let mut log = loaded.log;
    log.replace(&["small"]).expect("replace");
    assert_eq!(disk.open().records, [b"small".to_vec()]);
}

#[derive(Debug, Clone)]
enum Step {
    Append(Vec<Vec<u8>>),
    Replace(Vec<Vec<u8>>),
    Reopen,
    CutAppend(Vec<Vec<u8>>, usize),
}

fn records() -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9000), 1..4)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => records().prop_map(Step::Append),
        1 => records().prop_map(Step::Replace),
        1 => Just(Step::Reopen),
        2 => (records(), 0usize..8).prop_map(|(r, cut)| Step::CutAppend(r, cut)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// A power cut during an append may lose the batch that was being appended, but nothing else.
    #[test]
    fn the_log_equals_its_model_after_cuts(steps in prop::collection::vec(step(), 1..25)) {
        let disk = Disk::new(CAPACITY);
        let mut log = disk.open().log;
        let mut model: Vec<Vec<u8>> = Vec::new();
        for step in steps {
            match step {
                Step::Append(batch) => match log.append(&batch) {
                    Ok(()) => model.extend(batch),
                    Err(AppendError::Full) => {
                        model.clear();
                        log.replace::<&[u8]>(&[]).expect("an empty snapshot fits");
                    }
                    Err(error) => panic!("{error}"),
                },
                Step::Replace(batch) => {
                    log.replace(&batch).expect("a small snapshot fits");
                    model = batch;
                }
                Step::Reopen => {}
                Step::CutAppend(batch, cut) => {
                    let (first, file) = (log.next_block, &disk.files[log.active]);
                    if log.append(&batch).is_ok() {
                        let blocks = log.next_block - first;
                        let kept = cut % blocks;
                        file.write(
                            &vec![0; (blocks - kept) * BLOCK],
                            ((first + kept) * BLOCK) as u64,
                        ).expect("write");
                    } else {
                        model.clear();
                        log.replace::<&[u8]>(&[]).expect("an empty snapshot fits");
                    }
                }
            }
            let loaded = disk.open();
            prop_assert!(!loaded.rotten);
            prop_assert_eq!(&loaded.records, &model);
            log = loaded.log;
        }
    }
}
