//! `havre state` on a witness. A witness has no API, so the command reads the state directory.

use std::path::Path;

use anyhow::{Result, ensure};
use havre_runtime::{
    network::cluster::ClusterMembership,
    system::{host::START_WITNESS, store::StateLock},
    terminal::print,
};
use serde_json::json;

use super::StateArgs;

pub(super) fn show(dir: &Path, clusters: &[ClusterMembership], args: &StateArgs) -> Result<()> {
    let of_modules = args.module.module.is_some() || args.level || args.quiet;
    ensure!(
        !of_modules,
        "this machine is a witness and runs no modules: run the command on a node"
    );
    ensure!(
        StateLock::is_taken(dir),
        "this machine is a witness, and the witness is not running: start it with \
         `{START_WITNESS}`"
    );
    let clusters = clusters.iter();
    let clusters = clusters.map(|one| (format!("{:016x}", one.cluster().0), &one.config().nodes));
    if args.json {
        let all: Vec<_> = clusters.map(|(id, nodes)| json!({ "id": id, "nodes": nodes })).collect();
        return print(&format!("{:#}\n", json!({ "witness": { "clusters": all } })));
    }
    let lines: String =
        clusters.map(|(id, nodes)| format!("  cluster {id}: {}\n", nodes.join(", "))).collect();
    print(&format!(
        "the witness runs\n{lines}`havre state` on a node shows whether that node can reach it\n"
    ))
}
