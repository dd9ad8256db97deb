//! The TAP device through which a filter in user mode exchanges frames with the kernel.
//!
//! Each frame is preceded by a virtio header, which describes merged segments and unfinished
//! checksums. The header is written back unchanged, so the kernel's offloads keep working.
//!
//! Sources: Linux 6.1 Documentation/networking/tuntap.rst, `drivers/net/tun.c`.

use std::{
    fs::File,
    io::{self, IoSlice, Read, Write},
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
};

use havre_ebpf::rewrite::FrameDisposition;
use havre_runtime::system::filter::user::{EXCHANGE_WAIT, FrameLink};

use crate::network::{arp::EthernetAddress, packet::wait_readable};

/// The size of `struct virtio_net_hdr`.
const HEADER: usize = 10;
/// Holds the header, an Ethernet header with two VLAN tags, and the longest IPv6 packet.
const BUFFER_BYTES: usize = HEADER + 22 + 40 + 65_535;
/// The number of frames that one exchange handles.
const FRAMES_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct TapLink {
    device: File,
    /// The source address that marks a frame as accepted. See `diversion`.
    mark: EthernetAddress,
    buffer: Vec<u8>,
}

impl TapLink {
    /// Opens the device, and creates it if necessary. The device outlives the process. Fails with
    /// `EBUSY` if another process has it open.
    pub(super) fn open(name: &str, mark: EthernetAddress) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).custom_flags(libc::O_NONBLOCK);
        let device = options.open("/dev/net/tun").map_err(|error| {
            let text = format!("/dev/net/tun: {error}; the kernel needs CONFIG_TUN");
            io::Error::new(error.kind(), text)
        })?;
        // `struct ifreq`: the name, then the flags in a union of 24 bytes.
        let mut request = [0u8; 40];
        request[..name.len()].copy_from_slice(name.as_bytes());
        let flags = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
        let flags = u16::try_from(flags).expect("the flags have 16 bits");
        request[16..18].copy_from_slice(&flags.to_ne_bytes());
        let offloads = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6 | libc::TUN_F_TSO_ECN;
        let fd = device.as_raw_fd();
        // SAFETY: the first call gets a buffer of the size of `struct ifreq`. The others take
        // integers.
        let failed = unsafe {
            libc::ioctl(fd, libc::TUNSETIFF, request.as_mut_ptr()) < 0
                || libc::ioctl(fd, libc::TUNSETOFFLOAD, libc::c_ulong::from(offloads)) < 0
                || libc::ioctl(fd, libc::TUNSETPERSIST, libc::c_ulong::from(true)) < 0
        };
        if failed {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { device, mark, buffer: vec![0; BUFFER_BYTES] })
    }
}

// A failed write loses one frame. If the device is gone, the next read fails.
impl FrameLink for TapLink {
    fn exchange(
        &mut self,
        mut decide: impl FnMut(&mut [u8]) -> FrameDisposition,
    ) -> io::Result<()> {
        wait_readable(&self.device, EXCHANGE_WAIT)?;
        for _ in 0..FRAMES_MAX {
            let length = match self.device.read(&mut self.buffer) {
                Ok(length) if length < HEADER + 14 => continue,
                Ok(length) => length.min(BUFFER_BYTES),
                // `EINVAL` drops one frame whose offload the header cannot describe.
                Err(error) => match error.raw_os_error() {
                    Some(libc::EAGAIN | libc::EINTR | libc::EINVAL) => break,
                    _ => return Err(error),
                },
            };
            let frame = &mut self.buffer[HEADER..length];
            match decide(frame) {
                FrameDisposition::Drop => continue,
                FrameDisposition::Pass => frame[6..12].copy_from_slice(&self.mark),
                FrameDisposition::Transmit => {}
            }
            let _ = self.device.write(&self.buffer[..length]);
        }
        Ok(())
    }

    fn transmit(&mut self, frame: &[u8]) -> io::Result<()> {
        let _ = self.device.write_vectored(&[IoSlice::new(&[0; HEADER]), IoSlice::new(frame)]);
        Ok(())
    }
}
