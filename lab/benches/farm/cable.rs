//! Measures how many packets per second one CPU receives over a veth pair (a virtual cable), with
//! Havre's packet filter and with other filters.
//!
//! The packet generator is an XDP program that redirects each frame to the cable. It runs in the
//! kernel, through `BPF_PROG_TEST_RUN` with live frames. The kernel delivers a frame on the CPU
//! that sent it, so generator and receiver share a CPU. Every result therefore includes the
//! generator's cost. The number of received packets comes from the counter of the receiver's
//! network interface.

use std::{
    fs,
    net::{IpAddr, UdpSocket},
    os::fd::OwnedFd,
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, bail, ensure};
use havre_ebpf::layout::{PackedEthernetAddress, mac_value};
use havre_lab::machines::cable::Cable;
use havre_linux::network::{
    interface::{self, InterfaceAddress},
    netlink::{Netlink, NetlinkFamily},
    xdp::InterfaceFilter,
};

use crate::{
    is_installed, median,
    subject::{DIRECTED, PORT, SHARED, VIRTUAL, clients, datagram, table},
    trivial::{ConstantProgram, ConstantVerdict},
};

const SENDER: usize = 0;
const RECEIVER: usize = 1;
/// The number of frames per call of the generator. It is large, because the call itself takes
/// several milliseconds.
const BURST: u32 = 1 << 17;
/// The number of frames that the kernel delivers in one batch.
const BATCH: u32 = 64;
/// The number of generator calls per measurement. Each call sends the frames of one client, and the
/// calls rotate over the clients of all nodes.
const CALLS: usize = 6;

/// Which nodes the arriving packets belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PacketOwner {
    /// The packets belong to other nodes, so the filter must drop all of them.
    Foreign,
    /// The packets belong to three nodes in equal shares, so the filter must accept a third.
    Mixed,
    /// The packets belong to this node, so the filter must accept all of them.
    Own,
}

const LOADS: [PacketOwner; 3] = [PacketOwner::Foreign, PacketOwner::Mixed, PacketOwner::Own];

/// The packet filter at the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilterKind {
    /// No filter: all packets are accepted.
    Unfiltered,
    /// An XDP program that returns the same verdict for every packet.
    Unconditional,
    /// Havre's filter, run by the network driver (native XDP).
    Havre,
    /// Havre's filter, run in the kernel's common receive path (generic XDP).
    HavreGeneric,
    /// nftables at the ingress hook: a map from the hash of the client's address to a verdict.
    Nftables,
    /// The `cluster` extension of iptables, which needs connection tracking.
    Cluster,
}

const FILTER_KINDS: [FilterKind; 6] = [
    FilterKind::Unfiltered,
    FilterKind::Unconditional,
    FilterKind::Havre,
    FilterKind::HavreGeneric,
    FilterKind::Nftables,
    FilterKind::Cluster,
];

impl FilterKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Unfiltered => "no filter",
            Self::Unconditional => "unconditional XDP verdict",
            Self::Havre => "Havre, native",
            Self::HavreGeneric => "Havre, generic",
            Self::Nftables => "nftables jhash map at ingress",
            Self::Cluster => "xt_cluster",
        }
    }

    /// Returns whether this filter is able to accept and drop packets as `load` requires.
    const fn fits(self, load: PacketOwner) -> bool {
        !matches!(
            (self, load),
            (Self::Unfiltered, PacketOwner::Foreign | PacketOwner::Mixed)
                | (Self::Unconditional, PacketOwner::Mixed)
        )
    }

    /// Returns the name of the package that this filter needs, or `None` if nothing is missing.
    fn missing(self) -> Option<&'static str> {
        let (program, package) = match self {
            Self::Nftables => ("nft", "nftables"),
            Self::Cluster => ("iptables-legacy", "iptables"),
            _ => return None,
        };
        (!is_installed(program, "--version")).then_some(package)
    }
}

/// An installed filter, with the data needed to remove it.
enum InstalledFilter {
    Nothing,
    /// An XDP program, which stays attached until the descriptor is closed.
    Program(#[expect(dead_code, reason = "closed when dropped")] OwnedFd),
    Filter(Box<InterfaceFilter>),
    Command(&'static str, Vec<String>),
}

impl InstalledFilter {
    /// Removes the filter. The caller must be in the receiver's network namespace.
    fn end(self) -> Result<()> {
        match self {
            Self::Nothing | Self::Program(_) => Ok(()),
            Self::Filter(filter) => filter.detach().context("detach"),
            Self::Command(program, words) => command(program, &words, ""),
        }
    }
}

fn command(program: &str, words: &[String], input: &str) -> Result<()> {
    let mut child = Command::new(program)
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .with_context(|| program.to_owned())?;
    std::io::Write::write_all(&mut child.stdin.take().context("a pipe")?, input.as_bytes())?;
    let status = child.wait()?;
    ensure!(status.success(), "{program} {words:?} {input}: {status}");
    Ok(())
}

/// Returns `nft` rules that hash the client's address. They accept none, a third or all of the
/// hashes, depending on `load`.
fn nft_rules(load: PacketOwner) -> String {
    let verdict = |bucket: u16| match load {
        PacketOwner::Foreign => "drop",
        PacketOwner::Own => "accept",
        PacketOwner::Mixed if bucket.is_multiple_of(3) => "accept",
        PacketOwner::Mixed => "drop",
    };
    let map: Vec<String> = (0..256).map(|b| format!("{b} : {}", verdict(b))).collect();
    format!(
        "table netdev farm {{ chain in {{ type filter hook ingress device net0 priority 0; \
         ip daddr {{ {SHARED}, {DIRECTED} }} jhash ip saddr mod 256 seed 0x5afe \
         vmap {{ {} }}\n}}\n}}\n",
        map.join(", ")
    )
}

/// Returns `iptables` rules for a cluster of three nodes. They accept none, a third or all of the
/// packets, depending on `load`.
fn cluster_rules(load: PacketOwner) -> Vec<Vec<String>> {
    let (mask, target) = match load {
        PacketOwner::Foreign => ("7", "DROP"),
        PacketOwner::Mixed => ("6", "DROP"),
        PacketOwner::Own => ("7", "ACCEPT"),
    };
    let rule = format!(
        "-w -t mangle -A PREROUTING -i net0 -m cluster --cluster-total-nodes 3 \
         --cluster-local-nodemask {mask} --cluster-hash-seed 0x5afe -j {target}"
    );
    vec![rule.split(' ').map(str::to_owned).collect()]
}

struct CableBenchmark {
    cable: Cable,
    /// The indices of the sender's and the receiver's network interfaces.
    indices: [u32; 2],
    own: PackedEthernetAddress,
    /// The socket that receives the accepted packets. It is never read, but without a socket the
    /// kernel would reply to each packet with an ICMP error.
    _service: UdpSocket,
}

impl CableBenchmark {
    fn new() -> Result<Self> {
        let cable = Cable::new()?;
        let indices = [cable.poll(SENDER)?, cable.poll(RECEIVER)?];
        let (own, service) = cable.at(RECEIVER, || -> Result<_> {
            let mut netlink = Netlink::open(NetlinkFamily::Route)?;
            let all = interface::interfaces(&mut netlink)?;
            let net0 = all.iter().find(|i| i.name == "net0").context("net0")?;
            for addr in [SHARED, DIRECTED] {
                let address = InterfaceAddress { index: 1, addr: addr.into(), prefix: 32 };
                interface::set_address_for_ever(&mut netlink, address)?;
            }
            Ok((mac_value(net0.mac.context("its address")?), UdpSocket::bind((DIRECTED, PORT))?))
        })?;
        Ok(Self { cable, indices, own, _service: service })
    }

    /// Installs a filter. The caller must be in the receiver's network namespace.
    fn install(
        &self,
        filter_kind: FilterKind,
        load: PacketOwner,
        bpffs: &Path,
    ) -> Result<InstalledFilter> {
        let index = self.indices[RECEIVER];
        Ok(match filter_kind {
            FilterKind::Unfiltered => InstalledFilter::Nothing,
            FilterKind::Unconditional => {
                let always = if load == PacketOwner::Own {
                    ConstantVerdict::Pass
                } else {
                    ConstantVerdict::Drop
                };
                InstalledFilter::Program(ConstantProgram::load(always)?.attach(index)?)
            }
            FilterKind::Havre | FilterKind::HavreGeneric => {
                let mut filter = InterfaceFilter::open("net0", index, bpffs)?;
                if filter_kind == FilterKind::HavreGeneric {
                    filter.prefer_generic();
                }
                filter.set_deadline(0, None)?;
                filter.set(&table(self.own))?;
                InstalledFilter::Filter(Box::new(filter))
            }
            FilterKind::Nftables => {
                command("nft", &words("-f -"), &nft_rules(load))?;
                InstalledFilter::Command("nft", words("delete table netdev farm"))
            }
            FilterKind::Cluster => {
                for rule in cluster_rules(load) {
                    command("iptables-legacy", &rule, "")?;
                }
                InstalledFilter::Command("iptables-legacy", words("-w -t mangle -F PREROUTING"))
            }
        })
    }

    fn frames(&self, load: PacketOwner) -> Vec<Vec<u8>> {
        let of = |to, vip: IpAddr, node: u8| {
            clients(move |owner| owner == node, false)
                .take(16)
                .map(move |client| datagram(to, client, vip).bytes())
        };
        let own = || of(self.own, DIRECTED.into(), 0);
        let foreign = |node| of(VIRTUAL, SHARED.into(), node);
        match load {
            PacketOwner::Own => own().collect(),
            PacketOwner::Foreign => foreign(1).chain(foreign(2)).collect(),
            // One call of the generator repeats a single frame, so it cannot mix the load. Instead,
            // consecutive calls use the frames of different nodes.
            PacketOwner::Mixed => own()
                .zip(foreign(1))
                .zip(foreign(2))
                .flat_map(|((one, two), three)| [one, two, three])
                .collect(),
        }
    }

    /// Returns the number of frames that the receiver's network interface has received so far.
    fn received(&self) -> Result<u64> {
        let text = self.cable.at(RECEIVER, || fs::read_to_string("/proc/thread-self/net/dev"))?;
        let line = text.lines().find_map(|line| line.trim().strip_prefix("net0:"));
        let mut fields = line.context("no net0")?.split_whitespace();
        fields.nth(1).and_then(|count| count.parse().ok()).context("no count")
    }

    /// Measures how many packets per second arrive at the receiver.
    fn measure(&self, generator: &ConstantProgram, load: PacketOwner) -> Result<f64> {
        let frames = self.frames(load);
        let mut frames = frames.iter().cycle();
        let mut send = |calls: usize| -> Result<f64> {
            let (begun, before) = (Instant::now(), self.received()?);
            self.cable.at(SENDER, || -> Result<()> {
                pin_to_first_cpu()?;
                for _ in 0..calls {
                    let frame = frames.next().expect("they repeat");
                    generator.send(frame, BURST, BATCH).context("live frames")?;
                }
                Ok(())
            })?;
            let seconds = begun.elapsed().as_secs_f64();
            Ok((self.received()? - before) as f64 / seconds)
        };
        send(1)?;
        send(CALLS)
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

fn pin_to_first_cpu() -> Result<()> {
    let mut set = rustix::thread::CpuSet::new();
    set.set(0);
    rustix::thread::sched_setaffinity(None, &set).context("affinity")
}

/// Runs the measurement and prints its table.
pub(crate) fn print(rounds: usize, bpffs: &Path) -> Result<()> {
    let site = CableBenchmark::new()?;
    let generator = ConstantProgram::load(ConstantVerdict::Redirect(site.indices[SENDER]))?;
    let mut present = Vec::new();
    for filter_kind in FILTER_KINDS {
        match filter_kind.missing() {
            Some(package) => println!("{} left out: install {package}", filter_kind.name()),
            None => present.push(filter_kind),
        }
    }
    let mut rates = vec![vec![Vec::new(); LOADS.len()]; present.len()];
    for _ in 0..rounds {
        for (place, load) in LOADS.into_iter().enumerate() {
            for (filter_kind, rates) in present.iter().zip(&mut rates) {
                if filter_kind.fits(load) {
                    rates[place].push(site.one(*filter_kind, load, &generator, bpffs)?);
                }
            }
        }
    }
    println!("| thousands of packets per second | foreign | two thirds foreign | own |");
    println!("|---|---|---|---|");
    for (filter_kind, rates) in present.iter().zip(rates) {
        let cells = rates.into_iter().map(|rates| match rates.len() {
            0 => "".to_owned(),
            _ => format!("{:.0}", median(rates) / 1e3),
        });
        println!("| {} | {} |", filter_kind.name(), cells.collect::<Vec<_>>().join(" | "));
    }
    Ok(())
}

impl CableBenchmark {
    /// Installs a filter, measures the packets per second under `load`, and removes the filter.
    fn one(
        &self,
        filter_kind: FilterKind,
        load: PacketOwner,
        generator: &ConstantProgram,
        bpffs: &Path,
    ) -> Result<f64> {
        let installed = self.cable.at(RECEIVER, || self.install(filter_kind, load, bpffs));
        let installed = installed.with_context(|| filter_kind.name())?;
        let rate = self.measure(generator, load);
        let ended = self.cable.at(RECEIVER, || installed.end());
        let rate = rate?;
        ended?;
        if rate < 1_000.0 {
            bail!("{}: nothing arrives ({rate:.0} per second)", filter_kind.name());
        }
        Ok(rate)
    }
}
