//! Hidden commands of `havre` that a laboratory starts on its machines: their first process, and
//! two small test applications.

use std::{ffi::OsString, path::Path};

use anyhow::{Context, Result, bail};

use crate::{ledger, machines};

/// Runs a hidden command with the words that follow its name.
pub type HelperCommand = fn(&[OsString]) -> Result<()>;

/// The hidden command with this name.
pub fn named(name: &str) -> Option<HelperCommand> {
    match name {
        machines::init::COMMAND => Some(|words| machines::init::run(words).context("lab")),
        ledger::COMMAND => Some(run_ledger),
        machines::farm::server::COMMAND => Some(run_web_server),
        _ => None,
    }
}

fn run_ledger(arguments: &[OsString]) -> Result<()> {
    let [file, address] = arguments else { bail!("usage: havre ledger FILE ADDRESS:PORT") };
    let address = address.to_str().and_then(|a| a.parse().ok()).context("not ADDRESS:PORT")?;
    ledger::serve(Path::new(file), address).with_context(|| file.display().to_string())
}

fn run_web_server(arguments: &[OsString]) -> Result<()> {
    let (name, address, notes) = match arguments {
        [name, address] => (name, address, None),
        [name, address, notes] => (name, address, Some(Path::new(notes))),
        _ => bail!("usage: havre lab-web NAME ADDRESS:PORT [NOTES]"),
    };
    let name = name.to_str().context("not a name")?;
    let address = address.to_str().and_then(|a| a.parse().ok()).context("not ADDRESS:PORT")?;
    machines::farm::server::serve(name, address, notes).context("web server")
}
