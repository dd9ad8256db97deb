//! The self-test of the announcement. It records what the network interfaces send while the
//! virtual IP address is added, with Windows' packet monitor. Sources: Windows Server
//! documentation, "pktmon start" and "pktmon etl2pcap".

use std::{
    fs,
    net::{IpAddr, Ipv6Addr},
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use havre_runtime::{network::checksum::checksum, system::script::windows_tool};

use super::{machine, report::not_tried};

/// How long the address is held. Windows needs 3 s for its duplicate address detection.
const HELD: Duration = Duration::from_secs(5);
/// The type of pcapng's Enhanced Packet Block, and the offset of the frame in that block.
const PACKET_BLOCK: usize = 6;
const FRAME_AT: usize = 28;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FrameKind {
    /// A gratuitous ARP or a neighbour advertisement, which every neighbour follows.
    Announcement,
    /// An ARP request for another host. Only that host is sure to correct its entry.
    Request,
}

pub(super) fn announcement(addr: Option<IpAddr>, folder: &Path) -> Result<String> {
    let Some(addr) = addr else { return not_tried("needs \"virtual address\"") };
    let pktmon = |words: &str| {
        machine::output(windows_tool("pktmon.exe").args(words.split(' ')).current_dir(folder))
    };
    // Add no filter, because only all filters together can be removed, including the user's.
    if let Err(error) = pktmon("start --capture --comp nics --file-name sent.etl") {
        return not_tried(error.context("pktmon.exe is missing, too old or in use"));
    }
    let held = machine::address(Some(addr), HELD);
    pktmon("stop")?;
    held?;
    pktmon("etl2pcap sent.etl --out sent.pcapng")?;
    judge(&fs::read(folder.join("sent.pcapng"))?, addr)
}

fn judge(capture: &[u8], addr: IpAddr) -> Result<String> {
    let kinds = Vec::from_iter(frames(capture).filter_map(|frame| kind_of(frame, addr)));
    ensure!(
        !kinds.is_empty(),
        "none of {} frames announced {addr}: after a failover, clients wait until their entry for \
         the address expires; if `pktmon filter list` shows filters, remove them and test again",
        frames(capture).count()
    );
    let all = kinds.iter().filter(|kind| **kind == FrameKind::Announcement).count();
    let seen = format!("{all} announcements to all neighbours");
    Ok(match addr {
        IpAddr::V4(_) => format!("{seen}, {} other ARP requests from {addr}", kinds.len() - all),
        IpAddr::V6(_) => seen,
    })
}

/// Returns the frames of a little-endian pcapng file (IETF draft "PCAP Next Generation", 4.3).
fn frames(mut capture: &[u8]) -> impl Iterator<Item = &[u8]> {
    let word = |bytes: &[u8], at: usize| {
        Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
    };
    let blocks = std::iter::from_fn(move || {
        let length = word(capture, 4).filter(|length| *length > 0)?;
        capture.split_off(..length)
    });
    let packets = blocks.filter(move |block| word(block, 0) == Some(PACKET_BLOCK));
    packets.filter_map(move |block| block.get(FRAME_AT..)?.get(..word(block, 20)?))
}

/// Returns how an Ethernet frame tells the neighbours about `addr`, if it does.
fn kind_of(frame: &[u8], addr: IpAddr) -> Option<FrameKind> {
    let is_for_group = frame.first()? & 1 != 0;
    let packet = match frame.get(12..).filter(|_| is_for_group)? {
        // Skip the tag of a VLAN.
        [0x81, 0, _, _, rest @ ..] | rest => rest,
    };
    match (addr, packet) {
        (IpAddr::V4(addr), [8, 6, arp @ ..]) if *arp.get(14..18)? == addr.octets() => {
            let is_gratuitous = *arp.get(24..28)? == addr.octets();
            Some(if is_gratuitous { FrameKind::Announcement } else { FrameKind::Request })
        }
        (IpAddr::V6(addr), [0x86, 0xdd, ip @ ..]) => {
            is_advertisement(ip, addr)?.then_some(FrameKind::Announcement)
        }
        _ => None,
    }
}

/// Returns whether a packet is an advertisement that makes neighbours replace their entry for
/// `addr` (RFC 4861, 7.1.2 and 7.2.5). Returns `None` if the packet is no advertisement.
fn is_advertisement(ip: &[u8], addr: Ipv6Addr) -> Option<bool> {
    const ICMP: u8 = 58;
    let &[_, _, _, _, high, low, ICMP, 255] = ip.first_chunk()? else { return None };
    let icmp = ip.get(40..)?.get(..usize::from(u16::from_be_bytes([high, low])))?;
    let &[136, 0, _, _, flags] = icmp.first_chunk()? else { return None };
    // The checksum also covers the addresses, the length and the protocol (RFC 4443, 2.3).
    let is_intact = checksum(0, &[&ip[8..40], &[high, low, 0, ICMP], icmp]) == 0;
    Some(is_intact && flags & 0x20 != 0 && *icmp.get(8..24)? == addr.octets())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A neighbour advertisement for 2001:db8::100.
    const ADVERTISEMENT: &str = "333300000001 020000000001 86dd 6000000000203aff \
        20010db8000000000000000000000100 ff020000000000000000000000000001 \
        8800f72c 20000000 20010db8000000000000000000000100 0201020000000001";

    fn capture(frames: &[&str]) -> Vec<u8> {
        let block = |kind: u32, body: Vec<u8>| {
            let length = (body.len() as u32 + 12).to_le_bytes();
            [&kind.to_le_bytes()[..], &length, &body, &length].concat()
        };
        let packets = frames.iter().flat_map(|text| {
            let text = text.replace(' ', "");
            let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("hexadecimal");
            let mut frame = Vec::from_iter((0..text.len()).step_by(2).map(byte));
            let length = (frame.len() as u32).to_le_bytes();
            frame.resize(frame.len().next_multiple_of(4), 0);
            block(6, [&[0; 12][..], &length, &length, &frame].concat())
        });
        block(0x0a0d_0d0a, vec![0; 16]).into_iter().chain(packets).collect()
    }

    #[test]
    fn only_a_broadcast_with_the_address_as_its_sender_counts_for_ipv4() -> Result<()> {
        let arp = |to, tag, sender, target| {
            let own = "020000000001";
            format!("{to} {own} {tag} 0806 0001080006040001 {own} {sender} 000000000000 {target}")
        };
        let (all, addr, router) = ("ffffffffffff", "c0000264", "c0000201");
        let (probe, unicast) =
            (arp(all, "", "00000000", addr), arp("020000000002", "", addr, addr));
        let (gratuitous, request) = (arp(all, "81000005", addr, addr), arp(all, "", addr, router));
        let judged = |frames: &[&str]| judge(&capture(frames), [192, 0, 2, 100].into());
        let refusal = judged(&[&probe, &unicast, ADVERTISEMENT, "ff"]).expect_err("none counts");
        assert!(refusal.to_string().starts_with("none of 4 frames"), "{refusal}");
        let seen = judged(&[&probe, &request, &gratuitous, &request])?;
        assert!(seen.starts_with("1 announcements to all neighbours, 2 other"), "{seen}");
        Ok(())
    }

    #[test]
    fn only_an_advertisement_that_neighbours_accept_counts_for_ipv6() -> Result<()> {
        let (addr, whole) = ("2001:db8::100".parse()?, capture(&[ADVERTISEMENT]));
        judge(&whole, addr)?;
        assert!(judge(&whole, "2001:db8::101".parse()?).is_err());
        assert!((0..whole.len()).all(|cut| judge(&whole[..cut], addr).is_err()));
        for (right, wrong) in [("3aff", "3a01"), ("8800f72c", "88000000")] {
            assert!(judge(&capture(&[&ADVERTISEMENT.replace(right, wrong)]), addr).is_err());
        }
        Ok(())
    }
}
