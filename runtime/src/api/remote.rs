//! The API between nodes. Each daemon serves its API to the other members of the cluster over TLS,
//! and forwards requests for `/api/v1/nodes/NODE/...` to the named node.
//!
//! Both sides present a certificate issued by the cluster's CA (certificate authority). Any member
//! may send any command, so root on one node controls the whole cluster, as with SafeKit's `-H`.

mod door;

use std::{fmt, time::Duration};

use axum::Router;
use havre_core::{
    config::cluster::{ClusterConfig, Lan},
    ids::NodeId,
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, StatusCode,
    body::Bytes,
    client::conn::http1 as client,
    header::{CONTENT_TYPE, HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::watch,
    time::timeout,
};
use tokio_rustls::client::TlsStream;

use self::door::MemberListener;
use super::{configuration::grace_period, port};
use crate::{
    network::transport::{
        connect::connect,
        tls::{StreamSecurity, TlsError},
    },
    system::probe::names,
};

/// The default TCP port. Source: SafeKit's HTTPS port.
pub const ADMIN_PORT_DEFAULT: u16 = 9453;

/// The maximum size of a reply, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The timeout for the TLS handshake. The server allows the same time for the request's headers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for connecting to one address of a node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for another node's reply. It is shorter than the client's own timeout, so that the
/// user gets an error that names the unresponsive node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The reason why a request to another node got no reply.
#[derive(Debug, Error)]
pub enum RemoteError {
    #[error("\"{name}\" is not a node of this cluster ({})", .known.join(", "))]
    UnknownNode {
        name: String,
        /// All nodes of the cluster, including this node.
        known: Vec<String>,
    },
    #[error("{node} cannot be reached ({tried}): is its daemon running, and TCP port {port} open?")]
    Unreachable {
        node: String,
        port: u16,
        /// Each address that was tried, with its error.
        tried: String,
    },
    /// The TLS handshake failed, for example because a different node has that address.
    #[error("{0}")]
    Untrusted(#[from] TlsError),
    /// The connection was closed or timed out before the whole reply arrived.
    #[error("{node} does not answer: {error}")]
    Silent {
        node: String,
        /// The connection's error, or the timeout that expired.
        error: String,
    },
}

#[derive(Debug)]
pub struct RemoteAnswer {
    pub status: StatusCode,
    pub content_type: Option<HeaderValue>,
    pub body: Bytes,
}

/// Sends requests to the other nodes of the cluster.
#[derive(Debug, Clone)]
pub struct RemoteNodes {
    config: ClusterConfig,
    names: Vec<String>,
    own: NodeId,
    security: StreamSecurity,
    port: u16,
    /// The client for the next layout, to which this client passes its requests.
    successor: std::sync::OnceLock<std::sync::Arc<Self>>,
}

impl RemoteNodes {
    /// Creates a client with which node `own` reaches the other nodes, whose daemons listen on
    /// `port`.
    pub fn new(config: ClusterConfig, own: NodeId, security: StreamSecurity, port: u16) -> Self {
        let (names, successor) = (config.node_names(), Default::default());
        Self { config, names, own, security, port, successor }
    }

    /// Passes all further requests to `successor`, after a membership change or a renewal.
    pub(crate) fn pass_to(&self, successor: std::sync::Arc<Self>) {
        let _ = self.current().successor.set(successor);
    }

    fn current(&self) -> &Self {
        self.successor.get().map_or(self, |successor| successor.current())
    }

    /// Returns the names of all nodes, including this node.
    pub fn names(&self) -> &[String] {
        &self.current().names
    }

    pub fn own_name(&self) -> &str {
        self.config.name_of(self.own)
    }

    /// Returns the name of the node that has `addr` as its name or address, or `None` if the
    /// cluster has no such node.
    pub fn node_at(&self, addr: &str) -> Option<&str> {
        let config = &self.current().config;
        let has = |node: &NodeId| {
            config.name_of(*node) == addr || addresses(config, *node).contains(&addr)
        };
        config.node_ids().find(has).map(|node| config.name_of(node))
    }

    /// Sends a request to a node and returns the reply. `path` must begin with `/api/`.
    pub async fn ask(
        &self,
        node: &str,
        method: Method,
        path: &str,
        content_type: Option<HeaderValue>,
        body: Bytes,
    ) -> Result<RemoteAnswer, RemoteError> {
        let this = self.current();
        let id = this.config.node_named(node).ok_or_else(|| RemoteError::UnknownNode {
            name: node.to_owned(),
            known: this.names.clone(),
        })?;
        let stream = this.open(id, &this.security).await?;
        let mut request = Request::builder().method(method).uri(path).header(HOST, "havre");
        if let Some(content_type) = content_type {
            request = request.header(CONTENT_TYPE, content_type);
        }
        let request = request.body(Full::new(body)).map_err(|e| silent(node, &e))?;
        let limit = grace_period(path, ANSWER_TIMEOUT);
        match timeout(limit, exchange(stream, request)).await {
            Ok(answer) => answer.map_err(|error| silent(node, &error)),
            Err(_) => Err(silent(node, &format!("no answer within {} s", limit.as_secs()))),
        }
    }

    /// Returns whether a node has a certificate of the newest CA in `security`, or `None` if no
    /// handshake with it succeeds.
    pub(crate) async fn is_renewed(&self, id: NodeId, security: &StreamSecurity) -> Option<bool> {
        let stream = self.current().open(id, security).await.ok()?;
        Some(security.is_current(&stream, id))
    }

    async fn open(
        &self,
        id: NodeId,
        security: &StreamSecurity,
    ) -> Result<TlsStream<TcpStream>, RemoteError> {
        let node = self.config.name_of(id);
        let stream = self.connect(id, node).await?;
        let opened = timeout(HANDSHAKE_TIMEOUT, security.connect(stream, id)).await;
        let limit = HANDSHAKE_TIMEOUT.as_secs();
        Ok(opened.map_err(|_| silent(node, &format!("no TLS handshake within {limit} s")))??)
    }

    async fn connect(&self, id: NodeId, node: &str) -> Result<TcpStream, RemoteError> {
        let mut tried = Vec::new();
        for name in addresses(&self.config, id) {
            let attempt = async {
                let found = names::addresses(name, self.port).await;
                connect(found.map_err(std::io::Error::other)?).await
            };
            match timeout(CONNECT_TIMEOUT, attempt).await {
                Ok(Ok(stream)) => {
                    // If this option cannot be set, replies are only slower.
                    let _ = stream.set_nodelay(true);
                    return Ok(stream);
                }
                Ok(Err(error)) => tried.push(format!("{name}: {error}")),
                Err(_) => tried.push(format!("{name}: timed out")),
            }
        }
        let (node, tried) = (node.to_owned(), tried.join(", "));
        Err(RemoteError::Unreachable { node, port: self.port, tried })
    }
}

fn silent(node: &str, error: &dyn fmt::Display) -> RemoteError {
    RemoteError::Silent { node: node.to_owned(), error: error.to_string() }
}

/// Returns the addresses of a node. Addresses in networks with `command="on"` come first.
fn addresses(config: &ClusterConfig, node: NodeId) -> Vec<&str> {
    let on = |lan: &&Lan| lan.command;
    let lans = config.lans.iter().filter(on).chain(config.lans.iter().filter(|lan| !lan.command));
    let members = lans.flat_map(|lan| &lan.nodes).filter(|member| member.node == node);
    let mut found: Vec<&str> = Vec::new();
    for member in members {
        let addr = member.addr.trim_start_matches('[').trim_end_matches(']');
        if !found.contains(&addr) {
            found.push(addr);
        }
    }
    found
}

/// The reason why a request got no usable reply.
#[derive(Debug, Error)]
pub enum ExchangeError {
    /// The connection was closed before the reply began.
    #[error(transparent)]
    Unanswered(#[from] hyper::Error),
    /// The reply is too long or truncated.
    #[error(transparent)]
    Unreadable(#[from] Box<dyn std::error::Error + Send + Sync>),
}

/// Sends a single request on the connection and reads the reply.
pub async fn exchange<S>(
    stream: S,
    request: Request<Full<Bytes>>,
) -> Result<RemoteAnswer, ExchangeError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = client::handshake(TokioIo::new(stream)).await?;
    let driving = tokio::spawn(connection);
    let answered = async {
        let answer = sender.send_request(request).await?;
        let status = answer.status();
        let content_type = answer.headers().get(CONTENT_TYPE).cloned();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await?.to_bytes();
        Ok(RemoteAnswer { status, content_type, body })
    };
    let answer = answered.await;
    driving.abort();
    answer
}

/// Serves `router` to the members of the cluster on `port`, on all addresses of this machine. If
/// the port is in use, logs a warning and retries until the port is free.
pub async fn serve(port: u16, security: watch::Receiver<StreamSecurity>, router: Router) {
    let warning = "cannot accept commands from other nodes: free the port, or choose another on \
        every node with `havre daemon --admin-port`";
    let listener = port::open(port, "commands of other nodes", warning).await;
    MemberListener::new(security, router).attend(&listener).await;
}

#[cfg(test)]
mod tests;
