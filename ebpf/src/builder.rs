//! Fills an [`InterfaceTable`] in the daemon. An `InterfaceTable` contains several hash tables. For
//! each of them, the builder searches for a seed that gives no collision, so that the kernel needs
//! only one look-up.

use crate::layout::{
    BUCKETS, BucketCriterion, GROUPS_MAX, HELD, InterfaceTable, MEMBER_SLOTS, NO_GROUP_OF_RULE,
    NOBODY, NODES_MAX, OWNER, PackedEthernetAddress, PortRule, RULE_SLOTS, RULES_MAX, RuleTarget,
    USED, VIP_SLOTS, VIPS_MAX, Vip, member_slot, rule_key, rule_slot, vip_slot,
};

/// The number of seeds that are tried before giving up. With 64 rules in 512 slots, about one seed
/// in 55 gives no collision.
const SEEDS_MAX: u32 = 200_000;

/// Why a table cannot be filled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableOverflow {
    /// There are more than [`VIPS_MAX`] virtual IP addresses.
    Vips,
    /// There are more than [`RULES_MAX`] rules. A rule counts once for each address that it applies
    /// to.
    Rules,
    /// There are more than [`NODES_MAX`] nodes.
    Nodes,
    /// There are more than [`GROUPS_MAX`] groups.
    Groups,
    /// Every seed gives a collision, because an address or a rule appears twice.
    Twins,
}

impl TableOverflow {
    pub const fn text(self) -> &'static str {
        match self {
            Self::Vips => "more than 16 virtual addresses on one interface",
            Self::Rules => "more than 64 rules on one interface (each counts per address)",
            Self::Nodes => "more than 64 nodes",
            Self::Groups => "more than 16 groups of rules on one interface",
            Self::Twins => "an address or a rule appears twice on one interface",
        }
    }
}

const FREE_VIP: Vip = Vip {
    addr: [0; 4],
    mac: 0,
    tcp: RuleTarget::NONE,
    udp: RuleTarget::NONE,
    arp_group: NO_GROUP_OF_RULE,
    module: 0,
    id: 0,
    flags: 0,
};

impl InterfaceTable {
    /// A table without virtual IPs. With this table, every frame passes.
    pub const EMPTY: Self = Self {
        own_mac: 0,
        own: 0,
        vip_seed: 0,
        rule_seed: 0,
        member_seed: 0,
        vips: [FREE_VIP; VIP_SLOTS],
        rules: [PortRule { key: 0, target: RuleTarget::NONE, padding: 0 }; RULE_SLOTS],
        members: [0; MEMBER_SLOTS],
        macs: [0; NODES_MAX],
        owners: [[NOBODY; BUCKETS]; GROUPS_MAX],
        holders: [[0; BUCKETS]; GROUPS_MAX],
    };

    pub fn set_own(&mut self, node: u8, mac: PackedEthernetAddress) -> Result<(), TableOverflow> {
        let place = self.macs.get_mut(usize::from(node)).ok_or(TableOverflow::Nodes)?;
        *place = mac;
        self.own = u32::from(node);
        self.own_mac = mac;
        Ok(())
    }

    /// Sets the other reachable members of the farm, each given as its node number and Ethernet
    /// address.
    pub fn set_members(
        &mut self,
        members: &[(u8, PackedEthernetAddress)],
    ) -> Result<(), TableOverflow> {
        for (node, mac) in members {
            *self.macs.get_mut(usize::from(*node)).ok_or(TableOverflow::Nodes)? = *mac;
        }
        for seed in 0..SEEDS_MAX {
            let mut slots = [0; MEMBER_SLOTS];
            let fits = members.iter().all(|(node, mac)| {
                let slot = &mut slots[member_slot(*mac, seed)];
                let free = *slot == 0;
                *slot = mac << 8 | (u64::from(*node) + 1);
                free
            });
            if fits {
                self.members = slots;
                self.member_seed = seed;
                return Ok(());
            }
        }
        Err(TableOverflow::Twins)
    }

    /// Sets all virtual IPs. This function assigns their `id` and the flag `USED`.
    pub fn set_vips(&mut self, vips: &[Vip]) -> Result<(), TableOverflow> {
        if vips.len() > VIPS_MAX {
            return Err(TableOverflow::Vips);
        }
        for seed in 0..SEEDS_MAX {
            let mut slots = [FREE_VIP; VIP_SLOTS];
            let fits = vips.iter().enumerate().all(|(id, vip)| {
                let slot = &mut slots[vip_slot(&vip.addr, seed)];
                let free = slot.flags & USED == 0;
                *slot = Vip { id: id as u8, flags: vip.flags | USED, ..*vip };
                free
            });
            if fits {
                self.vips = slots;
                self.vip_seed = seed;
                return Ok(());
            }
        }
        Err(TableOverflow::Twins)
    }

    /// Sets the rules that name a port. Each rule is a tuple of four values: the virtual IP's index
    /// in [`set_vips`], the protocol, the port and a [`RuleTarget`]. If several rules match the
    /// same address, protocol and port, the first is used.
    ///
    /// [`set_vips`]: Self::set_vips
    pub fn set_rules(&mut self, rules: &[(u8, u8, u16, RuleTarget)]) -> Result<(), TableOverflow> {
        let mut distinct = [(0u32, RuleTarget::NONE); RULES_MAX];
        let mut count = 0;
        for (vip, protocol, port, target) in rules {
            let key = rule_key(*vip, *protocol, *port);
            if distinct[..count].iter().any(|(known, _)| *known == key) {
                continue;
            }
            *distinct.get_mut(count).ok_or(TableOverflow::Rules)? = (key, *target);
            count += 1;
        }
        for seed in 0..SEEDS_MAX {
            let mut slots = [PortRule { key: 0, target: RuleTarget::NONE, padding: 0 }; RULE_SLOTS];
            let fits = distinct[..count].iter().all(|(key, target)| {
                let slot = &mut slots[rule_slot(*key, seed)];
                let free = slot.key == 0;
                *slot = PortRule { key: *key, target: *target, padding: 0 };
                free
            });
            if fits {
                self.rules = slots;
                self.rule_seed = seed;
                return Ok(());
            }
        }
        Err(TableOverflow::Twins)
    }

    /// Sets the owner of a bucket. `holders` is a bit set of the nodes that may still have
    /// connections in that bucket.
    pub fn set_bucket(
        &mut self,
        group: u8,
        bucket: u8,
        owner: Option<u8>,
        holders: u64,
    ) -> Result<(), TableOverflow> {
        let (group, bucket) = (usize::from(group), usize::from(bucket));
        let word = match owner {
            Some(owner) if usize::from(owner) < NODES_MAX => owner & OWNER,
            Some(_) => return Err(TableOverflow::Nodes),
            None => NOBODY,
        };
        let others = match owner {
            Some(owner) => holders & !(1 << owner),
            None => holders,
        };
        let held = if others == 0 { 0 } else { HELD };
        *self
            .owners
            .get_mut(group)
            .ok_or(TableOverflow::Groups)?
            .get_mut(bucket)
            .unwrap_or(&mut 0) = word | held;
        self.holders[group][bucket] = others;
        Ok(())
    }
}

impl RuleTarget {
    pub const fn new(group: u8, criterion: BucketCriterion) -> Self {
        Self { group, criterion: criterion as u8 }
    }
}
