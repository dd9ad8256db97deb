//! Packets per second that one processor receives over a virtual cable, under Havre's filter and
//! under others.
//!
//! The generator is in the kernel: `BPF_PROG_TEST_RUN` with live frames, whose program redirects
//! each frame to the cable. It runs on the same processor as the receiver (the kernel delivers
//! where it sends), so its cost is in every row. Received packets are those that the receiver's
//! interface counts.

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
/// Frames per call of the generator: many, because the call itself takes some milliseconds.
const BURST: u32 = 1 << 17;
/// Frames that the kernel hands over at a time.
const BATCH: u32 = 64;
/// Calls of the generator per figure. Each sends the frames of one client; the clients of all nodes
/// take turns.
const CALLS: usize = 6;

/// Which nodes the arriving packets belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PacketOwner {
    /// Other nodes: all packets are to be dropped.
    Foreign,
    /// Three nodes in equal shares: a third of the packets is to be accepted.
    Mixed,
    /// This node: all packets are to be accepted.
    Own,
}

const LOADS: [PacketOwner; 3] = [PacketOwner::Foreign, PacketOwner::Mixed, PacketOwner::Own];

/// What filters the packets at the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilterKind {
    /// No filter: all packets are accepted.
    Nobody,
    /// An XDP program that does the same with every packet.
    Unconditional,
    /// Havre's filter, run by the network driver (native XDP).
    Havre,
    /// Havre's filter, run in the kernel's common receive path (generic XDP).
    HavreGeneric,
    /// nftables at the ingress hook: a map from the hash of the client's address to a verdict.
    Nftables,
    /// The extension `cluster` of iptables, which needs connection tracking.
    Cluster,
}

const JUDGES: [FilterKind; 6] = [
    FilterKind::Nobody,
    FilterKind::Unconditional,
    FilterKind::Havre,
    FilterKind::HavreGeneric,
    FilterKind::Nftables,
    FilterKind::Cluster,
];

impl FilterKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Nobody => "no filter",
            Self::Unconditional => "unconditional XDP verdict",
            Self::Havre => "Havre, native",
            Self::HavreGeneric => "Havre, generic",
            Self::Nftables => "nftables jhash map at ingress",
            Self::Cluster => "xt_cluster",
        }
    }

    /// Whether this filter can accept and drop what the load requires.
    const fn fits(self, load: PacketOwner) -> bool {
        !matches!(
            (self, load),
            (Self::Nobody, PacketOwner::Foreign | PacketOwner::Mixed)
                | (Self::Unconditional, PacketOwner::Mixed)
        )
    }

    /// The package that this filter needs, if it is not installed.
    fn missing(self) -> Option<&'static str> {
        let (program, package) = match self {
            Self::Nftables => ("nft", "nftables"),
            Self::Cluster => ("iptables-legacy", "iptables"),
            _ => return None,
        };
        (!is_installed(program, "--version")).then_some(package)
    }
}

/// An installed filter, and what it takes to remove it.
enum InstalledFilter {
    Nothing,
    /// Attached until the descriptor is closed.
    Program(#[expect(dead_code, reason = "closed when dropped")] OwnedFd),
    Filter(Box<InterfaceFilter>),
    Command(&'static str, Vec<String>),
}

impl InstalledFilter {
    /// Removes the filter. To be called in the receiver's namespace.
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

/// `nft` rules that accept the share of address hashes that `load` gives to this node.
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

/// `iptables` rules: of three nodes this one takes what `load` says.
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
    /// Kernel's numbers of the interface at the sender and the receiver.
    indices: [u32; 2],
    own: PackedEthernetAddress,
    /// Receives the accepted packets. Nobody reads them, but without a socket the kernel would
    /// answer each with an ICMP error.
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

    /// Installs a filter. To be called in the receiver's namespace.
    fn stand(&self, judge: FilterKind, load: PacketOwner, bpffs: &Path) -> Result<InstalledFilter> {
        let index = self.indices[RECEIVER];
        Ok(match judge {
            FilterKind::Nobody => InstalledFilter::Nothing,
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
                if judge == FilterKind::HavreGeneric {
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
            // Alternating, because a call of the generator sends many copies of one frame.
            PacketOwner::Mixed => own()
                .zip(foreign(1))
                .zip(foreign(2))
                .flat_map(|((one, two), three)| [one, two, three])
                .collect(),
        }
    }

    /// Frames that the receiver's interface took in so far.
    fn received(&self) -> Result<u64> {
        let text = self.cable.at(RECEIVER, || fs::read_to_string("/proc/thread-self/net/dev"))?;
        let line = text.lines().find_map(|line| line.trim().strip_prefix("net0:"));
        let mut fields = line.context("no net0")?.split_whitespace();
        fields.nth(1).and_then(|count| count.parse().ok()).context("no count")
    }

    /// Packets per second that arrive at the receiver.
    fn measure(&self, generator: &ConstantProgram, load: PacketOwner) -> Result<f64> {
        let frames = self.frames(load);
        let mut frames = frames.iter().cycle();
        let mut send = |calls: usize| -> Result<f64> {
            let (begun, before) = (Instant::now(), self.received()?);
            self.cable.at(SENDER, || -> Result<()> {
                pin_to_first_processor()?;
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

fn pin_to_first_processor() -> Result<()> {
    let mut set = rustix::thread::CpuSet::new();
    set.set(0);
    rustix::thread::sched_setaffinity(None, &set).context("affinity")
}

/// Runs the measurement and prints its table.
pub(crate) fn print(rounds: usize, bpffs: &Path) -> Result<()> {
    let site = CableBenchmark::new()?;
    let generator = ConstantProgram::load(ConstantVerdict::Redirect(site.indices[SENDER]))?;
    let mut present = Vec::new();
    for judge in JUDGES {
        match judge.missing() {
            Some(package) => println!("{} left out: install {package}", judge.name()),
            None => present.push(judge),
        }
    }
    let mut rates = vec![vec![Vec::new(); LOADS.len()]; present.len()];
    for _ in 0..rounds {
        for (place, load) in LOADS.into_iter().enumerate() {
            for (judge, rates) in present.iter().zip(&mut rates) {
                if judge.fits(load) {
                    rates[place].push(site.one(*judge, load, &generator, bpffs)?);
                }
            }
        }
    }
    println!("| thousands of packets per second | foreign | two thirds foreign | own |");
    println!("|---|---|---|---|");
    for (judge, rates) in present.iter().zip(rates) {
        let cells = rates.into_iter().map(|rates| match rates.len() {
            0 => "".to_owned(),
            _ => format!("{:.0}", median(rates) / 1e3),
        });
        println!("| {} | {} |", judge.name(), cells.collect::<Vec<_>>().join(" | "));
    }
    Ok(())
}

impl CableBenchmark {
    /// Packets per second under one filter and one load. Installs the filter and removes it.
    fn one(
        &self,
        judge: FilterKind,
        load: PacketOwner,
        generator: &ConstantProgram,
        bpffs: &Path,
    ) -> Result<f64> {
        let standing = self.cable.at(RECEIVER, || self.stand(judge, load, bpffs));
        let standing = standing.with_context(|| judge.name())?;
        let rate = self.measure(generator, load);
        let ended = self.cable.at(RECEIVER, || standing.end());
        let rate = rate?;
        ended?;
        if rate < 1_000.0 {
            bail!("{}: nothing arrives ({rate:.0} per second)", judge.name());
        }
        Ok(rate)
    }
}
