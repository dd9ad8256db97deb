//! The clients of a farm: their source addresses, and their connections to the farm's web servers.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    process::Command,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use rustix::net::{AddressFamily, SocketType, ipproto};

use crate::machines::{cluster::Cluster, require};

/// Gives a machine addresses for `count` clients in a separate network (10.78.0.0/16). Gives every
/// other machine a route to that network.
///
/// # Errors
/// Fails if the program `ip` is missing or fails.
pub fn add_addresses(cluster: &Cluster, machine: usize, count: usize) -> Result<Vec<Ipv4Addr>> {
    let addresses: Vec<Ipv4Addr> = (0..count).map(address).collect();
    let batch: String = addresses.iter().map(|a| format!("addr add {a}/32 dev lo\n")).collect();
    let all = &cluster.lab().machines;
    all[machine].in_network(|| ip(&["-batch", "-"], &batch))?;
    let via = all[machine].v4(0).to_string();
    for other in all.iter().filter(|other| other.host != all[machine].host) {
        other.in_network(|| ip(&["route", "replace", "10.78.0.0/16", "via", &via], ""))?;
    }
    Ok(addresses)
}

fn address(number: usize) -> Ipv4Addr {
    let [high, low] = u16::try_from(number + 1).expect("few clients").to_be_bytes();
    Ipv4Addr::new(10, 78, high, low)
}

fn ip(arguments: &[&str], input: &str) -> Result<()> {
    require("ip")?;
    let mut command = Command::new("ip");
    command.args(arguments).stdin(std::process::Stdio::piped());
    let mut child = command.spawn().context("cannot start ip")?;
    child.stdin.take().expect("stdin was asked for").write_all(input.as_bytes())?;
    let status = child.wait()?;
    if !status.success() {
        bail!("ip {}: {status}", arguments.join(" "));
    }
    Ok(())
}

/// Returns a request number that is unique within this process.
pub fn next_request() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

/// Sends a few pings from the calling thread's network namespace, and returns the highest number of
/// replies to any one ping. Each node that has the address replies once. Several pings are needed,
/// because on a busy machine some replies arrive too late to be counted.
pub fn echoes(to: IpAddr) -> Result<usize> {
    const PINGS: usize = 5;
    require("ping")?;
    let mut command = Command::new("ping");
    command.args(["-n", "-c", &PINGS.to_string(), "-i", "0.5", "-w", "5"]).arg(to.to_string());
    let output = command.output().context("cannot start ping")?.stdout;
    let text = String::from_utf8_lossy(&output).into_owned();
    let answers = |ping: usize| {
        text.lines().filter(|line| line.contains(&format!("icmp_seq={ping} "))).count()
    };
    Ok((1..=PINGS).map(answers).max().unwrap_or(0))
}

/// A client's connection to a web server, opened in the calling thread's network namespace.
#[derive(Debug)]
pub struct WebConnection {
    stream: TcpStream,
}

impl WebConnection {
    /// Connects from one of this machine's addresses. `limit` is the timeout for connecting and for
    /// each reply.
    ///
    /// # Errors
    /// Fails if the connection is refused or times out.
    pub fn open(from: IpAddr, to: SocketAddr, limit: Duration) -> io::Result<Self> {
        let socket =
            rustix::net::socket(AddressFamily::INET, SocketType::STREAM, Some(ipproto::TCP))?;
        rustix::net::bind(&socket, &SocketAddr::new(from, 0))?;
        rustix::net::sockopt::set_socket_timeout(
            &socket,
            rustix::net::sockopt::Timeout::Send,
            Some(limit),
        )?;
        rustix::net::connect(&socket, &to)?;
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(limit))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream })
    }

    /// Returns the client's address and port.
    ///
    /// # Errors
    /// Fails if the connection no longer exists.
    pub fn local(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// Sends one request and returns the name of the node that replied.
    ///
    /// # Errors
    /// Fails if the connection is broken, or if no reply arrives in time.
    pub fn ask(&mut self) -> io::Result<String> {
        let request = format!("GET /{} HTTP/1.1\r\nhost: farm\r\n\r\n", next_request());
        self.stream.write_all(request.as_bytes())?;
        let mut answer = Vec::new();
        let mut buffer = [0; 1024];
        loop {
            let count = self.stream.read(&mut buffer)?;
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
}
