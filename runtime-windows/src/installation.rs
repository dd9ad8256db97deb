//! The parts of Windows that Havre's installers change, apart from Havre's own service. The steps
//! of an installation are in `cli/src/windows/installer.rs`.
//!
//! - `firewall`: the rule that lets other machines reach the program.
//! - `record`: what the machine was like before the installation, so that a failure can be undone.

pub mod firewall;
pub mod record;

use std::{io, path::PathBuf};

use windows_service::service::{ServiceAccess, ServiceState};
use windows_sys::Win32::System::Services::SERVICE_AUTO_START;

use crate::{
    daemon::service::{COMMAND, MORE_TIME, NAME},
    process::manager::{self, plain},
};

/// The service of the iSCSI initiator of Windows, which attaches the virtual disks.
pub const INITIATOR: &str = "MSiSCSI";

/// Starts [`INITIATOR`] now and at every boot.
pub fn enable_initiator() -> io::Result<()> {
    manager::set_start_type(INITIATOR, SERVICE_AUTO_START)?;
    let service = manager::open(INITIATOR, ServiceAccess::START)?;
    if service.query_status().map_err(plain)?.current_state == ServiceState::Stopped {
        service.start::<&str>(&[]).map_err(plain)?;
    }
    manager::await_state(&service, ServiceState::Running, MORE_TIME)
}

/// Havre's service, as `havre service install` has defined it.
pub struct InstalledService {
    pub runs: bool,
    pub state_dir: Option<PathBuf>,
}

impl InstalledService {
    /// Returns `None` if there is no such service.
    pub fn find() -> io::Result<Option<Self>> {
        let service = match manager::open(NAME, ServiceAccess::QUERY_CONFIG) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let line = service.query_config().map_err(plain)?.executable_path;
        Ok(Some(Self {
            runs: service.query_status().map_err(plain)?.current_state != ServiceState::Stopped,
            state_dir: state_dir_in(&line.to_string_lossy()),
        }))
    }
}

/// Returns the state directory in the service's command line. A path cannot contain a quotation
/// mark, so the first one ends a quoted path.
fn state_dir_in(line: &str) -> Option<PathBuf> {
    let (_, rest) = line.split_once(&format!(" {COMMAND} --state-dir "))?;
    let (rest, end) = rest.strip_prefix('"').map_or((rest, ' '), |quoted| (quoted, '"'));
    Some(rest.split_once(end)?.0.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_directory_is_read_from_the_command_line_of_the_service() {
        let of = |rest| state_dir_in(&format!(r#""C:\Program Files\havre.exe" as-service {rest}"#));
        assert_eq!(of(r"--state-dir D:\state witness"), Some(r"D:\state".into()));
        assert_eq!(of(r#"--state-dir "D:\my state" daemon"#), Some(r"D:\my state".into()));
        assert_eq!(of("daemon"), None);
    }
}
