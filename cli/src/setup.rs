//! `havre setup`: the steps of the browser in a terminal, in English like every command. What no
//! option says is asked; where nobody can be asked, it goes as far as its options lead.

mod application;
mod servers;

use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Result, ensure};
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
    havre setup --server 192.0.2.12=K7QF-93MD-XT2A-8HWP\n  \
    havre setup --application postgresql --set VIRTUAL_IP=192.0.2.100 --repair --keep srv-a")]
pub(crate) struct SetupCommand {
    /// Another server and the code that `havre setup` prints there; repeated for a farm.
    #[arg(long, value_name = "ADDRESS=CODE", value_parser = pair)]
    server: Vec<(String, String)>,
    /// The same of a third machine, which becomes the witness.
    #[arg(long, value_name = "ADDRESS=CODE", value_parser = pair, requires = "server")]
    witness: Option<(String, String)>,
    /// The console's first account; its password is made up and printed.
    #[arg(long, value_name = "NAME", default_value = "admin")]
    admin: String,
    /// What to protect.
    #[arg(long, group = "what", value_parser = applications())]
    application: Option<String>,
    /// Protect what this .safe package describes.
    #[arg(long, group = "what", value_name = "FILE")]
    package: Option<PathBuf>,
    /// Name of the module. Left out: that of the application or package.
    #[arg(short = 'm', long, value_name = "AM", requires = "what")]
    module: Option<String>,
    /// The answer to a question; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair, requires = "what")]
    set: Vec<(String, String)>,
    /// Keep the application from starting at boot, and make missing folders.
    #[arg(long, requires = "what")]
    repair: bool,
    /// End after the checks.
    #[arg(long, requires = "what")]
    check: bool,
    /// The server whose data are kept; those of the other are replaced.
    #[arg(long, value_name = "SERVER", requires = "what")]
    keep: Option<String>,
    /// Keep those data even if they are much smaller than the other server's, or if the
    /// quarantine of the other server's files may fill its disk.
    #[arg(long, requires = "what")]
    confirm: bool,
    /// Ask even though the standard input is no terminal.
    #[arg(long)]
    ask: bool,
}

fn applications() -> PossibleValuesParser {
    PossibleValuesParser::new(APPLICATIONS.iter().map(|known| known.key))
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("it needs = between its two parts")?;
    Ok((name.to_owned(), value.to_owned()))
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
