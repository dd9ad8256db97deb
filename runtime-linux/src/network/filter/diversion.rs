//! The traffic control (`tc`) rules that connect an interface with the TAP device of its filter.
//!
//! ```text
//! interface ── for a virtual IP, not marked ──> TAP device ──> filter
//! interface <── marked: received again ──────── TAP device <── filter
//! interface <── not marked: sent out ────────── TAP device <── filter
//! ```
//!
//! The filter marks an accepted frame by writing a secret Ethernet address into its source field.
//! The frame then arrives on the real interface again, so reverse path filters and firewall zones
//! treat it like any other frame. The rules outlive the daemon. While no daemon reads the device,
//! the kernel drops the frames, so that the node resets no connection of another node.
//!
//! Sources: tc-u32(8), tc-mirred(8); Linux 6.1 `include/uapi/linux/pkt_cls.h`,
//! `include/uapi/linux/tc_act/tc_mirred.h`.

use std::{io, net::IpAddr};

use havre_ebpf::packet::{ARP, ICMPV6, IPV4, IPV6};

use crate::network::{
    arp::EthernetAddress,
    netlink::{CREATE, EXCLUSIVE, Netlink, NetlinkBody, NetlinkFamily, u32_at},
};

const NEW_QDISC: u16 = 36;
const NEW_RULE: u16 = 44;
const DELETE_RULE: u16 = 45;
const GET_RULE: u16 = 46;
const KIND: u16 = 1;
const OPTIONS: u16 = 2;
const U32_SELECTOR: u16 = 5;
const U32_ACTIONS: u16 = 7;
/// The handle and the parent of the queueing discipline `clsact`, and the parent of its rules for
/// arriving frames.
const CLSACT_HANDLE: u32 = 0xffff_0000;
const CLSACT_PARENT: u32 = 0xffff_fff1;
const INGRESS: u32 = 0xffff_fff2;
/// The priorities of Havre's rules. A new set of rules is complete before the old set is removed.
const PRIORITIES: [u32; 2] = [4800, 4801];

/// Compares the four bytes at an offset from the end of the Ethernet header, under a mask.
#[derive(Debug, Clone, Copy)]
struct MatchKey(i32, u32, u32);

/// Where a matching frame goes.
#[derive(Debug, Clone, Copy)]
enum RuleAction {
    Accept,
    SendOn(u32),
    ReceiveOn(u32),
}

type DiversionRule = (Vec<MatchKey>, RuleAction);

/// Diverts the frames for exactly these addresses from the interface `nic` to the device `tap`.
pub(super) fn divert(
    netlink: &mut Netlink,
    (nic, tap): (u32, u32),
    mark: EthernetAddress,
    addresses: &[IpAddr],
) -> io::Result<()> {
    let [a, b, c, d, e, f] = mark;
    let marked = vec![
        MatchKey(-8, !0, u32::from_be_bytes([a, b, c, d])),
        MatchKey(-4, 0xffff_0000, u32::from_be_bytes([e, f, 0, 0])),
    ];
    let any = vec![MatchKey(0, 0, 0)];
    let back = vec![(marked.clone(), RuleAction::ReceiveOn(nic)), (any, RuleAction::SendOn(nic))];
    replace(netlink, tap, back)?;
    let diverted = addresses.iter().flat_map(keys).map(|keys| (keys, RuleAction::SendOn(tap)));
    replace(netlink, nic, [(marked, RuleAction::Accept)].into_iter().chain(diverted).collect())
}

/// Returns the keys that match the packets for an address, and those that match the requests for
/// its Ethernet address.
fn keys(addr: &IpAddr) -> [Vec<MatchKey>; 2] {
    let kind = |ethertype: u16| MatchKey(-4, 0xffff, ethertype.into());
    match addr {
        IpAddr::V4(addr) => [
            vec![kind(IPV4), MatchKey(16, !0, addr.to_bits())],
            vec![kind(ARP), MatchKey(4, 0xffff, 1), MatchKey(24, !0, addr.to_bits())],
        ],
        IpAddr::V6(addr) => {
            let octets = addr.octets();
            let at = |offset: i32| {
                let words = octets.as_chunks().0.iter().zip((offset..).step_by(4));
                words.map(|(word, at)| MatchKey(at, !0, u32::from_be_bytes(*word)))
            };
            let icmp = MatchKey(4, 0xff00, u32::from(ICMPV6) << 8);
            let solicitation = [kind(IPV6), icmp, MatchKey(40, 0xff00_0000, 135 << 24)];
            [[kind(IPV6)].into_iter().chain(at(24)).collect(), at(48).chain(solicitation).collect()]
        }
    }
}

fn replace(netlink: &mut Netlink, index: u32, rules: Vec<DiversionRule>) -> io::Result<()> {
    let qdisc = message(index, CLSACT_HANDLE, CLSACT_PARENT, 0).text(KIND, "clsact");
    match netlink.command(NEW_QDISC, CREATE | EXCLUSIVE, &qdisc) {
        Err(error) if error.raw_os_error() != Some(libc::EEXIST) => return Err(explained(error)),
        _ => {}
    }
    let [mut old, mut new] = PRIORITIES;
    if !installed(netlink, index)?.contains(&old) {
        (old, new) = (new, old);
    }
    delete(netlink, index, new)?;
    for (keys, action) in rules {
        let rule =
            rule_message(index, new).text(KIND, "u32").nested(OPTIONS, &options(&keys, action));
        if let Err(error) = netlink.command(NEW_RULE, CREATE | EXCLUSIVE, &rule) {
            return delete(netlink, index, new).and(Err(explained(error)));
        }
    }
    delete(netlink, index, old)
}

fn explained(error: io::Error) -> io::Error {
    let needs = "CONFIG_NET_SCH_INGRESS, CONFIG_NET_CLS_U32 and CONFIG_NET_ACT_MIRRED";
    let text = format!("the kernel refuses a tc rule ({error}); it needs {needs}");
    io::Error::new(error.kind(), text)
}

/// Returns the priorities of all rules of an interface.
fn priorities(netlink: &mut Netlink, index: u32) -> io::Result<Vec<u32>> {
    netlink.dump(GET_RULE, &message(index, 0, INGRESS, 0), |_, body| Some(u32_at(body, 16)? >> 16))
}

/// Returns the priority of each entry that an interface has at Havre's priorities.
pub(super) fn installed(netlink: &mut Netlink, index: u32) -> io::Result<Vec<u32>> {
    let mut all = priorities(netlink, index)?;
    all.retain(|priority| PRIORITIES.contains(priority));
    Ok(all)
}

/// Fails if another program's rule comes before Havre's, because that rule could take frames past
/// the filter. If the kernel cannot be asked, assumes that there is none.
pub(super) fn check_precedence(index: u32) -> io::Result<()> {
    let all = Netlink::open(NetlinkFamily::Route).and_then(|mut link| priorities(&mut link, index));
    let [first, last] = PRIORITIES;
    match all.unwrap_or_default().into_iter().find(|priority| *priority < first) {
        Some(priority) => Err(io::Error::other(format!(
            "a tc rule with the priority {priority} could bypass it: remove that rule, or give it \
             a priority above {last}"
        ))),
        None => Ok(()),
    }
}

/// Removes Havre's rules from an interface, if it has any.
pub(super) fn remove(netlink: &mut Netlink, index: u32) -> io::Result<()> {
    PRIORITIES.into_iter().try_for_each(|priority| delete(netlink, index, priority))
}

fn delete(netlink: &mut Netlink, index: u32, priority: u32) -> io::Result<()> {
    if !installed(netlink, index)?.contains(&priority) {
        return Ok(());
    }
    netlink.command(DELETE_RULE, 0, &rule_message(index, priority).text(KIND, "u32"))
}

/// Builds a `struct tcmsg`.
fn message(index: u32, handle: u32, parent: u32, info: u32) -> NetlinkBody {
    NetlinkBody::new([0, index, handle, parent, info].map(u32::to_ne_bytes).as_flattened())
}

/// Builds the head of a message about the rules for all protocols (`ETH_P_ALL`) at a priority.
fn rule_message(index: u32, priority: u32) -> NetlinkBody {
    message(index, 0, INGRESS, priority << 16 | u32::from(3u16.to_be()))
}

fn options(keys: &[MatchKey], action: RuleAction) -> NetlinkBody {
    // `struct tc_u32_sel` with the flag `TC_U32_TERMINAL`, followed by each `struct tc_u32_key`.
    let mut selector = vec![1, 0, u8::try_from(keys.len()).expect("a rule has few keys")];
    selector.resize(16, 0);
    for MatchKey(at, mask, value) in keys {
        let key = [mask.to_be_bytes(), value.to_be_bytes(), at.to_ne_bytes(), [0; 4]];
        selector.extend_from_slice(key.as_flattened());
    }
    let options = NetlinkBody::default().attribute(U32_SELECTOR, &selector);
    // `TCA_EGRESS_REDIR` and `TCA_INGRESS_REDIR`.
    let (direction, index) = match action {
        RuleAction::Accept => return options,
        RuleAction::SendOn(index) => (1, index),
        RuleAction::ReceiveOn(index) => (3, index),
    };
    // `struct tc_mirred` with the result `TC_ACT_STOLEN`, in the attribute `TCA_MIRRED_PARMS`.
    let mirred = [0, 0, 4, 0, 0, direction, index].map(u32::to_ne_bytes);
    let mirred = NetlinkBody::default().attribute(2, mirred.as_flattened());
    let action = NetlinkBody::default().text(KIND, "mirred").nested(OPTIONS, &mirred);
    options.nested(U32_ACTIONS, &NetlinkBody::default().nested(1, &action))
}
