//! Undoes the receive offloads of a network interface, for links that cannot pass them on.
//!
//! An interface may merge the TCP segments of a connection into one long frame. A virtual interface
//! may also leave the checksum of a frame from the same host unfinished. Both facts travel beside
//! the frame, and are lost when a link hands over only the bytes. The next network stack would then
//! drop the frame.

use havre_ebpf::packet::{Fields, FrameBytes, IPV4, IPV6, TCP, UDP, ethernet};

use crate::network::checksum::checksum;

/// The TCP flags that belong only on the last segment: FIN and PSH.
const LAST_ONLY: u8 = 0x09;
/// The TCP flag that belongs only on the first segment: CWR (RFC 3168 section 6.1.2).
const FIRST_ONLY: u8 = 0x80;

/// The positions of the headers in a frame with an unfragmented TCP or UDP packet.
#[derive(Debug, Clone, Copy)]
struct PacketLayout {
    ethertype: u16,
    protocol: u8,
    ip: usize,
    transport: usize,
    /// The end of the packet. Padding may follow it.
    end: usize,
}

/// Calls `emit` with the frame as it would be on the wire. If the frame is a TCP packet of more
/// than `mtu` bytes, `emit` is called with each segment. Any other longer frame is dropped.
pub fn as_on_the_wire(frame: &mut [u8], mtu: usize, mut emit: impl FnMut(&[u8])) {
    let Some(layout) = PacketLayout::of(frame) else {
        let fits = ethernet(frame).is_some_and(|ethernet| frame.len() <= ethernet.next + mtu);
        if fits {
            emit(frame);
        }
        return;
    };
    let frame = &mut frame[..layout.end];
    if layout.end <= layout.ip + mtu {
        if layout.is_unfinished(frame) {
            layout.write_checksum(frame);
        }
        emit(frame);
    } else if layout.protocol == TCP {
        layout.split(frame, mtu, emit);
    }
}

impl PacketLayout {
    fn of(frame: &[u8]) -> Option<Self> {
        let ethernet = ethernet(frame)?;
        let (ethertype, ip) = (ethernet.ethertype, ethernet.next);
        let (protocol, header, length) = match ethertype {
            IPV4 => {
                let ip = frame.part::<20>(ip).filter(|ip| ip.be16(6) & 0x3fff == 0)?;
                (ip[9], usize::from(ip[0] & 0xf) * 4, usize::from(ip.be16(2)))
            }
            IPV6 => frame.part::<40>(ip).map(|ip| (ip[6], 40, 40 + usize::from(ip.be16(4))))?,
            _ => return None,
        };
        let needed = match protocol {
            TCP => 20,
            UDP => 8,
            _ => return None,
        };
        let whole = header >= 20 && header + needed <= length && ip + length <= frame.len();
        whole.then_some(Self { ethertype, protocol, ip, transport: ip + header, end: ip + length })
    }

    fn checksum_at(&self) -> usize {
        self.transport + if self.protocol == TCP { 16 } else { 6 }
    }

    /// Returns the checksum of the pseudo header (RFC 9293 section 3.1), followed by `rest`.
    fn sum(&self, frame: &[u8], rest: &[u8]) -> u16 {
        let addresses = if self.ethertype == IPV4 { 12..20 } else { 8..40 };
        let length = u32::try_from(frame.len() - self.transport).expect("a packet has 64 KiB");
        checksum(u32::from(self.protocol) + length, &[&frame[self.ip..][addresses], rest])
    }

    /// Returns whether the checksum field holds only the sum of the pseudo header, which is what a
    /// sender leaves for its interface to finish. Any other wrong checksum stays wrong.
    ///
    /// A Windows driver may write zero into a merged packet, which can be shorter than the MTU
    /// (Microsoft Learn, "Indicating Coalesced Segments"). Zero is therefore unfinished too, except
    /// in UDP, where it means that the sender uses no checksum.
    fn is_unfinished(&self, frame: &[u8]) -> bool {
        let field = u16::from_be_bytes([frame[self.checksum_at()], frame[self.checksum_at() + 1]]);
        field == !self.sum(frame, &[]) || (field == 0 && self.protocol == TCP)
    }

    fn write_checksum(&self, frame: &mut [u8]) {
        if self.ethertype == IPV4 {
            put(frame, self.ip + 10, 0);
            put(frame, self.ip + 10, checksum(0, &[&frame[self.ip..self.transport]]));
        }
        put(frame, self.checksum_at(), 0);
        let sum = self.sum(frame, &frame[self.transport..]);
        // UDP writes a checksum of zero as all ones (RFC 768).
        put(frame, self.checksum_at(), if sum == 0 && self.protocol == UDP { !0 } else { sum });
    }

    fn split(&self, frame: &[u8], mtu: usize, mut emit: impl FnMut(&[u8])) {
        let tcp = frame.part::<20>(self.transport).expect("`of` has checked the length");
        let payload_at = self.transport + usize::from(tcp[12] >> 4).max(5) * 4;
        let room = (self.ip + mtu).saturating_sub(payload_at);
        if room == 0 || payload_at > frame.len() {
            return;
        }
        let (headers, payload) = frame.split_at(payload_at);
        let mut sequence = tcp.be32(4);
        let mut segment = Vec::with_capacity(self.ip + mtu);
        for (number, chunk) in payload.chunks(room).enumerate() {
            segment.clear();
            segment.extend_from_slice(headers);
            segment.extend_from_slice(chunk);
            let (field, from) =
                if self.ethertype == IPV4 { (2, self.ip) } else { (4, self.transport) };
            let length = u16::try_from(segment.len() - from).expect("shorter than the packet");
            put(&mut segment, self.ip + field, length);
            segment[self.transport + 4..][..4].copy_from_slice(&sequence.to_be_bytes());
            if number > 0 {
                segment[self.transport + 13] &= !FIRST_ONLY;
            }
            if (number + 1) * room < payload.len() {
                segment[self.transport + 13] &= !LAST_ONLY;
            }
            self.write_checksum(&mut segment);
            emit(&segment);
            sequence = sequence.wrapping_add(u32::try_from(chunk.len()).expect("a short chunk"));
        }
    }
}

fn put(frame: &mut [u8], at: usize, value: u16) {
    frame[at..at + 2].copy_from_slice(&value.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use havre_ebpf::frames::{self, FrameBuilder, FrameContent};
    use proptest::prelude::*;

    use super::*;

    /// Returns a TCP frame with the flags FIN, PSH, ACK and CWR, and without a TCP checksum.
    fn merged(family: u16, payload: &[u8]) -> Vec<u8> {
        let ends = if family == IPV4 { ["10.0.0.1", "10.0.0.2"] } else { ["fd00::1", "fd00::2"] };
        let [from, to] = ends.map(|text| text.parse().expect("an address"));
        let content = FrameContent::Tcp { from: 1, to: 2, flags: 0x99 };
        let mut frame = FrameBuilder::new(1, 2, from, to).with(content).bytes();
        let (field, header, counted_from) =
            if family == IPV4 { (16, 34, 14) } else { (18, 54, 54) };
        frame.truncate(header + 20);
        frame[header + 4..header + 8].copy_from_slice(&(u32::MAX - 9).to_be_bytes());
        put(&mut frame, header + 16, 0);
        frame.extend_from_slice(payload);
        let length = u16::try_from(frame.len() - counted_from).expect("short");
        put(&mut frame, field, length);
        frame
    }

    fn wire(mut frame: Vec<u8>) -> Vec<Vec<u8>> {
        let mut sent = Vec::new();
        as_on_the_wire(&mut frame, 1500, |segment| sent.push(segment.to_vec()));
        sent
    }

    fn has_valid_checksums(frame: &[u8]) -> bool {
        let (addresses, tcp) = if frame[12] == 8 { (26..34, 34) } else { (22..54, 54) };
        let length = u16::try_from(frame.len() - tcp).expect("short").to_be_bytes();
        let summed = [&frame[addresses], &[0, TCP], &length, &frame[tcp..]].concat();
        frames::checksum(&summed) == 0 && (tcp == 54 || frames::checksum(&frame[14..34]) == 0)
    }

    #[test]
    fn only_an_unfinished_checksum_is_finished() {
        let good = wire(merged(IPV4, b"abc")).remove(0);
        let mut partial = good.clone();
        // 10.0.0.1 + 10.0.0.2 + TCP + 23 bytes.
        put(&mut partial, 50, 0x0a00 + 1 + 0x0a00 + 2 + 6 + 23);
        assert_eq!(wire(partial), std::slice::from_ref(&good));
        let mut damaged = good;
        damaged[55] ^= 1;
        assert_eq!(wire(damaged.clone()), [damaged]);
    }

    proptest! {
        #[test]
        fn segments_carry_the_same_stream(v4: bool, length in 1..20_000usize) {
            let (family, tcp) = if v4 { (IPV4, 34) } else { (IPV6, 54) };
            let payload: Vec<u8> = (0..=250).cycle().take(length).collect();
            let mut stream = Vec::new();
            for segment in wire(merged(family, &payload)) {
                prop_assert!(segment.len() <= 1514 && has_valid_checksums(&segment));
                prop_assert_eq!(PacketLayout::of(&segment).map(|l| l.end), Some(segment.len()));
                let header = segment.part::<20>(tcp).expect("a header");
                prop_assert_eq!(header.be32(4).wrapping_add(10) as usize, stream.len());
                prop_assert_eq!(header[13] & FIRST_ONLY != 0, stream.is_empty());
                stream.extend_from_slice(&segment[tcp + 20..]);
                prop_assert_eq!(header[13] & LAST_ONLY != 0, stream.len() == length);
            }
            prop_assert_eq!(stream, payload);
        }

        #[test]
        fn damage_causes_no_panic(v4: bool, at in 0..74usize, byte: u8, cut in 0..3000usize) {
            let mut frame = merged(if v4 { IPV4 } else { IPV6 }, &[7; 2000]);
            frame[at] = byte;
            frame.truncate(cut);
            prop_assert!(wire(frame).iter().all(|segment| segment.len() <= 1522));
        }
    }
}
