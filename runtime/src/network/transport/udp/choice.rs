//! Chooses among the addresses to which a node's name resolves. This file performs no I/O.
//!
//! A name may resolve to addresses in several networks. It may also resolve to an address that only
//! the machine itself can reach: Debian and Ubuntu map the machine's own name to 127.0.1.1 in
//! /etc/hosts. Two nodes choose the same network without consulting each other, provided that both
//! get the same answers from name resolution.

use std::{cmp::Reverse, net::IpAddr};

/// The inputs for choosing this node's listening address on one network. A choice is needed if
/// `cluster.xml` gives a host name for the node instead of an address.
#[derive(Debug, Clone, Copy)]
pub(super) struct AddressChoice<'a> {
    /// The addresses to which this node's name resolves.
    pub(super) named: &'a [IpAddr],
    /// The addresses of the other members.
    pub(super) members: &'a [IpAddr],
    /// The address on which this node listens now.
    pub(super) present: Option<IpAddr>,
    /// The addresses that other networks of `cluster.xml` already use.
    pub(super) taken: &'a [IpAddr],
}

impl AddressChoice<'_> {
    /// Chooses the address of one IP family. The candidates are the addresses in `named` that this
    /// machine has, according to `has`. The winner is the candidate that shares the longest prefix
    /// with another member's address. If there is no candidate, the current address is kept as long
    /// as the machine still has it.
    pub(super) fn make(&self, is_v4: bool, has: &impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
        let near = |own: IpAddr| self.members.iter().map(|m| common_bits(own, *m)).max();
        let named = self.named.iter().copied();
        let fitting = named.filter(|own| own.is_ipv4() == is_v4 && self.is_free(*own) && has(*own));
        let best = fitting.max_by_key(|own| (near(*own), Reverse(*own)));
        best.or_else(|| self.present.filter(|own| own.is_ipv4() == is_v4 && has(*own)))
    }

    /// Returns whether the address is usable: it is not a loopback address, and no other network
    /// uses it.
    pub(super) fn is_free(&self, own: IpAddr) -> bool {
        !own.is_loopback() && !self.taken.contains(&own)
    }
}

/// Returns the number of leading bits that two addresses share, or 0 if their families differ.
fn common_bits(one: IpAddr, other: IpAddr) -> u32 {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => 0,
    }
}

/// Returns the destination addresses for datagrams to a member. For each of this node's addresses,
/// the member's address with the longest common prefix is chosen. If the member is not responding,
/// all its addresses are returned.
pub(super) fn ways(own: &[IpAddr], member: &[IpAddr], is_heard: bool) -> Vec<IpAddr> {
    if !is_heard {
        return member.to_vec();
    }
    let nearest = |own: &IpAddr| {
        let family = member.iter().copied().filter(|m| m.is_ipv4() == own.is_ipv4());
        family.max_by_key(|m| (common_bits(*own, *m), Reverse(*m)))
    };
    own.iter().filter_map(nearest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(texts: &[&str]) -> Vec<IpAddr> {
        texts.iter().map(|text| text.parse().expect("an address")).collect()
    }

    #[track_caller]
    fn chosen(named: &[&str], members: &[&str], taken: &[&str]) -> [Option<IpAddr>; 2] {
        let (named, members, taken) = (ips(named), ips(members), ips(taken));
        let choice =
            AddressChoice { named: &named, members: &members, present: None, taken: &taken };
        [true, false].map(|is_v4| choice.make(is_v4, &|_| true))
    }

    #[test]
    fn an_address_that_only_this_machine_has_is_never_chosen() {
        let [v4, v6] = chosen(&["127.0.1.1", "10.0.0.11", "::1"], &["10.0.0.12"], &[]);
        assert_eq!((v4, v6), (Some(ips(&["10.0.0.11"])[0]), None));
    }

    #[test]
    fn two_nodes_with_two_networks_choose_the_same_one() {
        let (one, two) = (["192.168.5.11", "10.0.0.11"], ["10.0.0.12", "192.168.5.12"]);
        assert_eq!(chosen(&one, &two, &[])[0], Some(ips(&["10.0.0.11"])[0]));
        assert_eq!(chosen(&two, &one, &[])[0], Some(ips(&["10.0.0.12"])[0]));
        assert_eq!(chosen(&one, &["192.168.5.12"], &[])[0], Some(ips(&["192.168.5.11"])[0]));
        assert_eq!(chosen(&one, &two, &["10.0.0.11"])[0], Some(ips(&["192.168.5.11"])[0]));
    }

    #[test]
    fn a_missing_address_is_not_chosen_and_the_current_one_is_kept() {
        let (named, members) = (ips(&["10.0.0.11"]), ips(&["10.0.0.12"]));
        let present = Some(ips(&["10.0.0.31"])[0]);
        let choice = AddressChoice { named: &named, members: &members, present, taken: &[] };
        assert_eq!(choice.make(true, &|own| Some(own) == present), present);
        assert_eq!(choice.make(true, &|_| false), None);
        assert_eq!(choice.make(true, &|_| true), Some(named[0]));
    }

    #[test]
    fn an_unresponsive_member_is_tried_at_all_addresses_and_a_live_one_at_the_nearest() {
        let member = ips(&["192.168.5.12", "10.0.0.12", "fd00::12"]);
        assert_eq!(ways(&ips(&["10.0.0.11"]), &member, false), member);
        assert_eq!(ways(&ips(&["10.0.0.11"]), &member, true), ips(&["10.0.0.12"]));
        let both = ips(&["192.168.5.11", "fd00::11"]);
        assert_eq!(ways(&both, &member, true), ips(&["192.168.5.12", "fd00::12"]));
    }
}
