//! Prerequisites of tests: those of [`havre_harness::need`], and the sets that laboratories use.

use std::{path::Path, process::Command};

pub(crate) use havre_harness::need::*;
use havre_lab::demo::postgresql::PostgreSql;

/// Stops the test unless machines can have disks that lose power.
#[track_caller]
pub(crate) fn disks() {
    root();
    programs(&["mkfs.ext4", "mount"]);
    that(Path::new("/dev/loop-control").exists(), "loop devices");
}

/// Stops the test unless machines can run systemd.
#[track_caller]
pub(crate) fn systemd() {
    root();
    programs(&["systemctl", "/lib/systemd/systemd"]);
    let is_version_2 = |root: &&str| Path::new(root).join("cgroup.controllers").exists();
    that(["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].iter().any(is_version_2), "cgroup v2");
}

/// Stops the test unless whole servers can boot.
#[track_caller]
pub(crate) fn servers() {
    disks();
    systemd();
    programs(&["ip", "pgrep"]);
}

/// Stops the test unless a browser can run in a laboratory.
#[track_caller]
pub(crate) fn browser() {
    root();
    programs(&["chromium"]);
}

/// Returns the installed PostgreSQL server, or stops the test.
#[track_caller]
pub(crate) fn postgresql() -> PostgreSql {
    root();
    programs(&["runuser"]);
    let Some(server) = PostgreSql::installed() else { missing("PostgreSQL") };
    server
}

/// QEMU's disk tools, with the driver that opens `iscsi://` addresses.
pub(crate) fn qemu_iscsi() {
    programs(&["qemu-img", "qemu-io"]);
    // The driver is loaded before the address is read, and this one names no host.
    let said = Command::new("qemu-img").args(["info", "iscsi://"]).output().expect("it starts");
    let lacks_driver = String::from_utf8_lossy(&said.stderr).contains("Unknown protocol");
    that(!lacks_driver, "QEMU's iSCSI driver (qemu-block-extra)");
}
