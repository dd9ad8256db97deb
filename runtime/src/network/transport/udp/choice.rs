//! Chooses among several addresses of a node, without any I/O.
//!
//! A name may resolve to addresses in several networks, and to one that only its own machine has
//! (Debian and Ubuntu write 127.0.1.1 for the machine's own name into /etc/hosts). Nodes that know
//! the same addresses of each other choose the same network, each for itself.

use std::{cmp::Reverse, net::IpAddr};

/// Which address of one family a node listens on, on a network where it is known by a name.
#[derive(Debug, Clone, Copy)]
pub(super) struct AddressChoice<'a> {
    /// The addresses to which its name resolves.
    pub(super) named: &'a [IpAddr],
    /// The addresses of the other members.
    pub(super) members: &'a [IpAddr],
    /// What it listens on now.
    pub(super) present: Option<IpAddr>,
    /// What other networks of `cluster.xml` use.
    pub(super) taken: &'a [IpAddr],
}

impl AddressChoice<'_> {
    /// The address nearest to a member, among those that the name resolves to and that this machine
    /// has; if there is none, the present one. `has` says whether the machine has an address.
    pub(super) fn make(&self, is_v4: bool, has: &impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
        let near = |own: IpAddr| self.members.iter().map(|m| common_bits(own, *m)).max();
        let named = self.named.iter().copied();
        let fitting = named.filter(|own| own.is_ipv4() == is_v4 && self.is_free(*own) && has(*own));
        let best = fitting.max_by_key(|own| (near(*own), Reverse(*own)));
        best.or_else(|| self.present.filter(|own| own.is_ipv4() == is_v4 && has(*own)))
    }

    /// Whether another machine may know this node by this address.
    pub(super) fn is_free(&self, own: IpAddr) -> bool {
        !own.is_loopback() && !self.taken.contains(&own)
    }
}

/// How many leading bits two addresses share; 0 for those of two families.
fn common_bits(one: IpAddr, other: IpAddr) -> u32 {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => 0,
    }
}

/// The addresses to which datagrams for a member go: for each family that this node listens on, the
/// one nearest to its own; all of them while the member is silent.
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
    fn what_the_machine_does_not_have_is_not_chosen_and_the_present_one_is_kept() {
        let (named, members) = (ips(&["10.0.0.11"]), ips(&["10.0.0.12"]));
        let present = Some(ips(&["10.0.0.31"])[0]);
        let choice = AddressChoice { named: &named, members: &members, present, taken: &[] };
        assert_eq!(choice.make(true, &|own| Some(own) == present), present);
        assert_eq!(choice.make(true, &|_| false), None);
        assert_eq!(choice.make(true, &|_| true), Some(named[0]));
    }

    #[test]
    fn a_silent_member_is_looked_for_everywhere_and_one_that_is_heard_near_by() {
        let member = ips(&["192.168.5.12", "10.0.0.12", "fd00::12"]);
        assert_eq!(ways(&ips(&["10.0.0.11"]), &member, false), member);
        assert_eq!(ways(&ips(&["10.0.0.11"]), &member, true), ips(&["10.0.0.12"]));
        let both = ips(&["192.168.5.11", "fd00::11"]);
        assert_eq!(ways(&both, &member, true), ips(&["192.168.5.12", "fd00::12"]));
    }
}
