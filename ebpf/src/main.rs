//! The XDP program. For each frame it reads the active table, gets a verdict from `havre_ebpf`,
//! counts the verdict and carries it out.
//!
//! All decisions are in the library, where ordinary tests can run them. This file contains only the
//! access to the kernel's maps and helpers.
#![no_std]
#![no_main]

use core::{mem::size_of, ptr::NonNull};

use aya_ebpf::{
    bindings::{BPF_F_CURRENT_NETNS, bpf_sock_tuple, xdp_action},
    helpers::generated::{bpf_ktime_get_boot_ns, bpf_sk_release, bpf_skc_lookup_tcp},
    macros::{map, xdp},
    maps::{Array, LruHashMap, PerCpuArray},
    programs::XdpContext,
};
use havre_ebpf::{
    counters::COUNTERS_TOTAL,
    hash::is_mapped,
    layout::{
        FLOWS_MAX, FRAGMENTS_MAX, Flow, FragmentFate, FragmentKey, InterfaceTable, MODULES_MAX,
        NO_DEADLINE, TABLES as TABLES_COUNT,
    },
    packet::FrameBytes,
    rewrite::{FrameDisposition, apply},
    verdict::{KernelServices, judge},
};

#[map]
static ACTIVE: Array<u32> = Array::pinned(1, 0);
#[map]
static TABLES: Array<InterfaceTable> = Array::pinned(TABLES_COUNT, 0);
#[map]
static DEADLINES: Array<u64> = Array::pinned(MODULES_MAX as u32, 0);
#[map]
static COUNTERS: PerCpuArray<u64> = PerCpuArray::pinned(COUNTERS_TOTAL as u32, 0);
#[map]
static FLOWS: LruHashMap<Flow, u8> = LruHashMap::pinned(FLOWS_MAX, 0);
#[map]
static FRAGMENTS: LruHashMap<FragmentKey, FragmentFate> = LruHashMap::pinned(FRAGMENTS_MAX, 0);

/// The socket state LISTEN (Linux `include/net/tcp_states.h`).
const LISTEN: u32 = 10;

/// A frame in the driver's memory.
struct DriverFrame<'a>(&'a XdpContext);

impl FrameBytes for DriverFrame<'_> {
    #[inline(always)]
    fn part<const N: usize>(&self, at: usize) -> Option<&[u8; N]> {
        let start = self.0.data() + at;
        if start + N > self.0.data_end() {
            return None;
        }
        // SAFETY: the check above shows that `N` bytes from `start` lie within the frame. The
        // kernel's verifier refuses the program unless it can prove the same.
        Some(unsafe { &*(start as *const [u8; N]) })
    }

    #[inline(always)]
    fn part_mut<const N: usize>(&mut self, at: usize) -> Option<&mut [u8; N]> {
        let start = self.0.data() + at;
        if start + N > self.0.data_end() {
            return None;
        }
        // SAFETY: as in `part`. In addition, this invocation of the program has exclusive access to
        // the frame.
        Some(unsafe { &mut *(start as *mut [u8; N]) })
    }
}

/// The kernel's maps and sockets.
struct KernelHelpers<'a>(&'a XdpContext);

impl KernelHelpers<'_> {
    /// Returns whether a socket matches this tuple. A listening socket does not count.
    #[inline(always)]
    fn lookup(&self, tuple: &mut bpf_sock_tuple, size: usize) -> bool {
        // SAFETY: the tuple outlives the call, and `size` is the size of the variant in use. If a
        // socket is returned, it is read once and released once.
        unsafe {
            let namespace = BPF_F_CURRENT_NETNS as i64 as u64;
            let socket = bpf_skc_lookup_tcp(self.0.ctx.cast(), tuple, size as u32, namespace, 0);
            let Some(socket) = NonNull::new(socket) else { return false };
            let state = (*socket.as_ptr()).state;
            bpf_sk_release(socket.as_ptr().cast());
            state != LISTEN
        }
    }
}

impl KernelServices for KernelHelpers<'_> {
    #[inline(always)]
    fn has_socket(&self, flow: &Flow) -> bool {
        // SAFETY: a tuple consists of integers, for which zero is a valid value.
        let mut tuple: bpf_sock_tuple = unsafe { core::mem::zeroed() };
        let (sport, dport) = (flow.client_port.to_be(), flow.vip_port.to_be());
        if is_mapped(&flow.client) {
            // SAFETY: only the IPv4 variant of the union is used in this branch.
            let v4 = unsafe { &mut tuple.__bindgen_anon_1.ipv4 };
            v4.saddr = flow.client[3].to_be();
            v4.daddr = flow.vip[3].to_be();
            v4.sport = sport;
            v4.dport = dport;
            return self.lookup(&mut tuple, 12);
        }
        // SAFETY: only the IPv6 variant of the union is used from here on.
        let v6 = unsafe { &mut tuple.__bindgen_anon_1.ipv6 };
        v6.saddr = flow.client.map(u32::to_be);
        v6.daddr = flow.vip.map(u32::to_be);
        v6.sport = sport;
        v6.dport = dport;
        self.lookup(&mut tuple, size_of::<bpf_sock_tuple>())
    }

    #[inline(always)]
    fn has_begun(&self, flow: &Flow) -> bool {
        // SAFETY: the value is not read. Only its presence matters.
        unsafe { FLOWS.get(flow) }.is_some()
    }

    #[inline(always)]
    fn began(&self, flow: &Flow) {
        // If the map is full, it evicts the least recently used connection. That connection is then
        // recognised by its socket instead.
        let _ = FLOWS.insert(flow, &1, 0);
    }

    #[inline(always)]
    fn is_expired(&self, module: u8) -> bool {
        let Some(deadline) = DEADLINES.get(u32::from(module)) else { return true };
        if *deadline == NO_DEADLINE {
            return false;
        }
        // SAFETY: the helper only reads a clock.
        let now = unsafe { bpf_ktime_get_boot_ns() };
        now >= *deadline
    }

    #[inline(always)]
    fn fate(&self, key: &FragmentKey) -> Option<FragmentFate> {
        // SAFETY: the value is four bytes that are written as a whole. Another CPU may be handling
        // another fragment of the same packet, but would write the same value.
        unsafe { FRAGMENTS.get(key) }.copied()
    }

    #[inline(always)]
    fn set_fate(&self, key: &FragmentKey, fate: FragmentFate) {
        let _ = FRAGMENTS.insert(key, &fate, 0);
    }
}

/// The entry point, which the kernel calls for each frame that arrives.
///
/// The macro wraps this function in another. Without inlining, the object would contain its mangled
/// name, whose hash depends on the directory of the build.
#[xdp]
#[inline(always)]
pub fn havre_filter(ctx: XdpContext) -> u32 {
    let Some(active) = ACTIVE.get(0) else { return xdp_action::XDP_PASS };
    let Some(table) = TABLES.get(*active) else { return xdp_action::XDP_PASS };
    let verdict = judge(&DriverFrame(&ctx), table, &KernelHelpers(&ctx));
    if let Some((group, counter)) = verdict.counted
        && let Some(count) = COUNTERS.get_ptr_mut(counter.index(group))
    {
        // SAFETY: the counter belongs to this CPU, and no other code that changes the counter can
        // interrupt this program.
        unsafe { *count += 1 };
    }
    match apply(&mut DriverFrame(&ctx), table, verdict.action) {
        FrameDisposition::Pass => xdp_action::XDP_PASS,
        FrameDisposition::Drop => xdp_action::XDP_DROP,
        FrameDisposition::Transmit => xdp_action::XDP_TX,
    }
}

#[cfg(not(test))]
#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}

#[unsafe(link_section = "license")]
#[unsafe(no_mangle)]
static LICENSE: [u8; 11] = *b"Apache-2.0\0";
