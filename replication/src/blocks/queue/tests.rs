//! Simulates refreshes of a frozen copy while the queue runs several writes at the same time.

use havre_core::rng::Rng;

use super::*;
use crate::frozen::{
    FrozenScope,
    refresh::{HOLD_MAX, RefreshStep},
};

/// The size of the disk. Each byte stands for a block, and holds the number of its last write.
const BLOCKS: usize = 12;
type Disk = [usize; BLOCKS];

struct BusyDisk {
    queue: JobQueue,
    rng: Rng,
    now: Instant,
    live: Disk,
    frozen: Disk,
    /// The disk after each write of the stream.
    history: Vec<Disk>,
    /// The running jobs, each with its number and the blocks that it has not written yet.
    running: Vec<(DiskWork, usize, Range<u64>)>,
    begun: usize,
}

impl BusyDisk {
    fn below(&mut self, count: usize) -> usize {
        (self.rng.next_u64() % count as u64) as usize
    }

    /// Receives a write, begins a job, or continues a job.
    fn work(&mut self) {
        let choice = self.below(8);
        if choice == 0 {
            let (start, len) = (self.below(BLOCKS - 2), 1 + self.below(3));
            let mut next = self.history[self.history.len() - 1];
            next[start..start + len].fill(self.history.len());
            self.history.push(next);
            let extent = DiskExtent { disk: 0, offset: start as u64, len: len as u32 };
            self.queue.push_work(JobPurpose::Upkeep, DiskWork::Write(extent));
        } else if choice < 4 {
            match self.queue.begin_next(self.now).map(|job| job.work) {
                Some(work @ DiskWork::Write(extent)) => {
                    self.begun += 1;
                    self.running.push((work, self.begun, extent.offset..extent.end()));
                }
                other => other.iter().for_each(|work| self.queue.ended(work)),
            }
        } else if !self.running.is_empty() {
            let index = self.below(self.running.len());
            match self.running[index].2.next() {
                Some(block) => self.live[block as usize] = self.running[index].1,
                None => self.queue.ended(&self.running.remove(index).0),
            }
        }
    }

    /// Returns whether the copy was sealed.
    fn refresh(&mut self, seed: u64) -> bool {
        self.queue.refresh.begin(FrozenScope { roots: vec![0], top: b"" });
        let (mut pass, mut received, mut held_since) = (None::<Vec<u64>>, 0, None);
        let step_ms_max = [2, 10, 60][self.below(3)];
        while self.queue.refresh.is_running() {
            received = if held_since.is_some() { received } else { self.history.len() - 1 };
            let live = self.queue.live_data(true);
            match self.queue.refresh.advance(self.now, live) {
                Some(RefreshStep::Pass { changes, .. }) => {
                    let all = HEADER_BYTES..HEADER_BYTES + BLOCKS as u64;
                    let ranges = changes.ranges().unwrap_or(Vec::from([all]));
                    pass = Some(ranges.into_iter().flatten().map(|at| at - HEADER_BYTES).collect());
                }
                Some(RefreshStep::Seal) => {
                    assert!(self.history[received..].contains(&self.frozen), "seed {seed}");
                    self.queue.refresh.step_ended(self.now, true);
                    return true;
                }
                None => {}
            }
            held_since = held_since.or(Some(self.now)).filter(|_| self.queue.refresh.holds());
            assert!(held_since.is_none_or(|at| self.now.since(at) < HOLD_MAX), "seed {seed}");
            (0..self.below(6)).for_each(|_| self.work());
            let passed = Duration::from_millis(self.below(step_ms_max) as u64);
            self.now += passed;
            match pass.as_mut().map(Vec::pop) {
                Some(Some(block)) => self.frozen[block as usize] = self.live[block as usize],
                Some(None) => {
                    pass = None;
                    self.queue.refresh.step_ended(self.now, true);
                }
                None => {}
            }
        }
        false
    }
}

#[test]
fn a_sealed_copy_of_a_disk_is_one_position_with_every_write_received_before_the_hold() {
    let mut outcomes = [0; 2];
    for seed in 0..20_000 {
        let mut disk = BusyDisk {
            queue: JobQueue::new(Duration::from_millis(50)),
            rng: Rng::new(seed),
            now: Instant::ZERO,
            live: [0; BLOCKS],
            frozen: [usize::MAX; BLOCKS],
            history: vec![[0; BLOCKS]],
            running: Vec::new(),
            begun: 0,
        };
        for _ in 0..3 {
            (0..20).for_each(|_| disk.work());
            outcomes[usize::from(disk.refresh(seed))] += 1;
        }
    }
    assert!(outcomes[0] > 100 && outcomes[1] > 30_000, "{outcomes:?}");
}
