//! `havre witness` runs the witness. The witness is a third machine, and its vote decides which
//! node of a mirror may run the application.

use std::{net::SocketAddr, path::Path, process::ExitCode, rc::Rc};

use anyhow::{Context, Result, bail};
use clap::Args;
use havre_core::config::cluster::WITNESS_PORT_DEFAULT;
use havre_runtime::{
    events::trace::TraceFormat,
    network::{seal::Sealer, transport::udp::UdpNet},
    node::{
        daemon::{Platform, watch},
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
    /// The format of the witness's own trace output. HAVRE_LOG selects what is traced.
    #[arg(long, value_enum, default_value = "text")]
    pub(super) trace: TraceFormat,
}

impl WitnessArgs {
    /// Returns the default arguments: listen on the default port, on every address of this machine.
    pub(super) const fn usual(trace: TraceFormat) -> Self {
        Self { listen: None, trace }
    }
}

pub(super) fn run<P: Platform>(dir: &Path, args: &WitnessArgs, platform: &P) -> Result<ExitCode> {
    let _lock = StateLock::take(dir)?;
    let clusters = disk::clusters(dir)?;
    if clusters.is_empty() {
        bail!(
            "this machine is not yet the witness of any cluster: run `havre cluster join \
             havre-witness.bundle` with the bundle that `havre cluster init` wrote"
        );
    }
    let floor = clusters.iter().map(|member| member.run_floor()).max().unwrap_or(0);
    let run = next_run(dir, floor)?;
    let sealers = clusters.iter().map(|member| Sealer::new(member.identity(), run));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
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
