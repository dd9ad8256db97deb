//! The HTTP health check, which load balancers poll to decide whether to send clients to this node.
//!
//! | request | reply |
//! |---|---|
//! | `GET /health/NAME` | 200 if the module is PRIM, ALONE or UP, and Ready; otherwise 404 |
//! | `GET /var/modules/NAME/ready.txt` | the same |
//! | `HEAD` on either path | the same, without a body |
//! | `GET /` | redirects a browser to the console |
//! | anything else | 404, or 405 for other methods |
//!
//! There is no authentication, because load balancers cannot log in and the reply reveals only the
//! module's state. The status is never 503, because some load balancers react to 503 by retrying
//! instead of choosing another node.
//!
//! The server has its own thread and port. It reads the module states from the [`HealthBoard`], so
//! requests never stall the daemon's event loop. That loop updates the board after each change
//! ([`keep`]). If the loop has not refreshed the board recently, the reply is 404, because a hung
//! daemon is not healthy.
//!
//! Source of paths and codes: SafeKit 8.2 User's Guide, "health check" of load balancers.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use havre_core::status::{ModuleStatus, NodeStatus, Phase, State};
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, HOST, HeaderValue, LOCATION},
    http::uri::Authority,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    task::AbortHandle,
};

use super::{port, thread::ServiceThread};
use crate::node::agent::Inbox;

/// The default TCP port. Source: SafeKit's web port.
pub const HEALTH_PORT_DEFAULT: u16 = 9010;

/// The maximum number of open connections. At the limit, a new connection closes the oldest one.
const CONNECTIONS_MAX: usize = 256;
/// The maximum size of the request line and headers, in bytes.
const HEADER_BYTES_MAX: usize = 8 * 1024;
/// The maximum number of headers in a request.
const HEADERS_MAX: usize = 64;
/// A client must send its request within this time after it connects, or after the previous reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which the daemon's event loop confirms that the board is current.
const CONFIRM_PERIOD: Duration = Duration::from_millis(500);
/// The board is not trusted if its last confirmation is older than this.
const STALE: Duration = Duration::from_secs(3);

/// The state of each module, and the time at which the daemon's event loop last confirmed these
/// states.
#[derive(Debug, Clone, Default)]
pub struct HealthBoard {
    cluster_status: Arc<Mutex<Option<HealthStates>>>,
    console_port: Option<u16>,
}

#[derive(Debug)]
struct HealthStates {
    confirmed: Instant,
    modules: BTreeMap<String, (State, Phase)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModuleHealth {
    /// The load balancer may send clients.
    Ready(State),
    NotReady(State, Phase),
    Unknown,
    /// The daemon is starting or shutting down, or its event loop is hung.
    Silent,
}

impl HealthBoard {
    /// Creates an empty board. Browsers are redirected to the console on `console_port`.
    pub fn beside(console_port: Option<u16>) -> Self {
        Self { console_port, ..Self::default() }
    }

    /// Replaces the states of all modules.
    pub fn show(&self, status: &NodeStatus) {
        let state_of = |module: &ModuleStatus| (module.name.clone(), (module.state, module.phase));
        let modules = status.modules.iter().map(state_of).collect();
        *self.cluster_status() = Some(HealthStates { confirmed: Instant::now(), modules });
    }

    /// Records that the states on the board are still current.
    pub fn confirm(&self) {
        if let Some(cluster_status) = self.cluster_status().as_mut() {
            cluster_status.confirmed = Instant::now();
        }
    }

    /// Makes every module report [`ModuleHealth::Silent`] until the next [`show`](Self::show).
    pub fn clear(&self) {
        *self.cluster_status() = None;
    }

    pub fn health(&self, now: Instant, module: &str) -> ModuleHealth {
        let cluster_status = self.cluster_status();
        let Some(cluster_status) = cluster_status.as_ref() else { return ModuleHealth::Silent };
        if now.saturating_duration_since(cluster_status.confirmed) > STALE {
            return ModuleHealth::Silent;
        }
        match cluster_status.modules.get(module) {
            Some((state, phase)) if takes_clients(*state, *phase) => ModuleHealth::Ready(*state),
            Some((state, phase)) => ModuleHealth::NotReady(*state, *phase),
            None => ModuleHealth::Unknown,
        }
    }

    fn cluster_status(&self) -> std::sync::MutexGuard<'_, Option<HealthStates>> {
        // A poisoned lock is safe to use: the states are replaced as a whole, so a panic cannot
        // leave them partly updated.
        self.cluster_status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a module in this state runs its application, or is about to.
pub const fn serves(state: State) -> bool {
    matches!(state, State::Prim | State::Alone | State::Up)
}

/// Returns whether a module in this state and phase is ready for clients.
pub(crate) const fn takes_clients(state: State, phase: Phase) -> bool {
    serves(state) && matches!(phase, Phase::Ready)
}

/// Keeps the board up to date while the agent (the daemon's event loop) runs. It updates the board
/// after each event of the node, and confirms the board periodically in between. This future must
/// run on the agent's thread, so that the confirmations stop if the agent hangs.
pub async fn keep(board: HealthBoard, mut inbox: Inbox) {
    loop {
        let Ok(status) = inbox.status().await else { break };
        board.show(&status);
        loop {
            tokio::select! {
                biased;
                event = inbox.event() => match event {
                    Ok(()) => break,
                    Err(_) => return board.clear(),
                },
                () = tokio::time::sleep(CONFIRM_PERIOD) => board.confirm(),
            }
        }
    }
    board.clear();
}

/// Serves the health check on `port`, on all addresses of this machine, until the returned thread
/// is dropped. If the port is in use, logs a warning and retries until the port is free.
pub fn start(port: u16, board: HealthBoard) -> io::Result<ServiceThread> {
    ServiceThread::start("health", async move { serve(port, &board).await })
}

async fn serve(port: u16, board: &HealthBoard) {
    let warning = "health check not served, so load balancers see this node as down: free the \
        port, or choose another with `havre daemon --health-port`";
    let listener = port::open(port, "health check", warning).await;
    answer_all(listener, board).await;
}

async fn answer_all(listener: TcpListener, board: &HealthBoard) {
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let warning = "health check: cannot accept a connection";
        let (stream, _) = port::accept(&listener, warning).await;
        open.retain(|connection| !connection.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(tokio::spawn(serve_connection(stream, board.clone())).abort_handle());
    }
}

async fn serve_connection(stream: TcpStream, board: HealthBoard) {
    // If this option cannot be set, replies are only slower.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| {
        let response = answer(&board, &request);
        async move { Ok::<_, !>(response) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
    builder.max_buf_size(HEADER_BYTES_MAX).max_headers(HEADERS_MAX);
    // A client's error affects only that client's connection.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

/// Extracts the module name from a health check path.
fn module_of(path: &str) -> Option<&str> {
    let name = match path.strip_prefix("/health/") {
        Some(name) => name,
        None => path.strip_circumfix("/var/modules/", "/ready.txt")?,
    };
    (!name.is_empty() && !name.contains('/')).then_some(name)
}

/// Returns the console's URL if the request is a browser's request for `/`. Other clients are not
/// redirected, because some load balancers treat a redirect as healthy.
fn console_for(board: &HealthBoard, request: &Request<Incoming>) -> Option<HeaderValue> {
    let header = |name| request.headers().get(name)?.to_str().ok();
    let is_browser = header(ACCEPT)?.contains("text/html");
    let port = board.console_port.filter(|_| is_browser && request.uri().path() == "/")?;
    let host: Authority = header(HOST)?.parse().ok()?;
    format!("https://{}:{port}/", host.host()).parse().ok()
}

fn answer(board: &HealthBoard, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let (status, body) = if request.method() != Method::GET && request.method() != Method::HEAD {
        (StatusCode::METHOD_NOT_ALLOWED, "GET or HEAD\n".to_owned())
    } else {
        match module_of(request.uri().path()) {
            None => (StatusCode::NOT_FOUND, "no such page\n".to_owned()),
            Some(name) => match board.health(Instant::now(), name) {
                ModuleHealth::Ready(state) => (StatusCode::OK, format!("{state} Ready\n")),
                ModuleHealth::NotReady(state, phase) => {
                    (StatusCode::NOT_FOUND, format!("{state} {phase}\n"))
                }
                ModuleHealth::Unknown => (StatusCode::NOT_FOUND, "no such module\n".to_owned()),
                ModuleHealth::Silent => (StatusCode::NOT_FOUND, "unknown\n".to_owned()),
            },
        }
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    } else if let Some(console) = console_for(board, request) {
        headers.insert(LOCATION, console);
        *response.status_mut() = StatusCode::FOUND;
    }
    response
}

#[cfg(test)]
mod tests;
