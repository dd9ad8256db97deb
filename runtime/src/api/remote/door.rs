//! Accepts connections to the interface for other nodes. Anybody may connect, but only a member of
//! the cluster passes the TLS handshake; [`must_go`] chooses whom to disconnect when too many
//! connections have not passed it.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError},
};

use axum::{Extension, Router};
use havre_core::{ids::NodeId, time::Instant};
use hyper::server::conn::http1;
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

/// Requests of members at once; a further one waits. Each of up to 31 other nodes always has one
/// open, with which it watches this node; they must leave room for commands.
const REQUESTS_MAX: usize = 96;

/// How far a connection has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionStage {
    /// Nothing was received yet.
    Silent,
    /// The TLS handshake is under way.
    IntroducesItself,
    /// It is a member of the cluster.
    Known,
}

/// A connection whose TLS handshake is not complete yet.
struct PendingConnection {
    from: IpAddr,
    stage: watch::Receiver<ConnectionStage>,
    task: AbortHandle,
}

/// What all connections share.
struct ListenerState {
    security: StreamSecurity,
    router: Router,
    room: Semaphore,
    refusals: Mutex<FailedConnections>,
    /// Wakes [`MemberListener::attend`] after a refusal, so that it is reported.
    event: Notify,
}

/// Accepts connections, and closes some when there are too many.
pub(super) struct MemberListener {
    house: Arc<ListenerState>,
    guests: Vec<PendingConnection>,
    opened: time::Instant,
}

impl MemberListener {
    pub(super) fn new(security: StreamSecurity, router: Router) -> Self {
        let (room, event) = (Semaphore::new(REQUESTS_MAX), Notify::new());
        let house = ListenerState { security, router, room, refusals: Mutex::default(), event };
        Self { house: Arc::new(house), guests: Vec::new(), opened: time::Instant::now() }
    }

    /// Never returns.
    pub(super) async fn attend(mut self, listener: &TcpListener) {
        let complaint = "a command's connection was not accepted";
        loop {
            let due = self.house.refusals().deadline();
            let due = due.map(|at| self.opened + at.since(Instant::ZERO));
            tokio::select! {
                (stream, from) = port::accept(listener, complaint) => {
                    self.welcome(stream, from);
                    // Let the task of this connection run now: in a flood of connections it
                    // would otherwise be closed before anything it sent was read.
                    tokio::task::yield_now().await;
                }
                () = self.house.event.notified() => {}
                () = time::sleep_until(due.unwrap_or(self.opened)), if due.is_some() => {}
            }
            let now = Instant::ZERO + self.opened.elapsed();
            if let Some(refused) = self.house.refusals().report(now) {
                warn!("refused at the port for commands of other nodes: {refused}");
            }
        }
    }

    fn welcome(&mut self, stream: TcpStream, from: SocketAddr) {
        let from = from.ip();
        let is_at = |guest: &PendingConnection, stage| *guest.stage.borrow() == stage;
        self.guests
            .retain(|guest| !guest.task.is_finished() && !is_at(guest, ConnectionStage::Known));
        let visitor = |guest: &PendingConnection| UnverifiedConnection {
            from: guest.from,
            introduces_itself: is_at(guest, ConnectionStage::IntroducesItself),
        };
        let present: Vec<UnverifiedConnection> = self.guests.iter().map(visitor).collect();
        if let Some(index) = must_go(&present, from, self.house.security.homes()) {
            let gone = self.guests.remove(index);
            // It cannot have passed the handshake since it was chosen: its task runs on this
            // thread.
            gone.task.abort();
            self.house.refuse(gone.from, "it had to make room for further ones");
        }
        let (tells_stage, stage) = watch::channel(ConnectionStage::Silent);
        let talk = Arc::clone(&self.house).converse(stream, from, tells_stage);
        self.guests.push(PendingConnection {
            from,
            stage,
            task: tokio::spawn(talk).abort_handle(),
        });
    }
}

impl ListenerState {
    fn refusals(&self) -> std::sync::MutexGuard<'_, FailedConnections> {
        // Use a poisoned lock: it only protects counters.
        self.refusals.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn refuse(&self, from: IpAddr, why: impl std::fmt::Display) {
        self.refusals().count(from, why);
        self.event.notify_one();
    }

    /// One connection carries one request.
    async fn converse(
        self: Arc<Self>,
        stream: TcpStream,
        from: IpAddr,
        stage: watch::Sender<ConnectionStage>,
    ) {
        let (node, stream) = match timeout(HANDSHAKE_TIMEOUT, self.meet(stream, &stage)).await {
            Ok(Ok(met)) => met,
            Ok(Err(error)) => return self.refuse(from, error),
            Err(_) => return self.refuse(from, "it did not say in time who it is"),
        };
        stage.send_replace(ConnectionStage::Known);
        let Ok(_place) = self.room.acquire().await else { return };
        let caller = Caller(format!("root@{}", self.security.name_in_words(node)));
        let router = self.router.clone().layer(Extension(caller));
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HANDSHAKE_TIMEOUT);
        let service = TowerToHyperService::new(router);
        let serving = builder.serve_connection(TokioIo::new(stream), service);
        // An error of the other side ends its connection only.
        let _ = timeout(ANSWER_TIMEOUT + SCRIPTS_LIMIT, serving).await;
    }

    async fn meet(
        &self,
        stream: TcpStream,
        stage: &watch::Sender<ConnectionStage>,
    ) -> Result<(NodeId, TlsStream<TcpStream>), TlsError> {
        let begun = self.security.begin(stream).await?;
        stage.send_replace(ConnectionStage::IntroducesItself);
        self.security.finish(begun).await
    }
}
