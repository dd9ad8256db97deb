//! Pings hosts with ICMP, over IPv4 and IPv6.

use std::{
    net::{IpAddr, Ipv6Addr},
    ptr::{null, null_mut},
    sync::mpsc::channel,
    thread,
    time::{Duration, Instant},
};

use windows_sys::Win32::{
    Foundation::INVALID_HANDLE_VALUE,
    NetworkManagement::IpHelper::{
        ICMP_ECHO_REPLY, ICMPV6_ECHO_REPLY_LH, IP_SUCCESS, Icmp6CreateFile, Icmp6SendEcho2,
        IcmpCloseHandle, IcmpCreateFile, IcmpSendEcho,
    },
};

use super::ip_helper::socket_address;
use crate::win32::{bytes_of, milliseconds};

/// The interval at which requests are repeated while no reply has arrived.
const REPEAT: Duration = Duration::from_millis(250);
/// The timeout for one request. It limits the number of threads that wait for an unresponsive host.
const ECHO_LIMIT: Duration = Duration::from_secs(3);
const PAYLOAD: &[u8] = b"havre-echo";

/// Returns whether any of these hosts replies within `limit`. Blocks until a reply arrives or the
/// time is up.
pub(crate) fn any_answers(targets: &[IpAddr], limit: Duration) -> bool {
    let (begun, (sender, answers)) = (Instant::now(), channel());
    while let Some(rest) = limit.checked_sub(begun.elapsed()).filter(|_| !targets.is_empty()) {
        for target in targets {
            let (target, sender) = (*target, sender.clone());
            // If no thread can be started, the request simply counts as lost.
            let _ = thread::Builder::new().spawn(move || echoes(target).then(|| sender.send(())));
        }
        if answers.recv_timeout(rest.min(REPEAT)).is_ok() {
            return true;
        }
    }
    false
}

/// Sends one echo request and returns whether the target replied. The reply's status must be
/// checked, because a router's "unreachable" also counts as a reply.
fn echoes(target: IpAddr) -> bool {
    let mut buffer = [0u64; 64];
    let (size, reply) = (bytes_of(&buffer), buffer.as_mut_ptr().cast());
    let (data, length) = (PAYLOAD.as_ptr().cast(), PAYLOAD.len() as u16);
    let (to, limit) = (socket_address(target), milliseconds(Some(ECHO_LIMIT)));
    // SAFETY: the calls are synchronous, their buffers have the sizes that are passed, and the
    // handle is closed exactly once.
    unsafe {
        let icmp = if target.is_ipv4() { IcmpCreateFile() } else { Icmp6CreateFile() };
        if icmp == INVALID_HANDLE_VALUE {
            return false;
        }
        let answered = if target.is_ipv4() {
            let to = to.Ipv4.sin_addr.S_un.S_addr;
            IcmpSendEcho(icmp, to, data, length, null(), reply, size, limit) > 0
                && (*reply.cast::<ICMP_ECHO_REPLY>()).Status == IP_SUCCESS
        } else {
            let from = socket_address(Ipv6Addr::UNSPECIFIED.into()).Ipv6;
            let replies = Icmp6SendEcho2(
                icmp,
                null_mut(),
                None,
                null(),
                &from,
                &to.Ipv6,
                data,
                length,
                null(),
                reply,
                size,
                limit,
            );
            replies > 0 && (*reply.cast::<ICMPV6_ECHO_REPLY_LH>()).Status == IP_SUCCESS
        };
        IcmpCloseHandle(icmp);
        answered
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::WAIT_LIMIT;

    #[test]
    fn this_machine_replies_and_an_empty_list_does_not() {
        assert!(any_answers(&[[127, 0, 0, 1].into()], WAIT_LIMIT));
        assert!(!any_answers(&[], WAIT_LIMIT));
    }
}
