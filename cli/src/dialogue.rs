//! Questions and answers, line by line.

use std::{
    fmt::Display,
    io::{self, Write},
};

use anyhow::{Result, bail, ensure};
use havre_runtime::terminal::{print, say};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialogue {
    Asking,
    /// Nobody is there: each question has its usual answer.
    Scripted,
}

impl Dialogue {
    /// An empty line means `usual`.
    pub fn ask(self, question: &str, usual: &str) -> Result<String> {
        let mut line = String::new();
        if self == Self::Asking {
            let hint = if usual.is_empty() { String::new() } else { format!(" [{usual}]") };
            print(&format!("{question}{hint}: "))?;
            io::stdout().flush()?;
            ensure!(
                io::stdin().read_line(&mut line)? > 0,
                "no answer; the same command asks again"
            );
        }
        Ok(if line.trim().is_empty() { usual } else { line.trim() }.to_owned())
    }

    /// Asks until `read` takes the answer. `option` is how a script gives it.
    pub fn until<T, E: Display>(
        self,
        question: &str,
        option: &str,
        usual: &str,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Result<T> {
        loop {
            match read(&self.ask(question, usual)?) {
                Ok(answer) => return Ok(answer),
                Err(why) if self == Self::Scripted => bail!("{why} Give it with {option}"),
                Err(why) => say(why)?,
            }
        }
    }

    pub fn agrees(self, question: &str) -> Result<bool> {
        Ok(self.ask(&format!("{question}? (yes/no)"), "no")?.starts_with(['y', 'Y']))
    }
}
