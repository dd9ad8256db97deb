//! Tests of the API between nodes, over TLS on the loopback network.

use std::{assert_matches, path::Path};

use axum::routing::{get, post};
use havre_core::config::cluster as cluster_xml;

use super::*;
use crate::network::cluster::{self, ClusterMembership};

const CLUSTER: &str = r#"<cluster><lans>
    <lan name="default">
        <node name="node1" addr="127.0.0.1"/>
        <node name="node2" addr="127.0.0.4"/>
        <node name="node3" addr="127.0.0.9"/>
    </lan>
    <lan name="commands" command="on">
        <node name="node1" addr="127.0.0.3"/>
        <node name="node2" addr="127.0.0.2"/>
        <node name="node3" addr="127.0.0.8"/>
    </lan>
</lans></cluster>"#;

/// Creates a cluster of three nodes: node1, node2 and node3.
fn members() -> Vec<ClusterMembership> {
    let now_ms = crate::events::time::unix_ms(std::time::SystemTime::now());
    let made = cluster::create(Path::new("cluster.xml"), CLUSTER, "node1", now_ms).expect("made");
    let others = made.others.into_iter().map(|bundle| ClusterMembership::of(bundle).expect("good"));
    std::iter::once(made.own).chain(others).collect()
}

fn neighbours(member: &ClusterMembership, port: u16) -> RemoteNodes {
    let security = member.stream_security().expect("secure");
    RemoteNodes::new(member.config().clone(), member.node(), security, port)
}

fn free_port() -> u16 {
    let probe = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("binds");
    probe.local_addr().expect("bound").port()
}

fn router() -> Router {
    Router::new()
        .route("/api/v1/word", get(|| async { "PRIM" }))
        .route("/api/v1/echo", post(|body: String| async move { (StatusCode::CONFLICT, body) }))
}

/// Starts the API of `server` on a free port, and runs `test` with that port.
fn with_server(server: &ClusterMembership, test: impl AsyncFnOnce(u16)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let port = free_port();
        let security = server.stream_security().expect("secure");
        let serving = tokio::spawn(serve(port, watch::channel(security).1, router()));
        tokio::task::yield_now().await;
        test(port).await;
        serving.abort();
    });
}

async fn ask(
    neighbours: &RemoteNodes,
    node: &str,
    request: (Method, &str),
    body: &'static str,
) -> Result<(StatusCode, String), RemoteError> {
    let answer = neighbours.ask(node, request.0, request.1, None, Bytes::from(body)).await?;
    Ok((answer.status, String::from_utf8(answer.body.to_vec()).expect("words")))
}

#[test]
fn the_reply_of_another_node_is_returned_unchanged() {
    let members = members();
    with_server(&members[1], async |port| {
        let node1 = neighbours(&members[0], port);
        let word = ask(&node1, "node2", (Method::GET, "/api/v1/word"), "").await;
        assert_eq!(word.expect("answers"), (StatusCode::OK, "PRIM".to_owned()));
        let echo = ask(&node1, "node2", (Method::POST, "/api/v1/echo"), "no, because").await;
        assert_eq!(echo.expect("answers"), (StatusCode::CONFLICT, "no, because".to_owned()));
    });
}

#[test]
fn a_different_node_at_the_address_is_rejected() {
    let members = members();
    // Node 3 listens at the address of node 2.
    with_server(&members[2], async |port| {
        let error = ask(&neighbours(&members[0], port), "node2", (Method::GET, "/"), "").await;
        let error = error.expect_err("the wrong node");
        assert_matches!(error, RemoteError::Untrusted(TlsError::WrongNode { .. }), "{error}");
    });
}

#[test]
fn a_member_of_another_cluster_is_refused() {
    let (ours, theirs) = (members(), members());
    with_server(&ours[1], async |port| {
        let error = ask(&neighbours(&theirs[0], port), "node2", (Method::GET, "/"), "").await;
        let error = error.expect_err("another cluster").to_string();
        assert!(error.contains("not a member of this cluster"), "{error}");
    });
}

#[test]
fn an_unreachable_node_is_reported_with_every_address_tried() {
    let members = members();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let node1 = neighbours(&members[0], free_port());
        let error =
            ask(&node1, "node2", (Method::GET, "/"), "").await.expect_err("no server is listening");
        let text = error.to_string();
        assert!(text.contains("127.0.0.2") && text.contains("127.0.0.4"), "{text}");
        let error =
            ask(&node1, "node9", (Method::GET, "/"), "").await.expect_err("the node is unknown");
        assert_matches!(error, RemoteError::UnknownNode { .. }, "{error}");
    });
}

#[test]
fn networks_for_commands_come_first() {
    let parsed = cluster_xml::parse(Path::new("cluster.xml"), CLUSTER).expect("parses").value;
    assert_eq!(addresses(&parsed, NodeId(1)), ["127.0.0.2", "127.0.0.4"]);
}

#[test]
fn members_are_served_during_a_flood_of_unauthenticated_connections() {
    let members = members();
    with_server(&members[1], async |port| {
        let open_connection =
            async || TcpStream::connect(("127.0.0.1", port)).await.expect("connects");
        let mut silent = Vec::new();
        for _ in 0..200 {
            silent.push(open_connection().await);
        }
        let node1 = neighbours(&members[0], port);
        for _ in 0..3 {
            for _ in 0..20 {
                silent.push(open_connection().await);
            }
            let word = ask(&node1, "node2", (Method::GET, "/api/v1/word"), "").await;
            assert_eq!(word.expect("answers"), (StatusCode::OK, "PRIM".to_owned()));
        }
    });
}
