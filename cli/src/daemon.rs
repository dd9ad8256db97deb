//! `havre daemon`: its ports and its traces.

use std::{fmt, path::Path, process::ExitCode, str::FromStr};

use anyhow::Result;
use clap::Args;
use havre_runtime::{
    api::{health::HEALTH_PORT_DEFAULT, remote::ADMIN_PORT_DEFAULT},
    events::trace::{self, TraceFormat},
    network::cluster::ClusterError,
    node::{
        daemon::{self, CONSOLE_PORT_DEFAULT, Ports},
        witness::disk,
    },
};

use super::{
    Commands,
    witness::{self, WitnessArgs},
};

#[derive(Debug, Args)]
pub(super) struct DaemonArgs {
    /// TCP port at which load balancers ask whether a module serves here (`/health/AM`), or `off`.
    #[arg(
        long,
        value_name = "PORT",
        env = "HAVRE_HEALTH_PORT",
        default_value_t = OptionalPort(Some(HEALTH_PORT_DEFAULT))
    )]
    health_port: OptionalPort,
    /// TCP port at which the other nodes give commands (`havre -H NODE ...`), the same on every
    /// node, or `off`.
    #[arg(
        long,
        value_name = "PORT",
        env = "HAVRE_ADMIN_PORT",
        default_value_t = OptionalPort(Some(ADMIN_PORT_DEFAULT))
    )]
    admin_port: OptionalPort,
    /// TCP port at which browsers find the console (HTTPS), the same on every node, or `off`.
    #[arg(
        long,
        value_name = "PORT",
        env = "HAVRE_CONSOLE_PORT",
        default_value_t = OptionalPort(Some(CONSOLE_PORT_DEFAULT))
    )]
    console_port: OptionalPort,
    /// How the daemon's own traces look (HAVRE_LOG selects what is traced).
    #[arg(long, value_enum, default_value = "text")]
    trace: TraceFormat,
}

/// A port, or none.
#[derive(Debug, Clone, Copy)]
struct OptionalPort(Option<u16>);

impl FromStr for OptionalPort {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            _ if text == "off" => Ok(Self(None)),
            Ok(0) | Err(_) => Err("must be a port from 1 to 65535, or off"),
            Ok(port) => Ok(Self(Some(port))),
        }
    }
}

impl fmt::Display for OptionalPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(port) => port.fmt(f),
            None => f.write_str("off"),
        }
    }
}

pub(super) fn run(commands: &impl Commands, dir: &Path, args: &DaemonArgs) -> Result<ExitCode> {
    trace::start(args.trace);
    let (health, admin) = (args.health_port.0, args.admin_port.0);
    // A site may have given the console's default port to one of the others.
    let console = args.console_port.0.filter(|port| ![health, admin].contains(&Some(*port)));
    let platform = commands.platform()?;
    let Err(error) = daemon::run(&platform, dir, Ports { health, admin, console }) else {
        return Ok(ExitCode::SUCCESS);
    };
    // All machines are installed alike; the set-up decides which of them is the witness.
    let is_no_node = matches!(error.downcast_ref(), Some(ClusterError::NotMember(_)));
    if is_no_node && console.is_some() && !disk::clusters(dir)?.is_empty() {
        return witness::run(dir, &WitnessArgs::usual(args.trace), &platform);
    }
    Err(error)
}
