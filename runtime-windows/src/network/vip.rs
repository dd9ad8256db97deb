//! Virtual addresses of one module: set, kept, announced and removed.
//!
//! Before an address is set, the network is asked whether another host has it. While it is held, a
//! thread repeats its announcements and sets it again if a restart of the card has dropped it. It
//! does not expire: the guard removes that of a dead daemon.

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

/// How long another host may go on answering, and Windows may look for one.
const WAIT_LIMIT: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_millis(50);
/// Longest time between two looks at a held address.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

pub(crate) struct ModuleAddresses<N: NetworkStack>(Arc<SharedAddresses<N>>);

struct SharedAddresses<N> {
    stack: N,
    settings: VipSettings,
    allowed: Box<dyn Fn() -> bool + Send + Sync>,
    /// Locked while an address is set or removed, so that nothing undoes a removal.
    commands: Mutex<LatestCommands>,
}

type LatestCommands = BTreeMap<IpAddr, LatestCommand>;

#[derive(Default)]
struct LatestCommand {
    number: u64,
    /// While the address is held: asks its thread to announce it, and ends the thread when dropped.
    keeper: Option<Sender<()>>,
}

fn next_command(commands: &mut LatestCommands, addr: IpAddr) -> AddTicket {
    let latest = commands.entry(addr).or_default();
    *latest = LatestCommand { number: latest.number + 1, keeper: None };
    AddTicket(latest.number)
}

fn in_use(evidence: &str) -> io::Error {
    io::Error::other(format!(
        "another host uses it ({evidence}); stop that host or choose another virtual address"
    ))
}

impl<N: NetworkStack> ModuleAddresses<N> {
    /// `allowed` says whether the module may have its addresses at this moment.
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
        let (keeper, wishes) = channel();
        self.0.still_wanted(vip.addr, command)?.entry(vip.addr).or_default().keeper = Some(keeper);
        let (shared, vip) = (Arc::clone(&self.0), vip.clone());
        let thread = thread::Builder::new().name("vip-keeper".to_owned());
        thread.spawn(move || shared.keep(&vip, command, &wishes)).map(drop)
    }
}

/// Why a virtual IP address cannot be added or removed.
#[derive(Debug, thiserror::Error)]
pub enum WindowsVipError {
    #[error("{addr}: {error}")]
    Failed { addr: IpAddr, error: io::Error },
    /// Adding the address has failed, and so has removing it again.
    #[error("{addr}: {error}; and {second}")]
    NotRemoved { addr: IpAddr, error: io::Error, second: io::Error },
}

impl<N: NetworkStack> AddressSet for ModuleAddresses<N> {
    type Error = WindowsVipError;

    fn look(&self, vip: &VirtualIp) -> Result<(), WindowsVipError> {
        let place = self.0.stack.read().and_then(|network| network.place(vip));
        place.map(drop).map_err(|error| WindowsVipError::Failed { addr: vip.addr, error })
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
        // After a later order, what is set is that one's.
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
            // Its thread ends only with this sender.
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
        let stands = commands.get(&addr).is_some_and(|latest| latest.number == command.0);
        stands.then_some(commands).ok_or_else(|| io::Error::other("removed before it was set"))
    }

    fn still_wanted(
        &self,
        addr: IpAddr,
        command: AddTicket,
    ) -> io::Result<MutexGuard<'_, LatestCommands>> {
        const LATE: &str = "this daemon stood still for too long; another node may have taken over";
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

    /// An application that starts earlier could not listen on the address. On a card without a
    /// link that moment never comes, which is for a checker to tell.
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
            info!(%addr, %error, "connections are left to their time-outs");
        }
        places.into_iter().try_for_each(|place| self.stack.remove(place))?;
        info!(%addr, "virtual address removed");
        Ok(true)
    }

    /// When the next announcement is due; both times count from the first.
    fn announcement_after(&self, addr: IpAddr, passed: Duration) -> Duration {
        let reroute = self.settings.reroute.get(&addr);
        let reroute = reroute.and_then(|r| Some(passed + r.interval).filter(|at| *at <= r.elapse));
        let later = REPETITIONS.into_iter().chain(reroute).filter(|at| *at > passed);
        later.min().unwrap_or(Duration::MAX)
    }

    /// Where a held address reaches the network now. One that is gone is set again.
    fn look_after(&self, vip: &VirtualIp, command: AddTicket) -> io::Result<Option<NicAddress>> {
        let network = self.stack.read()?;
        let Some(address) = network.find(vip.addr) else {
            return self.set(vip, command, DuplicateDetection::Thorough).map(|()| None);
        };
        let works = address.standing == AddressStanding::Usable && network.has_link(address.nic);
        Ok((works && self.still_wanted(vip.addr, command).is_ok()).then_some(address))
    }

    fn keep(&self, vip: &VirtualIp, command: AddTicket, wishes: &Receiver<()>) {
        let (mut first, mut due) = (Instant::now(), Duration::ZERO);
        let (mut announced, mut trouble) = (None, None);
        loop {
            let done =
                self.look_after(vip, command).inspect_err(|_| announced = None).and_then(|place| {
                    if std::mem::replace(&mut announced, place) != place {
                        (first, due) = (Instant::now(), Duration::ZERO);
                    }
                    let Some(place) = place.filter(|_| first.elapsed() >= due) else {
                        return Ok(());
                    };
                    due = self.announcement_after(vip.addr, first.elapsed());
                    self.stack.announce(place)
                });
            let rest = announced.map_or(LOOK_PERIOD, |_| due.saturating_sub(first.elapsed()));
            match wishes.recv_timeout(rest.min(LOOK_PERIOD)) {
                Ok(()) => announced = None,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            // Logged once, however often it is tried.
            let error = done.err().map(|error| error.to_string());
            if error.is_some() && error != trouble {
                warn!(addr = %vip.addr, error, "the virtual address is not kept or not announced");
            }
            trouble = error;
        }
    }
}
