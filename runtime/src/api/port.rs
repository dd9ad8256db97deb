//! Opens the TCP ports that the daemon serves on all addresses of this machine.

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

/// The maximum number of connections that wait to be accepted.
const BACKLOG: i32 = 1024;
/// The delay before retrying a port that is in use.
const RETRY: Duration = Duration::from_secs(10);
/// The delay after a failed accept, for example because the process has run out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Listens on `port` for the named `service`. If the port is in use, logs `warning` and retries
/// until the port is free.
pub async fn open(port: u16, service: &str, warning: &str) -> TcpListener {
    let listener = loop {
        match listen(port) {
            Ok(listener) => break listener,
            Err(error) => warn!(port, %error, "{warning}"),
        }
        sleep(RETRY).await;
    };
    if let Ok(address) = listener.local_addr() {
        info!(%address, "{service} served");
    }
    listener
}

/// Accepts the next connection. Logs `warning` for each failed attempt.
pub async fn accept(listener: &TcpListener, warning: &str) -> (TcpStream, SocketAddr) {
    loop {
        let accepted = listener.accept().await.and_then(|(stream, from)| {
            crate::network::sockets::withhold((&stream).into()).map(|()| (stream, from))
        });
        match accepted {
            Ok(accepted) => return accepted,
            Err(error) => warn!(%error, "{warning}"),
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Listens on IPv6 and IPv4, or only on IPv4 if IPv6 is unavailable.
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
