//! The health check: may a load balancer send clients to this node?
//!
//! | request | answer |
//! |---|---|
//! | `GET /health/NAME` | 200 if the module is PRIM, ALONE or UP, and Ready; otherwise 404 |
//! | `GET /var/modules/NAME/ready.txt` | the same |
//! | `HEAD` of the same | the same without a body |
//! | `GET /` | leads a browser to the console |
//! | anything else | 404, or 405 for other methods |
//!
//! There is no authentication: load balancers cannot log in, and the answer only tells the module's
//! state. The answer is never 503: some balancers take it as a reason to ask again instead of going
//! elsewhere.
//!
//! The server has its own thread and port. It reads the [`HealthBoard`], which the daemon's loop
//! updates after each change ([`keep`]), so requests never hold up that loop. If the loop has not
//! confirmed the board lately, the answer is 404: a daemon that hangs is not healthy.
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

/// TCP port unless the daemon is told otherwise. Source: SafeKit's web port.
pub const HEALTH_PORT_DEFAULT: u16 = 9010;

/// Connections at once; a further one ends the oldest.
const CONNECTIONS_MAX: usize = 256;
/// Longest request that is read, in bytes of its line and headers.
const HEADER_BYTES_MAX: usize = 8 * 1024;
/// Headers of a request at most.
const HEADERS_MAX: usize = 64;
/// Time for a client to send its request, counted from its connection or from the last answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two confirmations of the board.
const CONFIRM_PERIOD: Duration = Duration::from_millis(500);
/// Age of the last confirmation from which on the board is not trusted.
const STALE: Duration = Duration::from_secs(3);

/// The state of each module, and when the daemon's loop last confirmed it.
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
    /// The daemon is starting or ending, or its loop hangs.
    Silent,
}

impl HealthBoard {
    /// An empty board of a daemon whose console has that port.
    pub fn beside(console_port: Option<u16>) -> Self {
        Self { console_port, ..Self::default() }
    }

    /// Replaces the states of all modules.
    pub fn show(&self, status: &NodeStatus) {
        let state_of = |module: &ModuleStatus| (module.name.clone(), (module.state, module.phase));
        let modules = status.modules.iter().map(state_of).collect();
        *self.cluster_status() = Some(HealthStates { confirmed: Instant::now(), modules });
    }

    /// Notes that the states on the board are still current.
    pub fn confirm(&self) {
        if let Some(cluster_status) = self.cluster_status().as_mut() {
            cluster_status.confirmed = Instant::now();
        }
    }

    /// Makes every answer [`ModuleHealth::Silent`] until the next [`show`](Self::show).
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
        // Use a poisoned lock: the picture is replaced as a whole, so a panic cannot leave half of
        // one.
        self.cluster_status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the application of a module runs in this state, or is about to.
pub const fn serves(state: State) -> bool {
    matches!(state, State::Prim | State::Alone | State::Up)
}

/// Whether a module in this state serves clients.
pub(crate) const fn takes_clients(state: State, phase: Phase) -> bool {
    serves(state) && matches!(phase, Phase::Ready)
}

/// Keeps the board up to date while the agent runs: writes it after each event of the node, and
/// confirms it in between. It must run on the agent's thread, so that a hanging agent confirms
/// nothing.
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

/// Serves `port` on every address of this machine until the result is dropped. If another program
/// has the port, this logs a warning and tries again until the port is free.
pub fn start(port: u16, board: HealthBoard) -> io::Result<ServiceThread> {
    ServiceThread::start("health", async move { serve(port, &board).await })
}

async fn serve(port: u16, board: &HealthBoard) {
    let complaint = "health check not served: load balancers see this node as down; free the \
                     port, or choose another with `havre daemon --health-port`";
    let listener = port::open(port, "health check", complaint).await;
    answer_all(listener, board).await;
}

async fn answer_all(listener: TcpListener, board: &HealthBoard) {
    let mut open: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        let complaint = "health check: a connection was not accepted";
        let (stream, _) = port::accept(&listener, complaint).await;
        open.retain(|connection| !connection.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(tokio::spawn(converse(stream, board.clone())).abort_handle());
    }
}

async fn converse(stream: TcpStream, board: HealthBoard) {
    // Without it, answers are slower but arrive.
    let _ = stream.set_nodelay(true);
    let service = service_fn(|request| {
        let response = answer(&board, &request);
        async move { Ok::<_, std::convert::Infallible>(response) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
    builder.max_buf_size(HEADER_BYTES_MAX).max_headers(HEADERS_MAX);
    // An error of the client ends its connection only.
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}

/// The module that a path asks about.
fn module_of(path: &str) -> Option<&str> {
    let name = match path.strip_prefix("/health/") {
        Some(name) => name,
        None => path.strip_prefix("/var/modules/")?.strip_suffix("/ready.txt")?,
    };
    (!name.is_empty() && !name.contains('/')).then_some(name)
}

/// Where a browser that asks for `/` finds the console. Load balancers get none: some count a
/// redirection as healthy.
fn console_for(board: &HealthBoard, request: &Request<Incoming>) -> Option<HeaderValue> {
    let header = |name| request.headers().get(name)?.to_str().ok();
    let is_browser = header(ACCEPT)?.contains("text/html");
    let port = board.console_port.filter(|_| is_browser && request.uri().path() == "/")?;
    let host: Authority = header(HOST)?.parse().ok()?;
    format!("https://{}:{port}/", host.host()).parse().ok()
}

fn answer(board: &HealthBoard, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let (status, words) = if request.method() != Method::GET && request.method() != Method::HEAD {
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
    let mut response = Response::new(Full::new(Bytes::from(words)));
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
