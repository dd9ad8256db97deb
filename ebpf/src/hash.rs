//! The hash that assigns each client to one of 256 *buckets*. Each bucket is served by one node.
//!
//! A test checks that this hash equals the hash in `core`. Source: the finalisation mix of
//! MurmurHash3 by Austin Appleby (`fmix32`), chosen because its two multiplications are cheap in
//! the kernel.

/// An IP address as four words in host byte order. An IPv4 address is stored as `::ffff:a.b.c.d`
/// (RFC 4291 section 2.5.5.2).
pub type AddressWords = [u32; 4];

/// Mixes 32 bits, so that each input bit flips each output bit with probability 1/2.
#[inline(always)]
pub const fn fmix32(mut h: u32) -> u32 {
    h ^= h >> 16;
    h = h.wrapping_mul(0x85eb_ca6b);
    h ^= h >> 13;
    h = h.wrapping_mul(0xc2b2_ae35);
    h ^= h >> 16;
    h
}

/// Converts an IPv4 address to `::ffff:a.b.c.d`.
#[inline(always)]
pub const fn mapped(address: u32) -> AddressWords {
    [0, 0, 0xffff, address]
}

/// Returns whether the words hold an IPv4 address.
#[inline(always)]
pub const fn is_mapped(words: &AddressWords) -> bool {
    words[0] | words[1] == 0 && words[2] == 0xffff
}

/// Hashes the client's address, for the criterion `on_addr`.
#[inline(always)]
pub const fn on_addr(client: &AddressWords) -> u32 {
    chain(client, 0)
}

/// Hashes the client's address and source port, for the criterion `on_port`.
#[inline(always)]
pub const fn on_port(client: &AddressWords, port: u16) -> u32 {
    fmix32(on_addr(client) ^ port as u32)
}

/// Hashes the identification field of an IPv4 header, for the criterion `on_ipid`.
#[inline(always)]
pub const fn on_ipid(identification: u16) -> u32 {
    fmix32(identification as u32)
}

#[inline(always)]
pub const fn bucket(hash: u32) -> u8 {
    (hash & 0xff) as u8
}

/// Hashes an address, starting from `seed`.
#[inline(always)]
pub const fn chain(words: &AddressWords, seed: u32) -> u32 {
    if is_mapped(words) {
        return fmix32(seed ^ words[3]);
    }
    let mut h = fmix32(seed ^ words[0]);
    h = fmix32(h ^ words[1]);
    h = fmix32(h ^ words[2]);
    fmix32(h ^ words[3])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mix_has_the_values_of_murmur_hash_3() {
        // Computed with the reference implementation of MurmurHash3_x86_32's final mix.
        assert_eq!(fmix32(0), 0);
        assert_eq!(fmix32(1), 0x514e_28b7);
        assert_eq!(fmix32(0xffff_ffff), 0x81f1_6f39);
    }

    #[test]
    fn one_network_of_clients_spreads_over_all_buckets() {
        let mut hits = [0u32; 256];
        for host in 0..65_536u32 {
            hits[usize::from(bucket(on_addr(&mapped(0x0a00_0000 | host))))] += 1;
        }
        // The mean is 256 clients per bucket. The bounds allow five standard deviations, which is
        // 80.
        assert!(hits.iter().all(|n| (176..=336).contains(n)), "{hits:?}");
    }
}
