//! The named pipe on which the daemon serves its API on Windows.
//!
//! The pipe gets a new random name at each start, in a namespace where only administrators may
//! create pipes. An ordinary user therefore cannot take the name to impersonate the daemon or to
//! prevent it from starting.

use std::{fs, io, path::Path, time::Duration};

use tokio::{
    net::windows::named_pipe::{ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions},
    time::sleep,
};
use tracing::warn;

use crate::network::cluster::random;

const PREFIX: &str = r"\\.\pipe\ProtectedPrefix\Administrators\havre-";
/// `ERROR_PIPE_BUSY`: the daemon has accepted a client and has not yet created the pipe instance
/// for the next client.
const BUSY: i32 = 231;
const BUSY_PAUSE: Duration = Duration::from_millis(5);
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// A function that creates an instance of the named pipe, with its access control list.
pub type PipeMaker = fn(&ServerOptions, &str) -> io::Result<NamedPipeServer>;

pub(crate) struct PipeListener {
    name: String,
    make: PipeMaker,
    waiting: NamedPipeServer,
}

fn options() -> ServerOptions {
    ServerOptions::new().reject_remote_clients(true).clone()
}

pub(crate) fn listen(socket: &Path, make: PipeMaker) -> io::Result<PipeListener> {
    let number = u128::from_be_bytes(random().map_err(io::Error::other)?);
    let name = format!("{PREFIX}{number}");
    let waiting = make(options().first_pipe_instance(true), &name)?;
    crate::system::store::write_unthrottled(socket, number.to_string().as_bytes())?;
    Ok(PipeListener { name, make, waiting })
}

/// Connects to the pipe. Retries for as long as the pipe is busy, so the caller must apply a
/// timeout.
pub(crate) async fn connect(socket: &Path) -> io::Result<NamedPipeClient> {
    let number: u128 = fs::read_to_string(socket)?.parse().map_err(io::Error::other)?;
    loop {
        match ClientOptions::new().open(format!("{PREFIX}{number}")) {
            Err(error) if error.raw_os_error() == Some(BUSY) => sleep(BUSY_PAUSE).await,
            opened => return opened,
        }
    }
}

impl axum::serve::Listener for PipeListener {
    type Io = NamedPipeServer;
    type Addr = ();

    async fn accept(&mut self) -> (NamedPipeServer, ()) {
        loop {
            let connected = self.waiting.connect().await;
            // Create the next instance before returning the connected one, because a pipe ceases to
            // exist when it has no instance.
            let next = (self.make)(&options(), &self.name);
            let taken = next.map(|next| std::mem::replace(&mut self.waiting, next));
            match connected.and(taken) {
                Ok(client) => return (client, ()),
                Err(error) => warn!(%error, "cannot accept a client on the API pipe"),
            }
            sleep(FAILURE_PAUSE).await;
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}
