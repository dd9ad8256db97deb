//! Pings hosts with ICMP echo requests, over IPv4 and IPv6.
//!
//! Uses datagram sockets, which need no privilege if the process's group is in
//! `net.ipv4.ping_group_range`. Falls back to raw sockets if the kernel refuses a datagram socket.
//!
//! Sources: icmp(7); RFC 792; RFC 4443 section 4.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use havre_runtime::network::cluster::random;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    net::{
        AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, recvfrom, sendto,
        socket_with,
    },
};

use havre_runtime::network::checksum::checksum;

/// The interval at which an unanswered request is repeated.
const REPEAT: Duration = Duration::from_millis(250);
const REQUEST_V4: u8 = 8;
const REPLY_V4: u8 = 0;
const REQUEST_V6: u8 = 128;
const REPLY_V6: u8 = 129;

/// Returns whether any of these hosts replies within `limit`. Blocks until one replies or `limit`
/// has passed.
pub fn any_answers(targets: &[IpAddr], limit: Duration) -> bool {
    let begun = Instant::now();
    let probes: Vec<EchoTarget> =
        targets.iter().filter_map(|target| EchoTarget::open(*target).ok()).collect();
    let mut sequence = 0;
    while begun.elapsed() < limit && !probes.is_empty() {
        for probe in &probes {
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
            wait(&probes, rest);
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
}

impl EchoTarget {
    fn open(target: IpAddr) -> io::Result<Self> {
        let (family, protocol) = match target {
            IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP),
            IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6),
        };
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let open = |kind| socket_with(family, kind, flags, Some(protocol));
        let (socket, raw) = match open(SocketType::DGRAM) {
            Ok(socket) => (socket, false),
            Err(_) => (open(SocketType::RAW)?, true),
        };
        Ok(Self { socket, target, raw, token: random().map_err(io::Error::other)? })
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
            let from = from.and_then(|from| SocketAddr::try_from(from).ok());
            if from.map(|from| from.ip()) != Some(self.target) {
                continue;
            }
            let mut packet = &buffer[..length];
            if self.raw && self.target.is_ipv4() {
                let header = usize::from(packet.first().copied().unwrap_or(0) & 0x0f) * 4;
                packet = packet.get(header..).unwrap_or_default();
            }
            let kind = if self.target.is_ipv4() { REPLY_V4 } else { REPLY_V6 };
            if packet.first() == Some(&kind) && packet.get(8..16) == Some(&self.token) {
                return true;
            }
        }
        false
    }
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
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let [asked, other] = ["127.0.0.1", "127.0.0.2"].map(|target| {
            let socket =
                socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP));
            Some(EchoTarget { socket: socket.ok()?, target: ip(target), raw: true, token: [7; 8] })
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
