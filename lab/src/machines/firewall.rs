//! One-way network faults between any two machines of a laboratory: the switch drops all frames or
//! a fraction of them.
//!
//! The switch counts the frames that it sees and drops, because a fault that affected no frame
//! proves nothing.
//!
//! The faults are rules in one nftables table of the bridge family, in the switch's namespace.
//! Every change replaces the whole table, using the `nft` program. Source: nft(8), Linux 6.1.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io::{self, Write},
    process::{Command, Stdio},
};

use super::Lab;

const TABLE: &str = "havre_lab";

/// One direction between two machines on one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MachineLink {
    pub network: u8,
    /// The number of the sending machine.
    pub from: usize,
    /// The number of the receiving machine.
    pub to: usize,
}

/// The fault that is applied to the frames of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct LinkFault {
    cut: bool,
    loss_ppm: u32,
}

/// The frames that were counted on a link since its first fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FrameCounts {
    /// The frames that reached the switch on their way to the receiver.
    pub seen: u64,
    /// How many of the seen frames were dropped.
    pub dropped: u64,
}

/// The link faults of one laboratory.
#[derive(Debug, Default)]
pub struct LinkFaults {
    faults: BTreeMap<MachineLink, LinkFault>,
    /// The counts from rules that have been replaced. They are saved here because the kernel
    /// deletes a counter together with its rule.
    hits: BTreeMap<MachineLink, FrameCounts>,
}

impl LinkFaults {
    /// Returns whether link faults can be injected on this host.
    pub fn is_possible() -> bool {
        super::is_installed("nft")
    }

    /// Cuts these links, so that every frame is dropped. If `cut` is false, ends the cut instead.
    ///
    /// # Errors
    /// Fails if `nft` is missing or the kernel rejects the rules.
    pub fn cut(&mut self, lab: &Lab, links: &[MachineLink], cut: bool) -> io::Result<()> {
        self.change(lab, links, |fault| fault.cut = cut)
    }

    /// Drops a fraction of the frames on these links. `ppm` is in parts per million.
    ///
    /// # Errors
    /// See [`cut`](Self::cut).
    pub fn lose(&mut self, lab: &Lab, links: &[MachineLink], ppm: u32) -> io::Result<()> {
        self.change(lab, links, |fault| fault.loss_ppm = ppm)
    }

    /// Ends every cut. Packet loss that was set with [`lose`](Self::lose) stays in effect.
    ///
    /// # Errors
    /// See [`cut`](Self::cut).
    pub fn heal(&mut self, lab: &Lab) -> io::Result<()> {
        let links: Vec<MachineLink> = self.faults.keys().copied().collect();
        self.change(lab, &links, |fault| fault.cut = false)
    }

    /// Returns the fraction of a link's frames that are dropped, in parts per million.
    pub fn loss_of(&self, link: MachineLink) -> u32 {
        let fault = self.faults.get(&link).copied().unwrap_or_default();
        if fault.cut { 1_000_000 } else { fault.loss_ppm }
    }

    fn change(
        &mut self,
        lab: &Lab,
        links: &[MachineLink],
        change: impl Fn(&mut LinkFault),
    ) -> io::Result<()> {
        self.hits = self.counted(lab)?;
        let had_faults = !self.faults.is_empty();
        for link in links {
            change(self.faults.entry(*link).or_default());
        }
        self.faults.retain(|_, fault| *fault != LinkFault::default());
        // Skip `nft` if there were no faults before and there are none now. A scenario that only
        // heals links then does not need `nft`.
        if !had_faults && self.faults.is_empty() {
            return Ok(());
        }
        let text = self.table(lab);
        nft(lab, &["-f", "-"], &text).map(drop)
    }

    /// Returns the total frame counts of these links since the first fault on each.
    ///
    /// # Errors
    /// See [`cut`](Self::cut).
    pub fn hits(&self, lab: &Lab, links: &[MachineLink]) -> io::Result<FrameCounts> {
        let all = self.counted(lab)?;
        let mut sum = FrameCounts::default();
        for hits in links.iter().filter_map(|link| all.get(link)) {
            sum.seen += hits.seen;
            sum.dropped += hits.dropped;
        }
        Ok(sum)
    }

    fn table(&self, lab: &Lab) -> String {
        let mut text = format!("table bridge {TABLE}\ndelete table bridge {TABLE}\n");
        let _ = writeln!(text, "table bridge {TABLE} {{\n chain forward {{");
        text.push_str("  type filter hook forward priority 0; policy accept;\n");
        for (link, fault) in &self.faults {
            let port = |machine: usize| &lab.machine(machine).ports[usize::from(link.network)].name;
            let place = format!("iifname \"{}\" oifname \"{}\"", port(link.from), port(link.to));
            let name = format!("{} {} {}", link.network, link.from, link.to);
            let _ = writeln!(text, "  {place} counter comment \"seen {name}\"");
            if fault.cut {
                let _ = writeln!(text, "  {place} counter drop comment \"dropped {name}\"");
            } else if fault.loss_ppm > 0 {
                let chance = format!("numgen random mod 1000000 < {}", fault.loss_ppm);
                let _ =
                    writeln!(text, "  {place} {chance} counter drop comment \"dropped {name}\"");
            }
        }
        text.push_str(" }\n}\n");
        text
    }

    /// Returns the counts of all links so far.
    fn counted(&self, lab: &Lab) -> io::Result<BTreeMap<MachineLink, FrameCounts>> {
        let mut hits = self.hits.clone();
        if self.faults.is_empty() {
            return Ok(hits);
        }
        let listing = nft(lab, &["list", "table", "bridge", TABLE], "")?;
        for (what, link, count) in listing.lines().filter_map(counter) {
            let hits = hits.entry(link).or_default();
            match what {
                "seen" => hits.seen += count,
                _ => hits.dropped += count,
            }
        }
        Ok(hits)
    }
}

/// Parses a line such as `... counter packets 3 bytes 180 drop comment "dropped 0 1 2"`.
fn counter(line: &str) -> Option<(&str, MachineLink, u64)> {
    let (_, count) = line.split_once("counter packets ")?;
    let count = count.split_whitespace().next()?.parse().ok()?;
    let (_, comment) = line.split_once("comment \"")?;
    let mut words = comment.trim_end().trim_end_matches('"').split(' ');
    let what = words.next()?;
    let link = MachineLink {
        network: words.next()?.parse().ok()?,
        from: words.next()?.parse().ok()?,
        to: words.next()?.parse().ok()?,
    };
    Some((what, link, count))
}

/// Runs `nft` in the switch's namespace.
fn nft(lab: &Lab, arguments: &[&str], input: &str) -> io::Result<String> {
    lab.as_client(|| nft_here(arguments, input))
}

/// Runs `nft` in the calling thread's network namespace and returns its output.
pub(crate) fn nft_here(arguments: &[&str], input: &str) -> io::Result<String> {
    super::require("nft")?;
    let mut command = Command::new("nft");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).spawn()?;
    child.stdin.take().expect("stdin was asked for").write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(io::Error::other(format!("nft: {text}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read_from_the_listing() {
        let line = "\t\tiifname \"p0m1\" oifname \"p0m2\" numgen random mod 1000000 < 10 \
                    counter packets 3 bytes 180 drop comment \"dropped 0 1 2\"";
        let link = MachineLink { network: 0, from: 1, to: 2 };
        assert_eq!(counter(line), Some(("dropped", link, 3)));
        assert_eq!(counter("\t\ttype filter hook forward priority 0; policy accept;"), None);
    }
}
