//! TCP ports that the daemon serves on every address of this machine.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tracing::{info, warn};

/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1024;
/// Pause before the port is tried again when another program has it.
const RETRY: Duration = Duration::from_secs(10);
/// Pause after a connection that could not be accepted, for example for want of descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Opens a port for what `service` names. If another program has the port, this logs `complaint`
/// and tries again until the port is free.
pub async fn open(port: u16, service: &str, complaint: &str) -> TcpListener {
    let listener = loop {
        match listen(port) {
            Ok(listener) => break listener,
            Err(error) => warn!(port, %error, "{complaint}"),
        }
        sleep(RETRY).await;
    };
    if let Ok(address) = listener.local_addr() {
        info!(%address, "{service} served");
    }
    listener
}

/// The next connection. Logs `complaint` for those that could not be accepted.
pub async fn accept(listener: &TcpListener, complaint: &str) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => warn!(%error, "{complaint}"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Opens the port for IPv6 and IPv4, or for IPv4 alone where there is no IPv6.
fn listen(port: u16) -> io::Result<TcpListener> {
    let both = bind((Ipv6Addr::UNSPECIFIED, port).into());
    match both {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
        Err(_) => bind((Ipv4Addr::UNSPECIFIED, port).into()),
        Ok(listener) => Ok(listener),
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    TcpListener::from_std(crate::network::transport::listen(address, BACKLOG)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_an_error_that_names_it() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let _inside = runtime.enter();
        let first = listen(0).expect("any port");
        let port = first.local_addr().expect("bound").port();
        let error = listen(port).expect_err("in use");
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
