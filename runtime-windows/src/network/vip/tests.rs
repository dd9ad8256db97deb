//! Tests virtual IP addresses on a simulated, in-memory network.

use havre_runtime::system::vip::AnnouncementRepetition;

use super::*;
use crate::{
    network::{NetworkInterface, NetworkSnapshot},
    testing::until,
};

#[derive(Default)]
struct ModelState {
    snapshot: NetworkSnapshot,
    /// The number of requests that another host will still answer.
    claims: u32,
    /// Whether another host has the address but does not answer requests for it.
    hidden_holder: bool,
    announcements: u32,
    resets: u32,
}

#[derive(Clone, Default)]
struct ModelNetwork(Arc<Mutex<ModelState>>);

impl ModelNetwork {
    fn state(&self) -> MutexGuard<'_, ModelState> {
        self.0.lock().expect("no panic")
    }

    /// Returns the interface and the prefix length of the virtual IP.
    fn place(&self) -> Option<(u32, u8)> {
        self.state().snapshot.find(vip().addr).map(|address| (address.nic, address.prefix))
    }
}

impl NetworkStack for ModelNetwork {
    fn read(&self) -> io::Result<NetworkSnapshot> {
        Ok(self.state().snapshot.clone())
    }

    fn claimant(&self, _: u32, _: IpAddr, _: DuplicateDetection) -> io::Result<Option<String>> {
        let mut state = self.state();
        let Some(rest) = state.claims.checked_sub(1) else { return Ok(None) };
        state.claims = rest;
        Ok(Some("02-00-00-00-00-07".to_owned()))
    }

    fn add(&self, mut address: NicAddress) -> io::Result<()> {
        if self.state().hidden_holder {
            address.standing = AddressStanding::Duplicate;
        }
        self.state().snapshot.addresses.push(address);
        Ok(())
    }

    fn remove(&self, address: NicAddress) -> io::Result<()> {
        self.state().snapshot.addresses.retain(|own| *own != address);
        Ok(())
    }

    fn announce(&self, _: NicAddress) -> io::Result<()> {
        self.state().announcements += 1;
        Ok(())
    }

    fn reset_connections(&self, _: IpAddr) -> io::Result<()> {
        assert!(self.place().is_some(), "no reset can be sent from an address that is gone");
        self.state().resets += 1;
        Ok(())
    }
}

fn vip() -> VirtualIp {
    VirtualIp { addr: [192, 0, 2, 100].into(), prefix: None, interface: None, shared: false }
}

fn node(allowed: fn() -> bool) -> (ModelNetwork, ModuleAddresses<ModelNetwork>) {
    let network = ModelNetwork::default();
    for (host, prefix, has_link) in [(1, 16, true), (2, 24, false), (3, 24, true)] {
        let (index, addr) = (u32::from(host), [192, 0, 2, host].into());
        let snapshot = &mut network.state().snapshot;
        snapshot.nics.push(NetworkInterface { index, name: format!("Ethernet {index}"), has_link });
        let standing = AddressStanding::Usable;
        snapshot.addresses.push(NicAddress { nic: index, addr, prefix, standing });
    }
    let [interval, elapse] = [5, 100].map(Duration::from_secs);
    let reroute = [(vip().addr, AnnouncementRepetition { interval, elapse })].into();
    let settings = VipSettings { tcp_reset: true, reroute };
    (network.clone(), ModuleAddresses::start(network, settings, allowed))
}

#[test]
fn an_address_is_set_announced_kept_and_removed() {
    let (network, addresses) = node(|| true);
    network.state().claims = 1;
    addresses.add(&vip()).expect("the former holder releases the address");
    assert_eq!(network.place(), Some((3, 24)), "the narrowest network with a link");
    until("announcements are repeated", || network.state().announcements > 2);
    network.state().snapshot.addresses.pop();
    until("it is set again", || network.place().is_some());
    assert_eq!(addresses.remove(vip().addr).ok(), Some(true));
    until("its keeper ends", || Arc::strong_count(&addresses.0) == 1);
    assert_eq!(addresses.remove(vip().addr).ok(), Some(false));
    assert_eq!(network.state().resets, 1);
}

#[test]
fn an_address_of_another_host_is_refused() {
    let (network, addresses) = node(|| true);
    network.state().hidden_holder = true;
    assert!(addresses.add(&vip()).expect_err("in use").to_string().contains("conflict"));
    assert_eq!(network.place(), None);
    network.state().claims = u32::MAX;
    assert!(addresses.add(&vip()).expect_err("in use").to_string().contains("02-00-00-00-00-07"));
}

#[test]
fn nothing_is_set_after_a_removal_or_after_the_watchdogs_deadline() {
    let (network, addresses) = node(|| true);
    let command = addresses.command(vip().addr);
    assert_eq!(addresses.remove(vip().addr).ok(), Some(false));
    addresses
        .carry_out(&vip(), command, DuplicateDetection::Quick)
        .expect_err("overtaken")
        .to_string();
    assert_eq!(network.place(), None);
    let (network, addresses) = node(|| false);
    assert!(addresses.add(&vip()).expect_err("too late").to_string().contains("was stalled"));
    assert_eq!(network.state().resets, 0, "not even for a moment");
}

#[test]
fn a_named_interface_is_used_and_a_missing_one_is_reported() {
    let (network, addresses) = node(|| true);
    let on = |name: &str| VirtualIp { interface: Some(name.to_owned()), ..vip() };
    assert!(addresses.check(&on("eth0")).expect_err("unknown").to_string().contains("ipconfig"));
    addresses
        .check(&VirtualIp { addr: [10, 0, 0, 1].into(), ..vip() })
        .expect_err("no network")
        .to_string();
    addresses.add(&on("ethernet 1")).expect("set");
    assert_eq!(network.place(), Some((1, 16)));
    drop(addresses);
    assert_eq!(network.place(), None);
}

#[test]
fn arp_reroute_repeats_the_announcement_until_its_end() {
    let (_, addresses) = node(|| true);
    let after = |seconds| addresses.0.announcement_after(&vip(), Duration::from_secs(seconds));
    assert_eq!([14, 70].map(after), [15, 75].map(Duration::from_secs));
    assert_eq!(after(96), Duration::MAX);
}
