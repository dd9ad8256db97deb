//! Tests that bytes pass in both directions, and only between the nodes that expect each other.

use std::{net::TcpListener, time::Instant};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use super::*;
use crate::{
    network::redacted::Redacted,
    volume::testkit::{WAIT_LIMIT, until},
};

struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Self(CertifiedIssuer::self_signed(params, key).expect("a CA"))
    }

    /// Returns the TLS settings that node `name` uses for connections with node `peer`.
    fn security(&self, name: &str, peer: &str) -> ConnectionSecurity {
        let key = KeyPair::generate().expect("a key");
        let params = CertificateParams::new(vec![name.to_owned()]).expect("a name");
        let own = params.signed_by(&key, &self.0).expect("signed").pem();
        let key = Redacted::new(key.serialize_pem());
        let security = tls::StreamSecurity::new(&self.0.pem(), &own, &key, Vec::new(), name);
        ConnectionSecurity::Tls {
            certificates: watch::channel(security.expect("good")).1,
            peer: ServerName::try_from(peer.to_owned()).expect("a name"),
            whereabouts: PeerAddresses::default(),
            renewal: Default::default(),
            meter: None,
        }
    }
}

fn pair(
    client: &ConnectionSecurity,
    server: &ConnectionSecurity,
) -> (StreamConnection, StreamConnection) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let to = listener.local_addr().expect("its address");
    let target = StreamConnection::connect(to, None, client).expect("connecting");
    let (socket, _) = listener.accept().expect("accepted");
    (target, StreamConnection::accepted(socket, server).expect("taken over"))
}

/// Drives both ends until `done` returns true or one end fails.
fn drive(
    a: &mut StreamConnection,
    b: &mut StreamConnection,
    done: impl Fn(&StreamConnection, &StreamConnection) -> bool,
) -> io::Result<()> {
    let end = Instant::now() + WAIT_LIMIT;
    while Instant::now() < end {
        a.flush()?;
        b.flush()?;
        a.fill()?;
        b.fill()?;
        if done(a, b) {
            return Ok(());
        }
        std::thread::yield_now();
    }
    panic!("timed out");
}

/// Receives until an error occurs, and returns the kind of that error.
fn last_error(connection: &mut StreamConnection) -> ErrorKind {
    let mut last = None;
    until("the end", || {
        last = connection.fill().err();
        last.is_some()
    });
    last.expect("an error occurred").kind()
}

fn exchange(a: &mut StreamConnection, b: &mut StreamConnection) {
    let large: Vec<u8> = (0..3_000_000u32).map(|n| n as u8).collect();
    a.output().extend_from_slice(&large);
    b.output().extend_from_slice(b"short");
    drive(a, b, |a, b| a.input().len() == 5 && b.input().len() == large.len()).expect("passes");
    assert_eq!(a.input(), b"short");
    assert!(b.input() == large);
    b.consume(2_999_999);
    assert_eq!(b.input(), &large[2_999_999..]);
}

#[test]
fn bytes_pass_in_both_directions() {
    let (mut a, mut b) = pair(&ConnectionSecurity::Plain, &ConnectionSecurity::Plain);
    exchange(&mut a, &mut b);
}

#[test]
fn a_connection_can_be_closed_while_its_input_is_lent() {
    let (mut a, mut b) = pair(&ConnectionSecurity::Plain, &ConnectionSecurity::Plain);
    exchange(&mut a, &mut b);
    assert_eq!(b.lend_input().1.len(), 1);
    b.finish();
    b.discard().expect("the peer is still there");
}

#[test]
fn bytes_pass_under_tls() {
    let cluster = TestCa::new();
    let (mut a, mut b) =
        pair(&cluster.security("node1", "node2"), &cluster.security("node2", "node1"));
    exchange(&mut a, &mut b);
    assert!(a.is_established() && b.is_established());
}

#[test]
fn a_clone_of_the_peer_is_refused_although_it_has_the_peers_certificate() {
    let (peers, node) = (crate::node::net::Peers::new(), havre_core::ids::NodeId(0));
    let mut security = TestCa::new().security("node2", "node1");
    if let ConnectionSecurity::Tls { whereabouts, .. } = &mut security {
        *whereabouts = PeerAddresses::default().of_member(peers.clone(), node);
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let to = listener.local_addr().expect("its address");
    for refused in [vec![to.ip()], Vec::new()] {
        peers.refuse(node, refused.clone());
        let _client = TcpStream::connect(to).expect("connected");
        let (socket, _) = listener.accept().expect("accepted");
        assert_eq!(StreamConnection::accepted(socket, &security).is_ok(), refused.is_empty());
    }
}

#[test]
fn the_last_message_arrives_before_the_connection_ends() {
    let cluster = TestCa::new();
    let secured = [cluster.security("node1", "node2"), cluster.security("node2", "node1")];
    for [one, other] in [secured, [ConnectionSecurity::Plain, ConnectionSecurity::Plain]] {
        let (mut a, mut b) = pair(&one, &other);
        drive(&mut a, &mut b, |a, b| a.is_established() && b.is_established()).expect("meet");
        a.output().extend_from_slice(b"no room");
        a.finish();
        assert_eq!(last_error(&mut b), ErrorKind::UnexpectedEof);
        assert_eq!(b.input(), b"no room");
    }
}

#[test]
fn a_node_of_another_cluster_is_refused() {
    let (cluster, other) = (TestCa::new(), TestCa::new());
    let (mut a, mut b) =
        pair(&other.security("node1", "node2"), &cluster.security("node2", "node1"));
    drive(&mut a, &mut b, |_, b| b.is_established()).expect_err("refused");
    assert!(!b.is_established());
}

#[test]
fn another_node_of_the_cluster_is_refused_as_client() {
    let cluster = TestCa::new();
    let (mut a, mut b) =
        pair(&cluster.security("node3", "node2"), &cluster.security("node2", "node1"));
    drive(&mut a, &mut b, |_, b| b.is_established()).expect_err("refused");
    assert!(!b.is_established());
}

#[test]
fn another_node_of_the_cluster_is_refused_as_server() {
    let cluster = TestCa::new();
    let (mut a, mut b) =
        pair(&cluster.security("node1", "node2"), &cluster.security("node3", "node1"));
    drive(&mut a, &mut b, |_, b| b.is_established()).expect_err("refused");
    assert!(!a.is_established());
}

#[test]
fn the_end_of_a_connection_is_an_error() {
    let (mut a, b) = pair(&ConnectionSecurity::Plain, &ConnectionSecurity::Plain);
    drop(b);
    assert_eq!(last_error(&mut a), ErrorKind::UnexpectedEof);
}
