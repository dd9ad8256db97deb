//! A client that writes records one at a time and remembers which records were acknowledged.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::{ledger, machines::ClientNamespace};

/// The initial timeout for a connection or a reply.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);
/// The upper limit of the timeout. The timeout doubles after each late reply, because a slow disk
/// is not a failure.
const ANSWER_TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// The pause before the next attempt after a connection has failed.
const RETRY: Duration = Duration::from_millis(5);

/// The records that the client wrote.
#[derive(Debug, Clone, Default)]
pub struct AcknowledgedRecords {
    /// Each record that was acknowledged as durable, with the time of the acknowledgement.
    pub acknowledged: Vec<(u64, Instant)>,
    /// The last record that the client tried to write.
    pub last: u64,
}

impl AcknowledgedRecords {
    /// Returns the longest time between two successive acknowledgements. Only gaps that end at or
    /// after `from` count.
    pub fn longest_gap(&self, from: Instant) -> Duration {
        self.acknowledged
            .windows(2)
            .filter(|pair| pair[1].1 >= from)
            .map(|pair| pair[1].1 - pair[0].1)
            .max()
            .unwrap_or_default()
    }

    /// Like [`longest_gap`](Self::longest_gap), but ignores the acknowledgements after `until`.
    pub fn longest_gap_between(&self, from: Instant, until: Instant) -> Duration {
        let within = self.acknowledged.iter().copied().filter(|(_, at)| *at <= until).collect();
        Self { acknowledged: within, last: self.last }.longest_gap(from)
    }

    /// Returns the acknowledged records that are missing from `found`.
    pub fn lost<'a>(&'a self, found: &'a [String]) -> impl Iterator<Item = u64> + 'a {
        let found: std::collections::BTreeSet<&str> = found.iter().map(String::as_str).collect();
        self.acknowledged
            .iter()
            .map(|(record, _)| *record)
            .filter(move |record| !found.contains(text(*record).as_str()))
    }
}

pub fn text(record: u64) -> String {
    format!("record {record}")
}

/// A connection to the application.
pub trait ApplicationConnection {
    /// Adds a record. If the call succeeds, the record is durable.
    ///
    /// # Errors
    /// Fails if the record was not acknowledged. The record may or may not have been stored.
    fn append(&mut self, text: &str) -> io::Result<()>;

    /// Reads every record.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    fn read(&mut self) -> io::Result<Vec<String>>;
}

impl ApplicationConnection for ledger::LedgerClient {
    fn append(&mut self, text: &str) -> io::Result<()> {
        Self::append(self, text)
    }

    fn read(&mut self) -> io::Result<Vec<String>> {
        Self::read(self)
    }
}

/// A function that connects to the application. Its argument is the timeout for the connection and
/// for each reply.
pub type ApplicationConnector =
    Box<dyn Fn(Duration) -> io::Result<Box<dyn ApplicationConnection>> + Send>;

/// A running client.
#[derive(Debug)]
pub struct Workload {
    ending: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    thread: JoinHandle<AcknowledgedRecords>,
}

impl Workload {
    /// Starts a client of the ledger at `address`.
    pub fn start(place: ClientNamespace, address: SocketAddr) -> Self {
        Self::start_with(place, to_ledger(address))
    }

    /// Starts a client of any application.
    pub fn start_with(place: ClientNamespace, connect: ApplicationConnector) -> Self {
        Self::start_paced(place, connect, Duration::ZERO, 0)
    }

    /// Starts a client that pauses after each record. The record numbers start above `last`.
    pub fn start_paced(
        place: ClientNamespace,
        connect: ApplicationConnector,
        pause: Duration,
        last: u64,
    ) -> Self {
        let ending = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicU64::new(0));
        let (end, counter) = (Arc::clone(&ending), Arc::clone(&count));
        let thread = thread::spawn(move || {
            place.move_in().expect("root may enter a namespace that it made");
            write_records(&connect, pause, last, &end, &counter)
        });
        Self { ending, count, thread }
    }

    /// Returns the number of records that have been acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Waits until `more` further records are acknowledged. Returns false if that takes longer than
    /// `limit`.
    pub fn wait_for(&self, more: u64, limit: Duration) -> bool {
        let goal = self.acknowledged() + more;
        let begun = Instant::now();
        while self.acknowledged() < goal {
            if begun.elapsed() > limit {
                return false;
            }
            thread::sleep(RETRY);
        }
        true
    }

    /// Stops the client and returns the records that it wrote.
    pub fn stop(self) -> AcknowledgedRecords {
        self.ending.store(true, Ordering::Relaxed);
        match self.thread.join() {
            Ok(seen) => seen,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
}

/// Returns a function that connects to the ledger at `address`.
pub fn to_ledger(address: SocketAddr) -> ApplicationConnector {
    Box::new(move |limit| Ok(Box::new(ledger::LedgerClient::connect(address, limit)?)))
}

fn write_records(
    connect: &ApplicationConnector,
    pause: Duration,
    last: u64,
    ending: &AtomicBool,
    count: &AtomicU64,
) -> AcknowledgedRecords {
    let mut seen = AcknowledgedRecords::default();
    let mut connection = None;
    let mut record = last;
    let mut limit = ANSWER_TIMEOUT;
    while !ending.load(Ordering::Relaxed) {
        let Some(client) = connection.as_mut() else {
            match connect(limit) {
                Ok(client) => connection = Some(client),
                Err(error) => {
                    limit = next_timeout(&error, limit);
                    thread::sleep(RETRY);
                }
            }
            continue;
        };
        // An unacknowledged record may or may not exist, so its number is never reused.
        record += 1;
        match client.append(&text(record)) {
            Ok(()) => {
                seen.acknowledged.push((record, Instant::now()));
                count.fetch_add(1, Ordering::Relaxed);
                limit = ANSWER_TIMEOUT;
            }
            Err(error) => {
                limit = next_timeout(&error, limit);
                connection = None;
            }
        }
        seen.last = record;
        if !pause.is_zero() {
            thread::sleep(pause);
        }
    }
    seen
}

/// Returns the timeout for the next attempt after an error.
///
/// If a server was reached but was too slow, the timeout doubles. If no node holds the virtual IP
/// address, the timeout stays the same. Frequent attempts then find the address's next holder
/// sooner.
fn next_timeout(error: &io::Error, limit: Duration) -> Duration {
    match error.kind() {
        io::ErrorKind::WouldBlock => (limit * 2).min(ANSWER_TIMEOUT_MAX),
        _ => limit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An application that takes one second to make a record durable.
    struct Slow {
        limit: Duration,
        ending: Arc<AtomicBool>,
    }

    impl ApplicationConnection for Slow {
        fn append(&mut self, _: &str) -> io::Result<()> {
            if self.limit < Duration::from_secs(1) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            self.ending.store(true, Ordering::Relaxed);
            Ok(())
        }

        fn read(&mut self) -> io::Result<Vec<String>> {
            Ok(Vec::new())
        }
    }

    #[test]
    fn a_slow_application_is_given_more_time_until_it_acknowledges() {
        let ending = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&ending);
        let tries = AtomicU64::new(0);
        let connect: ApplicationConnector = Box::new(move |limit| {
            assert!(
                tries.fetch_add(1, Ordering::Relaxed) < 10,
                "the timeout never became long enough: {limit:?}"
            );
            Ok(Box::new(Slow { limit, ending: Arc::clone(&end) }))
        });
        let seen = write_records(&connect, Duration::ZERO, 0, &ending, &AtomicU64::new(0));
        let acknowledged: Vec<u64> = seen.acknowledged.iter().map(|(record, _)| *record).collect();
        assert_eq!(acknowledged, [5], "100, 200, 400 and 800 ms were too short");
    }

    #[test]
    fn gaps_after_the_fault_and_lost_records_are_found() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let seen = AcknowledgedRecords {
            acknowledged: vec![(1, at(0)), (2, at(900)), (4, at(910)), (5, at(960))],
            last: 5,
        };
        assert_eq!(seen.longest_gap(at(0)), Duration::from_millis(900));
        assert_eq!(seen.longest_gap(at(905)), Duration::from_millis(50));
        let found = [text(1), text(3), text(4), text(5)];
        assert_eq!(seen.lost(&found).collect::<Vec<_>>(), [2]);
    }
}
