//! The prerequisites of the system tests. [`havre_harness::need`] has the basic checks. This module
//! combines them into checks for the features of the laboratory.

use std::{path::Path, process::Command};

pub(crate) use havre_harness::need::*;
use havre_lab::demo::postgresql::PostgreSql;

/// Stops the test unless laboratory machines can have loop disks, which lose unwritten data in a
/// power cut.
#[track_caller]
pub(crate) fn disks() {
    root();
    programs(&["mkfs.ext4"]);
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

/// Stops the test unless the laboratory can boot full servers, which need both disks and systemd.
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

/// Stops the test unless QEMU's disk tools are installed with the driver for `iscsi://` URLs.
pub(crate) fn qemu_iscsi() {
    programs(&["qemu-img", "qemu-io"]);
    // No host is named, so QEMU makes no connection. Only the driver knows which options it lacks,
    // whereas the message for a missing driver differs between versions.
    let output = Command::new("qemu-img").args(["info", "--image-opts", "driver=iscsi"]).output();
    let has_driver = output.is_ok_and(|it| String::from_utf8_lossy(&it.stderr).contains("portal"));
    that(has_driver, "QEMU's iSCSI driver (qemu-block-extra)");
}
