//! The interface between nodes: each daemon serves its own to the members of its cluster over TLS,
//! and passes requests for `/api/v1/nodes/NODE/...` on to that node.
//!
//! Both sides show a certificate of the cluster's authority. Every member may give every order:
//! root of one node commands the whole cluster, as with SafeKit's `-H`.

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
    time::timeout,
};

use self::door::MemberListener;
use super::{configuration::grace_period, port};
use crate::{
    network::transport::{
        connect::connect,
        tls::{StreamSecurity, TlsError},
    },
    system::probe::names,
};

/// TCP port unless the daemon is told otherwise. Source: SafeKit's HTTPS port.
pub const ADMIN_PORT_DEFAULT: u16 = 9453;

/// Largest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest time from a connection to its request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest time until one address of a node answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time until a node has answered a request. Shorter than the client's own time-out, so
/// that the user learns which node is silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Why another node did not answer.
#[derive(Debug, Error)]
pub enum RemoteError {
    #[error("\"{name}\" is not a node of this cluster ({})", .known.join(", "))]
    UnknownNode {
        name: String,
        /// Every node of the cluster, this one included.
        known: Vec<String>,
    },
    #[error("{node} cannot be reached ({tried}): is its daemon running, and TCP port {port} open?")]
    Unreachable {
        node: String,
        port: u16,
        /// Each address with its error.
        tried: String,
    },
    /// The TLS handshake failed, for example because another node has that address.
    #[error("{0}")]
    Untrusted(#[from] TlsError),
    /// The connection ended or timed out before the whole answer had come.
    #[error("{node} does not answer: {error}")]
    Silent {
        node: String,
        /// What the connection reported, or the time-out that passed.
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
    own: NodeId,
    security: StreamSecurity,
    port: u16,
}

impl RemoteNodes {
    /// The neighbours of `own`, whose daemons serve `port`.
    pub fn new(config: ClusterConfig, own: NodeId, security: StreamSecurity, port: u16) -> Self {
        Self { config, own, security, port }
    }

    /// Includes this node.
    pub fn names(&self) -> &[String] {
        &self.config.nodes
    }

    pub fn own_name(&self) -> &str {
        self.config.name_of(self.own)
    }

    /// The node with this name or address; `None` if none of the cluster has it.
    pub fn node_at(&self, addr: &str) -> Option<&str> {
        let has = |node: &NodeId| {
            self.config.name_of(*node) == addr || addresses(&self.config, *node).contains(&addr)
        };
        self.config.node_ids().find(has).map(|node| self.config.name_of(node))
    }

    /// Sends a request to a node and returns its answer; `path` begins with `/api/`.
    pub async fn ask(
        &self,
        node: &str,
        method: Method,
        path: &str,
        content_type: Option<HeaderValue>,
        body: Bytes,
    ) -> Result<RemoteAnswer, RemoteError> {
        let id = self.config.node_named(node).ok_or_else(|| RemoteError::UnknownNode {
            name: node.to_owned(),
            known: self.config.nodes.clone(),
        })?;
        let stream = self.connect(id, node).await?;
        let stream = match timeout(HANDSHAKE_TIMEOUT, self.security.connect(stream, id)).await {
            Ok(stream) => stream?,
            Err(_) => {
                let limit = HANDSHAKE_TIMEOUT.as_secs();
                return Err(silent(node, &format!("no TLS handshake within {limit} s")));
            }
        };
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

    async fn connect(&self, id: NodeId, node: &str) -> Result<TcpStream, RemoteError> {
        let mut tried = Vec::new();
        for name in addresses(&self.config, id) {
            let attempt = async {
                let found = names::addresses(name, self.port).await;
                connect(found.map_err(std::io::Error::other)?).await
            };
            match timeout(CONNECT_TIMEOUT, attempt).await {
                Ok(Ok(stream)) => {
                    // Without it, answers are slower but arrive.
                    let _ = stream.set_nodelay(true);
                    return Ok(stream);
                }
                Ok(Err(error)) => tried.push(format!("{name}: {error}")),
                Err(_) => tried.push(format!("{name}: silent")),
            }
        }
        let (node, tried) = (node.to_owned(), tried.join(", "));
        Err(RemoteError::Unreachable { node, port: self.port, tried })
    }
}

fn silent(node: &str, error: &dyn fmt::Display) -> RemoteError {
    RemoteError::Silent { node: node.to_owned(), error: error.to_string() }
}

/// The addresses of a node; those in networks with `command="on"` come first.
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

/// Why a request has no answer.
#[derive(Debug, Error)]
pub enum ExchangeError {
    /// The connection ended before an answer had begun.
    #[error(transparent)]
    Unanswered(#[from] hyper::Error),
    /// The answer is too long, or was cut.
    #[error(transparent)]
    Unreadable(#[from] Box<dyn std::error::Error + Send + Sync>),
}

/// Sends the only request of a connection, and reads the answer.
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

/// Serves `router` to the members of the cluster, on `port` of every address of this machine. If
/// another program has the port, this logs a warning and tries again until the port is free.
pub async fn serve(port: u16, security: StreamSecurity, router: Router) {
    let complaint = "commands of other nodes are not served: free the port, or choose another on \
                     every node with `havre daemon --admin-port`";
    let listener = port::open(port, "commands of other nodes", complaint).await;
    MemberListener::new(security, router).attend(&listener).await;
}

#[cfg(test)]
mod tests;
