//! Runs a module's scripts and kills the processes that they leave behind.
//!
//! If a script leaves a program in the background, that program belongs to the module's job object.
//! The program keeps running when the script exits and when the daemon is restarted.

mod output;
#[cfg(test)]
pub(crate) mod tests;

use std::{io, path::Path, process::Stdio, sync::Arc};

use havre_core::effect::{ScriptCall, ScriptEnd};
use havre_runtime::{
    packages::put_commands,
    system::{
        host::HostSystem,
        script::{ScriptLineSink, ScriptPlace, ScriptRunner, arguments},
        watchdog::started_services,
    },
};
use tracing::warn;
use windows_sys::Win32::Foundation::{
    ERROR_ACCESS_DENIED, ERROR_ACCESS_DISABLED_BY_POLICY, ERROR_BAD_EXE_FORMAT,
    ERROR_EXE_MACHINE_TYPE_MISMATCH, ERROR_VIRUS_INFECTED,
};

use self::output::OutputFiles;
use crate::process::{self, job::Job, outside};

/// The scripts of one module.
#[derive(Debug)]
pub struct WindowsScripts {
    place: ScriptPlace,
    job: Job,
    output: Option<Arc<OutputFiles>>,
}

impl WindowsScripts {
    pub(crate) fn new(place: ScriptPlace, sink: ScriptLineSink) -> io::Result<Self> {
        let job = Job::of_module(&place.user_var)?;
        put_commands(&place.safe, &place.safe_bin)?;
        let output = place.logging.then(|| OutputFiles::follow(&place.user_var, sink));
        Ok(Self { output: output.transpose()?, place, job })
    }

    fn run_file(&self, call: &ScriptCall, path: &Path) -> io::Result<ScriptEnd> {
        let mut command = self.place.command(path);
        command.args(arguments(call)).stdout(Stdio::null()).stderr(Stdio::null());
        match self.output.as_ref().map(|output| output.open(call.name.file_name())) {
            Some(Ok(file)) => _ = command.stderr(file.try_clone()?).stdout(file),
            // Run the script anyway, because an application must be stoppable even when the disk is
            // full.
            Some(Err(error)) => {
                warn!(%error, path = %path.display(), "cannot save the script's output")
            }
            None => {}
        }
        let run = Job::new()?;
        let mut child = run.spawn(&mut command, Some(&self.job))?;
        if let Some(code) = process::exit_code(&mut child, call.limit)? {
            self.job.adopt(&run);
            return Ok(ScriptEnd::Exited(code));
        }
        if let Err(error) = run.kill() {
            warn!(%error, "a script that exceeded its time limit is still running");
        }
        Ok(ScriptEnd::TimedOut)
    }
}

impl ScriptRunner for WindowsScripts {
    fn run(&self, call: &ScriptCall) -> ScriptEnd {
        let name = call.name.file_name();
        let Some(path) = HostSystem::Windows.find_program(&self.place.user_bin, name) else {
            return ScriptEnd::Absent;
        };
        let end = self.run_file(call, &path);
        self.output.iter().for_each(|output| output.finish(name));
        end.unwrap_or_else(|error| ScriptEnd::NotStarted(remedy(&path, &error)))
    }

    fn kill(&self) -> io::Result<u32> {
        self.job.kill()
    }

    fn kill_services(&self) {
        let guest = outside::GuestNote::of(&self.place.user_var);
        outside::kill(&started_services(&self.place.variables), Some(&guest));
    }
}

/// Returns a message that says why a program cannot be started, and what to do about it.
pub(crate) fn remedy(path: &Path, error: &io::Error) -> String {
    let advice = match error.raw_os_error().map(i32::cast_unsigned) {
        Some(ERROR_BAD_EXE_FORMAT | ERROR_EXE_MACHINE_TYPE_MISMATCH) => {
            "; a script must end in .cmd, .bat, .ps1 or .vbs"
        }
        Some(ERROR_ACCESS_DENIED | ERROR_ACCESS_DISABLED_BY_POLICY | ERROR_VIRUS_INFECTED) => {
            "; allow programs of this folder in the antivirus and in AppLocker"
        }
        _ if error.kind() == io::ErrorKind::NotFound => "; install its interpreter on this node",
        _ => "",
    };
    format!("{}: {error}{advice}", path.display())
}
