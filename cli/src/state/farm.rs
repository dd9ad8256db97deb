//! The part of `havre state` that shows how a farm distributes its clients. Clients are hashed into
//! 256 *buckets*, and each bucket belongs to one node.

use std::fmt::Write as _;

use havre_core::{
    ids::NodeId,
    members::BUCKETS,
    status::{DrainState, FarmStatus, GroupStatus, MemberStanding},
};
use havre_runtime::system::filter::{FilterStatus, GroupPackets};

use super::line;

/// Lists this node's share of each group, and the members of the farm.
pub(super) fn describe(text: &mut String, farm: &FarmStatus) {
    for group in &farm.groups {
        let withheld = match group.withheld {
            0 => String::new(),
            count => format!(", {count} not taken yet: another node must release them first"),
        };
        line(text, format_args!("  share          {}{withheld}", share(group)));
    }
    for member in &farm.members {
        let leads = if farm.leader == Some(member.node) { ", leads" } else { "" };
        let remedy = match member.standing {
            MemberStanding::OtherConfiguration => ": install the same module there",
            _ => "",
        };
        line(
            text,
            format_args!("  member         {} {}{remedy}{leads}", member.name, member.standing),
        );
    }
    match farm.drain {
        DrainState::No => {}
        DrainState::Under => {
            let count = farm.connections;
            line(text, format_args!("  drained        takes no new clients, {count} connections"));
        }
        DrainState::Done => line(text, format_args!("  drained        no connection is left")),
    }
}

/// Shows whether this node accepts new clients, and which node owns which buckets.
pub(super) fn details(text: &mut String, farm: &FarmStatus) {
    let open = if farm.open { "taken" } else { "not taken" };
    line(text, format_args!("  new clients    {open}"));
    line(text, format_args!("  connections    {}", farm.connections));
    for group in &farm.groups {
        for member in &farm.members {
            let ranges = ranges(group, Some(member.node));
            if !ranges.is_empty() {
                let name = &group.name;
                line(text, format_args!("  buckets        {name} {}: {ranges}", member.name));
            }
        }
        let nobody = ranges(group, None);
        if !nobody.is_empty() {
            line(text, format_args!("  buckets        {} nobody: {nobody}", group.name));
        }
    }
}

/// Shows how a packet filter is attached, and its packet counters.
pub(super) fn filter(text: &mut String, filter: &FilterStatus) {
    let mode = filter.mode.as_deref().unwrap_or("not attached");
    line(text, format_args!("  packet filter  {} {mode}", filter.interface));
    for group in &filter.groups {
        let name = group.group.as_deref().unwrap_or("no group");
        line(text, format_args!("  packets        {name}: {}", packets(group)));
    }
}

/// Formats packet counters in descending order, as in `230 foreign, 120 accepted`.
fn packets(group: &GroupPackets) -> String {
    let counted = group.packets.iter().filter(|(_, count)| **count > 0);
    let mut counted: Vec<(&String, &u64)> = counted.collect();
    if counted.is_empty() {
        return "none".to_owned();
    }
    counted.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let words = counted.iter().map(|(verdict, count)| format!("{count} {verdict}"));
    words.collect::<Vec<_>>().join(", ")
}

/// Formats this node's share of a group, as in `web 128/256 50%`.
fn share(group: &GroupStatus) -> String {
    let percent = usize::from(group.share) * 100 / BUCKETS;
    format!("{} {}/{BUCKETS} {percent}%", group.name, group.share)
}

/// Formats the buckets of one owner as ranges, as in `0-41 128 200-255`.
fn ranges(group: &GroupStatus, owner: Option<NodeId>) -> String {
    let mut text = String::new();
    let mut bucket = 0;
    while bucket < group.owners.len() {
        let run = group.owners[bucket..].iter().take_while(|other| **other == owner).count();
        if run > 0 {
            let blank = if text.is_empty() { "" } else { " " };
            write!(text, "{blank}{bucket}").expect("writing to a string cannot fail");
            if run > 1 {
                write!(text, "-{}", bucket + run - 1).expect("writing to a string cannot fail");
            }
        }
        bucket += run.max(1);
    }
    text
}

#[cfg(test)]
mod tests {
    use havre_core::{
        status::{MemberStatus, Phase, State},
        time::Instant,
    };
    use havre_runtime::api::{NodeSnapshot, samples::node_status};

    use super::*;
    use crate::state::text_of;

    fn member(node: u16, standing: MemberStanding) -> MemberStatus {
        MemberStatus { node: NodeId(node), name: format!("node{}", node + 1), standing }
    }

    fn farm() -> FarmStatus {
        let owners = (0..256u16).map(|n| match n {
            7 => None,
            n if n < 128 => Some(NodeId(0)),
            _ => Some(NodeId(1)),
        });
        FarmStatus {
            leader: Some(NodeId(1)),
            members: vec![
                member(0, MemberStanding::Sharing),
                member(1, MemberStanding::Sharing),
                member(2, MemberStanding::OtherConfiguration),
            ],
            groups: vec![GroupStatus {
                name: "web".to_owned(),
                share: 127,
                owners: owners.collect(),
                withheld: 2,
            }],
            open: true,
            drain: DrainState::Under,
            connections: 5,
        }
    }

    #[test]
    fn a_farm_shows_its_share_its_members_and_who_owns_each_bucket() {
        let mut node = node_status(&["web"]);
        let module = &mut node.modules[0];
        (module.state, module.phase, module.farm) = (State::Up, Phase::Ready, Some(farm()));
        let mut snapshot = NodeSnapshot::of(Instant::from_millis(70_000), node);
        let group = |group: Option<&str>, packets: &[(&str, u64)]| GroupPackets {
            group: group.map(str::to_owned),
            packets: packets.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
        };
        let counted = [("accepted", 120), ("foreign", 230), ("looped", 0)];
        let filter = FilterStatus {
            interface: "net0".to_owned(),
            mode: Some("native".to_owned()),
            groups: vec![group(Some("web"), &counted), group(None, &[("denied", 0)])],
        };
        snapshot.filters.insert("web".to_owned(), vec![filter]);
        let text = text_of(&snapshot, &[], &[].into(), true, false);
        for part in [
            "web              UP Ready\n",
            "  share          web 127/256 49%, 2 not taken yet: another node must release them \
             first\n",
            "  member         node1 sharing\n",
            "  member         node2 sharing, leads\n",
            "  member         node3 other configuration: install the same module there\n",
            "  drained        takes no new clients, 5 connections\n",
            "  buckets        web node1: 0-6 8-127\n",
            "  buckets        web node2: 128-255\n",
            "  buckets        web nobody: 7\n",
            "  packet filter  net0 native\n",
            "  packets        web: 230 foreign, 120 accepted\n",
            "  packets        no group: none\n",
        ] {
            assert!(text.contains(part), "{part:?} is missing in:\n{text}");
        }
        assert!(!text.contains("up to date"), "a farm replicates nothing:\n{text}");
    }
}
