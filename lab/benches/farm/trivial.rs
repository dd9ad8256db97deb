//! XDP programs of a few instructions. They serve as the baseline for comparisons and as the frame
//! generator.
//!
//! They need no object file, so they are loaded with plain `bpf(2)` calls.
//!
//! Source: Linux 6.1 `include/uapi/linux/bpf.h`, Documentation/bpf/instruction-set.rst.

use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd},
    time::Duration,
};

use anyhow::{Context as _, Result};

const PROG_LOAD: libc::c_long = 5;
const PROG_TEST_RUN: libc::c_long = 10;
const LINK_CREATE: libc::c_long = 28;
const ATTACH_XDP: u32 = 37;
/// `XDP_FLAGS_DRV_MODE`.
const DRIVER_MODE: u32 = 1 << 2;
/// `BPF_F_TEST_XDP_LIVE_FRAMES`, since Linux 5.18.
const LIVE_FRAMES: u32 = 1 << 1;
const TYPE_XDP: u32 = 6;
/// The number of the BPF helper `bpf_redirect(interface, flags)`.
const REDIRECT: i32 = 23;

/// What a program does with every frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConstantVerdict {
    Drop,
    Pass,
    /// Sends the frame out of the interface with this index.
    Redirect(u32),
}

fn instruction(operation: u8, registers: u8, constant: i32) -> [u8; 8] {
    let c = constant.to_ne_bytes();
    [operation, registers, 0, 0, c[0], c[1], c[2], c[3]]
}

fn code(always: ConstantVerdict) -> Vec<u8> {
    const MOVE: u8 = 0xb7;
    const CALL: u8 = 0x85;
    const EXIT: u8 = 0x95;
    let set = |register: u8, value: i32| instruction(MOVE, register, value);
    let end = instruction(EXIT, 0, 0);
    match always {
        ConstantVerdict::Drop => [set(0, 1), end].concat(),
        ConstantVerdict::Pass => [set(0, 2), end].concat(),
        ConstantVerdict::Redirect(interface) => {
            let interface = i32::try_from(interface).expect("interfaces have small numbers");
            [set(1, interface), set(2, 0), instruction(CALL, 0, REDIRECT), end].concat()
        }
    }
}

/// The first fields of `union bpf_attr` for `BPF_PROG_LOAD`.
#[repr(C)]
struct LoadAttributes {
    kind: u32,
    instructions: u32,
    code: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
}

/// The first fields of `union bpf_attr` for `BPF_PROG_TEST_RUN`.
#[derive(Default)]
#[repr(C)]
struct TestRunAttributes {
    program: u32,
    verdict: u32,
    data_in_size: u32,
    data_out_size: u32,
    data_in: u64,
    data_out: u64,
    repeat: u32,
    duration: u32,
    context_sizes: [u32; 2],
    contexts: [u64; 2],
    flags: u32,
    cpu: u32,
    batch: u32,
    padding: u32,
}

/// The first fields of `union bpf_attr` for `BPF_LINK_CREATE`.
#[repr(C)]
struct LinkAttributes {
    program: u32,
    interface: u32,
    kind: u32,
    flags: u32,
}

fn bpf<T>(command: libc::c_long, attributes: &mut T) -> io::Result<i32> {
    // SAFETY: `attributes` has the same layout as the start of the kernel's union for this command,
    // and the call passes its size. The pointers in `attributes` stay valid during the call. The
    // kernel writes only to the union.
    let done = unsafe {
        libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attributes), size_of::<T>())
    };
    i32::try_from(done).ok().filter(|done| *done >= 0).ok_or_else(io::Error::last_os_error)
}

fn descriptor(number: i32) -> OwnedFd {
    // SAFETY: every caller passes a new descriptor that the kernel has just returned.
    unsafe { OwnedFd::from_raw_fd(number) }
}

/// The descriptor of a program that is loaded into the kernel.
#[derive(Debug)]
pub(crate) struct ConstantProgram(OwnedFd);

impl ConstantProgram {
    pub(crate) fn load(always: ConstantVerdict) -> Result<Self> {
        let code = code(always);
        let license = c"GPL";
        let mut load = LoadAttributes {
            kind: TYPE_XDP,
            instructions: u32::try_from(code.len() / 8)?,
            code: code.as_ptr() as u64,
            license: license.as_ptr() as u64,
            log_level: 0,
            log_size: 0,
            log: 0,
            kernel_version: 0,
            flags: 0,
        };
        Ok(Self(descriptor(bpf(PROG_LOAD, &mut load).context("cannot load the XDP program")?)))
    }

    /// Attaches the program in driver mode to an interface in this thread's network namespace. The
    /// program stays attached until the returned descriptor is closed.
    pub(crate) fn attach(&self, interface: u32) -> Result<OwnedFd> {
        let program = u32::try_from(self.0.as_raw_fd())?;
        let mut attach =
            LinkAttributes { program, interface, kind: ATTACH_XDP, flags: DRIVER_MODE };
        Ok(descriptor(bpf(LINK_CREATE, &mut attach).context("attach")?))
    }

    fn run(&self, frame: &[u8], repeat: u32, flags: u32, batch: u32) -> Result<(u32, Duration)> {
        let mut attempt = TestRunAttributes {
            program: u32::try_from(self.0.as_raw_fd())?,
            data_in_size: u32::try_from(frame.len())?,
            data_in: frame.as_ptr() as u64,
            repeat,
            flags,
            batch,
            ..TestRunAttributes::default()
        };
        bpf(PROG_TEST_RUN, &mut attempt).context("BPF_PROG_TEST_RUN")?;
        Ok((attempt.verdict, Duration::from_nanos(attempt.duration.into())))
    }

    /// Runs the program `repeat` times on a frame. Returns the verdict and the mean time of one
    /// run.
    pub(crate) fn time(&self, frame: &[u8], repeat: u32) -> Result<(u32, Duration)> {
        self.run(frame, repeat, 0, 0)
    }

    /// Runs the program on `count` copies of a frame, in batches of `batch`. The kernel carries out
    /// the verdicts, so redirected frames are really sent.
    pub(crate) fn send(&self, frame: &[u8], count: u32, batch: u32) -> Result<()> {
        self.run(frame, count, LIVE_FRAMES, batch).map(drop)
    }
}
