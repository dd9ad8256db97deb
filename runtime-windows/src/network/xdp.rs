//! Connects the packet filter in user mode with XDP for Windows, Microsoft's signed driver that
//! hands frames to a process. See docs/adr/0025-packet-filter-in-user-mode.md.
//!
//! - `driver`: the driver's sockets and rules.
//! - `ring`: the memory that a socket shares with the driver.

mod driver;
mod ring;

use std::{
    io, mem,
    net::{IpAddr, Ipv6Addr},
    os::windows::io::OwnedHandle,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use havre_ebpf::{packet::ETHERNET, rewrite::FrameDisposition};
use havre_runtime::{
    network::nd::solicited_node,
    system::filter::{
        offload::as_on_the_wire,
        user::{EXCHANGE_WAIT, FrameLink},
    },
};
use windows_sys::Win32::{Foundation::ERROR_NOT_FOUND, System::Registry::REG_OPTION_NON_VOLATILE};

use self::{
    driver::{FrameMatch, FrameRoute, SocketNotice, SocketRole, XdpRule, XdpSocket},
    ring::SocketBuffers,
};
use crate::win32::{is_code, registry::RegistryKey};

const MISSING: &str = "a farm that shares an address needs XDP for Windows 1.3 or later, which is \
    not installed or not running: install it from github.com/microsoft/xdp-for-windows/releases, \
    or remove <vip> and use a load balancer";
const UNBOUND: &str = "XDP for Windows is not bound to the interface: find it with \
    Get-NetAdapterBinding, and turn it on with Enable-NetAdapterBinding";
const DRIVER_SETTINGS: &str = r"SYSTEM\CurrentControlSet\Services\xdp\Parameters";
/// Holds the longest frame that an interface can merge from TCP segments.
const RECEIVE_CHUNK: u32 = 65_536 + 64;
/// The receive buffers of all queues together (64 MiB), and the fewest and most for one queue.
const RECEIVE_BUFFERS: (u32, u32, u32) = (1024, 64, 512);
const TRANSMIT_BUFFERS: u32 = 256;
const DELIVER_BUFFERS: u32 = 2048;
const QUEUES_MAX: u32 = 256;
/// The number of frames that one exchange handles.
const FRAMES_MAX: usize = 32;
/// How long a frame waits for a free send buffer before it is dropped.
const SEND_WAIT: Duration = Duration::from_millis(1);

/// A socket together with its buffers, which are valid for as long as the socket is open.
#[derive(Debug)]
struct BufferedSocket {
    buffers: SocketBuffers,
    socket: Arc<XdpSocket>,
    /// Whether frames have been queued since the driver was last woken.
    queued: bool,
    /// Whether a frame has waited for a buffer since then.
    waited: bool,
}

impl BufferedSocket {
    fn open(queue: (u32, u32), role: SocketRole, sizes: (u32, u32)) -> io::Result<Self> {
        let (socket, memory, [to, from]) = XdpSocket::open(queue, role, sizes)?;
        // SAFETY: the socket has these buffers and rings, and this value keeps it open.
        let buffers = unsafe { SocketBuffers::new(memory, sizes.1, to, from) };
        Ok(Self { buffers, socket: Arc::new(socket), queued: false, waited: false })
    }

    fn send(&mut self, frame: &[u8]) {
        self.queued = true;
        // Wait only once in an exchange, because a wait lasts for a whole tick of the timer.
        if !self.buffers.send(frame) && !mem::replace(&mut self.waited, true) {
            // `flush` reports a socket that has failed.
            let _ = self.socket.notify(SocketNotice::StartSendingAndAwaitBuffers, SEND_WAIT);
            self.buffers.send(frame);
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.buffers.check()?;
        self.waited = false;
        if mem::take(&mut self.queued) {
            self.socket.notify(SocketNotice::StartSending, Duration::ZERO)?;
        }
        Ok(())
    }
}

/// The frames of one receive queue.
#[derive(Debug)]
pub(crate) struct QueueLink {
    receiver: BufferedSocket,
    wire: BufferedSocket,
    stack: BufferedSocket,
    mtu: usize,
    rules: Weak<Mutex<InterfaceRules>>,
}

impl FrameLink for QueueLink {
    fn exchange(
        &mut self,
        mut decide: impl FnMut(&mut [u8]) -> FrameDisposition,
    ) -> io::Result<()> {
        self.receiver.buffers.check()?;
        self.receiver.socket.notify(SocketNotice::AwaitFrames, EXCHANGE_WAIT)?;
        for _ in 0..FRAMES_MAX {
            let Some(frame) = self.receiver.buffers.receive() else { break };
            let sender = match decide(frame) {
                FrameDisposition::Drop => continue,
                FrameDisposition::Pass => &mut self.stack,
                FrameDisposition::Transmit => &mut self.wire,
            };
            as_on_the_wire(frame, self.mtu, |frame| sender.send(frame));
        }
        self.receiver.buffers.refill();
        self.stack.flush().and(self.wire.flush())
    }

    fn transmit(&mut self, frame: &[u8]) -> io::Result<()> {
        self.wire.send(frame);
        self.wire.flush()
    }
}

impl Drop for QueueLink {
    /// If the link has failed, gives ARP back to Windows, so that the machine stays reachable.
    fn drop(&mut self) {
        let Some(rules) = self.rules.upgrade() else { return };
        let mut rules = rules.lock().unwrap_or_else(PoisonError::into_inner);
        rules.failed = true;
        if rules.attach().is_err() {
            rules.programs.clear();
        }
    }
}

/// The rules that divert an interface's frames to its links. Dropping this value removes them.
#[derive(Debug)]
pub(crate) struct XdpDiversion(Arc<Mutex<InterfaceRules>>);

#[derive(Debug, Default)]
struct InterfaceRules {
    nic: u32,
    addresses: Vec<IpAddr>,
    /// Whether a link has ended. The packets for the addresses are then dropped, because Windows
    /// would reset the connections of other nodes.
    failed: bool,
    programs: Vec<OwnedHandle>,
    receivers: Vec<Arc<XdpSocket>>,
}

/// Opens a link for each receive queue of an interface. Nothing is diverted to them yet. Fails with
/// `NotFound` if the driver is missing.
pub(crate) fn open(nic: u32, mtu: u32) -> io::Result<(Vec<QueueLink>, XdpDiversion)> {
    let explained = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::new(error.kind(), MISSING),
        _ if is_code(&error, ERROR_NOT_FOUND) => io::Error::other(UNBOUND),
        _ => error,
    };
    let mut queues = 0;
    while queues < QUEUES_MAX && XdpSocket::has_queue(nic, queues).map_err(explained)? {
        queues += 1;
    }
    // Windows may keep a delivered frame until the application reads it, and by default the driver
    // lets a queue have only 32 frames under way (`src/xdplwf/send.c`, `GenericTxFrameCount`).
    let settings = RegistryKey::create(DRIVER_SETTINGS, REG_OPTION_NON_VOLATILE)?;
    settings.set_flags("GenericTxFrameCount", DELIVER_BUFFERS)?;
    let (total, fewest, most) = RECEIVE_BUFFERS;
    let receiving = ((total / queues.next_power_of_two()).clamp(fewest, most), RECEIVE_CHUNK);
    // The driver refuses a longer frame (`src/xdplwf/generic.c`, `NewMtu`).
    let longest = mtu + ETHERNET as u32;
    let rules = Arc::new(Mutex::new(InterfaceRules { nic, ..InterfaceRules::default() }));
    let mut links = Vec::new();
    for queue in 0..queues {
        let open = |role, sizes| BufferedSocket::open((nic, queue), role, sizes);
        let wire = open(SocketRole::Transmit, (TRANSMIT_BUFFERS, longest))?;
        let stack = open(SocketRole::Deliver, (DELIVER_BUFFERS, longest))?;
        let mut receiver = open(SocketRole::Receive, receiving)?;
        receiver.buffers.refill();
        let (mtu, rules) = (mtu as usize, Arc::downgrade(&rules));
        links.push(QueueLink { receiver, wire, stack, mtu, rules });
    }
    let receivers = links.iter().map(|link| Arc::clone(&link.receiver.socket)).collect();
    rules.lock().unwrap_or_else(PoisonError::into_inner).receivers = receivers;
    Ok((links, XdpDiversion(rules)))
}

impl XdpDiversion {
    /// Diverts the frames for exactly these addresses.
    pub(crate) fn divert(&self, addresses: &[IpAddr]) -> io::Result<()> {
        let mut rules = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        rules.addresses = addresses.to_vec();
        rules.attach()
    }
}

impl InterfaceRules {
    /// Replaces the programs. The old ones end only when the new ones are in place.
    fn attach(&mut self) -> io::Result<()> {
        let dropped = |addr: &IpAddr| (FrameMatch::To(*addr), FrameRoute::Nowhere);
        let routes = match self.failed {
            true => self.addresses.iter().map(dropped).collect(),
            false => routes(&self.addresses),
        };
        let program = |(queue, receiver): (u32, &Arc<XdpSocket>)| {
            let rules = routes.iter().map(|(frames, to)| XdpRule::new(*frames, *to, receiver));
            driver::attach(self.nic, queue, &Vec::from_iter(rules))
        };
        self.programs = (0..).zip(&self.receivers).map(program).collect::<io::Result<_>>()?;
        Ok(())
    }
}

/// Returns the rules, of which the first that matches applies. The driver cannot match ARP
/// (`xdp/program.h`), so the last rule diverts everything that is not IP.
fn routes(addresses: &[IpAddr]) -> Vec<(FrameMatch, FrameRoute)> {
    const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    let mut diverted = addresses.to_vec();
    for addr in addresses {
        if let IpAddr::V6(addr) = addr {
            // Solicitations for the address, and other nodes' announcements of it.
            diverted.extend([solicited_node(*addr), ALL_NODES].map(IpAddr::V6));
        }
    }
    let diverted = diverted.into_iter().map(|addr| (FrameMatch::To(addr), FrameRoute::Filter));
    let other_ip = [FrameMatch::AnyIpv4, FrameMatch::AnyIpv6].map(|any| (any, FrameRoute::Windows));
    diverted.chain(other_ip).chain([(FrameMatch::Any, FrameRoute::Filter)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_the_driver_the_error_says_where_to_get_it() {
        let installed = std::path::Path::new(r"C:\Windows\System32\drivers\xdp.sys").exists();
        havre_harness::need::that(!installed, "a machine without XDP for Windows");
        let error = open(1, 1500).expect_err("there is no driver");
        assert_eq!(error.to_string(), MISSING);
    }
}
