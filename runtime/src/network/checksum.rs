//! The Internet checksum (RFC 1071).

/// Computes the checksum over `parts`, starting from `sum`. Every part except the last must have an
/// even length, and together they may have 128 KiB.
pub fn checksum(mut sum: u32, parts: &[&[u8]]) -> u16 {
    for pair in parts.iter().flat_map(|part| part.chunks(2)) {
        sum += u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !u16::try_from(sum).expect("the carry was folded in")
}
