//! Tests of mutual authentication, over in-memory streams.

use std::assert_matches;

use havre_core::ids::ClusterId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::{network::cluster::authority::ClusterCa, volume::testkit::until};

/// The year in which the tests' certificates are issued.
const YEAR: i32 = 2026;

fn nodes() -> Vec<String> {
    vec!["node1".to_owned(), "Node_2".to_owned(), "node3".to_owned()]
}

fn member(authority: &ClusterCa, name: &str) -> StreamSecurity {
    let issued = authority.issue(name).expect("issues");
    StreamSecurity::new(authority.certificate(), &issued.pem, &issued.key_pem, nodes(), name)
        .expect("good")
}

fn authority(year: i32) -> ClusterCa {
    ClusterCa::create(ClusterId(1), year).expect("creates")
}

/// Performs a handshake and exchanges one byte in each direction. Returns the results of the client
/// and of the server. The server's result contains the client's node id.
fn handshake(
    client: &StreamSecurity,
    server: &StreamSecurity,
    expected: u16,
) -> (Result<(), TlsError>, Result<NodeId, TlsError>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        let (near, far) = tokio::io::duplex(64 * 1024);
        let connect = async {
            let mut stream = client.connect(near, NodeId(expected)).await?;
            let talk = async {
                stream.write_all(b"x").await?;
                stream.read_u8().await
            };
            talk.await.map(drop).map_err(|error| explain(&error, "the server"))
        };
        let accept = async {
            let (node, mut stream) = server.accept(far).await?;
            let talk = async {
                stream.read_u8().await?;
                stream.write_all(b"y").await?;
                stream.flush().await
            };
            talk.await.map_err(|error| explain(&error, "the client"))?;
            Ok(node)
        };
        tokio::join!(connect, accept)
    })
}

#[test]
fn two_members_talk_and_know_each_other() {
    let authority = authority(YEAR);
    let (one, two) = (member(&authority, "node1"), member(&authority, "Node_2"));
    assert_eq!(handshake(&one, &two, 1), (Ok(()), Ok(NodeId(0))));
    assert_eq!(handshake(&two, &one, 0), (Ok(()), Ok(NodeId(1))));
}

#[test]
fn a_member_that_answers_for_another_is_refused() {
    let authority = authority(YEAR);
    let (one, three) = (member(&authority, "node1"), member(&authority, "node3"));
    let (client, _) = handshake(&one, &three, 1);
    assert_eq!(client, Err(TlsError::WrongNode { expected: "Node_2".to_owned() }));
}

#[test]
fn another_clusters_node_is_refused_by_both_sides() {
    let (ours, theirs) = (authority(YEAR), authority(YEAR));
    let (one, foreign) = (member(&ours, "node1"), member(&theirs, "Node_2"));
    let (client, server) = handshake(&one, &foreign, 1);
    let client = client.expect_err("foreign server").to_string();
    assert!(client.contains("not a member of this cluster"), "{client}");
    assert!(server.is_err());
    let (client, server) = handshake(&foreign, &one, 0);
    assert!(client.is_err());
    let server = server.expect_err("foreign client").to_string();
    assert!(!server.is_empty(), "{server}");
}

#[test]
fn a_client_with_a_foreign_certificate_under_our_root_is_refused() {
    // The client trusts our CA, so it continues the handshake, but its certificate is from another
    // CA.
    let (ours, theirs) = (authority(YEAR), authority(YEAR));
    let issued = theirs.issue("node1").expect("issues");
    let forged =
        StreamSecurity::new(ours.certificate(), &issued.pem, &issued.key_pem, nodes(), "node1")
            .expect("well formed");
    let two = member(&ours, "Node_2");
    let (client, server) = handshake(&forged, &two, 1);
    assert_matches!(server, Err(TlsError::NotThisCluster { .. }));
    let client = client.expect_err("refused by the server");
    assert_matches!(client, TlsError::NotAccepted { .. });
    assert!(client.to_string().contains("bundles that were made together"), "{client}");
}

#[test]
fn an_expired_certificate_is_reported_with_its_expiry_date() {
    let old = authority(1990);
    let (one, two) = (member(&old, "node1"), member(&old, "Node_2"));
    let (client, server) = handshake(&one, &two, 1);
    let text = client.expect_err("expired").to_string();
    assert!(text.contains("2010-12-31") && text.contains("set the clock"), "{text}");
    assert!(server.is_err());
    assert_eq!(one.own_end(), "2010-12-31");
    assert!(one.own_rest(1_800_000_000).is_some_and(|rest| rest < 0));
}

#[test]
fn a_member_outside_of_the_configuration_is_refused() {
    let authority = authority(YEAR);
    let (outsider, two) = (member(&authority, "node9"), member(&authority, "Node_2"));
    assert_eq!(handshake(&outsider, &two, 1).1, Err(TlsError::UnknownNode));
}

#[test]
fn a_damaged_certificate_suggests_joining_again() {
    let authority = authority(YEAR);
    let issued = authority.issue("node1").expect("issues");
    let damaged = &issued.pem[..issued.pem.len() / 2];
    let error =
        StreamSecurity::new(authority.certificate(), damaged, &issued.key_pem, nodes(), "node1")
            .expect_err("damaged");
    assert!(error.to_string().contains("havre cluster join"), "{error}");
}

#[test]
fn the_cheapest_cipher_is_preferred_and_no_other_is_lost() {
    let node = member(&authority(YEAR), "node1");
    let all = ring_provider().cipher_suites;
    for provider in [node.client().crypto_provider(), node.server().crypto_provider()] {
        let offered: Vec<CipherSuite> = provider.cipher_suites.iter().map(|s| s.suite()).collect();
        assert_eq!(offered.first(), Some(&CipherSuite::TLS13_AES_128_GCM_SHA256));
        assert!(all.iter().all(|suite| offered.contains(&suite.suite())));
    }
}

#[test]
fn members_trust_each_other_while_their_certificates_are_changed() {
    let (old, new) = (authority(YEAR), authority(YEAR + 1));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let xml = "<cluster><lans><lan name=\"default\"><node name=\"node1\" addr=\"127.0.0.1\"/>\
               <node name=\"node3\" addr=\"127.0.0.2\"/></lan></lans></cluster>";
    let made =
        crate::network::cluster::create(std::path::Path::new("c"), xml, "node1", 1).expect("good");
    let bundle = |authority: &ClusterCa, name: &str| {
        let issued = authority.issue(name).expect("issues");
        let bundle = crate::network::cluster::Bundle {
            name: name.to_owned(),
            authority: authority.certificate().to_owned(),
            certificate: issued.pem,
            private_key: issued.key_pem,
            ..made.own.bundle().clone()
        };
        crate::network::cluster::ClusterMembership::of(bundle).expect("good")
    };
    let installed = |name: &str| {
        let state = dir.path().join(name);
        let load = || crate::network::cluster::ClusterMembership::load(&state).expect("installed");
        bundle(&old, name).install(&state, false).expect("installs");
        let before = load().stream_security().expect("good");
        bundle(&new, name).install(&state, false).expect("installs");
        (before, load().stream_security().expect("good"))
    };
    let ((old1, both1), (old3, both3)) = (installed("node1"), installed("node3"));
    let only_new = bundle(&new, "node3").stream_security().expect("good");
    let talk = |one: &StreamSecurity, other: &StreamSecurity| {
        let (to, back) = (handshake(one, other, 1), handshake(other, one, 0));
        (to.0.and(to.1.map(drop)), back.0.and(back.1.map(drop)))
    };
    for other in [&old3, &both3, &only_new] {
        assert_eq!(talk(&both1, other), (Ok(()), Ok(())));
    }
    assert_eq!(talk(&old1, &both3), (Ok(()), Ok(())));
    crate::network::cluster::ClusterMembership::finish_change(&dir.path().join("node1"))
        .expect("finishes");
    until("the end of the key change", || handshake(&both1, &old3, 1).0.is_err());
    assert_eq!(
        talk(&both1, &both3),
        (Ok(()), Ok(())),
        "a running node still accepts the new certificates"
    );
    assert_eq!(talk(&both1, &only_new), (Ok(()), Ok(())));
    let (to, back) = talk(&both1, &old3);
    assert!(to.is_err() && back.is_err(), "{to:?} {back:?}");
}
