//! The named pipe for commands on Windows.
//!
//! No user can pose as the daemon or keep it from starting by taking the pipe's name: that is new
//! at each start, and lies where only administrators may make pipes.

use std::{fs, io, path::Path, time::Duration};

use tokio::{
    net::windows::named_pipe::{ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions},
    time::sleep,
};
use tracing::warn;

use crate::network::cluster::random;

const PREFIX: &str = r"\\.\pipe\ProtectedPrefix\Administrators\havre-";
/// `ERROR_PIPE_BUSY`: the daemon has taken a client and not yet made the instance for the next.
const BUSY: i32 = 231;
const BUSY_PAUSE: Duration = Duration::from_millis(5);
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Makes an instance of the pipe of that name, with the list of who may open it.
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
    fs::write(socket, number.to_string())?;
    Ok(PipeListener { name, make, waiting })
}

/// Waits while the pipe is busy: the caller limits the time.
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
            // Before this one is given away: a pipe without an instance does not exist.
            let next = (self.make)(&options(), &self.name);
            let taken = next.map(|next| std::mem::replace(&mut self.waiting, next));
            match connected.and(taken) {
                Ok(client) => return (client, ()),
                Err(error) => warn!(%error, "the pipe for commands takes no client"),
            }
            sleep(FAILURE_PAUSE).await;
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}
