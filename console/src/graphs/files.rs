//! Saves the samples of each module in `STATE/graphs/NAME.samples`.
//!
//! A file is an array of slots, which are overwritten in place, so it never exceeds 131 kB. Each
//! slot has a checksum, so a write that a power cut tears loses only that slot. One thread does all
//! the I/O, and nothing waits for that thread. While the disk is full or hangs, the graphs are
//! served from memory.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        mpsc::{SyncSender, sync_channel},
    },
    time::{Duration, Instant},
};

use havre_runtime::{
    packages::check_name,
    system::store::{create_private_dir, sync_dir, write_options},
};
use tracing::warn;

use super::{
    GraphState,
    archive::SLOTS,
    sample::{GraphSample, SAMPLE_BYTES},
};

/// A power cut loses at most the samples of this time.
const SYNC_PERIOD: Duration = Duration::from_secs(60);
/// The file of a removed module is deleted when none of its samples can be shown any more.
const UNUSED_MAX: Duration = Duration::from_secs(31 * 86_400);
const SWEEP_PERIOD: Duration = Duration::from_secs(86_400);

/// Starts the thread. Each message makes the thread load and save once. The thread ends when the
/// sender is dropped.
pub(super) fn start(state_dir: &Path, state: Arc<GraphState>) -> io::Result<SyncSender<()>> {
    let (dir, (sender, requests)) = (state_dir.join("graphs"), sync_channel(1));
    std::thread::Builder::new().name("graphs".to_owned()).spawn(move || {
        let (mut synced, mut swept, mut is_failing) = (Instant::now(), Instant::now(), false);
        for () in requests {
            let sync = synced.elapsed() >= SYNC_PERIOD;
            if sync {
                synced = Instant::now();
            }
            let result = save_all(&dir, &state, sync);
            if let (Err(error), false) = (&result, is_failing) {
                let dir = dir.display();
                warn!(%error, %dir, "cannot save the graphs; a restart would lose new samples");
            }
            is_failing = result.is_err();
            if swept.elapsed() >= SWEEP_PERIOD {
                swept = Instant::now();
                sweep(&dir, &state);
            }
        }
    })?;
    Ok(sender)
}

fn path_of(dir: &Path, module: &str) -> PathBuf {
    dir.join(format!("{module}.samples"))
}

fn save_all(dir: &Path, state: &GraphState, sync: bool) -> io::Result<()> {
    let names: Vec<String> = state.lock().keys().cloned().collect();
    let mut result = Ok(());
    for name in names.iter().filter(|name| check_name(name).is_ok()) {
        if let Err(error) = load(dir, state, name).and_then(|()| save(dir, state, name, sync)) {
            state.lock().entry(name.clone()).and_modify(|samples| samples.archive.save_again());
            result = Err(error);
        }
    }
    result
}

fn load(dir: &Path, state: &GraphState, name: &str) -> io::Result<()> {
    if state.lock().get(name).is_none_or(|samples| samples.is_loaded) {
        return Ok(());
    }
    let mut bytes = Vec::new();
    match File::open(path_of(dir, name)) {
        Ok(file) => drop(file.take(SLOTS * SAMPLE_BYTES as u64).read_to_end(&mut bytes)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let slots = (0..).zip(bytes.as_chunks().0);
    let saved: Vec<_> =
        slots.filter_map(|(slot, bytes)| Some((slot, GraphSample::decode(bytes)?))).collect();
    if let Some(samples) = state.lock().get_mut(name) {
        saved.iter().for_each(|(slot, sample)| samples.archive.restore(*slot, sample));
        samples.is_loaded = true;
    }
    Ok(())
}

fn save(dir: &Path, state: &GraphState, name: &str, sync: bool) -> io::Result<()> {
    let path = path_of(dir, name);
    let is_new = !path.exists();
    let unsaved = state.lock().get_mut(name).filter(|own| own.is_loaded).map(|own| {
        if is_new {
            own.archive.save_again();
        }
        own.archive.take_unsaved()
    });
    let Some(unsaved) = unsaved else { return Ok(()) };
    if is_new {
        create_private_dir(dir)?;
    }
    let mut file = write_options().create(true).truncate(false).open(&path)?;
    for (slot, sample) in unsaved {
        file.seek(SeekFrom::Start(slot * SAMPLE_BYTES as u64))?;
        file.write_all(&sample.encode())?;
    }
    if is_new {
        sync_dir(dir)?;
        dir.parent().map_or(Ok(()), sync_dir)?;
    }
    if sync { file.sync_data() } else { Ok(()) }
}

/// Deletes the files of modules that were removed long ago. After an error, the next sweep tries
/// again.
fn sweep(dir: &Path, state: &GraphState) {
    let used: Vec<PathBuf> = state.lock().keys().map(|name| path_of(dir, name)).collect();
    for file in fs::read_dir(dir).into_iter().flatten().flatten() {
        let age = file.metadata().ok().and_then(|about| about.modified().ok()?.elapsed().ok());
        if age > Some(UNUSED_MAX) && !used.contains(&file.path()) {
            drop(fs::remove_file(file.path()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::graphs::archive::{
        GraphPeriod,
        tests::{START, run},
    };

    fn with_module() -> GraphState {
        let state = GraphState::default();
        state.lock().entry("db".to_owned()).or_default();
        state
    }

    /// Returns how many samples of the hour a restarted daemon finds.
    fn restored(dir: &Path) -> usize {
        let state = with_module();
        save_all(dir, &state, true).expect("loads");
        state.lock()["db"].archive.after(GraphPeriod::Hour, START).len()
    }

    #[test]
    fn samples_survive_a_failing_disk_and_a_restart_and_a_torn_slot_is_the_only_loss() {
        let top = tempfile::tempdir().expect("a directory");
        let (dir, state) = (top.path().join("graphs"), with_module());
        save_all(&dir, &state, false).expect("saves");
        run(&mut state.lock().get_mut("db").expect("added").archive, 0..70);
        let path = path_of(&dir, "db");
        fs::remove_file(&path).and_then(|()| fs::create_dir(&path)).expect("blocks the file");
        save_all(&dir, &state, false).expect_err("cannot save");
        fs::remove_dir(&path).and_then(|()| fs::write(&path, "")).expect("repairs");
        save_all(&dir, &state, true).expect("saves");
        let all = restored(&dir);
        assert!(all >= 360, "{all}");
        let mut bytes = fs::read(&path).expect("reads");
        assert!(bytes.len() <= 131_000);
        bytes[SAMPLE_BYTES + 64..2 * SAMPLE_BYTES].fill(0);
        fs::write(&path, &bytes[..bytes.len() - 7]).expect("tears");
        assert_eq!(restored(&dir), all - 1);
    }
}
