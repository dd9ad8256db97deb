//! The interface of the driver `xdp.sys` from XDP for Windows 1.3.
//!
//! The driver has no library. Its interface consists of the structures and I/O controls that its
//! headers publish. All sources are in github.com/microsoft/xdp-for-windows, branch `release/1.3`,
//! and the headers are in `published/external`.

use std::{
    ffi::c_void,
    io,
    net::IpAddr,
    os::windows::io::{AsRawHandle, OwnedHandle},
    ptr::{null, null_mut},
    time::Duration,
};

use windows_sys::{
    Wdk::{
        Foundation::OBJECT_ATTRIBUTES,
        Storage::FileSystem::{FILE_CREATE, NtCreateFile},
    },
    Win32::{
        Foundation::{
            ERROR_IO_PENDING, GENERIC_READ, GENERIC_WRITE, OBJ_CASE_INSENSITIVE,
            RtlNtStatusToDosError, UNICODE_STRING,
        },
        Storage::FileSystem::{FILE_SHARE_READ, FILE_SHARE_WRITE, SYNCHRONIZE},
        System::{
            IO::{DeviceIoControl, GetOverlappedResult, IO_STATUS_BLOCK, OVERLAPPED},
            Memory::{
                MEM_COMMIT, MEM_RELEASE, MEM_RESERVE, PAGE_READWRITE, VirtualAlloc, VirtualFree,
            },
            Threading::CreateEventW,
        },
    },
};

use super::ring::RingLayout;
use crate::win32::{self, bytes_of, check, milliseconds, owned};

/// `XDP_OBJECT_TYPE` (`xdp/details/ioctldef.h`).
const PROGRAM: u32 = 0;
const SOCKET: u32 = 1;

/// `CTL_CODE(FILE_DEVICE_NETWORK, function, method, FILE_WRITE_ACCESS)` (`xdp/details/afxdp.h`).
const fn control_code(function: u32, method: u32) -> u32 {
    0x12 << 16 | 2 << 14 | function << 2 | method
}
const BIND: u32 = control_code(0, 0);
const ACTIVATE: u32 = control_code(1, 0);
const GET_OPTION: u32 = control_code(2, 0);
const SET_OPTION: u32 = control_code(3, 0);
const NOTIFY: u32 = control_code(4, 3);

/// `XSK_SOCKOPT_*` (`afxdp.h`).
const MEMORY: u32 = 1;
const RECEIVE_RINGS: [u32; 2] = [2, 3];
const SEND_RINGS: [u32; 2] = [4, 5];
const RING_LAYOUTS: u32 = 6;
const SEND_HOOK: u32 = 9;

/// `XSK_BIND_FLAG_*` (`afxdp.h`). Only the generic provider can inject a frame into the receive
/// path (`src/xdplwf/generic.c` and `native.c`), so Havre uses it throughout.
const BIND_RECEIVE: u32 = 1;
const BIND_SEND: u32 = 2;
const BIND_GENERIC: u32 = 4;

/// `XDP_HOOK_ID` (`xdp/hookid.h`): layer 2, the receive path, and "inspect" or "inject".
const INSPECT_RECEIVED: [u32; 3] = [0, 0, 0];
const INJECT_RECEIVED: [u32; 3] = [0, 0, 1];

/// What a socket does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SocketRole {
    Receive,
    /// Sends frames out of the interface.
    Transmit,
    /// Hands frames to Windows as if they had arrived. The driver does not inspect them again
    /// (`src/xdplwf/send.c`, `XdpGenericInitiateTx`).
    Deliver,
}

/// `XSK_NOTIFY_FLAG_*` (`afxdp.h`).
#[derive(Debug, Clone, Copy)]
pub(super) enum SocketNotice {
    StartSending = 2,
    AwaitFrames = 4,
    StartSendingAndAwaitBuffers = 2 | 8,
}

/// `XSK_UMEM_REG` (`afxdp.h`).
#[repr(C)]
struct MemoryRegistration {
    total: u64,
    chunk: u32,
    headroom: u32,
    address: *mut c_void,
}

/// `XSK_SET_SOCKOPT_IN` (`xdp/details/afxdp.h`).
#[repr(C)]
struct OptionRequest {
    option: u32,
    length: u32,
    value: *const c_void,
}

/// `XDP_RULE` (`xdp/program.h`) with the pattern `XDP_IP_ADDRESS_MASK`.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub(super) struct XdpRule {
    kind: u32,
    _align: u32,
    mask: [u8; 16],
    address: [u8; 16],
    _longer_patterns: u64,
    action: u32,
    /// Padding, the target type `XDP_REDIRECT_TARGET_TYPE_XSK` (0), and padding.
    _target_type: [u32; 3],
    target: usize,
}
const _: () = assert!(size_of::<XdpRule>() == 72 && std::mem::offset_of!(XdpRule, action) == 48);

/// The frames that a rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameMatch {
    To(IpAddr),
    AnyIpv4,
    AnyIpv6,
    Any,
}

/// `XDP_RULE_ACTION`: where a rule sends the frames that it matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameRoute {
    Nowhere = 0,
    Windows = 1,
    Filter = 2,
}

impl XdpRule {
    /// `socket` receives the frames that go to the filter.
    pub(super) fn new(frames: FrameMatch, route: FrameRoute, socket: &XdpSocket) -> Self {
        let (mut mask, mut address) = ([0; 16], [0; 16]);
        // `XDP_MATCH_ALL`, `XDP_MATCH_IPV4_DST_MASK` and `XDP_MATCH_IPV6_DST_MASK`.
        let kind = match frames {
            FrameMatch::Any => 0,
            FrameMatch::AnyIpv4 => 3,
            FrameMatch::AnyIpv6 => 4,
            FrameMatch::To(IpAddr::V4(addr)) => {
                mask[..4].fill(0xff);
                address[..4].copy_from_slice(&addr.octets());
                3
            }
            FrameMatch::To(IpAddr::V6(addr)) => {
                (mask, address) = ([0xff; 16], addr.octets());
                4
            }
        };
        let handle = socket.handle.as_raw_handle() as usize;
        let (action, target) = (route as u32, if route == FrameRoute::Filter { handle } else { 0 });
        let (_align, _longer_patterns, _target_type) = Default::default();
        Self { kind, _align, mask, address, _longer_patterns, action, _target_type, target }
    }
}

/// Attaches rules to one receive queue. They apply, after those of earlier programs, until the
/// handle is closed (`docs/api/XdpCreateProgram.md`).
pub(super) fn attach(nic: u32, queue: u32, rules: &[XdpRule]) -> io::Result<OwnedHandle> {
    let [layer, direction, sublayer] = INSPECT_RECEIVED;
    let count = u32::try_from(rules.len()).expect("a filter has few addresses");
    // `XDP_PROGRAM_OPEN` (`xdp/details/xdpapi.h`) with `XDP_CREATE_PROGRAM_FLAG_GENERIC`.
    let head = [nic, layer, direction, sublayer, queue, 1, count, 0].map(u32::to_ne_bytes);
    let rules = rules.as_ptr().expose_provenance().to_ne_bytes();
    open(PROGRAM, &[head.as_flattened(), &rules].concat())
}

/// Builds the extended attribute that says which object to create (`xdp/details/ioctlfn.h`,
/// `_XdpInitializeEaVersion`).
fn open_packet(object: u32, parameters: &[u8]) -> Vec<u8> {
    let length = u16::try_from(12 + parameters.len()).expect("the parameters are short");
    // `FILE_FULL_EA_INFORMATION`, then `XDP_OPEN_PACKET` for version 1.0 and API version 3.
    let head = [&[0, 0, 0, 0, 0, 16][..], &length.to_ne_bytes(), b"XdpOpenPacket000\0"];
    let packet = [1, 3, object].map(u32::to_le_bytes);
    [&head.concat()[..], packet.as_flattened(), parameters, &[0; 4]].concat()
}

/// Creates an object of the driver (`xdp/details/ioctlfn.h`, `_XdpOpen`).
fn open(object: u32, parameters: &[u8]) -> io::Result<OwnedHandle> {
    let packet = open_packet(object, parameters);
    // Windows requires an aligned attribute.
    let byte = |at: usize| packet.get(at).copied().unwrap_or(0);
    let word = |at: usize| u32::from_ne_bytes([0, 1, 2, 3].map(|part| byte(at + part)));
    let aligned: Vec<u32> = (0..packet.len()).step_by(4).map(word).collect();
    let mut path: Vec<u16> = r"\Device\xdp".encode_utf16().collect();
    let length = u16::try_from(2 * path.len()).expect("a short name");
    let name = UNICODE_STRING { Length: length, MaximumLength: length, Buffer: path.as_mut_ptr() };
    let mut attributes = OBJECT_ATTRIBUTES {
        ObjectName: &name,
        Attributes: OBJ_CASE_INSENSITIVE,
        ..Default::default()
    };
    attributes.Length = bytes_of(&attributes);
    let (mut handle, mut result) = (null_mut(), IO_STATUS_BLOCK::default());
    // SAFETY: all pointers refer to values that outlive the call, and the new handle has no other
    // owner.
    unsafe {
        let status = NtCreateFile(
            &mut handle,
            GENERIC_READ | GENERIC_WRITE | SYNCHRONIZE,
            &attributes,
            &mut result,
            null(),
            0,
            FILE_SHARE_READ | FILE_SHARE_WRITE,
            FILE_CREATE,
            0,
            aligned.as_ptr().cast(),
            bytes_of(&packet[..]),
        );
        win32::status(RtlNtStatusToDosError(status))?;
        owned(handle)
    }
}

/// The buffers of a socket. They are whole pages, so that a late access by the driver, which has
/// locked them, cannot touch other data.
#[derive(Debug)]
struct SocketPages(*mut c_void);

// SAFETY: the pages belong to no thread. The rings decide who may access a buffer.
unsafe impl Send for SocketPages {}
// SAFETY: as above.
unsafe impl Sync for SocketPages {}

impl Drop for SocketPages {
    fn drop(&mut self) {
        // SAFETY: the pages come from `VirtualAlloc`, and their socket has been closed.
        unsafe { VirtualFree(self.0, 0, MEM_RELEASE) };
    }
}

/// An active `AF_XDP` socket with its buffers. Only one thread may call [`notify`](Self::notify).
#[derive(Debug)]
pub(super) struct XdpSocket {
    // The fields are dropped in this order.
    handle: OwnedHandle,
    event: OwnedHandle,
    pages: SocketPages,
}

impl XdpSocket {
    /// Opens a socket on one queue of an interface, with `count` buffers of `chunk` bytes. `count`
    /// must be a power of two. Also returns the first buffer, the ring that this process fills, and
    /// the ring that it reads. The steps have the order of `samples/xskfwd/xskfwd.c`.
    pub(super) fn open(
        (nic, queue): (u32, u32),
        role: SocketRole,
        (count, chunk): (u32, u32),
    ) -> io::Result<(Self, *mut u8, [RingLayout; 2])> {
        let mut socket = Self::create()?;
        let total = count as usize * chunk as usize;
        // SAFETY: the call allocates new pages.
        let address =
            unsafe { VirtualAlloc(null(), total, MEM_COMMIT | MEM_RESERVE, PAGE_READWRITE) };
        check((!address.is_null()).into())?;
        socket.pages = SocketPages(address);
        socket.set(
            MEMORY,
            &MemoryRegistration { total: total as u64, chunk, headroom: 0, address },
        )?;
        if role == SocketRole::Deliver {
            // As in the driver's test `GenericTxToRxInject` (`test/functional/lib/tests.cpp`).
            socket.set(SEND_HOOK, &INJECT_RECEIVED)?;
        }
        let receives = role == SocketRole::Receive;
        let (direction, rings) =
            if receives { (BIND_RECEIVE, RECEIVE_RINGS) } else { (BIND_SEND, SEND_RINGS) };
        socket.control(BIND, &[nic, queue, direction | BIND_GENERIC], &mut ())?;
        rings.into_iter().try_for_each(|ring| socket.set(ring, &count))?;
        socket.control(ACTIVATE, &0u32, &mut ())?;
        // `XSK_RING_INFO_SET` (`afxdp.h`).
        let mut layouts = [RingLayout::NONE; 4];
        socket.control(GET_OPTION, &RING_LAYOUTS, &mut layouts)?;
        let [fill, completion, received, sent] = layouts;
        Ok((socket, address.cast(), if receives { [fill, received] } else { [sent, completion] }))
    }

    /// Returns whether an interface has this queue. Fails with `NotFound` if the driver is missing.
    ///
    /// The test binds for sending, because the driver then creates the queue at once, and refuses
    /// a number that is too high (`src/xdplwf/send.c`, `XdpGenericTxCreateQueue`).
    pub(super) fn has_queue(nic: u32, queue: u32) -> io::Result<bool> {
        match Self::create()?.control(BIND, &[nic, queue, BIND_SEND | BIND_GENERIC], &mut ()) {
            Err(error) if queue > 0 && error.kind() == io::ErrorKind::InvalidInput => Ok(false),
            bound => bound.map(|()| true),
        }
    }

    fn create() -> io::Result<Self> {
        let handle = open(SOCKET, &[])?;
        // SAFETY: the call takes no pointers, and the new handle has no other owner.
        let event = unsafe { owned(CreateEventW(null(), 1, 0, null())) }?;
        Ok(Self { handle, event, pages: SocketPages(null_mut()) })
    }

    /// Wakes the driver, or waits for it. The end of `limit` is no error, because the driver
    /// reports it with the success code `STATUS_TIMEOUT` (`src/xdp/xsk.c`, `XskNotify`).
    pub(super) fn notify(&self, notice: SocketNotice, limit: Duration) -> io::Result<()> {
        self.control(NOTIFY, &[notice as u32, milliseconds(Some(limit))], &mut ())
    }

    fn set<T>(&self, option: u32, value: &T) -> io::Result<()> {
        let (length, value) = (bytes_of(value), std::ptr::from_ref(value).cast());
        self.control(SET_OPTION, &OptionRequest { option, length, value }, &mut ())
    }

    /// Sends an I/O control, and waits for its end. The driver's handles are asynchronous.
    fn control<I, O>(&self, code: u32, input: &I, output: &mut O) -> io::Result<()> {
        let handle = self.handle.as_raw_handle();
        let mut pending = OVERLAPPED { hEvent: self.event.as_raw_handle(), ..Default::default() };
        let (given, room, mut returned) = (bytes_of(input), bytes_of(output), 0);
        let input = std::ptr::from_ref(input).cast();
        let output = if room == 0 { null_mut() } else { std::ptr::from_mut(output).cast() };
        // SAFETY: the buffers have the sizes that are passed, and this function returns only when
        // the request has ended.
        unsafe {
            let sent = DeviceIoControl(
                handle,
                code,
                input,
                given,
                output,
                room,
                &mut returned,
                &mut pending,
            );
            match check(sent) {
                Err(error) if win32::is_code(&error, ERROR_IO_PENDING) => {
                    check(GetOverlappedResult(handle, &pending, &mut returned, 1))
                }
                done => done,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_packet_has_the_layout_of_the_drivers_header() {
        let packet = open_packet(SOCKET, &[]);
        assert_eq!(packet[..25], *b"\0\0\0\0\0\x10\x0c\0XdpOpenPacket000\0");
        assert_eq!(packet[25..], [1, 0, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!((BIND, NOTIFY), (0x12_8000, 0x12_8013));
    }
}
