//! The watchdog process. It reads the deadlines that the daemon writes, and fences each module
//! whose deadline has passed.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::File,
    io::{self, Read},
    path::Path,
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
    file::{DeadlineStore, Deadlines, path_in, presence, read},
    handover::HandoverReader,
};
use crate::{
    network::cluster::ClusterMembership,
    packages::{InstalledModule, ModuleFolders},
};

/// The longest interval between two reads of the deadline file. A new deadline is noticed within
/// this time.
const CHECK_PERIOD: Duration = Duration::from_millis(50);
/// The stack size of the thread that reads configurations.
const STACK_BYTES: usize = 1 << 20;

/// The operations that fence one module when its deadline passes.
pub trait WatchdogModule: Sized + Send + Sync + 'static {
    /// The clock that the daemon uses for deadlines.
    const CLOCK: fn() -> Instant;

    /// Raises the calling thread's priority above that of applications.
    fn raise_thread();

    /// Opens the memory that the daemon has made with `ServerSystem::deadline_memory`.
    fn open_memory(name: &Path) -> io::Result<Box<dyn DeadlineStore>> {
        Ok(Box::new(File::open(name)?))
    }

    fn of(state_dir: &Path, module: InstalledModule) -> io::Result<Self>;

    /// Removes the module's virtual IP addresses. Must be fast, because other modules wait for it.
    fn remove_addresses(&self);

    /// Runs as soon as the daemon has exited, although the deadline has not passed. Must be fast.
    fn daemon_exited(&self) {}

    /// Kills the application and cuts off its access to the data. May be slow.
    fn end(&self);
}

type WatchdogModules<G> = BTreeMap<ModuleId, Arc<G>>;

/// Becomes true when the daemon has closed its end of the pipe.
static DAEMON_GONE: AtomicBool = AtomicBool::new(false);

/// Runs the watchdog process, `havre guard STATE-DIR OWNER [DEADLINES]`, which only the daemon
/// starts. `OWNER` is the incarnation (the number) of the daemon run to supervise. `DEADLINES` is
/// the name of the memory that holds the deadlines. Without it, `STATE/guard` is used.
///
/// # Errors
/// The arguments are invalid, or the configuration cannot be read.
pub fn run<G: WatchdogModule>(arguments: &[OsString]) -> Result<()> {
    let [state_dir, owner, deadlines @ ..] = arguments else {
        bail!("watchdog is an internal command: only the daemon may start it")
    };
    let state_dir = Path::new(state_dir);
    let owner =
        owner.to_str().and_then(|o| o.parse().ok()).context("watchdog: invalid owner argument")?;
    let memory = deadlines.first().map(Path::new);
    let at = state_dir.to_owned();
    let load = move || supervised(&at);
    supervise::<G>(state_dir, memory, owner, load).context("watchdog")
}

fn supervised<G: WatchdogModule>(state_dir: &Path) -> Result<WatchdogModules<G>> {
    let membership = ClusterMembership::load(state_dir)?;
    let modules = ModuleFolders::of(state_dir).active(membership.config())?;
    modules.into_iter().map(|(id, module)| Ok((id, Arc::new(G::of(state_dir, module)?)))).collect()
}

/// Supervises the modules of one daemon run, and returns when that run no longer needs a watchdog.
/// `load` reads the modules.
///
/// # Errors
/// The deadline file cannot be opened, or the modules cannot be read.
fn supervise<G: WatchdogModule>(
    state_dir: &Path,
    memory: Option<&Path>,
    owner: u64,
    load: impl Fn() -> anyhow::Result<WatchdogModules<G>> + Send + 'static,
) -> io::Result<()> {
    let modules = Arc::new(Mutex::new(load().map_err(io::Error::other)?));
    let known = Arc::clone(&modules);
    G::raise_thread();
    let file = match memory {
        Some(name) => G::open_memory(name)?,
        None => Box::new(File::open(path_in(state_dir))?),
    };
    // This lock is held for as long as this watchdog runs. See `left_by_earlier_run`.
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
        let modules = known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        modules.values().for_each(|module| module.daemon_exited());
        DAEMON_GONE.store(true, Ordering::Release);
    })?;
    // The scope returns only when all fencing threads have finished.
    std::thread::scope(|threads| watch(&*file, &mut handover, owner, &modules, threads));
    Ok(())
}

/// Reads the deadline file at each deadline and at least every `CHECK_PERIOD`, and fences the
/// modules whose deadline has passed.
fn watch<'scope, G: WatchdogModule>(
    file: &dyn DeadlineStore,
    handover: &mut HandoverReader,
    owner: u64,
    modules: &Mutex<WatchdogModules<G>>,
    threads: &'scope Scope<'scope, '_>,
) {
    let mut ended = Deadlines::new();
    loop {
        let gone = DAEMON_GONE.load(Ordering::Acquire);
        // Read the clock before the file. Otherwise, a watchdog that is suspended between the two
        // reads would treat deadlines as expired although they have been renewed.
        let now = G::CLOCK();
        let (writer, deadlines) = match read(file) {
            Some(found) => found,
            // The daemon exited before its first write, so the previous watchdog is still in
            // charge.
            None if gone && matches!(file.load(&mut [0; 8]), Ok(0)) => return,
            None => continue,
        };
        if gone && (writer != owner || handover.is_relieved(owner, &deadlines)) {
            // An earlier or later run of the daemon owns the state directory, and that run has its
            // own watchdog.
            return;
        }
        if writer != owner {
            std::thread::sleep(CHECK_PERIOD);
            continue;
        }
        let expired = {
            let modules = modules.lock().unwrap_or_else(PoisonError::into_inner);
            expire(now, &deadlines, &mut ended, &modules)
        };
        // Remove the addresses of all modules first, because an application may take seconds to
        // exit.
        expired.iter().for_each(|supervised| supervised.remove_addresses());
        fence_in_parallel(threads, expired, |supervised| {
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
    open.map(|(_, until)| until.since(now)).min().unwrap_or(CHECK_PERIOD).min(CHECK_PERIOD)
}

/// Returns the modules whose deadline has passed. Each deadline is returned only once.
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
                error!(%module, "the daemon is not responding: fencing the module");
                expired.push(Arc::clone(supervised));
            }
        }
    }
    expired
}

/// Fences each module on its own thread. An application that cannot be killed therefore delays
/// neither the other modules nor the next check of the deadlines.
fn fence_in_parallel<'scope, G: Send + Sync + 'scope>(
    threads: &'scope Scope<'scope, '_>,
    expired: Vec<Arc<G>>,
    end: impl Fn(&G) + Copy + Send + 'scope,
) {
    for supervised in expired {
        let own = Arc::clone(&supervised);
        let work = move || end(&own);
        if let Err(error) = std::thread::Builder::new().spawn_scoped(threads, work) {
            warn!(%error, "cannot start a thread to fence a module");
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
        assert_eq!(pause(now, &first, &ended), CHECK_PERIOD);
        let renewed = deadlines(&[(1, 1_030), (2, 1_100)]);
        expire(now, &renewed, &mut ended, &none);
        assert!(ended.is_empty());
        assert_eq!(pause(now, &renewed, &ended), Duration::from_millis(30));
    }

    #[test]
    fn an_application_that_does_not_die_holds_up_no_other() {
        let module = || Arc::new(());
        let (begun, limit) = (std::sync::Barrier::new(2), Duration::from_secs(10));
        let (finished, has_finished) = std::sync::mpsc::channel();
        let (begun, finished) = (&begun, &Mutex::new(finished));
        std::thread::scope(|threads| {
            // Neither thread finishes until the other has started.
            fence_in_parallel(threads, vec![module(), module()], move |_| {
                begun.wait();
                let _ = finished.lock().expect("never poisoned").send(());
            });
            assert_eq!([(); 2].map(|()| has_finished.recv_timeout(limit)), [Ok(()); 2]);
        });
    }
}
