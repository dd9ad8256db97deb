//! Searches for file scripts that violate an invariant. The search either enumerates all short
//! scripts, or generates long random scripts from seeds.

use havre_core::rng::Rng;

use super::{
    FileFault, FileRunOptions, run,
    script::{
        EVENTS, FileScript, FileStep, OPEN, PAIR_ACTIONS, PATH_ACTIONS, PairAction, PairEvent,
        PathAction, RARE_ACTIONS,
    },
};

/// The paths used in short enumerated scripts: three names at the top of the replicated directory,
/// a subdirectory with two names, and an excluded file.
const FEW_PATHS: [&str; 7] = ["a", "b", "c", "d", "d/a", "d/b", "x/a"];
/// The paths used in long enumerated scripts: a small file, a large file with a second hard link,
/// an unused name, and an excluded file.
const FEWEST_PATHS: [&str; 4] = ["a", "b", "c", "x/a"];
/// Sequences of up to this length use every kind of call, and are tried at every step of a resync.
const SHORT_CALLS: usize = 2;
const MANY_PATHS: [&str; 16] = [
    "a", "b", "c", "d", "d/a", "d/b", "d/c", "c/a", "c/b", "a/a", "d/c/a", "x/a", "x/b", "d/x",
    "d/x/a", "c/a.tmp",
];

/// A script that violates an invariant.
#[derive(Debug, Clone)]
pub struct FileFinding {
    pub script: FileScript,
    pub options: FileRunOptions,
    pub fault: FileFault,
}

/// Counts the work that a search has done.
#[derive(Debug, Clone, Copy, Default)]
pub struct FileSearchTally {
    pub runs: u64,
    /// The number of application calls and resync steps.
    pub operations: u64,
    pub frozen_copies: u64,
}

/// A search in progress. It counts the runs and passes each finding to a callback. The callback
/// returns whether the search should continue.
pub struct FileSearch<'a> {
    pub tally: FileSearchTally,
    options: FileRunOptions,
    report: &'a mut dyn FnMut(FileFinding) -> bool,
    continues: bool,
}

/// Returns every application call on these paths.
fn calls(paths: &[&str]) -> Vec<FileStep> {
    let writes = [PathAction::Write(0), PathAction::Write(13), PathAction::Truncate(0)];
    let mut calls = Vec::new();
    for path in paths.iter().chain(&[OPEN]).map(ToString::to_string) {
        let actions = PATH_ACTIONS.iter().map(|(_, action)| *action).chain(writes);
        calls.extend(actions.map(|action| FileStep::On(action, path.clone())));
        for to in paths.iter().filter(|to| **to != path) {
            let between = |(_, action)| FileStep::Between(action, path.clone(), to.to_string());
            calls.extend(PAIR_ACTIONS.map(between));
        }
    }
    calls
}

/// Returns the calls used in long sequences: the calls that change names, one kind of write, and
/// opening a file.
fn basic_calls() -> Vec<FileStep> {
    use PathAction::{Create, Open, Remove, Write};
    let mut calls = calls(&FEWEST_PATHS);
    calls.retain(|call| match call {
        FileStep::On(action, path) if path == OPEN => *action == Write(13),
        FileStep::On(action, _) => matches!(action, Create | Remove | Write(13) | Open),
        FileStep::Between(action, path, _) => path != OPEN && *action != PairAction::Exchange,
        _ => false,
    });
    calls
}

impl<'a> FileSearch<'a> {
    pub fn new(options: FileRunOptions, report: &'a mut dyn FnMut(FileFinding) -> bool) -> Self {
        Self { tally: FileSearchTally::default(), options, report, continues: true }
    }

    /// Runs a script, and returns its numbers of operations and resync steps. If the run violates
    /// an invariant, reports the finding and returns `None`.
    fn attempt(&mut self, steps: Vec<FileStep>, options: FileRunOptions) -> Option<(u32, u32)> {
        let script = FileScript(steps);
        self.tally.runs += 1;
        match run(&script, options) {
            Ok(tally) => {
                self.tally.operations +=
                    u64::from(tally.operations + tally.steps + tally.trial_steps);
                self.tally.frozen_copies += u64::from(tally.frozen_copies);
                Some((tally.operations, tally.steps))
            }
            Err(fault) => {
                self.continues &= (self.report)(shrunk(FileFinding { script, options, fault }));
                None
            }
        }
    }

    /// Tries every sequence of up to `depth` possible calls, while the secondary is in sync,
    /// disconnected or resynchronising.
    ///
    /// Short sequences use every kind of call, and interrupt the resync at every step. Longer
    /// sequences use only the basic calls. The work is divided into `parts` parts, and this call
    /// searches the part with the index `part`.
    pub fn enumerate(&mut self, depth: usize, part: usize, parts: usize) {
        let short = (calls(&FEW_PATHS), depth.min(SHORT_CALLS));
        let long = (depth > SHORT_CALLS).then(|| (basic_calls(), depth));
        for (calls, depth) in [short].into_iter().chain(long) {
            for first in calls.iter().skip(part).step_by(parts) {
                self.extend(&mut vec![first.clone()], &calls, depth);
            }
        }
    }

    fn extend(&mut self, sequence: &mut Vec<FileStep>, calls: &[FileStep], depth: usize) {
        let options = FileRunOptions { judges_every_step: false, ..self.options };
        let away = [&[FileStep::Event(PairEvent::Away)], &sequence[..]].concat();
        let possible = |(operations, _)| operations as usize == sequence.len();
        if !self.continues || !self.attempt(away, options).is_some_and(possible) {
            return;
        }
        for split in 0..=sequence.len() {
            self.place(sequence.split_at(split), options);
        }
        for next in calls.iter().filter(|_| depth > 1) {
            sequence.push(next.clone());
            self.extend(sequence, calls, depth - 1);
            sequence.pop();
        }
    }

    /// Tries a family of scripts. Each script makes the `first` calls while the secondary is
    /// disconnected. The scripts differ in when they make the `later` calls: at one of the resync's
    /// steps, or after the resync.
    fn place(&mut self, (first, later): (&[FileStep], &[FileStep]), options: FileRunOptions) {
        let [away, checkpoint] = [PairEvent::Away, PairEvent::Checkpoint].map(FileStep::Event);
        let end = FileStep::Resync(u32::MAX);
        let script = |steps, rest: &[FileStep]| {
            let resync = [FileStep::Resync(steps), checkpoint.clone()];
            [std::slice::from_ref(&away), first, &resync, later, rest].concat()
        };
        let Some((_, steps)) = self.attempt(script(u32::MAX, &[]), options) else { return };
        // For a long sequence, try only the middle and the end of the resync.
        let is_short = first.len() + later.len() <= SHORT_CALLS;
        for step in (1..=steps).filter(|step| is_short || *step == steps.div_ceil(2)) {
            let endings = [vec![end.clone()], vec![away.clone()]];
            if endings.iter().any(|rest| self.attempt(script(step, rest), options).is_none()) {
                return;
            }
        }
    }

    /// Tries the random script of a seed. Returns whether the search should continue.
    pub fn draw(&mut self, seed: u64) -> bool {
        self.attempt(drawn(seed).0, FileRunOptions { seed, ..self.options });
        self.continues
    }
}

/// Generates a script in which hard-linked files and directories exchange places during a resync.
fn churn(below: &mut dyn FnMut(usize) -> usize) -> FileScript {
    const PATHS: [&str; 12] =
        ["a", "b", "c", "d", "d/a", "d/b", "d/c", "c/a", "c/b", "a/a", "b/a", "d/c/a"];
    let start = "mkdir c; mkdir d/c; link a c/a; link d/a d/c/a; symlink c/b; acl c/b; \
        link c/b d/c/b; checkpoint; away";
    let mut script: FileScript = start.parse().expect("it is a script");
    script.0.extend((0..30).map(|_| {
        let (path, other) = (PATHS[below(PATHS.len())].into(), PATHS[below(PATHS.len())].into());
        match below(10) {
            0 | 1 => FileStep::Resync(1 + below(6) as u32),
            2 => FileStep::On(PATH_ACTIONS[below(PATH_ACTIONS.len())].1, path),
            3 => FileStep::On(PathAction::Write(below(16) as u64), path),
            4 => FileStep::Between(PAIR_ACTIONS[below(PAIR_ACTIONS.len())].1, path, other),
            _ => FileStep::Between(PairAction::Exchange, path, other),
        }
    }));
    script
}

/// Generates a script in which an open file loses and gains names. Some of the names are replicated
/// and some are excluded. The script also restarts the daemons, and the front end then forgets
/// these names.
fn edges(below: &mut dyn FnMut(usize) -> usize) -> FileScript {
    use PathAction::{Chown, Create, Open, Remove, Tmpfile, Truncate, Write};
    const PATHS: [&str; 8] = ["a", "b", "c", "d/b", "x/a", "x/b", "d/x/a", "d"];
    let paths: Vec<&str> = PATHS.into_iter().filter(|_| below(3) > 0).chain(["x/a"]).collect();
    let mut script: FileScript = "mkdir d/x".parse().expect("it is a script");
    for _ in 0..40 {
        let (path, other) = (paths[below(paths.len())].into(), paths[below(paths.len())].into());
        let change = [Write(below(10) as u64), Write(0), Truncate(2), Chown][below(4)];
        let step = match below(20) {
            0 => {
                script.0.push(FileStep::Event(PairEvent::Restart));
                FileStep::Resync(u32::MAX)
            }
            1 => FileStep::Event(EVENTS[below(EVENTS.len())].1),
            2 => FileStep::Event(PairEvent::Checkpoint),
            3 | 4 => FileStep::Resync([u32::MAX, 1 + below(6) as u32][below(2)]),
            5..=7 => FileStep::On(change, OPEN.into()),
            8 => FileStep::On(change, path),
            9..=13 => FileStep::On([Open, Open, Remove, Remove, Create, Tmpfile][below(6)], path),
            14 => FileStep::Between(PairAction::Link, OPEN.into(), other),
            15 | 16 => FileStep::Between(PairAction::Link, path, other),
            _ => FileStep::Between(PairAction::Rename, path, other),
        };
        script.0.push(step);
    }
    script
}

/// Generates a random script with many calls and faults. Each seed uses only some of the paths and
/// kinds of call, so that the calls often affect the same files.
pub fn drawn(seed: u64) -> FileScript {
    let mut rng = Rng::new(seed);
    let mut below = |count: usize| (rng.next_u64() % count as u64) as usize;
    match seed % 4 {
        0 => return churn(&mut below),
        2 => return edges(&mut below),
        _ => {}
    }
    let mut paths: Vec<&str> = MANY_PATHS.into_iter().filter(|_| below(5) < 2).collect();
    paths.extend([MANY_PATHS[below(4)], MANY_PATHS[below(6)]]);
    let moves = 1 + below(4);
    let step = |_| {
        let (path, other) = (paths[below(paths.len())].into(), paths[below(paths.len())].into());
        let subject = if below(8) == 0 { OPEN.to_owned() } else { String::clone(&path) };
        match below(14 + moves) {
            0 => FileStep::Event(EVENTS[below(EVENTS.len())].1),
            1 => FileStep::Event(
                [PairEvent::Away, PairEvent::Checkpoint, PairEvent::Reconnect][below(3)],
            ),
            2 | 3 => FileStep::Resync(1 + below(6) as u32),
            4 if below(4) == 0 => FileStep::Damage(path),
            4 => FileStep::On(PathAction::Truncate(below(16) as u64), subject),
            5..=7 => FileStep::On(PathAction::Write(below(16) as u64), subject),
            12 if seed % 4 == 1 => FileStep::On(RARE_ACTIONS[below(RARE_ACTIONS.len())].1, subject),
            8..=12 => FileStep::On(PATH_ACTIONS[below(PATH_ACTIONS.len())].1, subject),
            _ => FileStep::Between(PAIR_ACTIONS[below(PAIR_ACTIONS.len())].1, subject, other),
        }
    };
    FileScript((0..80).map(step).collect())
}

/// Removes every step that is not needed to reproduce the failure.
pub(super) fn shrunk(mut finding: FileFinding) -> FileFinding {
    finding.options.judges_every_step = !finding.options.makes_backups;
    let mut index = finding.script.0.len();
    while index > 0 {
        index -= 1;
        let mut script = finding.script.clone();
        script.0.remove(index);
        if let Err(fault) = run(&script, finding.options) {
            index = script.0.len();
            finding = FileFinding { script, fault, ..finding };
        }
    }
    finding
}
