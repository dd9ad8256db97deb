//! The self-test's checks of the daemon's sockets. They use only 127.0.0.1.

use std::{
    io::{self, Read as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use havre_core::ids::LinkId;
use havre_runtime::{
    network::{sockets, transport::udp::UdpNet},
    node::net::Net as _,
};

use super::TICK;
use crate::process::job::Job;

const ANY_PORT: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);
/// How long a closed socket may take to disappear.
const CLOSING_LIMIT: Duration = Duration::from_secs(5);

/// Runs `test` in an event loop, with a heartbeat socket and that socket's address.
fn with_heartbeat_socket<T>(test: impl FnOnce(UdpNet, SocketAddr) -> Result<T>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let net = UdpNet::listen(ANY_PORT.into())?;
        let address = net.local_address().context("cannot open a UDP socket")?;
        test(net, address)
    })
}

/// Starts a script while sockets of each kind are open, and closes the sockets as the end of a
/// daemon would. The script must not keep them alive.
pub(super) fn inheritance() -> Result<String> {
    let listener = TcpListener::bind(ANY_PORT)?;
    let portal: TcpListener = sockets::duplicate((&listener).into())?;
    let portal_address = portal.local_addr()?;
    let mut client = TcpStream::connect(portal_address)?;
    let (session, _) = portal.accept()?;
    sockets::withhold((&session).into())?;
    let (job, mut script) = (Job::new()?, Command::new("cmd.exe"));
    // The script waits for input, and so it ends when this function returns.
    script.arg("/d").stdin(Stdio::piped()).stdout(Stdio::null());
    let (_script, heartbeats) =
        with_heartbeat_socket(|_net, address| Ok((job.spawn(&mut script, None)?, address)))?;
    drop((listener, portal, session));
    client.set_read_timeout(Some(CLOSING_LIMIT))?;
    let read = client.read(&mut [0]).map_err(|error| error.kind());
    let is_closed = matches!(read, Ok(0) | Err(io::ErrorKind::ConnectionReset));
    drop(client);
    let kept = [
        ("the heartbeat port", !is_freed(|| UdpSocket::bind(heartbeats).is_ok())),
        ("the iSCSI port", !is_freed(|| TcpListener::bind(portal_address).is_ok())),
        ("a connection", !is_closed),
    ];
    job.kill()?;
    let kept = Vec::from_iter(kept.into_iter().filter_map(|(name, kept)| kept.then_some(name)));
    ensure!(
        kept.is_empty(),
        "a script holds {} after the daemon's end: run applications as Windows services",
        kept.join(" and ")
    );
    Ok("a running script holds no port and no connection of the daemon".into())
}

fn is_freed(can_bind: impl Fn() -> bool) -> bool {
    let begun = Instant::now();
    while !can_bind() {
        if begun.elapsed() > CLOSING_LIMIT {
            return false;
        }
        std::thread::sleep(TICK);
    }
    true
}

/// Sends datagrams to a closed port, as to a peer whose daemon has ended. Windows reports each of
/// them as an error of a later read. One read must still find the heartbeat that follows.
pub(super) fn closed_ports() -> Result<String> {
    const SENT: u32 = 200;
    with_heartbeat_socket(|net, address| {
        let peer = UdpSocket::bind(ANY_PORT)?;
        let closed = UdpSocket::bind(ANY_PORT)?.local_addr()?;
        (0..SENT).for_each(|_| net.send(LinkId::WITNESS, closed, b"lost"));
        std::thread::sleep(TICK);
        peer.send_to(b"heartbeat", address)?;
        std::thread::sleep(5 * TICK);
        ensure!(
            net.try_receive().is_some_and(|datagram| datagram.bytes == b"heartbeat"),
            "errors about closed ports hide a heartbeat: a busy node could give up a living peer"
        );
        Ok(format!("a heartbeat is read after {SENT} datagrams have met a closed port"))
    })
}
