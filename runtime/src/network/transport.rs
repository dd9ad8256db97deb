//! The real network transports: UDP for datagrams, and TLS over TCP for the streams of the data
//! paths and the API.

use std::{
    io,
    net::{SocketAddr, TcpListener},
};

use socket2::{Domain, Socket, Type};

pub mod connect;
pub mod isolation;
pub mod names;
pub mod tls;
pub mod udp;
pub mod visitors;

/// Opens a non-blocking TCP listener. A listener on `[::]` also accepts IPv4 clients, which is not
/// the default on Windows or when `net.ipv6.bindv6only` is set.
pub(crate) fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Without this option, lingering connections of an earlier daemon would block the port.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    Ok(socket.into())
}
