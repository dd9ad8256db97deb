//! Network cards and their addresses, and where a virtual address goes among them.

pub(crate) mod connections;
mod ip_helper;
pub(crate) mod ping;
pub(crate) mod vip;

use std::{cmp::Reverse, io, net::IpAddr};

use havre_core::status::VirtualIp;
use havre_runtime::system::vip::{DuplicateDetection, same_network};

pub(crate) use self::ip_helper::{IpHelper, changes};

/// What virtual addresses ask of the machine.
pub(crate) trait NetworkStack: Send + Sync + 'static {
    fn read(&self) -> io::Result<NetworkPicture>;

    /// The Ethernet address of another host that answers for `addr` on a card. Blocks.
    fn claimant(
        &self,
        card: u32,
        addr: IpAddr,
        look: DuplicateDetection,
    ) -> io::Result<Option<String>>;

    /// Until the next reboot at most. The node's own connections do not come from it.
    fn add(&self, address: CardAddress) -> io::Result<()>;

    fn remove(&self, address: CardAddress) -> io::Result<()>;

    /// Tells the neighbours that the address is here; returns at once.
    fn announce(&self, address: CardAddress) -> io::Result<()>;

    fn reset_connections(&self, addr: IpAddr) -> io::Result<()>;
}

#[derive(Debug, Clone)]
pub(crate) struct NetworkCard {
    pub(crate) index: u32,
    /// As `ipconfig` shows it, such as "Ethernet 2".
    pub(crate) name: String,
    pub(crate) has_link: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CardAddress {
    pub(crate) card: u32,
    pub(crate) addr: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) standing: AddressStanding,
}

/// What Windows' own search for another holder has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressStanding {
    /// It goes on, or the card has no link: no program can use the address yet.
    Tentative,
    Duplicate,
    Usable,
}

/// The machine at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkPicture {
    pub(crate) cards: Vec<NetworkCard>,
    pub(crate) addresses: Vec<CardAddress>,
}

impl NetworkPicture {
    pub(crate) fn find(&self, addr: IpAddr) -> Option<CardAddress> {
        self.addresses.iter().copied().find(|own| own.addr == addr)
    }

    pub(crate) fn card(&self, index: u32) -> Option<&NetworkCard> {
        self.cards.iter().find(|card| card.index == index)
    }

    pub(crate) fn has_link(&self, index: u32) -> bool {
        self.card(index).is_some_and(|card| card.has_link)
    }

    /// Another address of this machine, on that card if one is given, whose network contains
    /// `addr`: the narrowest network, then a card with a link, then the first.
    pub(crate) fn beside(&self, addr: IpAddr, card: Option<u32>) -> Option<CardAddress> {
        let all = self.addresses.iter().filter(|own| card.is_none_or(|card| own.card == card));
        let near = all.filter(|own| own.addr != addr && same_network(own.addr, addr, own.prefix));
        near.max_by_key(|own| (own.prefix, self.has_link(own.card), Reverse(own.card))).copied()
    }

    pub(crate) fn place(&self, vip: &VirtualIp) -> io::Result<CardAddress> {
        let named = vip.interface.as_deref().map(|name| self.named(name)).transpose()?;
        let beside = self.beside(vip.addr, named);
        let card = named.or(beside.map(|own| own.card)).ok_or_else(|| {
            io::Error::other(
                "no interface has a network that contains it; name one with <interface \
             name=\"...\"> or give the node an address in that network",
            )
        })?;
        let host = if vip.addr.is_ipv4() { 32 } else { 128 };
        let prefix = vip.prefix.or(beside.map(|own| own.prefix)).unwrap_or(host);
        Ok(CardAddress { card, addr: vip.addr, prefix, standing: AddressStanding::Usable })
    }

    fn named(&self, name: &str) -> io::Result<u32> {
        let card = self.cards.iter().find(|card| card.name.to_lowercase() == name.to_lowercase());
        let missing = || format!("there is no interface {name}; `ipconfig` lists them");
        card.map(|card| card.index).ok_or_else(|| io::Error::other(missing()))
    }
}
