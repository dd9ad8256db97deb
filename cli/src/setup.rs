//! `havre setup` runs the console's setup wizard in a terminal. Like every command, it uses
//! English.
//!
//! It asks for any value that was not given as an option. If it cannot ask, it performs only the
//! steps that need no further answers.

mod application;
mod servers;

use std::{
    fs::File,
    io::{self, IsTerminal, Read as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Result, anyhow, ensure};
use clap::{Args, builder::PossibleValuesParser};
use havre_console::{
    setup::{applications::APPLICATIONS, joining::has_joined, site::SetupSite},
    words::Language,
};
use havre_runtime::{
    network::cluster::{ClusterError, ClusterMembership},
    terminal::say,
};

use crate::dialogue::Dialogue;

const EN: Language = Language::En;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  havre setup\n  \
    havre setup --server 192.0.2.12=@srv-b.code\n  \
    havre setup --application postgresql --set VIRTUAL_IP=192.0.2.100 --repair --keep srv-a")]
pub(crate) struct SetupCommand {
    /// Another server to connect: its address, and the code that `havre setup` prints there. Repeat
    /// the option for a farm. `ADDRESS=@FILE` reads the code from a file, which keeps it out of the
    /// process list.
    #[arg(long, value_name = "ADDRESS=CODE", value_parser = machine)]
    server: Vec<(String, String)>,
    /// The address and setup code of a third machine, which becomes the witness.
    #[arg(long, value_name = "ADDRESS=CODE", value_parser = machine, requires = "server")]
    witness: Option<(String, String)>,
    /// The name of the console's first account. Its password is generated and printed.
    #[arg(long, value_name = "NAME", default_value = "admin")]
    admin: String,
    /// The application to protect.
    #[arg(long, group = "what", value_parser = applications())]
    application: Option<String>,
    /// Protect the application that this .safe package describes.
    #[arg(long, group = "what", value_name = "FILE")]
    package: Option<PathBuf>,
    /// The name of the module. The default is the name of the application or package.
    #[arg(short = 'm', long, value_name = "NAME", requires = "what")]
    module: Option<String>,
    /// The answer to one of the setup's questions. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair, requires = "what")]
    set: Vec<(String, String)>,
    /// Fix the problems that the checks find. This disables the application's start at boot, and
    /// creates missing folders.
    #[arg(long, requires = "what")]
    repair: bool,
    /// Stop after the checks, without protecting the application.
    #[arg(long, requires = "what")]
    check: bool,
    /// The server whose data is kept. The other server's data is replaced.
    #[arg(long, value_name = "SERVER", requires = "what")]
    keep: Option<String>,
    /// Use the data of the --keep server despite these warnings: its data is much smaller than the
    /// other server's, or the other server's disk may fill up with quarantined files.
    #[arg(long, requires = "what")]
    confirm: bool,
    /// On Windows, the size of the virtual disk for a replicated folder, such as 200G. Give it once
    /// for all folders, or once for each. By default, the disks share most of the free space.
    #[arg(long, requires = "what")]
    size: Vec<String>,
    /// Ask questions even if standard input is not a terminal.
    #[arg(long)]
    ask: bool,
}

fn applications() -> PossibleValuesParser {
    PossibleValuesParser::new(APPLICATIONS.iter().map(|known| known.key))
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("separate the two parts with =")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Parses `ADDRESS=CODE` or `ADDRESS=@FILE`.
fn machine(text: &str) -> Result<(String, String)> {
    const FILE_BYTES_MAX: u64 = 256;
    let (address, mut code) = pair(text).map_err(anyhow::Error::msg)?;
    if let Some(path) = code.strip_prefix('@') {
        let read = File::open(path).and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX)));
        let read = read.map_err(|error| anyhow!("cannot read {path}: {error}"))?;
        code = read.trim_start_matches('\u{feff}').trim().to_owned();
    }
    Ok((address, code))
}

impl SetupCommand {
    pub(crate) async fn run(self, state_dir: &Path) -> Result<ExitCode> {
        let can_ask = self.ask || io::stdin().is_terminal();
        let dialogue = if can_ask { Dialogue::Asking } else { Dialogue::Scripted };
        if has_joined(state_dir) {
            let done = "this machine belongs to a cluster already: leave out --server";
            ensure!(self.server.is_empty(), done);
        } else {
            servers::connect(&self, dialogue, state_dir).await?;
        }
        let wants_more = self.application.is_some() || self.package.is_some();
        match ClusterMembership::load(state_dir) {
            Ok(membership) => {
                let (state_dir, person) = (state_dir.to_owned(), "root".to_owned());
                let site = SetupSite { state_dir, membership, language: EN, person };
                application::protect(&self, dialogue, &site).await?;
            }
            Err(ClusterError::NotMember(_)) if !wants_more => {
                if has_joined(state_dir) {
                    say("This machine is a witness: applications are set up on the servers.")?;
                }
            }
            Err(error) => return Err(error.into()),
        }
        Ok(ExitCode::SUCCESS)
    }
}
