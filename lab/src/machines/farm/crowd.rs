//! A *crowd*: many simultaneous clients of a farm, with a record of every request.
//!
//! *Standing* clients keep their connection open and send a request on it from time to time.
//! *Passing* clients open a new connection for each request. If a client gets no reply, it retries
//! on additional connections while it keeps waiting on the first.
//!
//! Every request has a unique number, which the web servers log ([`RequestLedger`]). The logs show
//! which requests were answered, and by how many nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::clients::next_request;
use crate::machines::ClientNamespace;

/// How long a client waits for one connection and its first reply.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
/// The timeout for a client that tries only once. It leaves time for TCP to retransmit a lost
/// segment, which happens after 1 s and after 3 s.
const WAIT_LIMIT_ONCE: Duration = Duration::from_secs(10);
/// How long a client keeps waiting on its old connection after a retry has been answered. If no
/// reply arrives, the old connection counts as broken. The limit is long because TCP can pause for
/// 3 s and then for 6 s before it retransmits.
const WAIT_LIMIT_FIRST: Duration = Duration::from_secs(8);
/// The number of clients that send requests at the same time in [`ask_each`].
const CONCURRENT_CLIENTS: usize = 64;

/// How the clients behave.
#[derive(Debug, Clone)]
pub struct CrowdSpec {
    /// The addresses of the clients that keep their connection open.
    pub standing: Vec<IpAddr>,
    /// The pause between two requests of a standing client.
    pub standing_pause: Duration,
    /// How long a standing client waits for a reply before it retries on another connection.
    pub standing_retry: Duration,
    /// The addresses of the clients that open a new connection for each request.
    pub passing: Vec<IpAddr>,
    /// The pause between two requests of a passing client.
    pub passing_pause: Duration,
    /// How long a passing client waits for a reply before it retries on another connection.
    pub passing_retry: Duration,
}

impl CrowdSpec {
    /// Returns a crowd with one client for each address. The first `standing` clients keep their
    /// connection open.
    pub fn of(addresses: &[IpAddr], standing: usize) -> Self {
        let (standing, passing) = addresses.split_at(standing.min(addresses.len()));
        Self {
            standing: standing.to_vec(),
            standing_pause: Duration::from_millis(250),
            standing_retry: Duration::from_millis(20),
            passing: passing.to_vec(),
            passing_pause: Duration::from_secs(2),
            passing_retry: Duration::from_millis(200),
        }
    }
}

/// A request that was answered.
#[derive(Debug, Clone)]
pub struct AnsweredRequest {
    pub client: IpAddr,
    /// When the client first sent the request.
    pub asked: Instant,
    pub answered: Instant,
    /// The node that answered.
    pub node: String,
    /// The number of the request that was answered.
    pub request: u64,
    /// Whether the client had to retry because its first request was not answered in time.
    pub again: bool,
    /// Whether the request went over a connection that was already open.
    pub standing: bool,
}

/// A connection that ended although the client had not closed it.
#[derive(Debug, Clone)]
pub struct BrokenConnection {
    pub client: IpAddr,
    /// The node at the other end.
    pub node: String,
    /// When the client noticed that the connection was broken.
    pub at: Instant,
}

/// Everything that the clients observed.
#[derive(Debug, Clone, Default)]
pub struct CrowdRecord {
    /// The answered requests, in the order of their replies.
    pub visits: Vec<AnsweredRequest>,
    /// Connections that broke.
    pub broken: Vec<BrokenConnection>,
}

impl CrowdRecord {
    /// Returns the longest recovery time among the clients that `whose` selects. A client's
    /// recovery time runs from `fault` to its next reply. Replies from the node `dead` do not
    /// count.
    ///
    /// Returns `None` if no selected client noticed the fault.
    pub fn served_again(
        &self,
        fault: Instant,
        dead: &str,
        whose: impl Fn(IpAddr) -> bool,
    ) -> Option<Duration> {
        let mut first: BTreeMap<IpAddr, &AnsweredRequest> = BTreeMap::new();
        let after = self.visits.iter().filter(|v| v.answered > fault && v.node != dead);
        for visit in after.filter(|visit| whose(visit.client)) {
            first.entry(visit.client).or_insert(visit);
        }
        let noticed = first.values().filter(|visit| visit.again || visit.asked < fault);
        noticed.map(|visit| visit.answered - fault).max()
    }

    /// Returns the clients that `node` was serving at the time `before`, judged by each client's
    /// last reply.
    pub fn clients_of(&self, node: &str, before: Instant) -> BTreeSet<IpAddr> {
        let mut last: BTreeMap<IpAddr, &str> = BTreeMap::new();
        for visit in self.visits.iter().filter(|visit| visit.answered < before) {
            last.insert(visit.client, &visit.node);
        }
        last.into_iter().filter(|(_, by)| *by == node).map(|(client, _)| client).collect()
    }

    /// Returns the broken connections to all nodes except `dead`.
    pub fn broken_elsewhere(&self, dead: &str) -> impl Iterator<Item = &BrokenConnection> {
        self.broken.iter().filter(move |broken| broken.node != dead)
    }
}

/// The running clients.
#[derive(Debug)]
pub struct Crowd {
    common: Arc<CrowdState>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
struct CrowdState {
    to: SocketAddr,
    ending: AtomicBool,
    standing: AtomicU64,
    seen: Mutex<CrowdRecord>,
}

impl CrowdState {
    fn seen(&self) -> MutexGuard<'_, CrowdRecord> {
        // A poisoned lock is harmless, because the lists are consistent after every statement.
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_ending(&self) -> bool {
        self.ending.load(Ordering::Relaxed)
    }
}

impl Crowd {
    /// Starts the clients in the network namespace `place`. Their first requests are spread over
    /// `standing_pause` and `passing_pause`.
    ///
    /// # Errors
    /// Fails if a thread or a file descriptor cannot be created.
    pub fn start(place: ClientNamespace, to: SocketAddr, spec: CrowdSpec) -> Result<Self> {
        let common = Arc::new(CrowdState {
            to,
            ending: AtomicBool::new(false),
            standing: AtomicU64::new(0),
            seen: Mutex::default(),
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let here = Arc::clone(&common);
        let thread = std::thread::Builder::new().name("crowd".to_owned()).spawn(move || {
            place.move_in().expect("root may enter a namespace that it made");
            runtime.block_on(run_clients(&here, &spec));
        });
        Ok(Self { common, thread: thread.context("cannot start a thread for the clients")? })
    }

    /// Returns the number of requests that have been answered so far.
    pub fn answered(&self) -> usize {
        self.common.seen().visits.len()
    }

    /// Returns the number of standing clients whose connection is open now.
    pub fn standing(&self) -> u64 {
        self.common.standing.load(Ordering::Relaxed)
    }

    /// Returns what the clients have observed so far.
    pub fn seen(&self) -> CrowdRecord {
        self.common.seen().clone()
    }

    /// Stops all clients and returns what they observed.
    pub fn stop(self) -> CrowdRecord {
        self.common.ending.store(true, Ordering::Relaxed);
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
        std::mem::take(&mut *self.common.seen())
    }
}

async fn run_clients(common: &Arc<CrowdState>, spec: &CrowdSpec) {
    let mut clients = JoinSet::new();
    for (all, pause, retry, stays) in [
        (&spec.standing, spec.standing_pause, spec.standing_retry, true),
        (&spec.passing, spec.passing_pause, spec.passing_retry, false),
    ] {
        for (index, from) in all.iter().enumerate() {
            let client = CrowdClient { common: Arc::clone(common), from: *from, pause, retry };
            // Spread the clients over the pause, so that they do not all send at the same moment.
            let begin = pause.mul_f64(index as f64 / all.len() as f64);
            clients.spawn(async move {
                sleep(begin).await;
                client.run(stays).await;
            });
        }
    }
    while !common.is_ending() {
        sleep(Duration::from_millis(20)).await;
    }
    // Requests in flight are dropped and not recorded.
    clients.abort_all();
}

struct CrowdClient {
    common: Arc<CrowdState>,
    from: IpAddr,
    pause: Duration,
    retry: Duration,
}

/// A connection on which a node has answered.
struct AnsweredConnection {
    stream: TcpStream,
    node: String,
    request: u64,
    again: bool,
}

impl CrowdClient {
    async fn run(self, stays: bool) {
        let mut asked = None;
        loop {
            let since = asked.take().unwrap_or_else(Instant::now);
            let connection = self.connect_with_retries().await;
            self.record_reply(since, &connection, false);
            if stays {
                asked = Some(self.keep_connection(connection).await);
            } else {
                drop(connection);
                sleep(self.pause).await;
            }
        }
    }

    fn record_reply(&self, asked: Instant, connection: &AnsweredConnection, standing: bool) {
        self.common.seen().visits.push(AnsweredRequest {
            client: self.from,
            asked,
            answered: Instant::now(),
            node: connection.node.clone(),
            request: connection.request,
            again: connection.again,
            standing,
        });
    }

    /// Opens one connection after another until a node replies on one of them.
    async fn connect_with_retries(&self) -> AnsweredConnection {
        let mut attempts = JoinSet::new();
        let mut again = false;
        loop {
            let (from, to) = (self.from, self.common.to);
            attempts.spawn(timeout(WAIT_LIMIT, connect(from, to)));
            let pause = sleep(self.retry);
            tokio::pin!(pause);
            loop {
                tokio::select! {
                    biased;
                    Some(done) = attempts.join_next(), if !attempts.is_empty() => {
                        if let Ok(Ok(Ok((stream, node, request)))) = done {
                            return AnsweredConnection { stream, node, request, again };
                        }
                    }
                    () = &mut pause => break,
                }
            }
            again = true;
        }
    }

    /// Sends requests on a connection until the connection breaks. Returns the time when the client
    /// began to wait for the missing reply.
    async fn keep_connection(&self, connection: AnsweredConnection) -> Instant {
        self.common.standing.fetch_add(1, Ordering::Relaxed);
        let mut connection = connection;
        let since = loop {
            // The server sends nothing without a request, so if this read returns, the connection
            // has ended.
            let end = timeout(self.pause, connection.stream.read(&mut [0; 16])).await;
            let asked = Instant::now();
            if end.is_ok() {
                self.record_broken(connection.node);
                break asked;
            }
            connection.request = next_request();
            connection.again = false;
            let node = connection.node.clone();
            let asking = ask_on(connection);
            tokio::pin!(asking);
            let answer = match timeout(self.retry, &mut asking).await {
                Ok(answer) => answer,
                Err(_) => tokio::select! {
                    biased;
                    answer = &mut asking => answer.map(|mut connection| {
                        connection.again = true;
                        connection
                    }),
                    mut other = self.connect_with_retries() => {
                        other.again = true;
                        self.record_reply(asked, &other, false);
                        // Another connection got a reply first. If the old connection gets a reply
                        // too, it was only slow and does not count as broken.
                        if !matches!(timeout(WAIT_LIMIT_FIRST, &mut asking).await, Ok(Ok(_))) {
                            self.record_broken(node);
                        }
                        connection = other;
                        continue;
                    }
                },
            };
            match answer {
                Ok(answered) => {
                    self.record_reply(asked, &answered, true);
                    connection = answered;
                }
                Err(_) => {
                    self.record_broken(node);
                    break asked;
                }
            }
        };
        self.common.standing.fetch_sub(1, Ordering::Relaxed);
        since
    }

    fn record_broken(&self, node: String) {
        let at = Instant::now();
        self.common.seen().broken.push(BrokenConnection { client: self.from, node, at });
    }
}

async fn ask_on(mut connection: AnsweredConnection) -> io::Result<AnsweredConnection> {
    let name = exchange(&mut connection.stream, connection.request).await?;
    if name != connection.node {
        let text = format!("a connection moved from {} to {name}", connection.node);
        return Err(io::Error::other(text));
    }
    Ok(connection)
}

/// Sends one request on a new connection. Returns the connection, the name of the node that
/// replied, and the request's number.
///
/// # Errors
/// Fails if the connection cannot be opened or breaks.
pub async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<(TcpStream, String, u64)> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind((from, 0).into())?;
    let mut stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    let request = next_request();
    let node = exchange(&mut stream, request).await?;
    Ok((stream, node, request))
}

/// Sends one request and returns the name of the node that replied.
///
/// # Errors
/// Fails if the connection breaks.
pub async fn exchange(stream: &mut TcpStream, request: u64) -> io::Result<String> {
    stream.write_all(format!("GET /{request} HTTP/1.1\r\nhost: farm\r\n\r\n").as_bytes()).await?;
    let (mut answer, mut buffer) = (Vec::new(), [0; 1024]);
    loop {
        let count = stream.read(&mut buffer).await?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        answer.extend_from_slice(&buffer[..count]);
        let text = String::from_utf8_lossy(&answer);
        // The body is one line.
        if let Some((_, body)) = text.split_once("\r\n\r\n")
            && let Some(name) = body.strip_suffix('\n')
        {
            return Ok(name.to_owned());
        }
    }
}

/// Sends one request for every client, on new connections from the calling thread's network
/// namespace. Returns, for each client, the node that replied and the request's number.
///
/// # Errors
/// Fails if a file descriptor cannot be created.
pub fn ask_each(from: &[IpAddr], to: SocketAddr) -> io::Result<Vec<io::Result<(String, u64)>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut answers: Vec<_> =
            (0..from.len()).map(|_| Err(io::ErrorKind::TimedOut.into())).collect();
        let (mut asking, mut next) = (JoinSet::new(), 0);
        loop {
            while next < from.len() && asking.len() < CONCURRENT_CLIENTS {
                let (index, client) = (next, from[next]);
                let asked = timeout(WAIT_LIMIT_ONCE, connect(client, to));
                asking.spawn(async move { (index, asked.await) });
                next += 1;
            }
            let Some(done) = asking.join_next().await else { return Ok(answers) };
            let (index, answer) = done.map_err(io::Error::other)?;
            if let Ok(answer) = answer {
                answers[index] = answer.map(|(_, node, request)| (node, request));
            }
        }
    })
}

/// The requests that the web servers of a farm have logged. Also counts how often each request was
/// logged.
#[derive(Debug, Clone, Default)]
pub struct RequestLedger {
    counts: BTreeMap<u64, u32>,
}

impl RequestLedger {
    /// Reads the request log of every node. A node that never received a request may have no log.
    ///
    /// # Errors
    /// Fails if a log file cannot be read.
    pub fn read<'a>(files: impl IntoIterator<Item = &'a Path>) -> io::Result<Self> {
        let mut counts = BTreeMap::new();
        for file in files {
            let text = match fs::read_to_string(file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => text?,
            };
            // The last line of a server that was killed may be half written.
            for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
                if let Ok(request) = line.trim_start_matches('/').parse() {
                    *counts.entry(request).or_insert(0) += 1;
                }
            }
        }
        Ok(Self { counts })
    }

    /// Returns how many times a request was answered.
    pub fn count(&self, request: u64) -> u32 {
        self.counts.get(&request).copied().unwrap_or(0)
    }

    /// Returns the number of requests that were answered more than once, by one server or by
    /// several.
    pub fn repeated(&self) -> usize {
        self.counts.values().filter(|count| **count > 1).count()
    }

    /// Returns the number of distinct requests.
    pub fn len(&self) -> usize {
        self.counts.len()
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_noticed_nothing_do_not_count_as_served_again() {
        let fault = Instant::now();
        let client = |last: u8| IpAddr::from([10, 78, 0, last]);
        let visit = |last, asked: i64, answered: u64, node: &str, again| AnsweredRequest {
            client: client(last),
            asked: if asked < 0 {
                fault - Duration::from_millis(asked.unsigned_abs())
            } else {
                fault + Duration::from_millis(asked.unsigned_abs())
            },
            answered: fault + Duration::from_millis(answered),
            node: node.to_owned(),
            request: 0,
            again,
            standing: false,
        };
        let seen = CrowdRecord {
            visits: vec![
                visit(1, -1, 1, "dead", false),
                visit(1, 200, 1_020, "other", true),
                visit(2, 1_500, 1_501, "other", false),
                visit(3, -2, 900, "other", false),
                visit(3, 3_000, 3_100, "other", true),
            ],
            broken: Vec::new(),
        };
        assert_eq!(seen.served_again(fault, "dead", |_| true), Some(Duration::from_millis(1_020)));
        assert_eq!(seen.served_again(fault, "dead", |c| c == client(2)), None);
        let third = seen.served_again(fault, "dead", |c| c == client(3));
        assert_eq!(
            third,
            Some(Duration::from_millis(900)),
            "a later delay is not attributed to this fault"
        );
    }

    #[test]
    fn a_request_that_two_nodes_logged_counts_as_repeated() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (one, two) = (directory.path().join("one"), directory.path().join("two"));
        fs::write(&one, "/1\n/2\n/3").expect("writes");
        fs::write(&two, "/2\n/4\n").expect("writes");
        let gone = directory.path().join("gone");
        let ledger = RequestLedger::read([one.as_path(), &two, &gone]).expect("reads");
        assert_eq!(
            (ledger.repeated(), ledger.len()),
            (1, 3),
            "an incomplete line is not a request"
        );
        assert_eq!((ledger.count(2), ledger.count(4), ledger.count(5)), (2, 1, 0));
    }
}
