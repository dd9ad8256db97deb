//! Many clients of a farm at once, and a record of every request: some keep their connection and
//! ask on it now and then, the others come anew each time. A client that is not answered tries
//! again on further connections without giving the first one up, as impatient people do.
//!
//! Every request has a number of its own, which the web servers note ([`RequestLedger`]): so it can
//! be seen which were answered, and by how many nodes.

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

/// How long a client waits for one connection and its first answer.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
/// The same for a client that tries only once: TCP repeats a lost segment after 1 s and after 3 s.
const WAIT_LIMIT_ONCE: Duration = Duration::from_secs(10);
/// How long a slow connection may take to answer until it counts as broken: TCP repeats lost
/// segments at growing intervals, after 3 s and then after 6 s.
const WAIT_LIMIT_FIRST: Duration = Duration::from_secs(8);
/// Clients that ask at the same time in [`ask_each`].
const AT_ONCE: usize = 64;

/// How the clients behave.
#[derive(Debug, Clone)]
pub struct CrowdSpec {
    /// Addresses of those that keep a connection.
    pub standing: Vec<IpAddr>,
    /// Pause between two requests on it.
    pub standing_pause: Duration,
    /// How long they wait for an answer before they try again on another connection.
    pub standing_retry: Duration,
    /// Addresses of those that come anew each time.
    pub passing: Vec<IpAddr>,
    /// Pause between two visits.
    pub passing_pause: Duration,
    /// As `standing_retry`.
    pub passing_retry: Duration,
}

impl CrowdSpec {
    /// The first `standing` of these addresses keep a connection.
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
    /// When the client first asked.
    pub asked: Instant,
    pub answered: Instant,
    /// The node that answered.
    pub node: String,
    /// Number of the request that was answered.
    pub request: u64,
    /// Whether the client had to ask again, because its first request was not answered in time.
    pub again: bool,
    /// Whether the request went over a connection that was already open.
    pub standing: bool,
}

/// A connection that ended before its client wanted it to.
#[derive(Debug, Clone)]
pub struct BrokenConnection {
    pub client: IpAddr,
    /// The node at the other end.
    pub node: String,
    /// When it was noticed.
    pub at: Instant,
}

/// Everything that the clients saw.
#[derive(Debug, Clone, Default)]
pub struct CrowdRecord {
    /// Answered requests, in the order of the answers.
    pub visits: Vec<AnsweredRequest>,
    /// Connections that broke.
    pub broken: Vec<BrokenConnection>,
}

impl CrowdRecord {
    /// Time from a fault until the last of the clients chosen by `whose` was served again; `None`:
    /// none of them noticed the fault. Answers from `dead` do not count.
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

    /// The clients that a node answered last before a moment.
    pub fn clients_of(&self, node: &str, before: Instant) -> BTreeSet<IpAddr> {
        let mut last: BTreeMap<IpAddr, &str> = BTreeMap::new();
        for visit in self.visits.iter().filter(|visit| visit.answered < before) {
            last.insert(visit.client, &visit.node);
        }
        last.into_iter().filter(|(_, by)| *by == node).map(|(client, _)| client).collect()
    }

    /// Connections that broke with other nodes than this one.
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
        // A panic between two statements leaves the lists consistent: a poisoned lock does no harm.
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_ending(&self) -> bool {
        self.ending.load(Ordering::Relaxed)
    }
}

impl Crowd {
    /// Starts the clients in the network `place`. Their first requests are spread over
    /// `standing_pause` and `passing_pause`.
    ///
    /// # Errors
    /// The kernel refuses a thread or a descriptor.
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
            runtime.block_on(come(&here, &spec));
        });
        Ok(Self { common, thread: thread.context("a thread for the clients")? })
    }

    /// Requests answered so far.
    pub fn answered(&self) -> usize {
        self.common.seen().visits.len()
    }

    /// Number of clients whose lasting connection is open now.
    pub fn standing(&self) -> u64 {
        self.common.standing.load(Ordering::Relaxed)
    }

    /// What was seen so far.
    pub fn seen(&self) -> CrowdRecord {
        self.common.seen().clone()
    }

    /// Ends all clients.
    pub fn stop(self) -> CrowdRecord {
        self.common.ending.store(true, Ordering::Relaxed);
        if let Err(panic) = self.thread.join() {
            std::panic::resume_unwind(panic);
        }
        std::mem::take(&mut *self.common.seen())
    }
}

async fn come(common: &Arc<CrowdState>, spec: &CrowdSpec) {
    let mut clients = JoinSet::new();
    for (all, pause, retry, stays) in [
        (&spec.standing, spec.standing_pause, spec.standing_retry, true),
        (&spec.passing, spec.passing_pause, spec.passing_retry, false),
    ] {
        for (index, from) in all.iter().enumerate() {
            let client = CrowdClient { common: Arc::clone(common), from: *from, pause, retry };
            // Spread over the pause, so that they do not all ask at the same moment.
            let begin = pause.mul_f64(index as f64 / all.len() as f64);
            clients.spawn(async move {
                sleep(begin).await;
                client.live(stays).await;
            });
        }
    }
    while !common.is_ending() {
        sleep(Duration::from_millis(20)).await;
    }
    // Requests under way are dropped without a record.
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
    async fn live(self, stays: bool) {
        let mut asked = None;
        loop {
            let since = asked.take().unwrap_or_else(Instant::now);
            let entered = self.enter().await;
            self.note(since, &entered, false);
            if stays {
                asked = Some(self.stay(entered).await);
            } else {
                drop(entered);
                sleep(self.pause).await;
            }
        }
    }

    fn note(&self, asked: Instant, entered: &AnsweredConnection, standing: bool) {
        self.common.seen().visits.push(AnsweredRequest {
            client: self.from,
            asked,
            answered: Instant::now(),
            node: entered.node.clone(),
            request: entered.request,
            again: entered.again,
            standing,
        });
    }

    /// Tries on one connection after the other until a node has answered on one.
    async fn enter(&self) -> AnsweredConnection {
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

    /// Asks on a connection until it breaks. Returns since when the client has lacked an answer.
    async fn stay(&self, entered: AnsweredConnection) -> Instant {
        self.common.standing.fetch_add(1, Ordering::Relaxed);
        let mut entered = entered;
        let since = loop {
            // The server sends nothing unasked: if this read returns, the connection has ended.
            let end = timeout(self.pause, entered.stream.read(&mut [0; 16])).await;
            let asked = Instant::now();
            if end.is_ok() {
                self.broke(entered.node);
                break asked;
            }
            entered.request = next_request();
            entered.again = false;
            let node = entered.node.clone();
            let asking = ask_on(entered);
            tokio::pin!(asking);
            let answer = match timeout(self.retry, &mut asking).await {
                Ok(answer) => answer,
                Err(_) => tokio::select! {
                    biased;
                    answer = &mut asking => answer.map(|mut entered| {
                        entered.again = true;
                        entered
                    }),
                    mut other = self.enter() => {
                        other.again = true;
                        self.note(asked, &other, false);
                        // Another connection answered first. If this one answers too, it was slow
                        // and not broken.
                        if !matches!(timeout(WAIT_LIMIT_FIRST, &mut asking).await, Ok(Ok(_))) {
                            self.broke(node);
                        }
                        entered = other;
                        continue;
                    }
                },
            };
            match answer {
                Ok(answered) => {
                    self.note(asked, &answered, true);
                    entered = answered;
                }
                Err(_) => {
                    self.broke(node);
                    break asked;
                }
            }
        };
        self.common.standing.fetch_sub(1, Ordering::Relaxed);
        since
    }

    fn broke(&self, node: String) {
        let at = Instant::now();
        self.common.seen().broken.push(BrokenConnection { client: self.from, node, at });
    }
}

async fn ask_on(mut entered: AnsweredConnection) -> io::Result<AnsweredConnection> {
    let name = exchange(&mut entered.stream, entered.request).await?;
    if name != entered.node {
        let text = format!("a connection moved from {} to {name}", entered.node);
        return Err(io::Error::other(text));
    }
    Ok(entered)
}

/// Sends one request on a new connection. Returns the connection, the name of the node that
/// answered, and the request's number.
///
/// # Errors
/// The connection cannot be made or breaks.
pub async fn connect(from: IpAddr, to: SocketAddr) -> io::Result<(TcpStream, String, u64)> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind((from, 0).into())?;
    let mut stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    let request = next_request();
    let node = exchange(&mut stream, request).await?;
    Ok((stream, node, request))
}

/// Sends one request; returns the name of the node that answered.
///
/// # Errors
/// The connection breaks.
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

/// Sends one request for every client, on new connections. Returns for each the node that answered
/// and the request's number. Runs in the calling thread's network.
///
/// # Errors
/// The kernel refuses a descriptor.
pub fn ask_each(from: &[IpAddr], to: SocketAddr) -> io::Result<Vec<io::Result<(String, u64)>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut answers: Vec<_> =
            (0..from.len()).map(|_| Err(io::ErrorKind::TimedOut.into())).collect();
        let (mut asking, mut next) = (JoinSet::new(), 0);
        loop {
            while next < from.len() && asking.len() < AT_ONCE {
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

/// The requests that the web servers of a farm have noted, and how often.
#[derive(Debug, Clone, Default)]
pub struct RequestLedger {
    counts: BTreeMap<u64, u32>,
}

impl RequestLedger {
    /// Reads the notes of every node; a node that was never asked has none.
    ///
    /// # Errors
    /// A file cannot be read.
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

    /// How often a request was answered.
    pub fn count(&self, request: u64) -> u32 {
        self.counts.get(&request).copied().unwrap_or(0)
    }

    /// Number of requests that were answered more than once, by one server or by several.
    pub fn repeated(&self) -> usize {
        self.counts.values().filter(|count| **count > 1).count()
    }

    /// Number of different requests.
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
        assert_eq!(third, Some(Duration::from_millis(900)), "later troubles are others");
    }

    #[test]
    fn requests_that_two_nodes_noted_are_repeated() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (one, two) = (directory.path().join("one"), directory.path().join("two"));
        fs::write(&one, "/1\n/2\n/3").expect("writes");
        fs::write(&two, "/2\n/4\n").expect("writes");
        let gone = directory.path().join("gone");
        let ledger = RequestLedger::read([one.as_path(), &two, &gone]).expect("reads");
        assert_eq!((ledger.repeated(), ledger.len()), (1, 3), "a half line is no request");
        assert_eq!((ledger.count(2), ledger.count(4), ledger.count(5)), (2, 1, 0));
    }
}
