//! Clients of a farm: addresses from which they ask, and their connections to its web servers.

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

/// Gives a machine addresses for `count` clients, in a network of their own (10.78.0.0/16), and
/// every other machine a route back to them.
///
/// # Errors
/// The program `ip` is missing, or refuses.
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

/// A number that no other request of this program has.
pub fn next_request() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    LAST.fetch_add(1, Ordering::Relaxed) + 1
}

/// Sends a few pings and returns the most answers that one of them got: one from each node that has
/// the address. It takes several, because on a busy machine some answers come too late to be seen.
/// Runs in the calling thread's network.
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

/// A client's connection to a web server. Runs in the calling thread's network.
#[derive(Debug)]
pub struct WebConnection {
    stream: TcpStream,
}

impl WebConnection {
    /// Connects from an address of this machine.
    ///
    /// # Errors
    /// Nobody answers within `limit`, which then bounds each answer too.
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

    /// The client's address and port.
    ///
    /// # Errors
    /// The connection is gone.
    pub fn local(&self) -> io::Result<SocketAddr> {
        self.stream.local_addr()
    }

    /// Sends one request; returns the name of the node that answered.
    ///
    /// # Errors
    /// The connection is broken, or nobody answers in time.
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
