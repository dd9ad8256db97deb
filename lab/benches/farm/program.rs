//! Measures the nanoseconds that Havre's packet filter takes per packet, with `BPF_PROG_TEST_RUN`.
//! The baseline is an XDP program that does nothing.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use anyhow::Result;
use aya::programs::{TestRun as _, TestRunOptions};
use havre_ebpf::{
    frames::{FrameBuilder, FrameContent},
    layout::{InterfaceTable, PackedEthernetAddress},
};
use havre_linux::network::xdp::InterfaceFilter;

use crate::{
    median,
    subject::{DIRECTED, PORT, SHARED, SHARED_V6, VIRTUAL, clients, datagram, table},
    trivial::{ConstantProgram, ConstantVerdict},
};

const OWN: PackedEthernetAddress = 0x0200_0000_0001;
/// The number of program runs per `BPF_PROG_TEST_RUN` call.
const RUNS: u32 = 100_000;
/// The number of runs per call for a forwarded packet. It is below 255, because the packet's hop
/// limit starts at 255 and each run decrements it.
const HOPS: u32 = 250;
/// The number of calls per packet kind and round. It is small, because each call spends
/// milliseconds on patching the kernel's code.
const CALLS: u32 = 20;
/// The XDP verdicts (`enum xdp_action`).
const DROP: u32 = 1;
const PASS: u32 = 2;
const TRANSMIT: u32 = 3;

/// A kind of packet, and the verdict expected for it.
struct PacketKind {
    name: &'static str,
    frame: FrameBuilder,
    wanted: u32,
}

fn kinds() -> Vec<PacketKind> {
    let own = |v6| clients(|node| node == 0, v6).next().expect("a third of all");
    let other = |v6| clients(|node| node == 1, v6).next().expect("a third of all");
    let shared = datagram(VIRTUAL, own(false), SHARED.into());
    let foreign = datagram(VIRTUAL, other(false), SHARED.into());
    let syn = FrameContent::Tcp { from: 40_000, to: PORT, flags: 2 };
    let elsewhere = datagram(OWN, own(false), Ipv4Addr::new(10, 77, 77, 1).into());
    let mut forwarded = datagram(OWN, other(false), DIRECTED.into());
    forwarded.hops = u8::MAX;
    let six = datagram(VIRTUAL, own(true), SHARED_V6.into());
    let denied = shared.with(FrameContent::Udp { from: 40_000, to: PORT + 1 });
    let kind =
        |name, frame: &FrameBuilder, wanted| PacketKind { name, frame: frame.clone(), wanted };
    vec![
        kind("not a virtual address, pass", &elsewhere, PASS),
        kind("own bucket, UDP, accept", &shared, PASS),
        kind("own bucket, TCP SYN, accept", &shared.with(syn), PASS),
        kind("own bucket, IPv6 UDP, accept", &six, PASS),
        kind("foreign bucket, drop", &foreign, DROP),
        kind("foreign bucket, forward", &forwarded, TRANSMIT),
        kind("no rule, deny", &denied, DROP),
    ]
}

/// Returns a table in which every node has this node's MAC address, so that forwarding changes only
/// the hop limit of a frame.
fn forwarding_to_itself() -> Box<InterfaceTable> {
    let mut table = table(OWN);
    table.macs = [OWN; 64];
    table
}

fn run(filter: &mut InterfaceFilter, frame: &[u8], repeat: u32) -> Result<(u32, Duration)> {
    let options = TestRunOptions { data_in: Some(frame), repeat, ..TestRunOptions::new() };
    let done = filter.program().test_run(options)?;
    Ok((done.return_value, done.duration))
}

/// Returns the mean time of one run in nanoseconds, over all calls.
fn measure(
    mut run: impl FnMut(&[u8], u32) -> Result<(u32, Duration)>,
    kind: &PacketKind,
    wanted: u32,
) -> Result<f64> {
    let frame = kind.frame.bytes();
    let repeat = if kind.wanted == TRANSMIT { HOPS } else { RUNS };
    let mut total = Duration::ZERO;
    for _ in 0..CALLS {
        let (verdict, duration) = run(&frame, repeat)?;
        anyhow::ensure!(
            verdict == wanted,
            "{}: the program returned the verdict {verdict}",
            kind.name
        );
        total += duration;
    }
    Ok(total.as_secs_f64() * 1e9 / f64::from(CALLS))
}

/// Runs the measurement and prints its table.
pub(crate) fn print(rounds: usize, bpffs: &Path) -> Result<()> {
    let mut filter = InterfaceFilter::open("lo", 1, bpffs)?;
    filter.set_deadline(0, None)?;
    filter.switch(&forwarding_to_itself())?;
    let empty = ConstantProgram::load(ConstantVerdict::Pass)?;
    let kinds = kinds();
    let mut times = vec![(Vec::new(), Vec::new()); kinds.len()];
    for _ in 0..rounds {
        for (kind, (ours, nothing)) in kinds.iter().zip(&mut times) {
            ours.push(measure(|frame, repeat| run(&mut filter, frame, repeat), kind, kind.wanted)?);
            nothing.push(measure(|frame, repeat| empty.time(frame, repeat), kind, PASS)?);
        }
    }
    println!("| packet | filter, ns | empty program, ns | difference |");
    println!("|---|---|---|---|");
    for (kind, (ours, nothing)) in kinds.iter().zip(times) {
        let (ours, nothing) = (median(ours), median(nothing));
        println!("| {} | {ours:.0} | {nothing:.0} | {:.0} |", kind.name, ours - nothing);
    }
    Ok(())
}
