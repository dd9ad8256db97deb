//! The target comes in, however many others knock.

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
fn the_target_comes_in_while_others_fill_the_door_and_go_on_knocking() {
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let mut peer = TargetConnection::new(PeerLink::plain(address, address));
    peer.listen().expect("a free port");
    let address = peer.listener.as_ref().expect("it listens").local_addr().expect("bound");
    let knock = || TcpStream::connect(address).expect("connects");
    let mut silent: Vec<TcpStream> = Vec::new();
    for _ in 0..100 {
        silent.push(knock());
        peer.look();
        assert!(peer.receive(Instant::ZERO).is_none());
    }
    assert!(peer.outsiders.len() <= 64, "{} wait", peer.outsiders.len());
    let mut target = knock();
    silent.extend((0..5).map(|_| knock()));
    target.write_all(&hello()).expect("taken");
    until("the target is let in", || {
        silent.extend((0..5).map(|_| knock()));
        peer.look();
        matches!(peer.receive(Instant::ZERO), Some((_, ToSource::Hello(_))))
    });
}
