//! Lets a user of the library choose the client's requests and check the facts of a run.

use crate::{
    api::Request,
    direct::DirectEngine,
    expect::Property,
    fact::Fact,
    oracle::ObservedCluster,
    plan::RunPlan,
    run::{RunOptions, RunReport},
    time::SimTime,
};

pub(crate) trait RunExtension {
    /// Returns the client's next request, or `None` to use the built-in workload.
    fn request(&mut self, random: u64) -> Option<Request>;
    /// Returns a description of each violation that the fact reveals.
    fn observe(&mut self, now: SimTime, fact: &Fact, cluster: &dyn ObservedCluster) -> Vec<String>;
}

pub(crate) fn run<'p>(plan: &'p RunPlan, seed: u64, with: impl RunExtension + 'p) -> RunReport {
    let mut direct = DirectEngine::new(plan, seed, RunOptions::default());
    direct.extension = Some(Box::new(with));
    direct.run()
}

impl DirectEngine<'_> {
    pub(super) fn show_to_extension(&mut self, fact: &Fact) {
        let Some(mut extension) = self.extension.take() else { return };
        for text in extension.observe(self.now, fact, self) {
            self.violated(Property::Expected, text);
        }
        self.extension = Some(extension);
    }
}
