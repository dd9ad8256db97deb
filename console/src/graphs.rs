//! The graphs of a module: availability, replication throughput, added commit latency, resync
//! progress and free disk space, for the last hour, day and month.
//!
//! [`sampler`] measures a [`sample`] every ten seconds, and [`archive`] keeps the samples in a
//! fixed number of slots. [`files`] saves the slots, and [`sharing`] adds the samples of the other
//! nodes, so that the graphs survive the loss of a node. [`series`] turns the slots into curves,
//! which [`page`] shows.

mod archive;
mod files;
mod page;
mod sample;
mod sampler;
mod series;
mod sharing;
mod words;

use havre_runtime::system::tasks;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

pub(crate) use self::page::availability_of_month;
use self::{archive::SampleArchive, sample::GraphSample};
use crate::{context::Console, routes::RouteTable};

/// The samples of all modules. The lock is never held during I/O.
#[derive(Default)]
pub(crate) struct GraphState(Mutex<BTreeMap<String, ModuleSamples>>);

#[derive(Default)]
struct ModuleSamples {
    /// The combined samples of all nodes.
    archive: SampleArchive,
    /// The samples that this node took last, oldest first. The other nodes fetch them.
    recent: VecDeque<GraphSample>,
    /// Whether the module's file has been read.
    is_loaded: bool,
}

impl GraphState {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, ModuleSamples>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn routes(table: &mut RouteTable) {
    page::routes(table);
    series::routes(table);
    sharing::routes(table);
}

pub(crate) async fn keep(console: Arc<Console>) {
    for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
        tasks::spawn(sharing::follow(Arc::clone(&console), node.clone()));
    }
    sampler::keep(console).await;
}
