//! Hidden commands of `havre` that the laboratory starts on its machines: the init process of a
//! machine, and two small test applications.

use std::{ffi::OsString, path::Path};

use anyhow::{Context, Result, bail};

use crate::{ledger, machines};

/// A function that runs a hidden command with the arguments that follow the command's name.
pub type HelperCommand = fn(&[OsString]) -> Result<()>;

/// Returns the hidden command with this name.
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
    let address = address
        .to_str()
        .and_then(|a| a.parse().ok())
        .context("the address must have the form ADDRESS:PORT")?;
    ledger::serve(Path::new(file), address).with_context(|| file.display().to_string())
}

fn run_web_server(arguments: &[OsString]) -> Result<()> {
    let (name, address, notes) = match arguments {
        [name, address] => (name, address, None),
        [name, address, notes] => (name, address, Some(Path::new(notes))),
        _ => bail!("usage: havre lab-web NAME ADDRESS:PORT [NOTES]"),
    };
    let name = name.to_str().context("the name is not UTF-8")?;
    let address = address
        .to_str()
        .and_then(|a| a.parse().ok())
        .context("the address must have the form ADDRESS:PORT")?;
    machines::farm::server::serve(name, address, notes).context("web server")
}
