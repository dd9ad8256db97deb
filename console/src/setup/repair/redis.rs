//! Makes a running Redis or Valkey server write every change to disk before it replies.
//!
//! The settings are changed in the running server, which then saves them. Editing only its file
//! would lose the keys, because the server would start from an append-only file that does not exist
//! (Redis documentation, "Redis persistence").

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use crate::{machine::SetupMachine, setup::site::POLL};

pub(super) const SETTINGS: [&str; 3] =
    ["appendonly yes", "appendfsync always", "no-appendfsync-on-rewrite no"];
const REPLY_LIMIT: Duration = Duration::from_secs(3);
/// How long to wait for the first append-only file. The request for the repair has 20 s.
const REWRITE_LIMIT: Duration = Duration::from_secs(12);
const REPLY_BYTES_MAX: u64 = 1 << 16;

pub(super) fn persist(machine: &dyn SetupMachine, service: &str) -> io::Result<()> {
    let listens = machine.service(service)?.map(|facts| facts.listens).unwrap_or_default();
    let address = listens.into_iter().min_by_key(SocketAddr::is_ipv6);
    let mut address = address.ok_or_else(|| io::Error::other("start the service first"))?;
    if address.is_ipv4() && address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let stream = TcpStream::connect_timeout(&address, REPLY_LIMIT)?;
    stream.set_read_timeout(Some(REPLY_LIMIT))?;
    for setting in SETTINGS {
        ask(&stream, &format!("CONFIG SET {setting}"))?;
    }
    let (begun, ready) = (
        Instant::now(),
        ["aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0", "aof_last_bgrewrite_status:ok"],
    );
    while !ask(&stream, "INFO persistence").map(|info| ready.iter().all(|it| info.contains(it)))? {
        if begun.elapsed() > REWRITE_LIMIT {
            return Err(io::Error::other("the append-only file is not complete yet: try again"));
        }
        std::thread::sleep(POLL);
    }
    ask(&stream, "CONFIG REWRITE").map(drop)
}

/// Sends an inline command, and returns a simple or a bulk string (RESP2).
fn ask(mut stream: &TcpStream, command: &str) -> io::Result<String> {
    stream.write_all(format!("{command}\r\n").as_bytes())?;
    let (mut reader, mut line) = (BufReader::new(stream.take(REPLY_BYTES_MAX)), String::new());
    reader.read_line(&mut line)?;
    match line.trim_end().split_at_checked(1) {
        Some(("+", text)) => Ok(text.to_owned()),
        Some(("$", length)) => {
            let (length, mut text) = (length.parse().unwrap_or(0_u64), String::new());
            reader.take(length.saturating_add(2)).read_to_string(&mut text)?;
            Ok(text)
        }
        _ => Err(io::Error::other(format!(
            "the server replied \"{}\" to {command}: run the command on the server yourself",
            line.trim().escape_debug()
        ))),
    }
}
