//! This program as the Windows service "Havre": it runs the rest of its command line, tells the
//! service manager how it is, and hears when it is to stop. In a console, Ctrl-C says so.

use std::{
    ffi::OsString,
    fs::{File, TryLockError},
    path::Path,
    process::ExitCode,
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use tokio::sync::Notify;
use tracing::warn;
use windows_service::{
    define_windows_service,
    service::{
        ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus,
        ServiceType,
    },
    service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle},
    service_dispatcher,
};
use windows_sys::{
    Win32::System::Console::{CTRL_BREAK_EVENT, CTRL_C_EVENT, SetConsoleCtrlHandler},
    core::BOOL,
};

use crate::{daemon::event_log, process::manager::plain};

/// Locked by `havre service restart` while it stops the daemon.
pub const RESTART_LOCK: &str = "restart.lock";
pub(crate) const NAME: &str = "Havre";
/// The hidden command with which the service manager starts this program.
pub(crate) const COMMAND: &str = "as-service";
/// Time that is asked for while the service starts or stops.
const MORE_TIME: Duration = Duration::from_secs(60);

static STATUS: OnceLock<ServiceStatusHandle> = OnceLock::new();
static STOP: Notify = Notify::const_new();
static STOPPING: AtomicBool = AtomicBool::new(false);
/// Must grow, or the service manager takes a slow stop for a hanging one.
static CHECKPOINT: AtomicU32 = AtomicU32::new(1);

define_windows_service!(entry, serve);

/// Runs a command line, whose first word is the program's name.
pub type CommandRunner = fn(Vec<OsString>) -> ExitCode;

/// The entry point that the service manager calls cannot take the runner as an argument.
static RUNNER: OnceLock<CommandRunner> = OnceLock::new();

/// Whether the order to stop is part of a restart. The service manager knows no such thing.
pub(crate) fn is_restarted(state_dir: &Path) -> bool {
    let sign = File::open(state_dir.join(RESTART_LOCK));
    sign.is_ok_and(|sign| matches!(sign.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns when the service has stopped.
pub fn run(runner: CommandRunner) -> Result<()> {
    RUNNER.get_or_init(|| runner);
    let ended = service_dispatcher::start(NAME, entry).map_err(plain);
    ended.context("only the service manager gives this command: use `havre service install`")
}

fn serve(_: Vec<OsString>) {
    // Applications are worth protecting even without a log.
    let _ = event_log::capture();
    match service_control_handler::register(NAME, control) {
        Ok(handle) => _ = STATUS.set(handle),
        Err(error) => {
            eprintln!("havre: the service manager does not listen: {}", plain(error));
            fail();
        }
    }
    tell(ServiceState::StartPending);
    let words = ["havre".into()].into_iter().chain(std::env::args_os().skip(2));
    let ended =
        std::panic::catch_unwind(|| RUNNER.get().expect("`run` has set it")(words.collect()));
    // After a failure the service is started again, which must not follow an order to stop.
    if matches!(ended, Ok(ExitCode::SUCCESS)) || STOPPING.load(Ordering::Relaxed) {
        return stopped();
    }
    fail();
}

/// Ends without a word to the service manager, which takes that for a crash.
fn fail() -> ! {
    event_log::flush();
    std::process::exit(1)
}

fn control(command: ServiceControl) -> ServiceControlHandlerResult {
    match command {
        ServiceControl::Stop | ServiceControl::Preshutdown => request_stop(),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

fn request_stop() {
    STOPPING.store(true, Ordering::Relaxed);
    alive();
    STOP.notify_one();
}

pub(crate) fn stop_at_ctrl_c() {
    extern "system" fn pressed(event: u32) -> BOOL {
        matches!(event, CTRL_C_EVENT | CTRL_BREAK_EVENT).then(request_stop).is_some().into()
    }
    // SAFETY: the handler may run on any thread at any time.
    unsafe { SetConsoleCtrlHandler(Some(pressed), 1) };
}

pub(crate) async fn stop_requested() {
    while !STOPPING.load(Ordering::Relaxed) {
        STOP.notified().await;
    }
}

pub(crate) fn ready() {
    if !STOPPING.load(Ordering::Relaxed) {
        tell(ServiceState::Running);
    }
}

/// Asks for more time while modules stop: each of them has limits of its own.
pub(crate) fn alive() {
    if STOPPING.load(Ordering::Relaxed) {
        tell(ServiceState::StopPending);
    }
}

/// The process may be ended at any moment afterwards.
pub(crate) fn stopped() {
    event_log::flush();
    tell(ServiceState::Stopped);
}

/// Does nothing outside the service.
fn tell(current_state: ServiceState) {
    let Some(handle) = STATUS.get() else { return };
    let mut status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state,
        controls_accepted: ServiceControlAccept::empty(),
        exit_code: ServiceExitCode::NO_ERROR,
        checkpoint: 0,
        wait_hint: Duration::ZERO,
        process_id: None,
    };
    match current_state {
        // At SHUTDOWN there are only seconds left, and other services are stopping too.
        ServiceState::Running => {
            status.controls_accepted =
                ServiceControlAccept::STOP | ServiceControlAccept::PRESHUTDOWN
        }
        ServiceState::Stopped => {}
        _ => {
            status.checkpoint = CHECKPOINT.fetch_add(1, Ordering::Relaxed);
            status.wait_hint = MORE_TIME;
        }
    }
    if let Err(error) = handle.set_service_status(status) {
        warn!(error = %plain(error), "the service manager does not listen");
    }
}
