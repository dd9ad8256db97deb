//! The kernel features that a node uses, and what happens without each of them.
//!
//! Each feature is probed, because distributions backport features to old kernels, and containers
//! forbid features of new ones. A missing feature is only reported. Havre refuses nothing because
//! of a probe, so modules that do not use the feature run as usual. A witness uses none of them.

mod probes;

use std::{fmt, io};

use havre_core::config::module::ModuleConfig;
use tracing::warn;

pub(super) use self::probes::fuse_resend;
use super::mounted_directories;

/// Which modules cannot work without a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NeededBy {
    /// The modules that replicate directories.
    Directories,
    /// The modules that the feature's consequence names.
    Others,
    /// Every module works without the feature, with some restriction.
    None,
}

/// A feature of the kernel that Havre uses.
#[derive(Debug)]
pub struct KernelFeature {
    pub name: &'static str,
    needed_by: NeededBy,
    probe: fn() -> io::Result<()>,
    /// What happens without the feature.
    consequence: &'static str,
    /// How to get the feature if the kernel lacks it.
    remedy: &'static str,
}

const NO_DIRECTORIES: &str = "modules cannot replicate directories";

/// The versions are those of the mainline kernel, from the section HISTORY of each call's man page
/// and from the list of protocol versions in `include/uapi/linux/fuse.h`.
pub static FEATURES: [KernelFeature; 15] = [
    KernelFeature {
        name: "pidfd_open",
        needed_by: NeededBy::Others,
        probe: probes::pidfd,
        consequence: "modules cannot run their scripts",
        remedy: "install Linux 5.3 or newer",
    },
    KernelFeature {
        name: "FUSE",
        needed_by: NeededBy::Directories,
        probe: probes::fuse,
        consequence: NO_DIRECTORIES,
        remedy: "run `modprobe fuse`, or give the container the device /dev/fuse",
    },
    KernelFeature {
        name: "openat2",
        needed_by: NeededBy::Directories,
        probe: probes::openat2,
        consequence: NO_DIRECTORIES,
        remedy: "install Linux 5.6 or newer",
    },
    KernelFeature {
        name: "statx with mount ids",
        needed_by: NeededBy::Directories,
        probe: probes::mount_ids,
        consequence: "Havre cannot recognise the mounts of a replicated directory",
        remedy: "install Linux 5.8 or newer",
    },
    KernelFeature {
        name: "close_range",
        needed_by: NeededBy::Directories,
        probe: probes::close_range,
        consequence: "a killed daemon with replicated directories may block the next daemon",
        remedy: "install Linux 5.9 or newer",
    },
    KernelFeature {
        name: "mount_setattr",
        needed_by: NeededBy::Directories,
        probe: probes::mount_setattr,
        consequence: "Havre cannot make a replicated directory read-only, and this node cannot be \
            a secondary",
        remedy: "install Linux 5.12 or newer",
    },
    KernelFeature {
        name: "FUSE_SETXATTR_EXT",
        needed_by: NeededBy::Directories,
        probe: probes::fuse_setxattr,
        consequence: "applications cannot set ACLs or extended attributes in a replicated \
            directory",
        remedy: "install Linux 5.13 or newer",
    },
    KernelFeature {
        name: "packet sockets",
        needed_by: NeededBy::Others,
        probe: probes::packet_socket,
        consequence: "Havre cannot check or announce virtual IP addresses",
        remedy: "install a kernel with CONFIG_PACKET",
    },
    KernelFeature {
        name: "XDP",
        needed_by: NeededBy::None,
        probe: probes::xdp,
        consequence: "the packet filter of a farm runs in the daemon, which is slower",
        remedy: "install Linux 5.9 or newer, with CONFIG_BPF_SYSCALL",
    },
    KernelFeature {
        name: "FUSE_HAS_RESEND",
        needed_by: NeededBy::None,
        probe: fuse_resend,
        consequence: "a restart of the daemon stops applications with replicated directories",
        remedy: "run `havre swap --all` before each restart, or install Linux 6.9 or newer",
    },
    KernelFeature {
        name: "loop devices",
        needed_by: NeededBy::None,
        probe: probes::loop_control,
        consequence: "`sync` and syncfs(2) do not make data safe in a replicated directory",
        remedy: "run `modprobe loop`, or give the container the device /dev/loop-control",
    },
    KernelFeature {
        name: "io_uring",
        needed_by: NeededBy::None,
        probe: probes::io_uring,
        consequence: "replicated files are synced one at a time, which is slower",
        remedy: "set the sysctl kernel.io_uring_disabled to 0 or 1, or install a kernel with \
            CONFIG_IO_URING",
    },
    KernelFeature {
        name: "fanotify with names",
        needed_by: NeededBy::None,
        probe: probes::fanotify,
        consequence: "Havre may miss writes that bypass replication",
        remedy: "install Linux 5.9 or newer, with CONFIG_FANOTIFY",
    },
    KernelFeature {
        name: "cgroup.kill",
        needed_by: NeededBy::None,
        probe: probes::cgroup_kill,
        consequence: "the watchdog cannot kill an application's services while systemd hangs",
        remedy: "install Linux 5.14 or newer, and boot it with cgroup v2",
    },
    KernelFeature {
        name: "SOCK_DESTROY",
        needed_by: NeededBy::None,
        probe: probes::socket_destroy,
        consequence: "when a virtual IP address leaves this node, Havre cannot reset its \
            connections, so idle clients reconnect later",
        remedy: "install a kernel with CONFIG_INET_DIAG_DESTROY",
    },
];

/// A feature whose probe has failed. It is displayed with its consequence and its remedy.
#[derive(Debug)]
pub struct MissingFeature {
    feature: &'static KernelFeature,
    error: io::Error,
}

impl fmt::Display for MissingFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { feature: KernelFeature { name, consequence, remedy, .. }, error } = self;
        write!(f, "{name} is not available ({error}), so {consequence}: ")?;
        if error.kind() == io::ErrorKind::PermissionDenied {
            f.write_str("run Havre as root, outside an unprivileged container; otherwise ")?;
        }
        f.write_str(remedy)
    }
}

impl KernelFeature {
    /// Tries the feature, without changing anything that another process uses.
    ///
    /// # Errors
    /// The kernel lacks the feature, or forbids this process to use it.
    pub fn check(&'static self) -> Result<(), MissingFeature> {
        (self.probe)().map_err(|error| MissingFeature { feature: self, error })
    }

    /// Returns whether some kind of module cannot work without this feature.
    pub fn is_required(&self) -> bool {
        self.needed_by != NeededBy::None
    }
}

/// Traces each missing feature. The probes run on their own thread, because some of them load
/// kernel modules, and a restarted daemon must resume its heartbeats quickly.
pub(super) fn trace_missing() {
    let trace = || {
        for missing in FEATURES.iter().filter_map(|feature| feature.check().err()) {
            warn!(%missing, "a kernel feature is missing");
        }
    };
    if let Err(error) = std::thread::Builder::new().name("havre-kernel".into()).spawn(trace) {
        warn!(%error, "cannot check the kernel's features: run `havre selftest`");
    }
}

/// Returns the missing features that a module's replicated directories need, for the module's log.
/// Virtual IP addresses and packet filters explain their own failures.
pub(super) fn missing_for(config: &ModuleConfig) -> Vec<MissingFeature> {
    if mounted_directories(config).is_empty() {
        return Vec::new();
    }
    let needed = FEATURES.iter().filter(|feature| feature.needed_by == NeededBy::Directories);
    needed.filter_map(|feature| feature.check().err()).collect()
}
