//! Carries the production agent's datagrams over turmoil's UDP.
//!
//! Each datagram is prefixed with a sequence number and crosses turmoil's network without delay.
//! The simulated network decides at send time whether the datagram is lost, delayed, duplicated or
//! dropped by a cut. That decision is applied at the receiver, so that a datagram still arrives if
//! its sender dies just after sending.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
};

use ::turmoil::net::UdpSocket;
use havre_core::ids::LinkId;
use havre_runtime::node::net::{DATAGRAM_BYTES_MAX, Datagram, Net};
use tokio::sync::mpsc;

use super::{clone::is_clone, host_of, port_of};
use crate::{
    net::{HostId, NETS_MAX},
    port::{DaemonPort, DaemonRequest},
};

/// The length of the sequence number that precedes each datagram.
pub(super) const NUMBER_BYTES: usize = 8;

/// One socket per network.
pub(super) type Sockets = Rc<[UdpSocket; NETS_MAX]>;

/// Returns the network that carries a link. The witness and probes use the first network.
pub(super) fn net_of(link: LinkId) -> u8 {
    if usize::from(link.0) < NETS_MAX { link.0 as u8 } else { 0 }
}

/// Opens the sockets of a host.
pub(super) async fn bind() -> anyhow::Result<Sockets> {
    let open = async |net| {
        let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        UdpSocket::bind((any, port_of(net))).await
    };
    Ok(Rc::new([open(0).await?, open(1).await?]))
}

/// Forwards incoming datagrams until an error occurs.
pub(super) async fn listen(port: &DaemonPort, sockets: &Sockets) -> anyhow::Result<()> {
    tokio::try_join!(receive(port, &sockets[0], 0), receive(port, &sockets[1], 1)).map(|_| ())
}

async fn receive(port: &DaemonPort, socket: &UdpSocket, net: u8) -> anyhow::Result<()> {
    let mut buffer = vec![0; NUMBER_BYTES + DATAGRAM_BYTES_MAX];
    loop {
        let received = socket.recv_from(&mut buffer).await;
        let (length, from) = received?;
        if let Some((number, bytes)) = buffer[..length].split_first_chunk::<NUMBER_BYTES>() {
            if is_clone(from.ip()) {
                port.datagram(Datagram { link: LinkId(net.into()), from, bytes: bytes.to_vec() });
                continue;
            }
            let number = u64::from_le_bytes(*number);
            let from = host_of(from.ip());
            port.queue_request(DaemonRequest::Came { net, from, number, bytes: bytes.to_vec() });
        }
    }
}

/// The networks of one host.
pub(super) struct HostNet {
    port: Rc<DaemonPort>,
    sockets: Sockets,
    numbers: RefCell<BTreeMap<(u8, HostId), u64>>,
    arrived: RefCell<mpsc::UnboundedReceiver<Datagram>>,
}

impl HostNet {
    pub(super) fn new(
        port: Rc<DaemonPort>,
        sockets: Sockets,
        arrived: mpsc::UnboundedReceiver<Datagram>,
    ) -> Self {
        Self { port, sockets, numbers: RefCell::default(), arrived: RefCell::new(arrived) }
    }
}

impl Net for HostNet {
    fn send(&self, link: LinkId, to: SocketAddr, bytes: &[u8]) {
        let net = net_of(link);
        if is_clone(to.ip()) {
            let datagram = [&[0; NUMBER_BYTES], bytes].concat();
            let _ = self.sockets[usize::from(net)].try_send_to(&datagram, to);
            return;
        }
        let host = host_of(to.ip());
        let mut numbers = self.numbers.borrow_mut();
        // Each daemon process has its own range of sequence numbers.
        let number = numbers.entry((net, host)).or_insert(u64::from(self.port.run) << 32);
        *number += 1;
        let mut datagram = number.to_le_bytes().to_vec();
        datagram.extend_from_slice(bytes);
        self.port.queue_request(DaemonRequest::Sent { net, to: host, number: *number });
        // As on a real network, the sender gets no error if the destination has no open socket.
        let _ = self.sockets[usize::from(net)].try_send_to(&datagram, to);
    }

    async fn receive(&self) -> Datagram {
        match poll_fn(|cx| self.arrived.borrow_mut().poll_recv(cx)).await {
            Some(datagram) => datagram,
            None => std::future::pending().await,
        }
    }

    fn try_receive(&self) -> Option<Datagram> {
        self.arrived.borrow_mut().try_recv().ok()
    }
}
