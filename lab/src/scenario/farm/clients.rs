//! The clients of a scenario's farm. New clients arrive continuously. Each client retries until a
//! node accepts it, stays connected for a while, and sends a request from time to time. All clients
//! run on one thread.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use havre_sim::{
    chance::{Chance, DrawPurpose},
    net::HostId,
    time::micros,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    time::{sleep, timeout},
};

use super::{PORT, ScenarioCluster};
use crate::machines::farm::clients::add_addresses;

/// The number of source addresses that the clients use.
const ADDRESSES: usize = 1_000;
/// The maximum number of clients that wait for a node. The simulator uses the same value.
const WAITING_MAX: usize = 64;
/// How long a client waits before it tries again.
const RETRY: Duration = Duration::from_millis(250);
/// Pause between two requests on a connection.
const PAUSE: Duration = Duration::from_millis(400);
/// The shortest and the longest duration of a connection, in microseconds. The simulator uses the
/// same values.
const LASTS_US: (u64, u64) = (100_000, 12_000_000);
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: farm\r\n\r\n";

/// Something that happened to a client. Each event carries the client's number, and some carry its
/// source address.
#[derive(Debug)]
pub(super) enum ClientEvent {
    /// The node with this name accepted the client.
    Taken(u32, String),
    /// The client's connection was refused.
    Refused(u32, IpAddr),
    /// The client closed its connection as planned.
    Ended(u32),
    /// The client's connection broke with this error.
    Broken(u32, IpAddr, io::Error),
}

/// The running clients.
#[derive(Debug)]
pub(super) struct ScenarioClients {
    common: Arc<ClientsState>,
    events: mpsc::Receiver<ClientEvent>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct ClientsState {
    to: SocketAddr,
    scale: f64,
    on: AtomicBool,
    ending: AtomicBool,
    waiting: AtomicUsize,
    answered: AtomicU64,
    events: mpsc::Sender<ClientEvent>,
}

impl ScenarioClients {
    /// Starts the clients' thread. No client arrives until [`switch`](Self::switch) turns them on.
    pub(super) fn start(stage: &ScenarioCluster, every: Duration, scale: f64) -> Result<Self> {
        let machine = stage.node(HostId::C);
        let addresses = add_addresses(&stage.cluster, machine, ADDRESSES)?;
        let place = stage.cluster.place(machine)?;
        let (sender, events) = mpsc::channel();
        let common = Arc::new(ClientsState {
            to: (ScenarioCluster::virtual_address(), PORT).into(),
            scale,
            on: AtomicBool::new(false),
            ending: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
            answered: AtomicU64::new(0),
            events: sender,
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let here = Arc::clone(&common);
        let every = micros(every.mul_f64(scale)).max(1_000);
        let thread = std::thread::Builder::new().name("clients".to_owned()).spawn(move || {
            place.move_in().expect("root may enter a namespace that it made");
            runtime.block_on(run_clients(&here, &addresses, every));
        });
        Ok(Self {
            common,
            events,
            thread: Some(thread.context("cannot start a thread for the clients")?),
        })
    }

    pub(super) fn switch(&self, on: bool) {
        self.common.on.store(on, Ordering::Relaxed);
    }

    pub(super) fn answered(&self) -> u64 {
        self.common.answered.load(Ordering::Relaxed)
    }

    /// Returns the events since the previous call.
    pub(super) fn events(&self) -> Vec<ClientEvent> {
        self.events.try_iter().collect()
    }

    /// Stops all clients and waits for their thread.
    pub(super) fn stop(&mut self) {
        self.common.ending.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take()
            && let Err(panic) = thread.join()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

impl Drop for ScenarioClients {
    fn drop(&mut self) {
        self.common.ending.store(true, Ordering::Relaxed);
    }
}

/// Starts a new client about once in `every` microseconds, until the run ends.
async fn run_clients(common: &Arc<ClientsState>, addresses: &[std::net::Ipv4Addr], every: u64) {
    let chance = Chance::new(0, DrawPurpose::Load, 1);
    let mut number: u32 = 0;
    while !common.ending.load(Ordering::Relaxed) {
        let turn = u64::from(number) * 4;
        sleep(Duration::from_micros(chance.between(turn, every / 2, every * 3 / 2))).await;
        if !common.on.load(Ordering::Relaxed)
            || common.waiting.load(Ordering::Relaxed) >= WAITING_MAX
        {
            continue;
        }
        number += 1;
        let which = chance.below(turn + 1, addresses.len() as u64) as usize;
        let lasts = chance.between(turn + 2, LASTS_US.0, LASTS_US.1);
        let client = ScenarioClient {
            number,
            from: addresses[which].into(),
            lasts: Duration::from_micros(lasts).mul_f64(common.scale),
            common: Arc::clone(common),
        };
        tokio::spawn(client.run());
    }
}

struct ScenarioClient {
    number: u32,
    from: IpAddr,
    lasts: Duration,
    common: Arc<ClientsState>,
}

impl ScenarioClient {
    async fn run(self) {
        self.common.waiting.fetch_add(1, Ordering::Relaxed);
        let (stream, node) = self.connect_with_retries().await;
        self.common.waiting.fetch_sub(1, Ordering::Relaxed);
        self.report(ClientEvent::Taken(self.number, node));
        let stayed = self.keep_connection(stream).await;
        self.report(match stayed {
            Ok(()) => ClientEvent::Ended(self.number),
            Err(error) => ClientEvent::Broken(self.number, self.from, error),
        });
    }

    /// Retries until a node replies.
    async fn connect_with_retries(&self) -> (TcpStream, String) {
        let retry = RETRY.mul_f64(self.common.scale);
        loop {
            match timeout(retry, self.first_answer()).await {
                Ok(Ok(connection)) => return connection,
                Ok(Err(error)) => {
                    if error.kind() == io::ErrorKind::ConnectionRefused {
                        self.report(ClientEvent::Refused(self.number, self.from));
                    }
                    sleep(retry).await;
                }
                Err(_) => {}
            }
        }
    }

    async fn first_answer(&self) -> io::Result<(TcpStream, String)> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.from, 0).into())?;
        let mut stream = socket.connect(self.common.to).await?;
        stream.set_nodelay(true)?;
        stream.write_all(REQUEST).await?;
        let node = self.answer(&mut stream).await?;
        Ok((stream, node))
    }

    /// Sends requests until the planned end of the connection. The client does not wait beyond that
    /// end for a late reply.
    async fn keep_connection(&self, mut stream: TcpStream) -> io::Result<()> {
        let ends = Instant::now() + self.lasts;
        let pause = PAUSE.mul_f64(self.common.scale);
        loop {
            let left = ends.saturating_duration_since(Instant::now());
            // The server sends nothing without a request, so if this read returns, the connection
            // has ended.
            if let Ok(end) = timeout(left.min(pause), stream.read(&mut [0; 16])).await {
                return match end {
                    Ok(_) => Err(io::ErrorKind::UnexpectedEof.into()),
                    Err(error) => Err(error),
                };
            }
            if Instant::now() >= ends {
                return Ok(());
            }
            stream.write_all(REQUEST).await?;
            let left = ends.saturating_duration_since(Instant::now());
            match timeout(left, self.answer(&mut stream)).await {
                Ok(answer) => answer.map(drop)?,
                Err(_) => return Ok(()),
            }
        }
    }

    /// Reads one reply and returns the node name that it contains.
    async fn answer(&self, stream: &mut TcpStream) -> io::Result<String> {
        let (mut answer, mut buffer) = (Vec::new(), [0; 512]);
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
                self.common.answered.fetch_add(1, Ordering::Relaxed);
                return Ok(name.to_owned());
            }
        }
    }

    fn report(&self, event: ClientEvent) {
        // Sending fails at the end of the run, when the receiver is gone.
        let _ = self.common.events.send(event);
    }
}
