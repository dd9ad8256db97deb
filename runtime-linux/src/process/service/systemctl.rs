//! Runs `systemctl`, which may hang or fail when the service manager is busy or its bus is down.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _},
    process::{Command, Stdio},
    time::Duration,
};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::process::script::wait;

/// The maximum number of output bytes that are read.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;

/// Why `systemctl` gave no usable output. `command` is the command line, or just the program name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SystemctlError {
    #[error("{command}: {error}")]
    Start { command: String, error: io::Error },
    #[error("{command}: no answer within {} s", .limit.as_secs())]
    TimedOut { command: String, limit: Duration },
    #[error("{command}: {complaint}")]
    Failed { command: String, complaint: String },
    #[error("systemctl show {0} reports no state")]
    NoState(String),
}

/// Runs `systemctl` with these arguments, and returns its output. Blocks for at most `limit`.
///
/// # Errors
/// Fails if the program cannot be started, exits with an error, or times out.
pub(crate) fn systemctl(arguments: &[&str], limit: Duration) -> Result<String, SystemctlError> {
    answer("systemctl", arguments, limit)
}

/// Like [`systemctl`], but for any program.
pub(crate) fn answer(
    program: &str,
    arguments: &[&str],
    limit: Duration,
) -> Result<String, SystemctlError> {
    let command_line = || format!("{program} {}", arguments.join(" "));
    let failed = |error| SystemctlError::Start { command: program.to_owned(), error };
    // Use memory files rather than pipes, because a full pipe would block the program for ever.
    let memory = || Ok(File::from(memfd_create("answer", MemfdFlags::CLOEXEC)?));
    let (output, complaints) = (memory().map_err(failed)?, memory().map_err(failed)?);
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    command.stdout(output.try_clone().map_err(failed)?);
    command.stderr(complaints.try_clone().map_err(failed)?);
    let mut child = command.spawn().map_err(failed)?;
    let ended = wait(&mut child, Some(limit))
        .map_err(|error| SystemctlError::Start { command: command_line(), error })?;
    let Some(status) = ended else {
        // The program may have exited in the meantime.
        let _ = child.kill();
        let _ = child.wait();
        return Err(SystemctlError::TimedOut { command: command_line(), limit });
    };
    if status.success() {
        return Ok(text_in(output));
    }
    let complaints = text_in(complaints);
    let complaint = complaints.lines().next().unwrap_or("it fails").to_owned();
    Err(SystemctlError::Failed { command: command_line(), complaint })
}

fn text_in(mut memory: File) -> String {
    let mut text = Vec::new();
    // The output is in memory, so reading it back cannot fail.
    let _ = memory.rewind().and_then(|()| memory.take(ANSWER_BYTES_MAX).read_to_end(&mut text));
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_output_is_truncated_and_does_not_block() {
        let arguments = ["-c", "yes | head -c 300000"];
        let text = answer("sh", &arguments, Duration::from_secs(20)).expect("it ends");
        assert_eq!(text.len() as u64, ANSWER_BYTES_MAX);
    }

    #[test]
    fn the_error_output_of_a_failed_program_is_quoted() {
        let text = answer("sh", &["-c", "echo no such unit >&2; false"], Duration::from_secs(20));
        assert!(text.expect_err("it fails").to_string().ends_with(": no such unit"));
    }
}
