//! Step 1 of the setup in a terminal: shows this machine's setup code, and connects the servers.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result};
use havre_console::{
    access::accounts::generate_password,
    setup::{
        joining::{
            SetupNotice,
            founding::{ClusterFounding, InvitedMachine},
            words,
        },
        site::retry_for,
    },
};
use havre_runtime::{api::NodeDescription, system::host::ENABLE_DAEMON, terminal::say};
use tokio::net::TcpStream;

use super::{EN, SetupCommand};
use crate::dialogue::Dialogue;

/// How long to wait for a daemon that has only just been started.
const START_WAIT_LIMIT: Duration = Duration::from_secs(3);

/// Shows the setup code and creates the cluster. If no other server is named, no cluster is
/// created.
pub(super) async fn connect(args: &SetupCommand, dialogue: Dialogue, dir: &Path) -> Result<()> {
    let notice = retry_for(START_WAIT_LIMIT, || notice(dir)).await.context(format!(
        "no havre daemon is waiting for a setup on this machine; start it with `{ENABLE_DAEMON}`, \
         or pass the correct --state-dir",
    ))?;
    say(format!("Setup code of {}: {}", NodeDescription::own().host, notice.code))?;
    for address in &notice.addresses {
        say(format!("  https://{}", SocketAddr::new(*address, notice.port)))?;
    }
    let typed = |(address, code): &(String, String)| InvitedMachine::typed(EN, address, code);
    let mut servers: Vec<_> = args.server.iter().map(typed).collect::<Result<_, _>>()?;
    let mut witness = args.witness.as_ref().map(typed).transpose()?;
    if servers.is_empty() {
        say("Open the first server's address in a browser; it asks for the code of each machine.")?;
        let second =
            ask(dialogue, "\nOr continue here. Address of server 2 (Enter: use the browser)")?;
        let Some(second) = second else { return Ok(()) };
        servers.push(second);
        say(format!("{}: {}", words::witness(EN), words::why_witness(EN)))?;
        witness = ask(dialogue, "Its address (Enter: no witness)")?;
        while let Some(more) = ask(dialogue, "A further server, only for a farm (Enter: none)")? {
            servers.push(more);
        }
    }
    let (name, password) = (&args.admin, generate_password());
    let (port, admin) = (notice.port, (name.as_str(), password.as_str()));
    ClusterFounding { state_dir: dir, port, language: EN, servers, witness, admin }.run().await?;
    say(words::connected(EN))?;
    say(format!("At the console, {name} signs in with the password {password}"))
}

/// Reads the file in which the daemon announces its setup code. The function first checks that the
/// daemon is listening. If the daemon has stopped, the file still exists but its code is no longer
/// valid.
async fn notice(dir: &Path) -> Result<SetupNotice> {
    TcpStream::connect((Ipv4Addr::LOCALHOST, SetupNotice::read(dir)?.port)).await?;
    SetupNotice::read(dir)
}

fn ask(dialogue: Dialogue, question: &str) -> Result<Option<InvitedMachine>> {
    loop {
        let address = dialogue.ask(question, "")?;
        if address.is_empty() {
            return Ok(None);
        }
        match InvitedMachine::typed(EN, &address, &dialogue.ask(&words::its_code(EN), "")?) {
            Ok(machine) => return Ok(Some(machine)),
            Err(why) => say(why)?,
        }
    }
}
