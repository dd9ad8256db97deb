//! Asks hosts for an echo (ICMP, both versions of IP).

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

/// A lost request is repeated after this.
const REPEAT: Duration = Duration::from_millis(250);
/// For one request; bounds the threads that wait for a silent host.
const ECHO_LIMIT: Duration = Duration::from_secs(3);
const PAYLOAD: &[u8] = b"havre-echo";

/// Whether any of these hosts answers within `limit`. Blocks until one does or `limit` is over.
pub(crate) fn any_answers(targets: &[IpAddr], limit: Duration) -> bool {
    let (begun, (tell, answers)) = (Instant::now(), channel());
    while let Some(rest) = limit.checked_sub(begun.elapsed()).filter(|_| !targets.is_empty()) {
        for target in targets {
            let (target, tell) = (*target, tell.clone());
            // A request without a thread is one more that is lost.
            let _ = thread::Builder::new().spawn(move || echoes(target).then(|| tell.send(())));
        }
        if answers.recv_timeout(rest.min(REPEAT)).is_ok() {
            return true;
        }
    }
    false
}

/// A router's "unreachable" is a reply too: only its status tells.
fn echoes(target: IpAddr) -> bool {
    let mut buffer = [0u64; 64];
    let (size, reply) = (bytes_of(&buffer), buffer.as_mut_ptr().cast());
    let (data, length) = (PAYLOAD.as_ptr().cast(), PAYLOAD.len() as u16);
    let (to, limit) = (socket_address(target), milliseconds(Some(ECHO_LIMIT)));
    // SAFETY: the calls block, their buffers have the sizes given, and the handle is closed once.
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
    fn this_machine_answers_and_nobody_does_not() {
        assert!(any_answers(&[[127, 0, 0, 1].into()], WAIT_LIMIT));
        assert!(!any_answers(&[], WAIT_LIMIT));
    }
}
