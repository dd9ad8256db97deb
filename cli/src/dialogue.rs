//! Asks the user questions on the terminal and reads the answers line by line.

use std::{
    fmt::Display,
    io::{self, Write},
};

use anyhow::{Result, bail, ensure};
use havre_runtime::terminal::{print, say};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialogue {
    Asking,
    /// No user is present, so every question gets its default answer.
    Scripted,
}

impl Dialogue {
    /// Asks a question and returns the answer. An empty line selects the default answer, `usual`.
    pub(crate) fn ask(self, question: &str, usual: &str) -> Result<String> {
        let mut line = String::new();
        if self == Self::Asking {
            let hint = if usual.is_empty() { String::new() } else { format!(" [{usual}]") };
            print(&format!("{question}{hint}: "))?;
            io::stdout().flush()?;
            ensure!(
                io::stdin().read_line(&mut line)? > 0,
                "no answer was given; run the command again to continue"
            );
        }
        Ok(if line.trim().is_empty() { usual } else { line.trim() }.to_owned())
    }

    /// Repeats a question until `read` accepts the answer. `option` names the command-line option
    /// that a script can use to supply the answer.
    pub(crate) fn until<T, E: Display>(
        self,
        question: &str,
        option: &str,
        usual: &str,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T> {
        loop {
            match read(&self.ask(question, usual)?) {
                Ok(answer) => return Ok(answer),
                Err(why) if self == Self::Scripted => bail!("{why} Give the answer with {option}"),
                Err(why) => say(why)?,
            }
        }
    }

    pub(crate) fn agrees(self, question: &str) -> Result<bool> {
        Ok(self.ask(&format!("{question}? (yes/no)"), "no")?.starts_with(['y', 'Y']))
    }
}
