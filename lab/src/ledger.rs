//! The *ledger*: a small TCP server that demos and tests use as the protected application. It
//! appends lines to a file, syncs each line before acknowledging it, and returns all lines on
//! request.
//!
//! | request (one line) | reply |
//! |---|---|
//! | `append TEXT` | `ok`, after the line is durable |
//! | `read` | every line, then `.` |
//! | anything else | `error REASON` |
//!
//! If a crash leaves a line half written, that line was never acknowledged, and the next start
//! removes it.
//!
//! If the path is an existing directory instead of a file, the ledger stores the lines in several
//! different ways (see `scattered.rs`).

mod scattered;

use std::{
    fs::{File, OpenOptions},
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use havre_runtime::outln;
use rustix::net::sockopt;
use scattered::ScatteredRecords;

/// The hidden command that runs the application.
pub const COMMAND: &str = "ledger";
/// The maximum length of a line from a client.
const LINE_BYTES_MAX: u64 = 64 * 1024;
/// The line that ends the reply to `read`.
const END: &str = ".";

/// Serves one ledger until the process is killed.
///
/// # Errors
/// Fails if the file cannot be opened or repaired, or if the address cannot be bound.
pub fn serve(path: &Path, address: SocketAddr) -> io::Result<()> {
    let ledger = Arc::new(LedgerStore::open(path)?);
    let listener = TcpListener::bind(address)?;
    outln!("ledger: {} lines in {}", ledger.lines()?.len(), path.display());
    for client in listener.incoming() {
        let ledger = Arc::clone(&ledger);
        let client = client?;
        thread::Builder::new().stack_size(128 * 1024).spawn(move || {
            // An I/O error ends only this client's connection.
            let _ = ledger.serve_client(&client);
        })?;
    }
    Ok(())
}

#[derive(Debug)]
struct LedgerStore {
    path: PathBuf,
    storage: Mutex<LedgerStorage>,
}

#[derive(Debug)]
enum LedgerStorage {
    Lines(File),
    Scattered(ScatteredRecords),
}

/// Truncates the file after its last complete line.
fn cut_torn_line(mut file: &File) -> io::Result<()> {
    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    let whole = content.iter().rposition(|b| *b == b'\n').map_or(0, |end| end + 1);
    if whole < content.len() {
        file.set_len(whole as u64)?;
        file.sync_all()?;
    }
    Ok(())
}

impl LedgerStore {
    fn open(path: &Path) -> io::Result<Self> {
        let storage = if path.is_dir() {
            LedgerStorage::Scattered(ScatteredRecords::open(path)?)
        } else {
            let mut file = OpenOptions::new()
                .create(true)
                .truncate(false)
                .read(true)
                .write(true)
                .open(path)?;
            cut_torn_line(&file)?;
            file.seek(SeekFrom::End(0))?;
            LedgerStorage::Lines(file)
        };
        Ok(Self { path: path.to_owned(), storage: Mutex::new(storage) })
    }

    fn serve_client(&self, client: &TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let mut reader = BufReader::new(client);
        let mut writer = BufWriter::new(client);
        loop {
            let mut line = String::new();
            if reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line)? == 0 {
                return Ok(());
            }
            match line.trim_end().split_once(' ') {
                Some(("append", text)) => {
                    self.append(text);
                    writeln!(writer, "ok")?;
                }
                None if line.trim_end() == "read" => {
                    for line in self.lines()? {
                        writeln!(writer, "{line}")?;
                    }
                    writeln!(writer, "{END}")?;
                }
                _ => writeln!(writer, "error say `append TEXT` or `read`")?,
            }
            writer.flush()?;
        }
    }

    /// Appends a line durably.
    ///
    /// If the disk fails, the application exits. After a failed fsync the kernel discards the
    /// unwritten data, so only the next start can find out what the file contains.
    fn append(&self, text: &str) {
        let mut storage = self.storage.lock().unwrap_or_else(PoisonError::into_inner);
        let done = match &mut *storage {
            LedgerStorage::Lines(file) => {
                let line = format!("{text}\n");
                file.write_all(line.as_bytes()).and_then(|()| file.sync_data())
            }
            LedgerStorage::Scattered(scattered) => scattered.append(text),
        };
        if let Err(error) = done {
            eprintln!("ledger: {}: {error}", self.path.display());
            std::process::exit(1);
        }
    }

    fn lines(&self) -> io::Result<Vec<String>> {
        match &*self.storage.lock().unwrap_or_else(PoisonError::into_inner) {
            LedgerStorage::Lines(_) => BufReader::new(File::open(&self.path)?).lines().collect(),
            LedgerStorage::Scattered(scattered) => scattered.lines(),
        }
    }
}

/// A connection to a ledger.
#[derive(Debug)]
pub struct LedgerClient {
    reader: BufReader<TcpStream>,
}

impl LedgerClient {
    /// Connects to a ledger. `limit` is the timeout for each reply. The timeout for connecting is a
    /// quarter of `limit`.
    ///
    /// # Errors
    /// Fails if the connection is refused or times out.
    pub fn connect(address: SocketAddr, limit: Duration) -> io::Result<Self> {
        // Use a short timeout, so that the caller soon makes a new attempt. After a failover, that
        // is faster than waiting a second or more for the kernel to retransmit a lost SYN. A slow
        // server does not delay the handshake, which involves only the two kernels.
        let stream = TcpStream::connect_timeout(&address, limit / 4)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        // Close the connection if the server does not acknowledge sent bytes in time.
        let milliseconds = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
        sockopt::set_tcp_user_timeout(&stream, milliseconds)?;
        Ok(Self { reader: BufReader::new(stream) })
    }

    /// Appends a line. If the call succeeds, the line is durable.
    ///
    /// # Errors
    /// Fails if the line was not acknowledged. The line may or may not have been stored.
    pub fn append(&mut self, text: &str) -> io::Result<()> {
        self.send(&format!("append {text}\n"))?;
        match self.receive_line()?.as_str() {
            "ok" => Ok(()),
            other => Err(io::Error::other(other.to_owned())),
        }
    }

    /// Reads every line.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub fn read(&mut self) -> io::Result<Vec<String>> {
        self.send("read\n")?;
        let mut lines = Vec::new();
        loop {
            match self.receive_line()? {
                end if end == END => return Ok(lines),
                line => lines.push(line),
            }
        }
    }

    fn send(&mut self, text: &str) -> io::Result<()> {
        self.reader.get_mut().write_all(text.as_bytes())
    }

    fn receive_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.reader.read_line(&mut line)?;
        match line.strip_suffix('\n') {
            Some(line) => Ok(line.to_owned()),
            None => Err(io::Error::from(io::ErrorKind::UnexpectedEof)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_kept_and_a_torn_one_is_removed() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("ledger");
        let ledger = LedgerStore::open(&path).expect("opens");
        ledger.append("one");
        ledger.append("two");
        drop(ledger);
        let mut file = OpenOptions::new().append(true).open(&path).expect("opens");
        file.write_all(b"thr").expect("writes");
        let ledger = LedgerStore::open(&path).expect("opens again");
        ledger.append("four");
        assert_eq!(ledger.lines().expect("reads"), ["one", "two", "four"]);
    }

    #[test]
    fn a_client_appends_and_reads_back() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let ledger = LedgerStore::open(&directory.path().join("ledger")).expect("opens");
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
        let address = listener.local_addr().expect("bound");
        thread::scope(|scope| {
            scope.spawn(|| ledger.serve_client(&listener.accept().expect("one client").0));
            let mut client =
                LedgerClient::connect(address, Duration::from_secs(5)).expect("connects");
            client.append("a b").expect("durable");
            client.append("c").expect("durable");
            assert_eq!(client.read().expect("reads"), ["a b", "c"]);
            let error = {
                client.send("nonsense\n").expect("sent");
                client.receive_line().expect("answered")
            };
            assert!(error.starts_with("error"), "{error}");
        });
    }
}
