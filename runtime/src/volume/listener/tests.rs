//! Tests that the target can connect even if many other clients connect to the port.

use std::{io::Write as _, net::TcpStream};

use havre_core::{
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId},
    replication::stream::{STREAM_PROTOCOL, StreamHello, StreamMessage as _},
};

use super::*;
use crate::volume::testkit::until;

fn hello() -> Vec<u8> {
    let generation =
        Generation { number: 1, creator: NodeId(0), nonce: 1, origin: Origin::Standalone };
    let (protocol, module) = (STREAM_PROTOCOL, ModuleId(1));
    let hello = StreamHello { protocol, module, signature: 7, generation, resume: None };
    let mut bytes = Vec::new();
    ToSource::Hello(hello).encode(0, &mut bytes);
    bytes
}

#[test]
fn the_target_is_accepted_during_a_flood_of_other_connections() {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut peer = TargetConnection::new(PeerLink::plain(address, address));
    peer.listen().expect("a free port");
    let address = peer.listener.as_ref().expect("it listens").local_addr().expect("bound");
    let open_connection = || TcpStream::connect(address).expect("connects");
    let mut silent: Vec<TcpStream> = Vec::new();
    for _ in 0..100 {
        silent.push(open_connection());
        peer.check_soon();
        assert!(peer.receive(Instant::ZERO).is_none());
    }
    assert!(peer.outsiders.len() <= 64, "{} wait", peer.outsiders.len());
    let mut target = open_connection();
    silent.extend((0..5).map(|_| open_connection()));
    target.write_all(&hello()).expect("taken");
    until("the target is accepted", || {
        silent.extend((0..5).map(|_| open_connection()));
        peer.check_soon();
        matches!(peer.receive(Instant::ZERO), Some((_, ToSource::Hello(_))))
    });
}
