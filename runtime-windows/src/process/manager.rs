//! Queries and controls any Windows service through the service manager.

use std::{
    io,
    ptr::{null, null_mut},
    sync::mpsc::channel,
    time::{Duration, Instant},
};

use windows_service::{
    service::{Service, ServiceAccess, ServiceState, ServiceStatus},
    service_manager::{ServiceManager, ServiceManagerAccess},
};
use windows_sys::Win32::{
    Foundation::ERROR_SERVICE_DOES_NOT_EXIST,
    System::Services::{
        ChangeServiceConfigW, QueryServiceStatusEx, SC_STATUS_PROCESS_INFO, SERVICE_NO_CHANGE,
        SERVICE_START_TYPE, SERVICE_STATUS_PROCESS, SERVICE_WIN32_SHARE_PROCESS,
    },
};

use crate::{
    process::ProcessHandle,
    win32::{bytes_of, check, is_code},
};

const POLL: Duration = Duration::from_millis(50);
/// How long a service gets to stop cleanly before it is killed.
const STOP_GRACE: Duration = Duration::from_millis(200);

/// Extracts the Windows error from a library error, because the library's own message does not say
/// which Windows error occurred.
pub fn plain(error: windows_service::Error) -> io::Error {
    match error {
        windows_service::Error::Winapi(error) => error,
        other => io::Error::other(other),
    }
}

/// Opens a service by its name or, as `net start` allows, by its display name. Fails with
/// [`io::ErrorKind::NotFound`] if there is no such service. The handle always allows querying the
/// service's state.
pub fn open(name: &str, access: ServiceAccess) -> io::Result<Service> {
    let access = access | ServiceAccess::QUERY_STATUS;
    let manager = ServiceManager::local_computer(None::<&str>, ServiceManagerAccess::CONNECT);
    let manager = manager.map_err(plain)?;
    let opened = manager.open_service(name, access).or_else(|error| {
        manager.open_service(manager.service_name_from_display_name(name).or(Err(error))?, access)
    });
    match opened.map_err(plain) {
        Err(error) if is_code(&error, ERROR_SERVICE_DOES_NOT_EXIST) => {
            Err(io::Error::new(io::ErrorKind::NotFound, "there is no such service"))
        }
        opened => opened,
    }
}

pub fn status(name: &str) -> io::Result<ServiceStatus> {
    open(name, ServiceAccess::QUERY_STATUS)?.query_status().map_err(plain)
}

pub(crate) fn set_start_type(name: &str, start: SERVICE_START_TYPE) -> io::Result<()> {
    let service = open(name, ServiceAccess::CHANGE_CONFIG)?;
    let (handle, same, no) = (service.raw_handle(), SERVICE_NO_CHANGE, null());
    // SAFETY: the service is open. A null argument leaves its setting unchanged.
    check(unsafe {
        ChangeServiceConfigW(handle, same, start, same, no, no, null_mut(), no, no, no, no)
    })
}

/// Waits until a service is in the state `wanted`. Fails after `limit`, or if the service stops
/// instead.
pub fn await_state(service: &Service, wanted: ServiceState, limit: Duration) -> io::Result<()> {
    let begun = Instant::now();
    loop {
        match service.query_status().map_err(plain)?.current_state {
            state if state == wanted => return Ok(()),
            ServiceState::Stopped => return Err(io::Error::other("the service has stopped")),
            state if begun.elapsed() > limit => {
                let text =
                    format!("the service is still in state {state:?} after {} s", limit.as_secs());
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
            _ => std::thread::sleep(POLL),
        }
    }
}

/// Stops a service if it is not stopped already, and waits until it has stopped.
pub fn stop(name: &str, limit: Duration) -> io::Result<()> {
    let service = open(name, ServiceAccess::STOP)?;
    if let Err(error) = service.stop() {
        let state = service.query_status().map_err(plain)?.current_state;
        if !matches!(state, ServiceState::Stopped | ServiceState::StopPending) {
            return Err(plain(error));
        }
    }
    await_state(&service, ServiceState::Stopped, limit)
}

/// Kills a service immediately, together with the processes that it has started. If the service
/// shares its process with other services, it is only asked to stop.
pub fn kill(name: &str) -> io::Result<()> {
    let pid = own_process(name)?;
    let Some(Ok(process)) = pid.map(ProcessHandle::open) else { return stop(name, STOP_GRACE) };
    // Ask the service to stop first, so that Windows does not run its recovery actions after the
    // kill. Ask from a separate thread, because the request blocks for 30 s if the service hangs.
    let ((sender, stopped), name) = (channel(), name.to_owned());
    if std::thread::Builder::new().spawn(move || sender.send(stop(&name, STOP_GRACE))).is_ok() {
        let _ = stopped.recv_timeout(STOP_GRACE);
    }
    process.kill_family()
}

/// Returns the PID of a service that has its own process. Unlike [`status`], this also works while
/// the service is starting or stopping.
fn own_process(name: &str) -> io::Result<Option<u32>> {
    let service = open(name, ServiceAccess::QUERY_STATUS)?;
    let mut facts = SERVICE_STATUS_PROCESS::default();
    let (handle, size, place) = (service.raw_handle(), bytes_of(&facts), (&raw mut facts).cast());
    // SAFETY: the service is open, and the buffer has the size that is passed.
    check(unsafe { QueryServiceStatusEx(handle, SC_STATUS_PROCESS_INFO, place, size, &mut 0) })?;
    let runs = facts.dwCurrentState != ServiceState::Stopped as u32;
    let is_shared = facts.dwServiceType & SERVICE_WIN32_SHARE_PROCESS != 0;
    Ok((runs && !is_shared).then_some(facts.dwProcessId))
}
