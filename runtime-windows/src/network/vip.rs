//! Adds, maintains, announces and removes the virtual IP addresses of one module.
//!
//! Before an address is added, this code checks that no other host has the address. While the
//! address is held, a *keeper* thread announces it repeatedly. If a restart of the interface drops
//! the address, the keeper adds it again. The address has no expiry time, so the watchdog removes
//! it if the daemon dies.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use havre_core::status::VirtualIp;
use havre_runtime::system::vip::{
    AddTicket, AddressSet, DuplicateDetection, REPETITIONS, VipSettings,
};
use tracing::{info, warn};

use crate::network::{AddressStanding, NetworkStack, NicAddress};

/// How long to wait for another host to release the address. The same limit applies to Windows'
/// duplicate address detection.
const WAIT_LIMIT: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_millis(50);
/// The longest time between two checks of a held address.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// How often the leader of a farm announces the shared address. The ARP requests of other nodes may
/// have taught a client the Ethernet address of a node that has left since.
const SHARED_PERIOD: Duration = Duration::from_secs(2);

pub struct ModuleAddresses<N: NetworkStack>(Arc<SharedAddresses<N>>);

struct SharedAddresses<N> {
    stack: N,
    settings: VipSettings,
    allowed: Box<dyn Fn() -> bool + Send + Sync>,
    /// The latest command for each address. The lock is held while an address is added or removed,
    /// so that an earlier command cannot undo a removal.
    commands: Mutex<LatestCommands>,
}

type LatestCommands = BTreeMap<IpAddr, LatestCommand>;

#[derive(Default)]
struct LatestCommand {
    number: u64,
    /// Present while the address is held. A message asks the keeper thread to announce the address,
    /// and dropping the sender stops that thread.
    keeper: Option<Sender<()>>,
}

fn next_command(commands: &mut LatestCommands, addr: IpAddr) -> AddTicket {
    let latest = commands.entry(addr).or_default();
    *latest = LatestCommand { number: latest.number + 1, keeper: None };
    AddTicket(latest.number)
}

fn in_use(evidence: &str) -> io::Error {
    io::Error::other(format!(
        "another host uses it ({evidence}); stop that host or choose another virtual IP address"
    ))
}

impl<N: NetworkStack> ModuleAddresses<N> {
    /// Creates the address manager. `allowed` returns whether the module may hold its addresses at
    /// the moment of the call.
    pub(crate) fn start(
        stack: N,
        settings: VipSettings,
        allowed: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let allowed = Box::new(allowed);
        Self(Arc::new(SharedAddresses { stack, settings, allowed, commands: Mutex::default() }))
    }

    pub(crate) fn add(&self, vip: &VirtualIp) -> Result<(), WindowsVipError> {
        self.carry_out(vip, self.command(vip.addr), DuplicateDetection::Thorough)
    }

    fn hold(
        &self,
        vip: &VirtualIp,
        command: AddTicket,
        look: DuplicateDetection,
    ) -> io::Result<()> {
        self.0.set(vip, command, look)?;
        self.0.await_usable(vip.addr)?;
        let (keeper, announce_requests) = channel();
        self.0.still_wanted(vip.addr, command)?.entry(vip.addr).or_default().keeper = Some(keeper);
        let (shared, vip) = (Arc::clone(&self.0), vip.clone());
        let thread = thread::Builder::new().name("vip-keeper".to_owned());
        thread.spawn(move || shared.keep(&vip, command, &announce_requests)).map(drop)
    }
}

/// Why a virtual IP address cannot be added or removed.
#[derive(Debug, thiserror::Error)]
pub enum WindowsVipError {
    #[error("{addr}: {error}")]
    Failed { addr: IpAddr, error: io::Error },
    /// The address could not be added, and the attempt to clean up failed too.
    #[error("{addr}: {error}; removing the address afterwards failed too: {second}")]
    NotRemoved { addr: IpAddr, error: io::Error, second: io::Error },
}

impl<N: NetworkStack> AddressSet for ModuleAddresses<N> {
    type Error = WindowsVipError;

    fn check(&self, vip: &VirtualIp) -> Result<(), WindowsVipError> {
        let place = self.0.stack.read().and_then(|network| network.place(vip));
        place.map(drop).map_err(|error| WindowsVipError::Failed { addr: vip.addr, error })
    }

    fn is_held_elsewhere(&self, vip: &VirtualIp) -> Result<bool, WindowsVipError> {
        let (stack, addr) = (&self.0.stack, vip.addr);
        let place = stack.read().and_then(|network| network.place(vip));
        let holder =
            place.and_then(|it| stack.claimant(it.nic, addr, DuplicateDetection::Thorough));
        holder.map(|it| it.is_some()).map_err(|error| WindowsVipError::Failed { addr, error })
    }

    fn command(&self, addr: IpAddr) -> AddTicket {
        next_command(&mut self.0.commands(), addr)
    }

    fn carry_out(
        &self,
        vip: &VirtualIp,
        command: AddTicket,
        look: DuplicateDetection,
    ) -> Result<(), WindowsVipError> {
        let addr = vip.addr;
        let Err(error) = self.hold(vip, command, look) else { return Ok(()) };
        // Remove the address only if this is still the latest command. Otherwise the address
        // belongs to a later command.
        match self.0.still_latest(addr, command).map(|_locked| self.0.unset(addr)) {
            Ok(Err(second)) => Err(WindowsVipError::NotRemoved { addr, error, second }),
            _ => Err(WindowsVipError::Failed { addr, error }),
        }
    }

    fn remove(&self, addr: IpAddr) -> Result<bool, WindowsVipError> {
        let mut commands = self.0.commands();
        next_command(&mut commands, addr);
        self.0.unset(addr).map_err(|error| WindowsVipError::Failed { addr, error })
    }

    fn announce(&self, addr: IpAddr) {
        if let Some(LatestCommand { keeper: Some(keeper), .. }) = self.0.commands().get(&addr) {
            // The send cannot fail, because the keeper thread exits only when this sender is
            // dropped.
            let _ = keeper.send(());
        }
    }
}

impl<N: NetworkStack> Drop for ModuleAddresses<N> {
    /// Removes every address that is still held.
    fn drop(&mut self) {
        let commands = std::mem::take(&mut *self.0.commands());
        let held = commands.into_iter().filter(|(_, latest)| latest.keeper.is_some());
        for error in held.filter_map(|(addr, _)| self.0.unset(addr).err()) {
            warn!(%error, "a virtual address could not be removed");
        }
    }
}

impl<N: NetworkStack> SharedAddresses<N> {
    fn commands(&self) -> MutexGuard<'_, LatestCommands> {
        self.commands.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn still_latest(
        &self,
        addr: IpAddr,
        command: AddTicket,
    ) -> io::Result<MutexGuard<'_, LatestCommands>> {
        let commands = self.commands();
        let is_latest = commands.get(&addr).is_some_and(|latest| latest.number == command.0);
        is_latest
            .then_some(commands)
            .ok_or_else(|| io::Error::other("the address was removed before it was set"))
    }

    fn still_wanted(
        &self,
        addr: IpAddr,
        command: AddTicket,
    ) -> io::Result<MutexGuard<'_, LatestCommands>> {
        const LATE: &str = "the daemon was stalled for too long; another node may have taken over";
        let commands = self.still_latest(addr, command)?;
        (self.allowed)().then_some(commands).ok_or_else(|| io::Error::other(LATE))
    }

    fn set(&self, vip: &VirtualIp, command: AddTicket, look: DuplicateDetection) -> io::Result<()> {
        let (addr, begun, network) = (vip.addr, Instant::now(), self.stack.read()?);
        if network.find(addr).is_some() {
            return Ok(());
        }
        let place = network.place(vip)?;
        loop {
            let claimant = self.stack.claimant(place.nic, addr, look)?;
            let locked = self.still_wanted(addr, command)?;
            match claimant {
                None => break self.stack.add(place)?,
                Some(mac) if begun.elapsed() > WAIT_LIMIT => {
                    return Err(in_use(&format!("Ethernet address {mac}")));
                }
                Some(_) => drop(locked),
            }
            thread::sleep(RETRY);
        }
        info!(%addr, prefix = place.prefix, nic = place.nic, "virtual address set");
        Ok(())
    }

    /// Waits until Windows makes the address usable, because an application cannot listen on the
    /// address before then. If the interface has no link, the address never becomes usable. This
    /// function does not treat that as an error, but leaves it to a checker.
    fn await_usable(&self, addr: IpAddr) -> io::Result<()> {
        let begun = Instant::now();
        loop {
            match self.stack.read()?.find(addr).map(|address| address.standing) {
                Some(AddressStanding::Duplicate) => {
                    return Err(in_use("Windows reports a conflict"));
                }
                Some(AddressStanding::Tentative) if begun.elapsed() < WAIT_LIMIT => {
                    thread::sleep(RETRY)
                }
                _ => return Ok(()),
            }
        }
    }

    fn unset(&self, addr: IpAddr) -> io::Result<bool> {
        let mut places = self.stack.read()?.addresses;
        places.retain(|own| own.addr == addr);
        if places.is_empty() {
            return Ok(false);
        }
        if self.settings.tcp_reset
            && let Err(error) = self.stack.reset_connections(addr)
        {
            info!(%addr, %error, "cannot reset the connections; they will time out");
        }
        places.into_iter().try_for_each(|place| self.stack.remove(place))?;
        info!(%addr, "virtual address removed");
        Ok(true)
    }

    /// Returns when the next announcement is due. Both the result and `passed` are measured from
    /// the first announcement.
    fn announcement_after(&self, vip: &VirtualIp, passed: Duration) -> Duration {
        let reroute = self.settings.reroute.get(&vip.addr);
        let reroute = reroute.and_then(|r| Some(passed + r.interval).filter(|at| *at <= r.elapse));
        let later = REPETITIONS
            .into_iter()
            .chain(reroute)
            .chain(vip.shared.then_some(passed + SHARED_PERIOD))
            .filter(|at| *at > passed);
        later.min().unwrap_or(Duration::MAX)
    }

    /// Checks a held address, and adds it again if it is gone. If the address works and may be
    /// announced, returns the address together with its interface.
    fn check_held(&self, vip: &VirtualIp, command: AddTicket) -> io::Result<Option<NicAddress>> {
        let network = self.stack.read()?;
        let Some(address) = network.find(vip.addr) else {
            return self.set(vip, command, DuplicateDetection::Thorough).map(|()| None);
        };
        if vip.shared && address.standing == AddressStanding::Duplicate {
            // Windows has seen the claim of a node that the filter did not know yet. The next check
            // adds the address again.
            let _locked = self.still_wanted(vip.addr, command)?;
            return self.stack.remove(address).and(Err(in_use("Windows reports a conflict")));
        }
        let works = address.standing == AddressStanding::Usable && network.has_link(address.nic);
        Ok((works && self.still_wanted(vip.addr, command).is_ok()).then_some(address))
    }

    fn keep(&self, vip: &VirtualIp, command: AddTicket, announce_requests: &Receiver<()>) {
        let (mut first, mut due) = (Instant::now(), Duration::ZERO);
        let (mut announced, mut last_error) = (None, None);
        loop {
            let done =
                self.check_held(vip, command).inspect_err(|_| announced = None).and_then(|place| {
                    if std::mem::replace(&mut announced, place) != place {
                        (first, due) = (Instant::now(), Duration::ZERO);
                    }
                    let Some(place) = place.filter(|_| first.elapsed() >= due) else {
                        return Ok(());
                    };
                    due = self.announcement_after(vip, first.elapsed());
                    self.stack.announce(place)
                });
            let rest = announced.map_or(LOOK_PERIOD, |_| due.saturating_sub(first.elapsed()));
            match announce_requests.recv_timeout(rest.min(LOOK_PERIOD)) {
                Ok(()) => announced = None,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // Log an error only once, even if it repeats on every attempt.
            let error = done.err().map(|error| error.to_string());
            if error.is_some() && error != last_error {
                warn!(addr = %vip.addr, error, "cannot keep or announce the virtual IP address");
            }
            last_error = error;
        }
    }
}
