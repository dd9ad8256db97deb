//! Measures how long one node takes to change the owners of buckets. A bucket is a group of clients
//! whose addresses have the same hash. The measurement starts at the request and ends when the new
//! filter table applies to every packet.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use havre_core::{
    config::module::{InterfaceKind, RuleConfig, RuleFilter, RuleProtocol},
    filter::{FilterBucket, FilterGroup, FilterInterface, FilterMember, FilterRule, FilterTable},
    ids::{ModuleId, NodeId},
    members::{MemberSet, MemberSlot},
    status::VirtualIp,
};
use havre_lab::machines::cable::Cable;
use havre_linux::network::{
    filter::{FilterChoice, LinuxFilters},
    vip::NodeAddresses,
};
use havre_runtime::system::filter::filters::{FilterEventSink, PacketFilters};

use crate::subject::{DIRECTED, PORT};

const MODULE: ModuleId = ModuleId(1);
/// The number of table changes per round.
const CHANGES: u64 = 100;

/// Returns the filter table of node 0 in a farm of `nodes` nodes, after `number` changes of the
/// owners.
fn table(number: u64, nodes: u8, groups: u8) -> FilterTable {
    let member = |node: u8| FilterMember {
        node: NodeId(u16::from(node)),
        name: format!("node{node}"),
        addrs: Vec::new(),
        live: true,
    };
    let shift = u8::try_from(number % 251).expect("small");
    let bucket = |bucket: u8| FilterBucket {
        owner: Some(MemberSlot(bucket.wrapping_add(shift) % nodes)),
        holders: MemberSet::EMPTY,
    };
    let group = |group: u8| FilterGroup {
        name: format!("group{group}"),
        buckets: (0..=u8::MAX).map(bucket).collect(),
    };
    let rule = |group: u8| FilterRule {
        rule: RuleConfig {
            addr: None,
            port: Some(PORT + u16::from(group)),
            protocol: RuleProtocol::Tcp,
            filter: RuleFilter::OnAddr,
        },
        group,
    };
    let vip = VirtualIp {
        addr: DIRECTED.into(),
        prefix: None,
        interface: Some("net0".into()),
        shared: true,
    };
    FilterTable {
        number,
        local: MemberSlot(0),
        members: (0..nodes).map(member).collect(),
        leader: Some(MemberSlot(0)),
        interfaces: vec![FilterInterface {
            name: Some("net0".into()),
            kind: InterfaceKind::VmacDirected,
            addresses: vec![vip],
        }],
        rules: (0..groups).map(rule).collect(),
        groups: (0..groups).map(group).collect(),
        keep_established: true,
        draining: false,
        until: None,
    }
}

/// Runs the measurement and prints its table.
pub(crate) fn print(rounds: usize) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let cable = Cable::new()?;
    println!("| change of a table, ms | median | p99 | longest |");
    println!("|---|---|---|---|");
    for (nodes, groups) in [(3, 1), (32, 16)] {
        let mut times = cable.at(0, || -> Result<_> {
            let system = LinuxFilters::new(
                directory.path(),
                FilterChoice::Automatic,
                NodeAddresses::default(),
            );
            let filters = PacketFilters::start(system, FilterEventSink::new(|_, _| ()))?;
            let mut set = |number| -> Result<Duration> {
                let (table, ticket) = (table(number, nodes, groups), filters.ticket(MODULE));
                let begun = Instant::now();
                filters.set(MODULE, table, ticket)?;
                Ok(begun.elapsed())
            };
            // The first change is not measured, because it also loads the XDP program.
            set(0)?;
            let count = CHANGES * u64::try_from(rounds)?;
            let times: Vec<Duration> = (1..=count).map(&mut set).collect::<Result<_>>()?;
            filters.clear(MODULE)?;
            Ok(times)
        })?;
        times.sort();
        let at = |share: f64| {
            let place = ((times.len() - 1) as f64 * share).round() as usize;
            times.get(place).map(|time| time.as_secs_f64() * 1e3).context("measured")
        };
        println!(
            "| {nodes} nodes, {groups} groups | {:.2} | {:.2} | {:.2} |",
            at(0.5)?,
            at(0.99)?,
            at(1.0)?
        );
    }
    Ok(())
}
