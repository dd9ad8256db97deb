//! Resets the TCP connections of a virtual IP address, so that clients reconnect immediately
//! instead of waiting for their timeouts.
//!
//! The connections must be reset before the address is removed, because the kernel has no route for
//! the resets afterwards.
//!
//! Sources: sock_diag(7); Linux 6.1 `include/uapi/linux/inet_diag.h`, `tcp_abort`.

use std::{
    io,
    net::{IpAddr, SocketAddrV4},
    time::{Duration, Instant},
};

use havre_runtime::system::filter::binding::TcpConnection;

use crate::network::netlink::{Netlink, NetlinkBody, NetlinkFamily};

const BY_FAMILY: u16 = 20;
const DESTROY: u16 = 21;
const BYTECODE: u16 = 1;
const SOURCE_CONDITION: u8 = 7;
/// Every state of TCP but LISTEN (10), CLOSE (7) and TIME_WAIT (6).
const STATES: u32 = 0xfff & !((1 << 10) | (1 << 7) | (1 << 6));
const ESTABLISHED: u32 = 1 << 1;
const LISTENING: u32 = 1 << 10;
/// The size of `struct inet_diag_sockid`.
const ID_BYTES: usize = 48;
/// After this time, no more connections are reset, so that the removal of the address is never
/// delayed for long.
const BUDGET: Duration = Duration::from_millis(3);

/// Resets the connections whose local address is `address`. Returns how many were reset.
///
/// Needs `CAP_NET_ADMIN` and a kernel with `CONFIG_INET_DIAG_DESTROY`. Otherwise fails with `EPERM`
/// or `EOPNOTSUPP`, and changes nothing.
pub fn reset_connections(address: IpAddr) -> io::Result<u32> {
    let begun = Instant::now();
    let mut netlink = Netlink::open(NetlinkFamily::SockDiag)?;
    let mut count = 0;
    for &family in families(address) {
        for id in connections(&mut netlink, (family, STATES), address)? {
            // Always reset at least one connection. On a busy machine, the time budget may run out
            // before the first reset.
            if count > 0 && begun.elapsed() > BUDGET {
                return Ok(count);
            }
            match netlink.command(DESTROY, 0, &NetlinkBody::new(&request((family, STATES), &id))) {
                Ok(()) => count += 1,
                // The connection has closed in the meantime.
                Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(count)
}

/// Returns the connections whose local address is `address`, including those that are still being
/// opened.
pub fn connections_of(address: IpAddr) -> io::Result<Vec<TcpConnection>> {
    connections_in(STATES, address)
}

/// Omits the connections whose peer has stopped acknowledging data.
pub fn established_at(address: IpAddr) -> io::Result<Vec<TcpConnection>> {
    connections_in(ESTABLISHED, address)
}

/// Returns whether a program listens for connections to `server`.
pub fn is_listening(server: SocketAddrV4) -> bool {
    [(*server.ip()).into(), IpAddr::from([0; 4]), IpAddr::from([0; 16])]
        .into_iter()
        .flat_map(|address| connections_in(LISTENING, address).unwrap_or_default())
        .any(|it| it.local_port == server.port())
}

/// Returns whether a program listens on `port` at any IPv4 address, in the network namespace of
/// `netlink`, a socket of the family [`NetlinkFamily::SockDiag`]. Unlike `/proc/net/tcp`, this does
/// not search the kernel's table of connections, so it suits frequent polling.
pub fn is_port_open(netlink: &mut Netlink, port: u16) -> io::Result<bool> {
    let body = NetlinkBody::new(&request((libc::AF_INET as u8, LISTENING), &[0; ID_BYTES]));
    // The local port follows the family, state, timer and retransmission count.
    let ports = netlink.dump(BY_FAMILY, &body, |_, answer| answer.get(4..)?.first_chunk().copied());
    Ok(ports?.contains(&port.to_be_bytes()))
}

fn connections_in(states: u32, address: IpAddr) -> io::Result<Vec<TcpConnection>> {
    let mut netlink = Netlink::open(NetlinkFamily::SockDiag)?;
    let mut found = Vec::new();
    for &family in families(address) {
        let ids = connections(&mut netlink, (family, states), address)?;
        found.extend(ids.iter().map(|id| connection(family, id)));
    }
    Ok(found)
}

/// Reads `struct inet_diag_sockid`.
fn connection(family: u8, id: &[u8; ID_BYTES]) -> TcpConnection {
    let port = |at: usize| u16::from_be_bytes([id[at], id[at + 1]]);
    let peer: [u8; 16] = std::array::from_fn(|i| id[20 + i]);
    let peer = if i32::from(family) == libc::AF_INET {
        IpAddr::from([peer[0], peer[1], peer[2], peer[3]])
    } else {
        IpAddr::from(peer).to_canonical()
    };
    TcpConnection { local_port: port(0), peer, peer_port: port(2) }
}

/// Returns the socket families to search. A server that listens on `::` holds its IPv4 connections
/// in IPv6 sockets.
fn families(address: IpAddr) -> &'static [u8] {
    const INET: u8 = libc::AF_INET as u8;
    const INET6: u8 = libc::AF_INET6 as u8;
    match address {
        IpAddr::V4(_) => &[INET, INET6],
        IpAddr::V6(_) => &[INET6],
    }
}

fn connections(
    netlink: &mut Netlink,
    wanted: (u8, u32),
    address: IpAddr,
) -> io::Result<Vec<[u8; ID_BYTES]>> {
    let body =
        NetlinkBody::new(&request(wanted, &[0; ID_BYTES])).attribute(BYTECODE, &condition(address));
    netlink.dump(BY_FAMILY, &body, |_, answer| {
        // The socket ID follows the family, state, timer and retransmission count.
        let ([.., retransmissions], rest) = answer.split_first_chunk::<4>()?;
        rest.first_chunk().copied().filter(|_| wanted.1 != ESTABLISHED || *retransmissions < 2)
    })
}

/// Builds a `struct inet_diag_req_v2`.
fn request((family, states): (u8, u32), id: &[u8; ID_BYTES]) -> Vec<u8> {
    let tcp = u8::try_from(libc::IPPROTO_TCP).expect("TCP has number 6");
    let mut bytes = vec![family, tcp, 0, 0];
    bytes.extend_from_slice(&states.to_ne_bytes());
    bytes.extend_from_slice(id);
    bytes
}

/// Builds a one-instruction filter program that matches sockets whose local address is `address`.
fn condition(address: IpAddr) -> Vec<u8> {
    let (family, octets) = match address {
        IpAddr::V4(addr) => (libc::AF_INET, addr.octets().to_vec()),
        IpAddr::V6(addr) => (libc::AF_INET6, addr.octets().to_vec()),
    };
    let length = u8::try_from(12 + octets.len()).expect("at most 28");
    // A jump to four bytes past the end rejects the socket.
    let mut bytes = vec![SOURCE_CONDITION, length];
    bytes.extend_from_slice(&(u16::from(length) + 4).to_ne_bytes());
    let prefix = u8::try_from(octets.len() * 8).expect("at most 128");
    bytes.extend_from_slice(&[u8::try_from(family).expect("below 256"), prefix, 0, 0]);
    // Any port.
    bytes.extend_from_slice(&(-1i32).to_ne_bytes());
    bytes.extend_from_slice(&octets);
    bytes
}

#[cfg(test)]
mod tests {
    use std::{
        assert_matches,
        io::{ErrorKind, Read},
        net::{TcpListener, TcpStream},
    };

    use havre_harness::need;

    use super::*;

    #[test]
    fn every_listening_socket_is_seen_however_many_there_are() {
        let open = |_| TcpListener::bind("127.0.0.1:0").expect("a free port");
        let listeners: Vec<TcpListener> = (0..100).map(open).collect();
        let mut netlink = Netlink::open(NetlinkFamily::SockDiag).expect("the kernel has it");
        for listener in &listeners {
            let port = listener.local_addr().expect("it is bound").port();
            assert!(is_port_open(&mut netlink, port).expect("the kernel replies"), "{port}");
        }
        assert!(!is_port_open(&mut netlink, 0).expect("the kernel replies"));
    }

    #[test]
    fn connections_of_the_address_are_reset_and_others_are_not() {
        need::root();
        // Every 127.x.x.x address is local, so two of them can act as two addresses of a node.
        let pair = |address: &str| {
            let listener = TcpListener::bind((address, 0)).expect("loopback can be bound");
            let port = listener.local_addr().expect("bound").port();
            let client = TcpStream::connect((address, port)).expect("it listens");
            let (server, _) = listener.accept().expect("one client");
            (client, server)
        };
        let (mut reset, _server) = pair("127.7.7.1");
        let (mut kept, _other) = pair("127.7.7.2");
        match reset_connections("127.7.7.1".parse().expect("an address")) {
            // The count may include the client's socket, whose local address is either 127.0.0.1 or
            // 127.7.7.1.
            Ok(count) => assert!(count >= 1, "{count} connections reset"),
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                need::missing("a kernel with CONFIG_INET_DIAG_DESTROY")
            }
            Err(error) => panic!("{error}"),
        }
        let limit = Some(Duration::from_secs(5));
        reset.set_read_timeout(limit).expect("a limit");
        let error = reset.read(&mut [0]).expect_err("the connection is gone");
        assert_matches!(
            error.kind(),
            ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted,
            "{error}"
        );
        kept.set_read_timeout(Some(Duration::from_millis(50))).expect("a limit");
        let error = kept.read(&mut [0]).expect_err("nothing was sent");
        assert_matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut, "{error}");
    }
}
