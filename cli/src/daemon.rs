//! `havre daemon` runs the daemon. This file defines its options for ports and tracing.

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
    /// The TCP port of the health check, or `off`. Load balancers request `/health/NAME` on this
    /// port to learn whether this node serves the module NAME.
    #[arg(
        long,
        value_name = "PORT",
        env = "HAVRE_HEALTH_PORT",
        default_value_t = OptionalPort(Some(HEALTH_PORT_DEFAULT))
    )]
    health_port: OptionalPort,
    /// The TCP port on which this node accepts commands from other nodes (`havre -H NODE ...`), or
    /// `off`. It must be the same on every node.
    #[arg(
        long,
        value_name = "PORT",
        env = "HAVRE_ADMIN_PORT",
        default_value_t = OptionalPort(Some(ADMIN_PORT_DEFAULT))
    )]
    admin_port: OptionalPort,
    /// The TCP port of the web console (HTTPS), or `off`. It must be the same on every node.
    #[arg(
        long,
        value_name = "PORT",
        env = "HAVRE_CONSOLE_PORT",
        default_value_t = OptionalPort(Some(CONSOLE_PORT_DEFAULT))
    )]
    console_port: OptionalPort,
    /// The format of the daemon's own trace output. HAVRE_LOG selects what is traced.
    #[arg(long, value_enum, default_value = "text")]
    trace: TraceFormat,
}

/// A port number, or `None` for `off`.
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
    // Disable the console if its port is already assigned to the health check or the API.
    let console = args.console_port.0.filter(|port| ![health, admin].contains(&Some(*port)));
    let platform = commands.platform()?;
    let Err(error) = daemon::run(&platform, dir, Ports { health, admin, console }) else {
        return Ok(ExitCode::SUCCESS);
    };
    // Nodes and witnesses get the same installation. If the setup has made this machine a witness,
    // run the witness instead of the daemon.
    let is_no_node = matches!(error.downcast_ref(), Some(ClusterError::NotMember(_)));
    if is_no_node && console.is_some() && !disk::clusters(dir)?.is_empty() {
        return witness::run(dir, &WitnessArgs::usual(args.trace), &platform);
    }
    Err(error)
}
