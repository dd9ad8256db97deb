//! The guard's own process: reads the deadlines, and has the operating system end what is late.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::Scope,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use havre_core::{ids::ModuleId, time::Instant};
use tracing::{error, warn};

use super::{
    READY,
    file::{Deadlines, path_in, presence, read},
    handover::HandoverReader,
};
use crate::{
    network::cluster::ClusterMembership,
    packages::{InstalledModule, ModuleFolders},
};

/// Longest pause between two readings of the file: bounds how late a first deadline is noticed.
const LOOK: Duration = Duration::from_millis(50);
/// Stack of the thread that reads configurations.
const STACK_BYTES: usize = 1 << 20;

/// What is ended when a module's deadline passes.
pub trait WatchdogModule: Sized + Send + Sync + 'static {
    /// The daemon's clock.
    const CLOCK: fn() -> Instant;

    /// Lets the calling thread run before those of applications.
    fn raise_thread();

    fn of(state_dir: &Path, module: InstalledModule) -> io::Result<Self>;

    /// Must be quick: other modules wait for it.
    fn remove_addresses(&self);

    /// Ends the application and its access to the data. May take long.
    fn end(&self);
}

type WatchdogModules<G> = BTreeMap<ModuleId, Arc<G>>;

/// Set once the daemon has closed its end of the pipe.
static DAEMON_GONE: AtomicBool = AtomicBool::new(false);

/// Runs the guard process: `havre guard STATE-DIR OWNER [DEADLINES]`, started by the daemon only.
/// Without `DEADLINES`, they are read from the state directory.
///
/// # Errors
/// The arguments are wrong, or the configuration cannot be read.
pub fn run<G: WatchdogModule>(arguments: &[OsString]) -> Result<()> {
    let [state_dir, owner, deadlines @ ..] = arguments else {
        bail!("guard: started by the daemon only")
    };
    let state_dir = Path::new(state_dir);
    let owner = owner.to_str().and_then(|o| o.parse().ok()).context("guard: no owner")?;
    let deadlines = deadlines.first().map_or_else(|| path_in(state_dir), PathBuf::from);
    let at = state_dir.to_owned();
    let load = move || supervised(&at);
    keep::<G>(state_dir, &deadlines, owner, load).context("guard")
}

fn supervised<G: WatchdogModule>(state_dir: &Path) -> Result<WatchdogModules<G>> {
    let membership = ClusterMembership::load(state_dir)?;
    let modules = ModuleFolders::of(state_dir).active(membership.config())?;
    modules.into_iter().map(|(id, module)| Ok((id, Arc::new(G::of(state_dir, module)?)))).collect()
}

/// Guards the modules of one run of the daemon; returns when that run needs no guard any more.
/// `load` reads the modules.
///
/// # Errors
/// The file of deadlines cannot be opened, or the modules cannot be read.
fn keep<G: WatchdogModule>(
    state_dir: &Path,
    deadlines: &Path,
    owner: u64,
    load: impl Fn() -> anyhow::Result<WatchdogModules<G>> + Send + 'static,
) -> io::Result<()> {
    let modules = Arc::new(Mutex::new(load().map_err(io::Error::other)?));
    let known = Arc::clone(&modules);
    G::raise_thread();
    let file = File::open(deadlines)?;
    // Held for as long as this guard is at work: see `left_by_earlier_run`.
    let presence = presence(state_dir)?;
    presence.lock_shared()?;
    let on_disk = File::open(path_in(state_dir))?;
    let mut handover = HandoverReader::start(on_disk, presence, G::raise_thread)?;
    println!("{READY}");
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        let mut byte = [0];
        while matches!(io::stdin().read(&mut byte), Ok(1..)) {
            match load() {
                Ok(modules) => {
                    *known.lock().unwrap_or_else(PoisonError::into_inner) = modules;
                    println!("{READY}");
                }
                Err(error) => println!("{}", format!("{error:#}").replace('\n', " ")),
            }
        }
        DAEMON_GONE.store(true, Ordering::Release);
    })?;
    // Returns when every application that is being ended has ended.
    std::thread::scope(|threads| watch(&file, &mut handover, owner, &modules, threads));
    Ok(())
}

/// Reads the file at each deadline, and ends what has passed its own.
fn watch<'scope, G: WatchdogModule>(
    file: &File,
    handover: &mut HandoverReader,
    owner: u64,
    modules: &Mutex<WatchdogModules<G>>,
    threads: &'scope Scope<'scope, '_>,
) {
    let mut ended = Deadlines::new();
    loop {
        let gone = DAEMON_GONE.load(Ordering::Acquire);
        // The clock is read before the file: a guard that was stopped in between would otherwise
        // take deadlines for passed that have been renewed.
        let now = G::CLOCK();
        let (writer, deadlines) = match read(file) {
            Some(found) => found,
            // The daemon ended before its first write, so the earlier guard was never relieved.
            None if gone && file.metadata().is_ok_and(|about| about.len() == 0) => return,
            None => continue,
        };
        if gone && (writer != owner || handover.is_relieved(owner, &deadlines)) {
            // The state directory belongs to another run. A later one has its own guard; so has an
            // earlier one, whose guard is still at work.
            return;
        }
        if writer != owner {
            std::thread::sleep(LOOK);
            continue;
        }
        let expired = {
            let modules = modules.lock().unwrap_or_else(PoisonError::into_inner);
            expire(now, &deadlines, &mut ended, &modules)
        };
        // The addresses of all modules first: an application may take seconds to die.
        expired.iter().for_each(|supervised| supervised.remove_addresses());
        end_apart(threads, expired, |supervised| {
            G::raise_thread();
            supervised.end();
        });
        if gone && deadlines.keys().all(|module| ended.contains_key(module)) {
            return;
        }
        std::thread::sleep(pause(G::CLOCK(), &deadlines, &ended));
    }
}

fn pause(now: Instant, deadlines: &Deadlines, ended: &Deadlines) -> Duration {
    let open = deadlines.iter().filter(|(module, until)| ended.get(module) != Some(until));
    open.map(|(_, until)| until.since(now)).min().unwrap_or(LOOK).min(LOOK)
}

/// Finds what has passed its deadline and must be ended, once per deadline.
fn expire<G>(
    now: Instant,
    deadlines: &Deadlines,
    ended: &mut Deadlines,
    modules: &WatchdogModules<G>,
) -> Vec<Arc<G>> {
    ended.retain(|module, until| deadlines.get(module) == Some(until));
    let mut expired = Vec::new();
    for (module, until) in deadlines {
        if *until <= now && !ended.contains_key(module) {
            ended.insert(*module, *until);
            if let Some(supervised) = modules.get(module) {
                error!(%module, "the daemon is silent: its service here is ended");
                expired.push(Arc::clone(supervised));
            }
        }
    }
    expired
}

/// Ends each module in a thread of its own: one whose application cannot die must hold up neither
/// the others nor the next look at the deadlines.
fn end_apart<'scope, G: Send + Sync + 'scope>(
    threads: &'scope Scope<'scope, '_>,
    expired: Vec<Arc<G>>,
    end: impl Fn(&G) + Copy + Send + 'scope,
) {
    for supervised in expired {
        let own = Arc::clone(&supervised);
        let work = move || end(&own);
        if let Err(error) = std::thread::Builder::new().spawn_scoped(threads, work) {
            warn!(%error, "no thread to end a module with");
            end(&supervised);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::watchdog::file::tests::deadlines;

    #[test]
    fn each_deadline_is_acted_on_once_and_again_after_a_renewal() {
        let mut ended = Deadlines::new();
        let none = WatchdogModules::<()>::new();
        let now = Instant::from_millis(1_000);
        let first = deadlines(&[(1, 900), (2, 1_100)]);
        expire(now, &first, &mut ended, &none);
        assert_eq!(ended, deadlines(&[(1, 900)]));
        assert_eq!(pause(now, &first, &ended), LOOK);
        let renewed = deadlines(&[(1, 1_030), (2, 1_100)]);
        expire(now, &renewed, &mut ended, &none);
        assert!(ended.is_empty());
        assert_eq!(pause(now, &renewed, &ended), Duration::from_millis(30));
    }

    #[test]
    fn an_application_that_does_not_die_holds_up_no_other() {
        let module = || Arc::new(());
        let (begun, limit) = (std::sync::Barrier::new(2), Duration::from_secs(10));
        let (tell, told) = std::sync::mpsc::channel();
        let (begun, tell) = (&begun, &Mutex::new(tell));
        std::thread::scope(|threads| {
            // Neither ends before the other has begun.
            end_apart(threads, vec![module(), module()], move |_| {
                begun.wait();
                let _ = tell.lock().expect("never poisoned").send(());
            });
            assert_eq!([(); 2].map(|()| told.recv_timeout(limit)), [Ok(()); 2]);
        });
    }
}
