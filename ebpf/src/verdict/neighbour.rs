//! Handles ARP requests and neighbour solicitations for a virtual IP address. This node either
//! answers a request or leaves it to another node, such as the owner of the requester's bucket.

use super::{FilterAction, FilterVerdict, find_member, find_vip, owner_word};
use crate::{
    counters::{Counter, NO_GROUP},
    hash::{AddressWords, bucket, mapped, on_addr},
    layout::{ANSWERS, INVISIBLE, InterfaceTable, NO_GROUP_OF_RULE, NOBODY, OWNER, Vip},
    packet::{EthernetHeader, Fields, FrameBytes},
};

/// The ICMPv6 type of a neighbour solicitation (RFC 4861 section 4.3).
pub(super) const SOLICITATION: u8 = 135;

#[inline(always)]
pub(super) fn arp<P: FrameBytes + ?Sized>(
    packet: &P,
    table: &InterfaceTable,
    frame: &EthernetHeader,
) -> FilterVerdict {
    let Some(question) = packet.part::<28>(frame.next) else { return FilterVerdict::PASS };
    // Check for hardware type Ethernet, protocol IPv4, address lengths 6 and 4, and operation
    // "request".
    if question.be32(0) != 0x0001_0800 || question.be32(4) != 0x0604_0001 {
        return FilterVerdict::PASS;
    }
    let Some(vip) = find_vip(table, &mapped(question.be32(24))) else { return FilterVerdict::PASS };
    match answers(table, vip, frame.from, &mapped(question.be32(14))) {
        true => {
            let action = FilterAction::AnswerArp { mac: vip.mac, at: frame.next as u8 };
            FilterVerdict::new(action, NO_GROUP, Counter::Answered)
        }
        false => FilterVerdict::new(FilterAction::Drop, NO_GROUP, Counter::Unanswered),
    }
}

#[inline(always)]
pub(super) fn solicitation(
    message: &[u8; 24],
    table: &InterfaceTable,
    frame: &EthernetHeader,
    asker: &AddressWords,
) -> FilterVerdict {
    let target = [message.be32(8), message.be32(12), message.be32(16), message.be32(20)];
    let Some(vip) = find_vip(table, &target) else { return FilterVerdict::PASS };
    match answers(table, vip, frame.from, asker) {
        true => {
            let action = FilterAction::AnswerNeighbour { mac: vip.mac, at: frame.next as u8 };
            FilterVerdict::new(action, NO_GROUP, Counter::Answered)
        }
        false => FilterVerdict::new(FilterAction::Drop, NO_GROUP, Counter::Unanswered),
    }
}

/// Returns whether this node answers a request for a virtual IP. Requests from other members of the
/// farm are never answered. Those members hold the address themselves, and send a request only to
/// detect a conflict with a host outside the farm.
#[inline(always)]
fn answers(table: &InterfaceTable, vip: &Vip, from: u64, asker: &AddressWords) -> bool {
    if find_member(table, from).is_some() {
        return false;
    }
    if vip.flags & INVISIBLE != 0 {
        return true;
    }
    if vip.arp_group == NO_GROUP_OF_RULE {
        return vip.flags & ANSWERS != 0;
    }
    let word = owner_word(table, (vip.arp_group, bucket(on_addr(asker))));
    word & NOBODY == 0 && word & OWNER == table.own as u8
}
