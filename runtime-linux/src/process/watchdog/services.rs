//! Kills the services that a module's scripts have started through systemd. Services run as
//! children of systemd, so killing the scripts' own processes does not reach them.

use std::{
    collections::BTreeSet,
    fs,
    path::Path,
    sync::{Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

use tracing::warn;

use crate::process::service::systemctl::{SystemctlError, systemctl};

/// This directory exists if systemd is the service manager (sd_booted(3)).
const SYSTEMD: &str = "/run/systemd/system";
/// How long the service manager may take to accept a command.
const COMMAND_LIMIT: Duration = Duration::from_secs(2);
/// After this time, the services are killed without the service manager. With the shipped timeout,
/// the other node may start the application 625 ms after fencing has begun.
const HEAD_START: Duration = Duration::from_millis(200);
/// How long a repeated request waits. `systemctl` itself gives up after 25 s.
const REPEAT_LIMIT: Duration = Duration::from_secs(20);
/// A request is repeated for at most a week.
const REPEATS_MAX: u64 = 7 * 24 * 3600 / REPEAT_LIMIT.as_secs();
const STOP: [&str; 2] = ["--no-block", "stop"];
const KILL: [&str; 2] = ["--signal=SIGKILL", "kill"];
/// The mount point of the control groups. Version 2 may be in a subdirectory of it.
const GROUPS: &str = "/sys/fs/cgroup";

/// Kills the services. This takes seconds if the service manager is slow.
pub(crate) fn kill(services: &[String]) {
    if services.is_empty() || !Path::new(SYSTEMD).exists() {
        return;
    }
    unless_quick(|| ask_manager(services), || kill_groups(Path::new(GROUPS), services));
}

/// Runs `job`, and beside it `fallback` if the job takes longer than [`HEAD_START`].
fn unless_quick(job: impl FnOnce(), fallback: impl FnOnce() + Send) {
    let (is_done, done) = mpsc::channel();
    thread::scope(|threads| {
        // Without a thread, the job's own time limits still apply.
        let _ = thread::Builder::new().spawn_scoped(threads, move || {
            if done.recv_timeout(HEAD_START).is_err() {
                fallback();
            }
        });
        job();
        let _ = is_done.send(());
    });
}

fn ask_manager(services: &[String]) {
    // Stop them first, so that the service manager does not restart them after the kill.
    for verb in [STOP, KILL] {
        let Err(error) = request(verb, services, COMMAND_LIMIT) else { continue };
        warn!(%error, "cannot stop the services with systemctl: a service may still run");
        kill_groups(Path::new(GROUPS), services);
        if verb == STOP && matches!(error, SystemctlError::TimedOut { .. }) {
            keep_requesting(services, |services| request(STOP, services, REPEAT_LIMIT));
        }
    }
}

fn request(verb: [&str; 2], services: &[String], limit: Duration) -> Result<(), SystemctlError> {
    let names = services.iter().map(String::as_str);
    let arguments: Vec<&str> = verb.into_iter().chain(["--"]).chain(names).collect();
    systemctl(&arguments, limit).map(drop)
}

/// Repeats `stop` in a thread until the service manager answers. When a hung manager resumes, it
/// notices that the services have died and schedules their restart. A waiting request cancels that.
fn keep_requesting(
    services: &[String],
    stop: impl Fn(&[String]) -> Result<(), SystemctlError> + Send + 'static,
) {
    static WAITING: Mutex<BTreeSet<Vec<String>>> = Mutex::new(BTreeSet::new());
    let waiting = || WAITING.lock().unwrap_or_else(PoisonError::into_inner);
    if !waiting().insert(services.to_vec()) {
        return;
    }
    let names = services.to_vec();
    let repeat = move || {
        for _ in 0..REPEATS_MAX {
            if !matches!(stop(&names), Err(SystemctlError::TimedOut { .. })) {
                break;
            }
        }
        waiting().remove(&names);
    };
    if let Err(error) = thread::Builder::new().spawn(repeat) {
        warn!(%error, "cannot repeat the stop: systemd may restart the services when it resumes");
        waiting().remove(services);
    }
}

/// Kills services without the service manager, through their control groups (cgroups(7)).
fn kill_groups(place: &Path, services: &[String]) {
    let is_meant = |name: &str| {
        let short = name.strip_suffix(".service");
        short.is_some_and(|short| services.iter().any(|s| s == name || s == short))
    };
    for entry in fs::read_dir(place).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        let name = name.to_str().unwrap_or_default();
        if is_meant(name) {
            // The service may have exited in the meantime.
            let _ = fs::write(path.join("cgroup.kill"), "1");
        } else if name.ends_with(".slice") || name == "unified" {
            // Descend only into slices, because a container's group may hold an unrelated service
            // with the same name.
            kill_groups(&path, services);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kill_does_not_wait_for_a_manager_that_hangs() {
        let (is_killed, killed) = mpsc::channel();
        let hang = || killed.recv_timeout(Duration::from_secs(30)).expect("the fallback runs");
        unless_quick(hang, move || is_killed.send(()).expect("the job waits"));
    }

    #[test]
    fn one_stop_request_waits_until_the_manager_answers() {
        let services = ["db".to_owned()];
        let (answer, answers) = mpsc::sync_channel(0);
        keep_requesting(&services, move |_| answers.recv().expect("the test answers"));
        let (is_asked, asked) = mpsc::channel();
        keep_requesting(&services, move |_| {
            is_asked.send(()).expect("the test listens");
            Ok(())
        });
        assert!(asked.recv().is_err(), "the second request is dropped");
        let silence =
            || Err(SystemctlError::TimedOut { command: String::new(), limit: REPEAT_LIMIT });
        for reply in [silence(), silence(), Ok(())] {
            answer.send(reply).expect("the request is repeated");
        }
        assert!(answer.send(silence()).is_err(), "an answer ends the repeats");
    }

    #[test]
    fn services_are_killed_without_their_manager_but_not_those_of_containers() {
        let place = tempfile::tempdir().expect("a directory");
        let own = place.path().join("unified/system.slice/db.service");
        let other = place.path().join("system.slice/web.service");
        let foreign = place.path().join("machine.slice/guest.scope/system.slice/db.service");
        for group in [&own, &other, &foreign] {
            fs::create_dir_all(group).expect("made");
        }
        kill_groups(place.path(), &["db".to_owned()]);
        let killed = |group: &Path| group.join("cgroup.kill").exists();
        assert_eq!([&own, &other, &foreign].map(|g| killed(g)), [true, false, false]);
    }
}
