//! Fetches the free disk space and the certificate expiry of each node.
//!
//! A page gets the cached values immediately. Stale values are refreshed in the background, so that
//! neither an unresponsive node nor a hanging disk delays the page.

use std::{
    collections::BTreeMap,
    path::Path,
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use axum::{Json, extract::State, routing::get};
use havre_runtime::{system::tasks, volume::block::image_paths};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{process::Command, time::timeout};

use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
};

const PATH: &str = "/api/v1/machine";
const AGE_MAX: Duration = Duration::from_secs(30);
/// The time limit for measuring all directories together.
const MEASURE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct MachineFacts {
    /// The space on the disk of the state directory.
    pub(super) state: Option<DiskRoom>,
    /// The space for the data of each module that has replicated directories. If the directories
    /// are on several disks, this is the disk with the least free space.
    pub(super) data: BTreeMap<String, DiskRoom>,
    /// When the node's certificate expires, in seconds since 1970. This is the certificate that the
    /// node presents to other nodes.
    pub(super) certificate_end_s: Option<u64>,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub(super) struct DiskRoom {
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
}

#[derive(Clone, Default)]
pub(super) struct KnownFacts {
    /// `None` if the node has not reported its facts.
    pub(super) facts: Option<MachineFacts>,
    pub(super) is_fetching: bool,
    fetched: Option<Instant>,
}

/// The cached facts. There is at most one entry for each node of the cluster.
#[derive(Default)]
pub(crate) struct MachineCache(Mutex<BTreeMap<String, KnownFacts>>);

impl MachineCache {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, KnownFacts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn known(console: &Arc<Console>) -> BTreeMap<String, KnownFacts> {
    let mut all = console.state::<MachineCache>().lock();
    for node in &console.cluster_status().nodes {
        let known = all.entry(node.name.clone()).or_default();
        if node.current().is_none() {
            (known.facts, known.fetched) = (None, None);
        } else if !known.is_fetching && known.fetched.is_none_or(|at| at.elapsed() > AGE_MAX) {
            known.is_fetching = true;
            tasks::spawn(fetch(Arc::clone(console), node.name.clone()));
        }
    }
    all.clone()
}

async fn fetch(console: Arc<Console>, node: String) {
    let facts = console.client(&node).get(PATH).await.ok();
    let known = KnownFacts { facts, is_fetching: false, fetched: Some(Instant::now()) };
    console.state::<MachineCache>().lock().insert(node, known);
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(
        PATH,
        "The free space on this node's disks, and the expiry of its certificate.",
    );
    table.api(operation.answers::<MachineFacts>(), get(own));
}

async fn own(State(console): ConsoleState) -> Json<MachineFacts> {
    let end_s = console.membership.stream_security().ok().and_then(|own| own.own_rest(0));
    let certificate_end_s = end_s.and_then(|end_s| end_s.try_into().ok());
    let mut facts = MachineFacts { state: None, data: BTreeMap::new(), certificate_end_s };
    let measure = async {
        facts.state = room(&console, console.state_dir()).await;
        for module in &console.cluster_status().modules {
            let rfs = module.installed.as_ref().and_then(|own| own.config.rfs.as_ref());
            let directories = rfs.iter().flat_map(|rfs| &rfs.directories);
            let mut folders: Vec<_> = directories.map(|one| one.dir.clone()).collect();
            // The image of a virtual disk grows, so the drive that stores the image can fill up
            // too.
            for image in module.installed.iter().flat_map(|own| image_paths(&own.config)) {
                folders.extend(image.parent().map(Path::to_owned));
            }
            for folder in folders {
                let Some(found) = room(&console, &folder).await else { continue };
                let least = facts.data.entry(module.name.clone()).or_insert(found);
                *least = found.min(*least);
            }
        }
    };
    // On timeout, return what has been measured so far.
    let _ = timeout(MEASURE_LIMIT, measure).await;
    Json(facts)
}

async fn room(console: &Console, directory: &Path) -> Option<DiskRoom> {
    if cfg!(unix) {
        return space_from_df(directory).await;
    }
    let (machine, directory) = (console.machine, directory.to_owned());
    let measure = move || {
        let total_bytes = machine.capacity(&directory).ok()?;
        Some(DiskRoom { free_bytes: machine.room(&directory).ok()?, total_bytes })
    };
    tasks::spawn_blocking(measure).await.ok()?
}

/// Runs `df` instead of making the system call in the daemon. The daemon itself serves the
/// replicated directories. If one of its threads waited on such a directory, a killed daemon might
/// never exit.
async fn space_from_df(directory: &Path) -> Option<DiskRoom> {
    let mut df = Command::new("df");
    df.args(["-Pk", "--"]).arg(directory).stdin(Stdio::null()).kill_on_drop(true);
    parse_df(&String::from_utf8_lossy(&df.output().await.ok()?.stdout))
}

/// Parses the portable output format of df(1p). Names may contain spaces, so the columns are
/// located relative to the percentage.
fn parse_df(output: &str) -> Option<DiskRoom> {
    let words: Vec<&str> = output.lines().nth(1)?.split_whitespace().collect();
    let numbers = words.windows(4).find(|four| four[3].ends_with('%'))?;
    let bytes = |kib: &str| kib.parse::<u64>().ok()?.checked_mul(1024);
    Some(DiskRoom { total_bytes: bytes(numbers[0])?, free_bytes: bytes(numbers[2])? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn df_output_is_parsed_when_names_contain_spaces() {
        let found = parse_df("Filesystem 1024-blocks\nmy disk 2 10 7 2 78% /srv/my data\n");
        assert_eq!(found, Some(DiskRoom { free_bytes: 2048, total_bytes: 10_240 }));
        assert_eq!(parse_df(""), None);
    }
}
