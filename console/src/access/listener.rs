//! The listener on the console port: TLS, timeouts, and the security headers of every response.
//! [`places`] limits the connections.
//!
//! This file does not depend on the rest of the console, so a machine that is not in a cluster yet
//! can use it too.

mod grace_period;
pub(super) mod places;

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    http::{HeaderValue, Request},
    response::Response,
};
use havre_runtime::api::port;
use hyper::{
    body::Incoming,
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use rustls::{ConnectionCommon, ServerConfig};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::{AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tracing::debug;

use self::{grace_period::WriteTimeoutStream, places::ConnectionPlace};
use crate::words::Language;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the head of a request. It also limits how long a connection may be idle.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// The pause after each new connection, so that TLS handshakes cannot use a whole CPU core.
const ACCEPT_PAUSE: Duration = Duration::from_millis(1);
/// The first byte of a TLS connection (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// The content security policy. It ends with `form-action`, so that the URLs of the other nodes can
/// be appended.
pub(super) const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; frame-ancestors 'none'; \
    form-action 'self'";

/// The headers of every response. `Strict-Transport-Security` is deliberately absent. It would
/// apply to every port of the host, including the application's port. It would also stop users from
/// bypassing an expired certificate.
const HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_POLICY),
    ("cache-control", "no-store"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // With a stricter referrer policy, browsers would send `Origin: null` when they post to another
    // node, and that node would refuse the request.
    ("referrer-policy", "strict-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// Facts about the connection, which are attached to every request as an extension.
#[derive(Clone, Copy)]
pub(crate) struct BrowserConnection {
    pub(crate) address: IpAddr,
    /// See [`exported_key`].
    pub(crate) exported_key: [u8; 32],
}

/// Returns the TLS channel binding (RFC 9266). Both ends get the same value only if there is no man
/// in the middle.
pub(crate) fn exported_key<D>(tls: &ConnectionCommon<D>) -> Result<[u8; 32], rustls::Error> {
    tls.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
}

/// Serves `router` for ever. Dropping the future closes the port and all its connections.
pub(crate) async fn attend(port: u16, tls: impl Fn() -> Arc<ServerConfig>, router: Router) {
    let failure_hint = "the console's port cannot be opened; choose another with --console-port";
    let listener = port::open(port, "console", failure_hint).await;
    let mut tasks = JoinSet::new();
    let mut present: Vec<(ConnectionPlace, AbortHandle)> = Vec::new();
    loop {
        let (stream, from) =
            port::accept(&listener, "cannot accept a connection from a browser").await;
        while tasks.try_join_next().is_some() {}
        present.retain(|(_, task)| !task.is_finished());
        let place = ConnectionPlace::new(from.ip());
        let served = serve_browser(stream, tls(), router.clone(), place.clone());
        let task = tasks.spawn(async move {
            if let Err(error) = served.await {
                debug!(%from, %error, "a browser's connection ended");
            }
        });
        present.push((place, task));
        while let Some(index) = places::connection_to_close(present.iter().map(|(place, _)| place))
        {
            present.remove(index).1.abort();
        }
        sleep(ACCEPT_PAUSE).await;
    }
}

async fn serve_browser(
    stream: TcpStream,
    tls: Arc<ServerConfig>,
    router: Router,
    place: ConnectionPlace,
) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut first = [0];
    timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await??;
    if first != [TLS_HANDSHAKE] {
        return Ok(timeout(HANDSHAKE_TIMEOUT, ask_for_https(stream)).await??);
    }
    let handshake = TlsAcceptor::from(tls).accept(WriteTimeoutStream::new(stream));
    let stream = timeout(HANDSHAKE_TIMEOUT, handshake).await??;
    let exported_key = exported_key(stream.get_ref().1)?;
    let connection = BrowserConnection { address: place.address, exported_key };
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(connection);
        answer(router.clone(), place.clone(), request)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX);
    Ok(http.serve_connection(TokioIo::new(stream), service).await?)
}

async fn answer(
    router: Router,
    place: ConnectionPlace,
    mut request: Request<Incoming>,
) -> Result<Response, !> {
    place.await_turn().await;
    request.extensions_mut().insert(place.clone());
    let answered =
        TowerToHyperService::new(router).call(request.map(Body::new).map(grace_period::timed));
    let mut response = answered.await?;
    place.answered();
    for (name, value) in HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    Ok(response)
}

/// Replies to plain HTTP with a hint to use HTTPS. Browsers use plain HTTP if the address was typed
/// without `https://`.
async fn ask_for_https(mut stream: TcpStream) -> std::io::Result<()> {
    // Read the request first. If the socket were closed with unread bytes, the connection would be
    // reset before the browser shows the reply.
    stream.read_buf(&mut Vec::with_capacity(HEAD_BYTES_MAX)).await?;
    let text = Language::ALL.map(super::words::use_https).join("\n");
    let head = "HTTP/1.0 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8";
    stream.write_all(format!("{head}\r\n\r\n{text}\n").as_bytes()).await
}
