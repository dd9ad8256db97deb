//! Accepts API connections from other nodes. Any client can connect, but only a member of the
//! cluster passes the TLS handshake. If too many connections are still unauthenticated, [`must_go`]
//! chooses which one to close.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
};

use axum::Router;
use havre_core::{ids::NodeId, time::Instant};
use hyper::{
    Request,
    body::Incoming,
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Notify, Semaphore, watch},
    task::AbortHandle,
    time::{self, timeout},
};
use tokio_rustls::server::TlsStream;
use tracing::warn;

use super::{
    super::{configuration::SCRIPTS_LIMIT, port},
    ANSWER_TIMEOUT, HANDSHAKE_TIMEOUT,
};
use crate::{
    api::routes::Caller,
    network::transport::{
        tls::{StreamSecurity, TlsError},
        visitors::{FailedConnections, UnverifiedConnection, must_go},
    },
};

/// The maximum number of concurrent requests from members. Further requests wait. Each of up to 63
/// other nodes keeps one request open to watch this node. The remaining slots are for commands.
const REQUESTS_MAX: usize = 96;

/// The progress of a connection's authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionStage {
    /// Nothing has been received yet.
    Silent,
    /// The TLS handshake is under way.
    Handshaking,
    /// The client is authenticated as a member of the cluster.
    Known,
}

/// A connection whose TLS handshake is not complete yet.
struct PendingConnection {
    from: IpAddr,
    stage: watch::Receiver<ConnectionStage>,
    task: AbortHandle,
}

/// The state that all connections share.
struct ListenerState {
    security: watch::Receiver<StreamSecurity>,
    router: Router,
    request_slots: Semaphore,
    refusals: Mutex<FailedConnections>,
    /// Wakes [`MemberListener::attend`] after a refusal, so that the refusal is logged.
    refusal_counted: Notify,
}

/// Accepts connections, and closes unauthenticated ones when there are too many.
pub(super) struct MemberListener {
    shared: Arc<ListenerState>,
    pending: Vec<PendingConnection>,
    opened: time::Instant,
}

impl MemberListener {
    pub(super) fn new(security: watch::Receiver<StreamSecurity>, router: Router) -> Self {
        let (request_slots, refusal_counted) = (Semaphore::new(REQUESTS_MAX), Notify::new());
        let shared = ListenerState {
            security,
            router,
            request_slots,
            refusals: Mutex::default(),
            refusal_counted,
        };
        Self { shared: Arc::new(shared), pending: Vec::new(), opened: time::Instant::now() }
    }

    /// Accepts and serves connections forever.
    pub(super) async fn attend(mut self, listener: &TcpListener) {
        let warning = "cannot accept an API connection from another node";
        loop {
            let due = self.shared.refusals().deadline();
            let due = due.map(|at| self.opened + at.since(Instant::ZERO));
            tokio::select! {
                (stream, from) = port::accept(listener, warning) => {
                    self.admit(stream, from);
                    // Let the new connection's task run now. Otherwise, during a flood, the
                    // connection would be closed before any of its data had been read.
                    tokio::task::yield_now().await;
                }
                () = self.shared.refusal_counted.notified() => {}
                () = time::sleep_until(due.unwrap_or(self.opened)), if due.is_some() => {}
            }
            let now = Instant::ZERO + self.opened.elapsed();
            if let Some(refused) = self.shared.refusals().report(now) {
                warn!("refused connections to the admin port: {refused}");
            }
        }
    }

    fn admit(&mut self, stream: TcpStream, from: SocketAddr) {
        let from = from.ip();
        let is_at = |connection: &PendingConnection, stage| *connection.stage.borrow() == stage;
        self.pending.retain(|connection| {
            !connection.task.is_finished() && !is_at(connection, ConnectionStage::Known)
        });
        let as_unverified = |connection: &PendingConnection| UnverifiedConnection {
            from: connection.from,
            introduces_itself: is_at(connection, ConnectionStage::Handshaking),
        };
        let present: Vec<UnverifiedConnection> = self.pending.iter().map(as_unverified).collect();
        let surplus = must_go(&present, from, self.shared.security.borrow().member_addresses());
        if let Some(index) = surplus {
            let evicted = self.pending.remove(index);
            // The connection's task runs on this thread, so the handshake cannot have completed
            // after `must_go` chose the connection.
            evicted.task.abort();
            self.shared
                .refuse(evicted.from, "the connection was closed to make room for newer ones");
        }
        let (stage_sender, stage) = watch::channel(ConnectionStage::Silent);
        let serving_client = Arc::clone(&self.shared).serve_client(stream, from, stage_sender);
        self.pending.push(PendingConnection {
            from,
            stage,
            task: tokio::spawn(serving_client).abort_handle(),
        });
    }
}

impl ListenerState {
    fn refusals(&self) -> std::sync::MutexGuard<'_, FailedConnections> {
        // A poisoned lock is safe to use, because it protects only counters.
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn refuse(&self, from: IpAddr, why: impl std::fmt::Display) {
        self.refusals().count(from, why);
        self.refusal_counted.notify_one();
    }

    /// Authenticates the client and serves its single request.
    async fn serve_client(
        self: Arc<Self>,
        stream: TcpStream,
        from: IpAddr,
        stage: watch::Sender<ConnectionStage>,
    ) {
        let (node, stream) = match timeout(HANDSHAKE_TIMEOUT, self.handshake(stream, &stage)).await
        {
            Ok(Ok(met)) => met,
            Ok(Err(error)) => return self.refuse(from, error),
            Err(_) => return self.refuse(from, "the TLS handshake timed out"),
        };
        stage.send_replace(ConnectionStage::Known);
        let Ok(_slot) = self.request_slots.acquire().await else { return };
        let caller = Caller(format!("root@{}", self.security.borrow().name_in_words(node)));
        let router = TowerToHyperService::new(self.router.clone());
        // A layer for the caller would rebuild every route for each connection.
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(caller.clone());
            router.call(request)
        });
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HANDSHAKE_TIMEOUT);
        let serving = builder.serve_connection(TokioIo::new(stream), service);
        // A client's error affects only that client's connection.
        let _ = timeout(ANSWER_TIMEOUT + SCRIPTS_LIMIT, serving).await;
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        stage: &watch::Sender<ConnectionStage>,
    ) -> Result<(NodeId, TlsStream<TcpStream>), TlsError> {
        let security = self.security.borrow().clone();
        let begun = security.begin(stream).await?;
        stage.send_replace(ConnectionStage::Handshaking);
        security.finish(begun).await
    }
}
