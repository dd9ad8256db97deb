//! The small programs that SafeKit's Windows scripts expect in `SAFEBIN`. Each of them is this
//! executable under another name.

use std::{ffi::OsString, fs::OpenOptions, path::Path, str::FromStr, time::Duration};

use anyhow::{Context, Result, bail};
use havre_runtime::{system::script::launch, terminal};

use crate::process::{self, job::Job};

/// The exit code of `boundcmd` when its time limit is reached.
const TOO_LONG: i32 = 2;

/// If this executable was started under the name of a tool, runs that tool and exits.
pub fn run_if_named() {
    let program = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&program).file_stem().unwrap_or_default().to_ascii_lowercase();
    let tool = match name.to_str() {
        Some("sleep") => sleep,
        Some("exitcode") => exitcode,
        Some("sync") => sync,
        Some("boundcmd") => boundcmd,
        _ => return,
    };
    let words: Vec<OsString> = std::env::args_os().skip(1).collect();
    std::process::exit(tool(&words).unwrap_or_else(|error| {
        eprintln!("{}: {}", name.display(), terminal::describe(&error));
        1
    }));
}

fn number<T: FromStr>(words: &[OsString]) -> Option<T> {
    words.first()?.to_str()?.parse().ok()
}

fn seconds(words: &[OsString]) -> Option<Duration> {
    Duration::try_from_secs_f64(number(words)?).ok()
}

fn sleep(words: &[OsString]) -> Result<i32> {
    std::thread::sleep(seconds(words).context("usage: sleep SECONDS")?);
    Ok(0)
}

fn exitcode(words: &[OsString]) -> Result<i32> {
    number(words).context("usage: exitcode NUMBER")
}

/// Flushes the cache of a volume.
fn sync(words: &[OsString]) -> Result<i32> {
    let [volume] = words else { bail!(r"usage: sync \\.\D:") };
    let opened = OpenOptions::new().write(true).open(volume);
    opened.and_then(|volume| volume.sync_all()).with_context(|| volume.display().to_string())?;
    Ok(0)
}

/// Runs a program, and kills it and its children if it exceeds a time limit.
fn boundcmd(words: &[OsString]) -> Result<i32> {
    let (Some(limit), [_, program, arguments @ ..]) = (seconds(words), words) else {
        bail!("usage: boundcmd SECONDS PROGRAM [ARGUMENT...]");
    };
    let job = Job::new()?;
    let started = job.spawn(launch(Path::new(program)).args(arguments), None);
    let mut child = started.with_context(|| program.display().to_string())?;
    match process::exit_code(&mut child, Some(limit))? {
        Some(code) => Ok(code),
        None => Ok(job.kill().map(|_| TOO_LONG)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::sleeper;

    #[test]
    fn boundcmd_returns_the_exit_code_or_kills_the_program() {
        let quick = ["600", "cmd.exe", "/c", "exit", "7"].map(OsString::from);
        assert_eq!(boundcmd(&quick).expect("it runs"), 7);
        let slow = sleeper("bound");
        let words = ["0.1".as_ref(), slow.get_program()].into_iter().chain(slow.get_args());
        let words: Vec<OsString> = words.map(OsString::from).collect();
        assert_eq!(boundcmd(&words).expect("it runs"), TOO_LONG);
    }

    #[test]
    fn an_invalid_duration_prints_the_usage() {
        for wrong in ["-1", "soon", "inf", ""] {
            assert!(sleep(&[wrong.into()]).expect_err(wrong).to_string().starts_with("usage"));
        }
    }
}
