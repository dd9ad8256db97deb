//! Uses Windows' table of TCP connections to find where a process listens, and to list or
//! reset the connections to a local address.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use havre_runtime::system::filter::binding::TcpConnection;
use windows_sys::Win32::{
    Foundation::ERROR_INSUFFICIENT_BUFFER,
    NetworkManagement::IpHelper::{
        GetExtendedTcpTable, MIB_TCP_STATE_DELETE_TCB, MIB_TCP_STATE_SYN_SENT,
        MIB_TCP_STATE_TIME_WAIT, MIB_TCP6ROW_OWNER_PID, MIB_TCPROW_LH, MIB_TCPROW_LH_0,
        MIB_TCPROW_OWNER_PID, SetTcpEntry, TCP_TABLE_CLASS, TCP_TABLE_OWNER_PID_CONNECTIONS,
        TCP_TABLE_OWNER_PID_LISTENER,
    },
    Networking::WinSock::{ADDRESS_FAMILY, AF_INET, AF_INET6},
};

use crate::win32::{bytes_of, status};

/// A row of the TCP table with owner PIDs, for one address family. An implementing type must
/// consist of plain numbers and have the alignment of `u32`.
trait ConnectionRow: Copy {
    const FAMILY: ADDRESS_FAMILY;
}

impl ConnectionRow for MIB_TCPROW_OWNER_PID {
    const FAMILY: ADDRESS_FAMILY = AF_INET;
}

impl ConnectionRow for MIB_TCP6ROW_OWNER_PID {
    const FAMILY: ADDRESS_FAMILY = AF_INET6;
}

fn table<Row: ConnectionRow>(class: TCP_TABLE_CLASS) -> io::Result<Vec<Row>> {
    let mut words = vec![0u32; 1024];
    loop {
        let (mut size, place) = (bytes_of(&words[..]), words.as_mut_ptr().cast());
        // SAFETY: the buffer has the size that is passed.
        match unsafe { GetExtendedTcpTable(place, &mut size, 0, Row::FAMILY.into(), class, 0) } {
            // Allocate twice the requested bytes, because the table may grow before the next call.
            ERROR_INSUFFICIENT_BUFFER => words.resize(size as usize / 2, 0),
            code => break status(code)?,
        }
    }
    // SAFETY: the table consists of a count, followed by that many rows.
    Ok(unsafe { std::slice::from_raw_parts(words[1..].as_ptr().cast(), words[0] as usize) }
        .to_vec())
}

/// Returns the addresses on which a process listens.
pub(crate) fn listening(pid: u32) -> Vec<SocketAddr> {
    let v4 = table::<MIB_TCPROW_OWNER_PID>(TCP_TABLE_OWNER_PID_LISTENER).unwrap_or_default();
    let v6 = table::<MIB_TCP6ROW_OWNER_PID>(TCP_TABLE_OWNER_PID_LISTENER).unwrap_or_default();
    let v4 = v4.iter().map(|r| (r.dwOwningPid, r.dwLocalAddr.to_ne_bytes().into(), r.dwLocalPort));
    let v6 = v6.iter().map(|r| (r.dwOwningPid, IpAddr::from(r.ucLocalAddr), r.dwLocalPort));
    let own = v4.chain(v6).filter(|(owner, ..)| *owner == pid);
    own.map(|(_, addr, port)| SocketAddr::new(addr, u16::from_be(port as u16))).collect()
}

/// Returns the connections to a local address, including those that are being opened or closed.
pub(super) fn of(addr: IpAddr) -> io::Result<Vec<TcpConnection>> {
    // Each port is in network byte order in the lower 16 bits (Microsoft Learn,
    // "MIB_TCPROW_OWNER_PID").
    let live = |state: u32, local: IpAddr, peer: IpAddr, ports: [u32; 2]| {
        let [local_port, peer_port] = ports.map(|port| u16::from_be(port as u16));
        let open = (MIB_TCP_STATE_SYN_SENT..MIB_TCP_STATE_TIME_WAIT).contains(&state.cast_signed());
        (open && local == addr).then_some(TcpConnection { local_port, peer, peer_port })
    };
    let v4 = |r: MIB_TCPROW_OWNER_PID| {
        let [local, peer] = [r.dwLocalAddr, r.dwRemoteAddr].map(|ip| ip.to_ne_bytes().into());
        live(r.dwState, local, peer, [r.dwLocalPort, r.dwRemotePort])
    };
    let v6 = |r: MIB_TCP6ROW_OWNER_PID| {
        let [local, peer] = [r.ucLocalAddr, r.ucRemoteAddr].map(IpAddr::from);
        live(r.dwState, local, peer, [r.dwLocalPort, r.dwRemotePort])
    };
    Ok(match addr {
        IpAddr::V4(_) => {
            table(TCP_TABLE_OWNER_PID_CONNECTIONS)?.into_iter().filter_map(v4).collect()
        }
        IpAddr::V6(_) => {
            table(TCP_TABLE_OWNER_PID_CONNECTIONS)?.into_iter().filter_map(v6).collect()
        }
    })
}

/// Resets all TCP connections of a local address. Windows supports this only for IPv4.
pub(super) fn reset(addr: IpAddr) -> io::Result<()> {
    let IpAddr::V4(addr) = addr else { return Err(io::ErrorKind::Unsupported.into()) };
    let all = table::<MIB_TCPROW_OWNER_PID>(TCP_TABLE_OWNER_PID_CONNECTIONS)?;
    for row in all.iter().filter(|row| row.dwLocalAddr.to_ne_bytes() == addr.octets()) {
        let deletion = MIB_TCPROW_LH {
            Anonymous: MIB_TCPROW_LH_0 { State: MIB_TCP_STATE_DELETE_TCB },
            dwLocalAddr: row.dwLocalAddr,
            dwLocalPort: row.dwLocalPort,
            dwRemoteAddr: row.dwRemoteAddr,
            dwRemotePort: row.dwRemotePort,
        };
        // The result is ignored, because the call fails if the connection has closed since it was
        // listed.
        // SAFETY: the row is only read.
        unsafe { SetTcpEntry(&deletion) };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_listed_with_both_ports() -> io::Result<()> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        let server = listener.local_addr()?;
        let client = std::net::TcpStream::connect(server)?;
        let (peer, peer_port) = (server.ip(), client.local_addr()?.port());
        let wanted = TcpConnection { local_port: server.port(), peer, peer_port };
        assert!(of(server.ip())?.contains(&wanted));
        assert_eq!(of([192, 0, 2, 1].into())?, []);
        Ok(())
    }

    #[test]
    fn a_process_is_seen_where_it_listens() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        // Wine 8 may not know a socket's owner, and then reports PID 0.
        let is_listed = |pid| listening(pid).contains(&address);
        crate::testing::until("it is listed", || is_listed(std::process::id()) || is_listed(0));
        assert!(!is_listed(std::process::id() + 4));
    }
}
