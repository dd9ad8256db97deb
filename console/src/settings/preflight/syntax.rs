//! Checks the syntax of scripts with their own interpreters, without running them.
//!
//! Shells and Python are checked. Perl is not, because `perl -c` runs parts of the script.

use std::{io, process::Stdio, time::Duration};

use havre_runtime::packages::archive::Package;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{
    io::AsyncWriteExt,
    process::Command,
    time::{Instant, timeout_at},
};

use super::words;
use crate::{settings::stored::text_of, words::Language};

/// The time limit for all scripts of a package. Scripts that were not reached count as correct.
const LIMIT: Duration = Duration::from_secs(20);
const MESSAGE_CHARS_MAX: usize = 300;
const PARSE_PYTHON: &str = "import ast, sys\ntry: ast.parse(sys.stdin.buffer.read())\n\
    except SyntaxError as e: sys.exit('line %s: %s' % (e.lineno, e.msg))";

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct SyntaxFault {
    pub(super) path: String,
    pub(super) line: u32,
    interpreter: String,
    /// The interpreter's message. Absent if the interpreter is not installed.
    message: Option<String>,
}

impl SyntaxFault {
    pub(super) fn sentence(&self, l: Language) -> String {
        match &self.message {
            Some(message) => words::syntax_error(l, &self.path, self.line, message),
            None => words::no_interpreter(l, &self.path, &self.interpreter),
        }
    }
}

/// Returns the first fault of each script in the package.
pub(super) async fn faults(package: &Package) -> Vec<SyntaxFault> {
    let (end, mut found) = (Instant::now() + LIMIT, Vec::new());
    for path in package.files.keys().filter(|_| cfg!(unix)) {
        let Some(text) = text_of(package, path) else { continue };
        found.extend(timeout_at(end, fault(path, text)).await.ok().flatten());
    }
    found
}

/// Returns the interpreter that the line `#!` names.
fn interpreter_of<'a>(path: &str, text: &'a str) -> Option<&'a str> {
    let Some(line) = text.lines().next()?.strip_prefix("#!") else {
        // A `.sh` file without `#!` is included by other scripts. Their shell is unknown, so take
        // the most lenient one.
        let shells = ["/bin/bash", "/bin/sh"].into_iter().filter(|_| path.ends_with(".sh"));
        return shells.into_iter().find(|shell| std::path::Path::new(shell).exists());
    };
    let mut words = line.split_whitespace();
    match words.next()? {
        env if env.ends_with("/env") => words.find(|it| !it.starts_with('-') && !it.contains('=')),
        program => Some(program),
    }
}

async fn fault(path: &str, text: &str) -> Option<SyntaxFault> {
    let interpreter = interpreter_of(path, text)?;
    let fault = |line, message| {
        let (path, interpreter) = (path.to_owned(), interpreter.to_owned());
        Some(SyntaxFault { path, line, interpreter, message })
    };
    let options: &[&str] = match interpreter.rsplit('/').next()? {
        // A script may enable extended patterns, which `-n` alone would report as errors.
        "bash" => &["-O", "extglob", "-n"],
        "sh" | "dash" | "ash" | "ksh" | "mksh" | "zsh" => &["-n"],
        python if python.starts_with("python3") => &["-I", "-c", PARSE_PYTHON],
        _ if interpreter.starts_with('/') && !std::path::Path::new(interpreter).exists() => {
            return fault(1, None);
        }
        _ => return None,
    };
    let mut command = Command::new(interpreter);
    command.args(options).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = match command.kill_on_drop(true).spawn() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return fault(1, None),
        spawned => spawned.ok()?,
    };
    let mut input = child.stdin.take()?;
    // The write fails if the interpreter has already stopped at an error.
    let write = async move { input.write_all(text.as_bytes()).await };
    let (_, output) = tokio::join!(write, child.wait_with_output());
    let output = output.ok().filter(|output| !output.status.success())?;
    let printed = String::from_utf8_lossy(&output.stderr);
    let first = printed.lines().next().unwrap_or_default();
    let first = first.strip_prefix(interpreter).unwrap_or(first);
    // Every interpreter prints the number of the line before its message.
    let rest = first.trim_start_matches(|c: char| !c.is_ascii_digit());
    let (line, message) = rest.split_once(':').unwrap_or(("1", first));
    fault(line.parse().unwrap_or(1), Some(message.trim().chars().take(MESSAGE_CHARS_MAX).collect()))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_syntax_error_is_found_at_its_line_and_nothing_is_run() {
        let folder = tempfile::tempdir().expect("a directory");
        let touch = format!("touch {}/ran", folder.path().display());
        for (path, text, line) in [
            ("bin/a", format!("#!/bin/sh -e\n{touch}\nfi\n"), Some(3)),
            ("bin/a", format!("#!/usr/bin/env bash\n{touch}\nif then\n"), Some(3)),
            ("bin/a", format!("#!/bin/bash\nshopt -s extglob\n{touch} !(x)\n"), None),
            ("bin/a.sh", format!("{touch}\ndone\n"), Some(2)),
            ("bin/a", "#!/no/such/perl\n".to_owned(), Some(1)),
            ("bin/notes", "fi\n".to_owned(), None),
        ] {
            assert_eq!(fault(path, &text).await.map(|fault| fault.line), line, "{text}");
        }
        assert!(!folder.path().join("ran").exists());
    }
}
