//! Real networks: UDP sockets for datagrams, TLS for the data paths' streams.

use std::{
    io,
    net::{SocketAddr, TcpListener},
};

use socket2::{Domain, Socket, Type};

pub mod connect;
pub mod names;
pub mod tls;
pub mod udp;
pub mod visitors;

/// Opens a non-blocking TCP port. `[::]` takes IPv4 clients too, which is not the default on
/// Windows or with `net.ipv6.bindv6only`.
pub(crate) fn listen(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Connections of an earlier daemon may linger and would otherwise block the port.
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    Ok(socket.into())
}
