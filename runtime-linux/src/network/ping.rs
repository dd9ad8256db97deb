//! Pings hosts with ICMP echo requests, over IPv4 and IPv6.
//!
//! Uses datagram sockets, which need no privilege if the process's group is in
//! `net.ipv4.ping_group_range`. Falls back to raw sockets if the kernel refuses a datagram socket.
//!
//! Sources: icmp(7); RFC 792; RFC 4443 section 4.

use std::{
    cell::Cell,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4},
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use havre_core::probe::PingResult;
use havre_runtime::network::cluster::random;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    net::{
        AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, ipproto, recvfrom,
        sendto, socket_with,
    },
};

use havre_runtime::network::checksum::checksum;

/// The interval at which an unanswered request is repeated.
const REPEAT: Duration = Duration::from_millis(250);
const REQUEST_V4: u8 = 8;
const REPLY_V4: u8 = 0;
/// The errors "destination unreachable" and "time exceeded".
const BOUNCES_V4: [u8; 2] = [3, 11];
const REQUEST_V6: u8 = 128;
const REPLY_V6: u8 = 129;
/// The port of the service "discard", which is closed on nearly every host.
const DISCARD_PORT: u16 = 9;

/// Returns whether any of these hosts replies within `limit`. Blocks until one replies or `limit`
/// has passed.
pub fn any_answers(targets: &[IpAddr], limit: Duration) -> bool {
    let probes = Vec::from_iter(targets.iter().filter_map(|it| EchoTarget::open(*it).ok()));
    await_echo(&probes, limit)
}

/// Pings one host and some that are `near` it, and also notices a router's error. That needs raw
/// sockets.
pub fn trace(target: Ipv4Addr, near: &[Ipv4Addr], limit: Duration) -> PingResult {
    let open = |host: &Ipv4Addr| EchoTarget::open_as((*host).into(), SocketType::RAW).ok();
    let Some(probe) = open(&target) else { return PingResult::Silent };
    let near = Vec::from_iter(near.iter().filter_map(open).filter(|it| it.send_echo(0).is_ok()));
    match await_echo(std::slice::from_ref(&probe), limit) {
        true => PingResult::Echo,
        false if probe.has_bounced.get() => PingResult::Bounced,
        false if near.iter().any(EchoTarget::answered) => PingResult::NearEcho,
        false => PingResult::Silent,
    }
}

/// Returns the result of [`trace`], and the same for TCP connections, which a host that ignores
/// pings may refuse.
pub fn trace_with_tcp(target: Ipv4Addr, near: &[Ipv4Addr], limit: Duration) -> [PingResult; 2] {
    let own = ConnectionAttempt::begin(target);
    let others = Vec::from_iter(near.iter().filter_map(|it| ConnectionAttempt::begin(*it)));
    let ping = trace(target, near, limit);
    let connection = match ping {
        // A router's error can look like the host's refusal.
        PingResult::Bounced => PingResult::Silent,
        _ if own.is_some_and(|it| it.is_answered()) => PingResult::Echo,
        _ if others.iter().any(ConnectionAttempt::is_answered) => PingResult::NearEcho,
        _ => PingResult::Silent,
    };
    [ping, connection]
}

struct ConnectionAttempt(OwnedFd, SocketAddrV4);

impl ConnectionAttempt {
    fn begin(host: Ipv4Addr) -> Option<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None).ok()?;
        let target = SocketAddrV4::new(host, DISCARD_PORT);
        (connect(&socket, &target) == Err(Errno::INPROGRESS)).then_some(Self(socket, target))
    }

    /// A second `connect` returns the result of the first.
    fn is_answered(&self) -> bool {
        matches!(connect(&self.0, &self.1), Ok(()) | Err(Errno::CONNREFUSED))
    }
}

fn await_echo(probes: &[EchoTarget], limit: Duration) -> bool {
    let (begun, mut sequence) = (Instant::now(), 0);
    while begun.elapsed() < limit && !probes.is_empty() {
        for probe in probes {
            // Ignore errors. If there is no route to the host now, there may be one at the next
            // attempt.
            let _ = probe.send_echo(sequence);
        }
        sequence += 1;
        let until = limit.min(REPEAT * u32::from(sequence));
        while let Some(rest) = until.checked_sub(begun.elapsed()).filter(|rest| !rest.is_zero()) {
            if probes.iter().any(EchoTarget::answered) {
                return true;
            }
            wait(probes, rest);
        }
    }
    probes.iter().any(EchoTarget::answered)
}

fn wait(probes: &[EchoTarget], limit: Duration) {
    let mut fds: Vec<PollFd<'_>> =
        probes.iter().map(|probe| PollFd::new(&probe.socket, PollFlags::IN)).collect();
    let limit = Timespec::try_from(limit).expect("at most a quarter of a second");
    // An interruption only causes one more check.
    let _ = poll(&mut fds, Some(&limit));
}

/// A host that is being pinged.
#[derive(Debug)]
struct EchoTarget {
    socket: OwnedFd,
    target: IpAddr,
    /// Whether this is a raw socket. On a raw socket, IPv4 replies begin with the IP header.
    raw: bool,
    token: [u8; 8],
    has_bounced: Cell<bool>,
}

impl EchoTarget {
    fn open(target: IpAddr) -> io::Result<Self> {
        Self::open_as(target, SocketType::DGRAM).or_else(|_| Self::open_as(target, SocketType::RAW))
    }

    fn open_as(target: IpAddr, kind: SocketType) -> io::Result<Self> {
        let (family, protocol) = match target {
            IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP),
            IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6),
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(family, kind, flags, Some(protocol))?;
        let (raw, token) = (kind == SocketType::RAW, random().map_err(io::Error::other)?);
        Ok(Self { socket, target, raw, token, has_bounced: Cell::new(false) })
    }

    fn send_echo(&self, sequence: u16) -> io::Result<()> {
        let kind = if self.target.is_ipv4() { REQUEST_V4 } else { REQUEST_V6 };
        let mut packet = vec![kind, 0, 0, 0, 0x4a, 0x56];
        packet.extend_from_slice(&sequence.to_be_bytes());
        packet.extend_from_slice(&self.token);
        if self.target.is_ipv4() {
            // For IPv6 the kernel computes the checksum, because the IPv6 checksum also covers the
            // source address.
            let sum = checksum(0, &[&packet]);
            packet[2..4].copy_from_slice(&sum.to_be_bytes());
        }
        sendto(&self.socket, &packet, SendFlags::empty(), &SocketAddr::new(self.target, 0))?;
        Ok(())
    }

    /// Returns whether the host has replied to any of this socket's requests. The sender must be
    /// checked, because a raw socket receives the replies of all hosts.
    fn answered(&self) -> bool {
        let mut buffer = [0u8; 256];
        while let Ok((length, _, from)) =
            recvfrom(&self.socket, &mut buffer[..], RecvFlags::empty())
        {
            let mut packet = &buffer[..length];
            if self.raw && self.target.is_ipv4() {
                packet = payload_v4(packet);
                self.has_bounced.update(|it| it || self.is_bounce(packet));
            }
            let from = from.and_then(|from| SocketAddr::try_from(from).ok());
            if from.map(|from| from.ip()) != Some(self.target) {
                continue;
            }
            let kind = if self.target.is_ipv4() { REPLY_V4 } else { REPLY_V6 };
            if packet.first() == Some(&kind) && packet.get(8..16) == Some(&self.token) {
                return true;
            }
        }
        false
    }

    /// Returns whether an ICMP message is an error about a ping to this host. A router need not
    /// quote more than the IP header and 8 bytes, so the token may be missing.
    fn is_bounce(&self, message: &[u8]) -> bool {
        let quoted = message.get(8..).unwrap_or_default();
        let to = quoted.get(16..20).and_then(|it| <[u8; 4]>::try_from(it).ok());
        message.first().is_some_and(|kind| BOUNCES_V4.contains(kind))
            && to.map(IpAddr::from) == Some(self.target)
            && payload_v4(quoted).starts_with(&[REQUEST_V4, 0])
    }
}

fn payload_v4(packet: &[u8]) -> &[u8] {
    let header = usize::from(packet.first().copied().unwrap_or(0) & 0x0f) * 4;
    packet.get(header..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use havre_harness::need;

    use super::*;

    const PING_SOCKETS: &str = "root or net.ipv4.ping_group_range";

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn the_loopback_answers_at_once_in_both_versions() {
        need::that(EchoTarget::open(ip("127.0.0.1")).is_ok(), PING_SOCKETS);
        for target in ["127.0.0.1", "::1"].map(ip) {
            if !need::for_part(std::net::UdpSocket::bind((target, 0)).is_ok(), "IPv6") {
                continue;
            }
            // Take the best of three times, because a busy machine can delay any one attempt.
            let times = [0; 3].map(|_| {
                let begun = Instant::now();
                assert!(any_answers(&[target], Duration::from_secs(10)), "{target} does not reply");
                begun.elapsed()
            });
            assert!(times.iter().min() < Some(&Duration::from_millis(200)), "{times:?}");
        }
    }

    #[test]
    fn the_answer_of_another_host_does_not_count() {
        let [asked, other] = ["127.0.0.1", "127.0.0.2"].map(|target| {
            let probe = EchoTarget::open_as(ip(target), SocketType::RAW).ok()?;
            Some(EchoTarget { token: [7; 8], ..probe })
        });
        let (Some(asked), Some(other)) = (asked, other) else {
            need::missing("root");
        };
        asked.send_echo(0).expect("the loopback is there");
        let begun = Instant::now();
        while !asked.answered() {
            assert!(begun.elapsed() < Duration::from_secs(10), "no answer");
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(!other.answered(), "it was not even asked");
    }

    #[test]
    fn one_reply_is_enough_and_without_any_the_whole_limit_is_awaited() {
        need::that(EchoTarget::open(ip("127.0.0.1")).is_ok(), PING_SOCKETS);
        need::that(EchoTarget::open(ip("::1")).is_ok(), "IPv6");
        // 2001:db8::/32 is reserved for documentation (RFC 3849), so no host replies.
        let begun = Instant::now();
        assert!(!any_answers(&[ip("2001:db8::1")], Duration::from_millis(120)));
        assert!(begun.elapsed() >= Duration::from_millis(120));
        let both = [ip("2001:db8::1"), ip("127.0.0.1")];
        assert!(any_answers(&both, Duration::from_secs(2)));
    }
}
