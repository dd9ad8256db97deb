//! Runs this program as the Windows service "Havre".
//!
//! The service runs the `havre` command that follows `as-service` on its command line. It reports
//! its state to the service manager, and receives requests to stop. When the program runs in a
//! console window, Ctrl-C requests the stop.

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

/// The file that `havre service restart` keeps locked while it stops the daemon.
pub const RESTART_LOCK: &str = "restart.lock";
pub const NAME: &str = "Havre";
/// The hidden command with which the service manager starts this program.
pub const COMMAND: &str = "as-service";
/// The extra time that is requested from the service manager while the service starts or stops.
pub const MORE_TIME: Duration = Duration::from_secs(60);

static STATUS: OnceLock<ServiceStatusHandle> = OnceLock::new();
static STOP: Notify = Notify::const_new();
static STOPPING: AtomicBool = AtomicBool::new(false);
/// The progress counter. It must keep increasing, or the service manager treats a slow stop as
/// hung.
static CHECKPOINT: AtomicU32 = AtomicU32::new(1);

define_windows_service!(entry, serve);

/// A function that runs a command line. The first argument is the program's name.
pub type CommandRunner = fn(Vec<OsString>) -> ExitCode;

/// The runner is stored here because the service's entry point cannot take it as an argument.
static RUNNER: OnceLock<CommandRunner> = OnceLock::new();

/// Returns whether the current stop request is part of a restart. The service manager has no
/// restart request, so this checks [`RESTART_LOCK`].
pub(crate) fn is_restarted(state_dir: &Path) -> bool {
    let lock_file = File::open(state_dir.join(RESTART_LOCK));
    lock_file
        .is_ok_and(|lock_file| matches!(lock_file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Runs the service, and returns when it has stopped.
pub fn run(runner: CommandRunner) -> Result<()> {
    RUNNER.get_or_init(|| runner);
    let ended = service_dispatcher::start(NAME, entry).map_err(plain);
    ended.context("only the service manager may run this command: use `havre service install`")
}

fn serve(_: Vec<OsString>) {
    // Continue even without a log, because protecting the applications matters more.
    let _ = event_log::capture();
    match service_control_handler::register(NAME, control) {
        Ok(handle) => _ = STATUS.set(handle),
        Err(error) => {
            eprintln!("havre: cannot register with the service manager: {}", plain(error));
            fail();
        }
    }
    report_state(ServiceState::StartPending);
    let words = ["havre".into()].into_iter().chain(std::env::args_os().skip(2));
    let ended =
        std::panic::catch_unwind(|| RUNNER.get().expect("`run` has set it")(words.collect()));
    // The service manager restarts a failed service. If a stop was requested, report a clean stop
    // even after a failure, so that no restart follows.
    if matches!(ended, Ok(ExitCode::SUCCESS)) || STOPPING.load(Ordering::Relaxed) {
        return stopped();
    }
    fail();
}

/// Exits without reporting to the service manager, which treats that as a crash.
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
    // SAFETY: the handler is safe to run on any thread at any time.
    unsafe { SetConsoleCtrlHandler(Some(pressed), 1) };
}

pub(crate) async fn stop_requested() {
    while !STOPPING.load(Ordering::Relaxed) {
        STOP.notified().await;
    }
}

pub(crate) fn ready() {
    if !STOPPING.load(Ordering::Relaxed) {
        report_state(ServiceState::Running);
    }
}

/// Asks the service manager for more time while the modules stop. Each module has its own timeouts.
pub(crate) fn alive() {
    if STOPPING.load(Ordering::Relaxed) {
        report_state(ServiceState::StopPending);
    }
}

/// Reports that the service has stopped. Windows may kill the process at any time afterwards.
pub(crate) fn stopped() {
    event_log::flush();
    report_state(ServiceState::Stopped);
}

/// Reports the service's state to the service manager. Does nothing if the program is not running
/// as a service.
fn report_state(current_state: ServiceState) {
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
        // Accept PRESHUTDOWN instead of SHUTDOWN. At SHUTDOWN only seconds are left, and other
        // services are stopping too.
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
        warn!(error = %plain(error), "cannot report the state to the service manager");
    }
}
