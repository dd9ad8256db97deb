//! `havre witness` runs the witness. The witness is a third machine, and its vote decides which
//! node of a mirror may run the application.

use std::{net::SocketAddr, path::Path, process::ExitCode, rc::Rc};

use anyhow::{Context, Result, bail};
use clap::Args;
use havre_core::config::cluster::WITNESS_PORT_DEFAULT;
use havre_runtime::{
    api::remote::ADMIN_PORT_DEFAULT,
    events::trace::TraceFormat,
    network::{cluster::ClusterMembership, seal::Sealer, transport::udp::UdpNet},
    node::{
        daemon::{CONSOLE_PORT_DEFAULT, Platform, Ports, watch},
        witness::{
            self,
            disk::{self, DiskWitness},
        },
    },
    system::store::{StateLock, next_run},
};
use tokio::task::LocalSet;
use tracing::info;

#[derive(Debug, Args)]
pub(super) struct WitnessArgs {
    /// The address and UDP port on which the witness listens for nodes. The default is port 4799 on
    /// every address of this machine.
    #[arg(long, value_name = "ADDR:PORT")]
    listen: Option<SocketAddr>,
    /// If this machine is not yet a witness, wait until it joins a cluster: by its address and the
    /// code that `havre setup` prints, or by `havre cluster join`.
    #[arg(long)]
    setup: bool,
    /// The TCP port that --setup opens until this machine has joined. It must be the console's port
    /// of the nodes.
    #[arg(
        long,
        value_name = "PORT",
        requires = "setup",
        default_value_t = CONSOLE_PORT_DEFAULT,
        value_parser = clap::value_parser!(u16).range(1..)
    )]
    console_port: u16,
    /// The format of the witness's own trace output. HAVRE_LOG selects what is traced.
    #[arg(long, value_enum, default_value = "text")]
    pub(super) trace: TraceFormat,
}

impl WitnessArgs {
    /// Returns the default arguments: listen on the default port, on every address of this machine.
    pub(super) const fn usual(trace: TraceFormat) -> Self {
        Self { listen: None, setup: false, console_port: CONSOLE_PORT_DEFAULT, trace }
    }
}

pub(super) fn run<P: Platform>(dir: &Path, args: &WitnessArgs, platform: &P) -> Result<ExitCode> {
    let _lock = StateLock::take(dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if args.setup {
        let (admin, console) = (Some(ADMIN_PORT_DEFAULT), Some(args.console_port));
        let ports = Ports { health: None, admin, console };
        let joined = LocalSet::new().block_on(&runtime, async {
            tokio::select! {
                biased;
                () = platform.stop_requested() => None,
                joined = platform.set_up(dir, ports) => Some(joined),
                () = watch(platform) => unreachable!("it never returns"),
            }
        });
        let Some(joined) = joined else { return Ok(ExitCode::SUCCESS) };
        joined.context("the set-up ended")?;
    }
    let clusters = disk::clusters(dir)?;
    if clusters.is_empty() {
        if args.setup && ClusterMembership::load(dir).is_ok() {
            bail!(
                "this machine has joined a cluster as a server, but it runs only a witness: \
                 remove it from that cluster, empty {}, and add it again as the witness",
                dir.display()
            );
        }
        bail!(
            "this machine is not yet the witness of any cluster: run `havre cluster join \
             havre-witness.bundle` with the bundle that `havre cluster init` wrote"
        );
    }
    let floor = clusters.iter().map(|member| member.run_floor()).max().unwrap_or(0);
    let run = next_run(dir, floor)?;
    let sealers = clusters.iter().map(|member| Sealer::new(member.identity(), run));
    LocalSet::new()
        .block_on(&runtime, async {
            let net = match args.listen {
                Some(address) => UdpNet::listen(address)?,
                None => UdpNet::listen_everywhere(WITNESS_PORT_DEFAULT)?,
            };
            let os = Rc::new(DiskWitness::open(dir, platform.clock())?);
            let address = net.local_address();
            info!(?address, clusters = clusters.len(), "witness starts");
            platform.ready();
            tokio::select! {
                biased;
                () = platform.stop_requested() => Ok(ExitCode::SUCCESS),
                ended = witness::run(net, Rc::clone(&os), sealers) => match ended {
                    Ok(()) => Ok(ExitCode::SUCCESS),
                    Err(reason) => bail!("{reason}"),
                },
                () = os.keep_trying() => unreachable!("it never returns"),
                () = watch(platform) => unreachable!("it never returns"),
            }
        })
        .context("the witness ended")
}
