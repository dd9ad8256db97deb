//! What the test files share: the program under test, the number of rounds, the question of a load
//! balancer, and the watch over a virtual address.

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

/// How long a load balancer waits for an answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// The program under test.
pub(crate) fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_havre"))
}

/// How often each fault is made: `HAVRE_ROUNDS`, or once.
pub(crate) fn rounds() -> usize {
    std::env::var("HAVRE_ROUNDS").ok().and_then(|rounds| rounds.parse().ok()).unwrap_or(1)
}

/// What a node's health port answers.
pub(crate) fn health(address: IpAddr, path: &str) -> io::Result<String> {
    let address = SocketAddr::new(address, HEALTH_PORT_DEFAULT);
    let mut stream = TcpStream::connect_timeout(&address, ANSWER_LIMIT)?;
    stream.set_read_timeout(Some(ANSWER_LIMIT))?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// The status code of an HTTP answer.
pub(crate) fn http_code(answer: &str) -> Option<u16> {
    answer.get(9..12)?.parse().ok()
}

/// Checks on a thread of its own that the address never has two holders.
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
            let mut looks = 0;
            while !end.load(Ordering::Relaxed) {
                assert!(!HolderProbe::both_hold(&probes), "two holders of the address");
                looks += 1;
                std::thread::sleep(Duration::from_millis(1));
            }
            looks
        });
        Self { ending, thread }
    }

    /// Stops; returns how often it looked.
    pub(crate) fn end(self) -> u64 {
        self.ending.store(true, Ordering::Relaxed);
        self.thread.join().expect("never two holders")
    }
}
