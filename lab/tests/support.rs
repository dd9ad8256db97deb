//! Helpers that many test files share: the path of the program under test, the number of rounds, a
//! health check request, and a check that a virtual IP address never has two holders.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use havre_lab::machines::{holder_probe::HolderProbe, pair::LaboratoryPair};
use havre_runtime::api::health::HEALTH_PORT_DEFAULT;

/// How long a health check request waits for the reply.
const REPLY_LIMIT: Duration = Duration::from_secs(3);

/// Returns the path of the `havre` program under test.
pub(crate) fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_havre"))
}

/// Returns how many times each fault is injected. This is `HAVRE_ROUNDS`, or 1 by default.
pub(crate) fn rounds() -> usize {
    std::env::var("HAVRE_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(1)
}

/// Sends a GET request to a node's health check port, and returns the whole HTTP response.
pub(crate) fn health(address: IpAddr, path: &str) -> io::Result<String> {
    let address = SocketAddr::new(address, HEALTH_PORT_DEFAULT);
    let mut stream = TcpStream::connect_timeout(&address, REPLY_LIMIT)?;
    stream.set_read_timeout(Some(REPLY_LIMIT))?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Returns the status code of an HTTP response.
pub(crate) fn http_code(response: &str) -> Option<u16> {
    response.get(9..12)?.parse().ok()
}

/// A thread that keeps checking that the two nodes never hold the virtual IP at the same time.
pub(crate) struct HolderWatch {
    ending: Arc<AtomicBool>,
    thread: JoinHandle<u64>,
}

impl HolderWatch {
    pub(crate) fn start(pair: &LaboratoryPair) -> Self {
        let probes = [0, 1].map(|node| pair.holder_probe(node).expect("the machine exists"));
        let ending = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&ending);
        let thread = std::thread::spawn(move || {
            let mut checks = 0;
            while !end.load(Ordering::Relaxed) {
                assert!(!HolderProbe::both_hold(&probes), "two holders of the address");
                checks += 1;
                std::thread::sleep(Duration::from_millis(1));
            }
            checks
        });
        Self { ending, thread }
    }

    /// Stops the thread, and returns the number of checks that it made.
    pub(crate) fn end(self) -> u64 {
        self.ending.store(true, Ordering::Relaxed);
        self.thread.join().expect("never two holders")
    }
}
