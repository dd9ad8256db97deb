//! The packet filter in user mode, for Windows and for Linux kernels that refuse XDP.
//!
//! The operating system diverts the frames for the virtual IP addresses to a [`FrameLink`]. A
//! thread decides on each frame with the code of the XDP program. The link then hands the frame to
//! the local network stack, sends it out again, or drops it. Only the links differ between systems.
//! See docs/adr/0025-packet-filter-in-user-mode.md.

use std::{
    collections::HashSet,
    io, mem,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
    thread::{self, JoinHandle},
    time::Duration,
};

use havre_core::time::Instant;
use havre_ebpf::{
    counters::{COUNTERS_TOTAL, Counter},
    layout::Flow,
    rewrite::{FrameDisposition, apply},
    verdict::{FilterAction, judge},
};
use tracing::warn;

use super::{
    binding::TcpConnection,
    filters::{LOOK, lock},
    flows::{FlowMemory, opening},
    plan::{InterfacePlan, words},
};
use crate::network::{arp, nd};

/// The longest time that [`FrameLink::exchange`] may wait. It limits how long an announcement and
/// the removal of the filter take.
pub const EXCHANGE_WAIT: Duration = Duration::from_millis(50);

/// A stream of diverted frames. A link drops frames when its queues are full. It fails only if it
/// has stopped working for good.
pub trait FrameLink: Send + 'static {
    /// Waits up to [`EXCHANGE_WAIT`] for frames, and handles a limited number of them as `decide`
    /// says. `decide` may change a frame.
    fn exchange(&mut self, decide: impl FnMut(&mut [u8]) -> FrameDisposition) -> io::Result<()>;

    /// Sends a frame out of the interface.
    fn transmit(&mut self, frame: &[u8]) -> io::Result<()>;
}

/// Lists the TCP connections to a local address.
pub type ConnectionLister = fn(IpAddr) -> io::Result<Vec<TcpConnection>>;

/// The filter of one interface. Dropping it stops its threads and closes its links.
#[derive(Debug)]
pub struct UserFilter {
    shared: Arc<SharedPath>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct SharedPath {
    state: Mutex<PathState>,
    lister: ConnectionLister,
    /// Held during a listing, so that an old listing cannot replace a newer one.
    listing: Mutex<()>,
}

#[derive(Debug)]
struct PathState {
    plan: InterfacePlan,
    flows: FlowMemory,
    counters: Vec<u64>,
    /// The announcements that have not been sent yet.
    outbox: Vec<Vec<u8>>,
    /// Why a link has stopped working.
    failure: Option<String>,
    closing: bool,
}

impl UserFilter {
    /// Starts one thread for each link, and one that lists the connections.
    ///
    /// # Errors
    /// Fails if the connections cannot be listed, or if a thread cannot be started.
    pub fn start<L: FrameLink>(
        links: Vec<L>,
        plan: &InterfacePlan,
        clock: fn() -> Instant,
        lister: ConnectionLister,
    ) -> io::Result<Self> {
        let state = Mutex::new(PathState::new(plan, clock));
        let shared = Arc::new(SharedPath { state, lister, listing: Mutex::default() });
        // The application may have connections from the time of an earlier daemon.
        shared.relist()?;
        let mut filter = Self { shared, threads: Vec::new() };
        filter.spawn("filter-sockets", |shared| shared.keep_listing())?;
        for link in links {
            filter.spawn("filter-frames", move |shared| shared.pump(link))?;
        }
        Ok(filter)
    }

    fn spawn(
        &mut self,
        name: &str,
        work: impl FnOnce(&SharedPath) + Send + 'static,
    ) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().name(name.to_owned());
        self.threads.push(thread.spawn(move || work(&shared))?);
        Ok(())
    }

    /// Filters every later frame by this plan.
    ///
    /// # Errors
    /// Fails if the plan has other addresses, and their connections cannot be listed.
    pub fn set(&self, plan: &InterfacePlan) -> io::Result<()> {
        let before = self.shared.state().replace_plan(plan.clone());
        if before.addresses == plan.addresses { Ok(()) } else { self.shared.relist() }
    }

    /// Changes the time after which a module accepts no new connections.
    pub fn extend(&self, module: u8, until: Instant) {
        self.shared.state().flows.deadlines[usize::from(module)] = Some(until);
    }

    /// Returns the packet counts of one load-balancing group.
    pub fn counters(&self, group: u8) -> Vec<(Counter, u64)> {
        let state = self.shared.state();
        Counter::ALL.map(|counter| (counter, state.counters[counter.index(group) as usize])).into()
    }

    /// Tells the neighbours that a virtual IP address is at this node's Ethernet address.
    pub fn announce(&self, addr: IpAddr) {
        let mut state = self.shared.state();
        let own = state.plan.own;
        match addr {
            _ if state.failure.is_some() => {}
            IpAddr::V4(addr) => state.outbox.extend(arp::announcements(own, addr).map(Vec::from)),
            IpAddr::V6(addr) => state.outbox.push(nd::announcement(own, addr)),
        }
    }

    /// Returns why the filter has stopped working.
    pub fn failure(&self) -> Option<String> {
        let panicked = self.threads.iter().any(JoinHandle::is_finished);
        let failure = self.shared.state().failure.clone();
        failure.or_else(|| panicked.then(|| "one of its threads has ended".to_owned()))
    }
}

impl Drop for UserFilter {
    fn drop(&mut self) {
        self.shared.state().closing = true;
        for thread in self.threads.drain(..) {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

impl SharedPath {
    fn state(&self) -> MutexGuard<'_, PathState> {
        lock(&self.state)
    }

    fn pump(&self, mut link: impl FrameLink) {
        loop {
            let outbox = match self.state() {
                state if state.closing => return,
                mut state => mem::take(&mut state.outbox),
            };
            let sent = outbox.iter().try_for_each(|frame| link.transmit(frame));
            let decide = |frame: &mut [u8]| self.state().decide(frame);
            if let Err(error) = sent.and_then(|()| link.exchange(decide)) {
                self.state().failure = Some(error.to_string());
                return;
            }
        }
    }

    fn keep_listing(&self) {
        loop {
            thread::park_timeout(LOOK);
            if self.state().closing {
                return;
            }
            if let Err(error) = self.relist() {
                warn!(%error, "the packet filter cannot list the connections");
            }
        }
    }

    fn relist(&self) -> io::Result<()> {
        let _listing = lock(&self.listing);
        let addresses = self.state().plan.addresses.clone();
        let mut listed = HashSet::new();
        for addr in addresses {
            listed.extend((self.lister)(addr)?.into_iter().map(|connection| Flow {
                client: words(connection.peer),
                vip: words(addr),
                client_port: connection.peer_port,
                vip_port: connection.local_port,
            }));
        }
        // Free the old listing after the lock, so that no frame waits for that.
        let old = self.state().flows.relist(listed);
        drop(old);
        Ok(())
    }
}

impl PathState {
    fn new(plan: &InterfacePlan, clock: fn() -> Instant) -> Self {
        let mut state = Self {
            plan: plan.clone(),
            flows: FlowMemory::new(clock),
            counters: vec![0; COUNTERS_TOTAL],
            outbox: Vec::new(),
            failure: None,
            closing: false,
        };
        state.replace_plan(plan.clone());
        state
    }

    fn replace_plan(&mut self, plan: InterfacePlan) -> InterfacePlan {
        for (module, until) in &plan.deadlines {
            self.flows.deadlines[usize::from(*module)] = *until;
        }
        mem::replace(&mut self.plan, plan)
    }

    fn decide(&mut self, frame: &mut [u8]) -> FrameDisposition {
        let verdict = judge(frame, &self.plan.table, &self.flows);
        let Some((group, counter)) = verdict.counted else {
            let hidden = self.is_claim_of_member(frame);
            return if hidden { FrameDisposition::Drop } else { FrameDisposition::Pass };
        };
        self.counters[counter.index(group) as usize] += 1;
        match opening(frame) {
            Some(flow) if verdict.action == FilterAction::Accept => self.flows.opened_here(flow),
            Some(flow) => self.flows.opened_elsewhere(&flow),
            None => {}
        }
        apply(frame, &self.plan.table, verdict.action)
    }

    /// Returns whether another node of the farm says in this frame that it has a virtual IP
    /// address. Windows would take that for an address conflict.
    fn is_claim_of_member(&self, frame: &[u8]) -> bool {
        let claimant = |addr: &IpAddr| match *addr {
            IpAddr::V4(addr) => arp::claimant(frame, self.plan.own, addr),
            IpAddr::V6(addr) => nd::claimant(frame, self.plan.own, addr),
        };
        self.plan.addresses.iter().filter_map(claimant).any(|mac| self.plan.members.contains(&mac))
    }
}

#[cfg(test)]
mod tests;
