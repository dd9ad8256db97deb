//! Parses `<rfs>`, which lists the replicated directories and sets when writes are acknowledged.

use std::path::{Path, PathBuf};

use crate::config::{
    error::DiagnosticReport,
    module::{
        BarrierAcknowledgement, DirectWrites, LackingReplication, ReplicatedConfig, ReplicatedKind,
        RfsConfig, VirtualDiskConfig, WriteMode,
    },
    read::ElementReader,
    value::path_parts,
};

/// The maximum number of replicated directories in a module. A directory's index must fit in one
/// byte, both in the replication stream and in the write-intent log.
const DIRECTORIES_MAX: usize = 1 << u8::BITS;

pub(super) fn build(
    service: ElementReader<'_>,
    report: &mut DiagnosticReport<'_>,
) -> Option<RfsConfig> {
    let view = service.child("rfs")?;
    let mut config = RfsConfig {
        contract: match view.word("async") {
            Some("none") => BarrierAcknowledgement::Durable,
            _ => BarrierAcknowledgement::Received,
        },
        write: match view.word("write") {
            Some("through") => WriteMode::Through,
            _ => WriteMode::Back,
        },
        acl: view.is_on("acl"),
        port: view.port("port"),
        lock_timeout: view.time_or_default("locktimeout"),
        send_timeout: view.time_or_default("sendtimeout"),
        resync_bytes_per_second_max: view.count("reiallowedbw").map(|kib| kib * 1024),
        directories: Vec::new(),
        verify_period: view.time("verify"),
        lacking: LackingReplication {
            scripts: view.is_on("scripts"),
            schedule: view.is_written("syncat"),
        },
        disk: VirtualDiskConfig {
            kind: match view.word("type") {
                Some("block") => ReplicatedKind::Block,
                _ => ReplicatedKind::Directory,
            },
            port: view.port("iscsiport"),
        },
    };
    let mut earlier: Vec<Vec<String>> = Vec::new();
    for view in view.children("replicated") {
        if config.directories.len() == DIRECTORIES_MAX {
            let message = format!("a module replicates at most {DIRECTORIES_MAX} directories");
            let remedy = "replicate a common parent directory, or split the module in two";
            report.error(view.at(), message, remedy);
            break;
        }
        let Some(directory) = replicated(view, report) else { continue };
        let dir = directory.dir.to_string_lossy();
        let parts = path_parts(&dir);
        for (other, earlier) in config.directories.iter().zip(&earlier) {
            if let Some(message) = overlap(&dir, &parts, &other.dir, earlier) {
                report.error(
                    view.at_attribute("dir"),
                    message,
                    "replicate only the outer directory",
                );
            }
        }
        earlier.push(parts);
        config.directories.push(directory);
    }
    Some(config)
}

/// Returns an error message if the two directories are the same or one contains the other.
pub(super) fn overlap(
    dir: &str,
    parts: &[String],
    other: &Path,
    earlier: &[String],
) -> Option<String> {
    let other = other.display();
    if parts == earlier {
        Some(format!("{dir} is replicated twice"))
    } else if parts.starts_with(earlier) {
        Some(format!("{dir} lies inside the replicated directory {other}"))
    } else if earlier.starts_with(parts) {
        Some(format!("{dir} contains the replicated directory {other}"))
    } else {
        None
    }
}

fn replicated(
    view: ElementReader<'_>,
    report: &mut DiagnosticReport<'_>,
) -> Option<ReplicatedConfig> {
    let dir = without_trailing_separators(view.word("dir")?);
    let mut config = ReplicatedConfig {
        dir: PathBuf::from(dir),
        direct: match view.word("directwrites") {
            Some("parallel") => DirectWrites::Parallel,
            _ => DirectWrites::Serial,
        },
        ..ReplicatedConfig::default()
    };
    for view in view.children("notreplicated") {
        let (path, pattern) = (view.word("path"), view.word("regexpath"));
        if path.is_none() && pattern.is_none() {
            let message = "<notreplicated> has neither path nor regexpath";
            report.error(view.at(), message, "add one of them, or remove the element");
        }
        config
            .excluded_paths
            .extend(path.map(|path| PathBuf::from(without_trailing_separators(path))));
        config.excluded_names.extend(pattern.map(str::to_owned));
    }
    let checked = view.children("tocheck").filter_map(|view| view.word("path"));
    config.to_check =
        checked.map(|path| PathBuf::from(without_trailing_separators(path))).collect();
    Some(config)
}

/// Returns the path without trailing separators.
fn without_trailing_separators(path: &str) -> &str {
    path.trim_end_matches(['/', '\\'])
}
