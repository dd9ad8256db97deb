//! Drives a *pre-copy*, which fills a mirror's next secondary while the present one stays in sync.
//!
//! Each pass is an ordinary resync. Its source is a second state machine that only reads the data,
//! and that knows nothing of the application. The serving source decides what each pass copies
//! (`havre_core::replication::source`).

use havre_core::{
    effect::{Outcome, PrecopyProgress, VolumeEvent},
    ids::{NodeId, OpId, Seq},
    replication::{
        intent::{DirtyRegionId, Intent},
        source::{
            PassReport, PrecopyStep, ReplicationSource, SourceCommand, SourceConfig, SourceInput,
        },
        stream::{ItemKey, StreamElement, StreamHello, ToSource},
    },
    rng::Rng,
    time::Instant,
};

use super::{SourceDriver, SourceLink};
use crate::ReplicationError;

const ADMIT: OpId = OpId(1);
const CLOSE: OpId = OpId(2);

/// Runs passes beside the serving source, one at a time.
pub trait PrecopySender {
    /// Begins a pass, for the node whose certificate has this name.
    fn begin_pass(&mut self, pass: PrecopyPass, certificate_name: &str);
    fn pass_report(&mut self) -> PassReport;
    fn cancel_pass(&mut self);
}

/// The connection of one pass. Unlike the serving source, a pass may block.
pub trait PassLink: SourceLink {
    fn now(&self) -> Instant;
    /// Sends an element, followed by the two parts of its payload.
    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]);
    /// Returns the next message. Waits no longer than `until`, and may return earlier.
    fn next_message(&mut self, until: Instant) -> Result<Option<ToSource>, ReplicationError>;
    /// Reports how many bytes the pass has compared or copied.
    fn show_progress(&mut self, bytes: u64);
}

#[derive(Debug, Clone)]
pub struct PrecopyPass {
    config: SourceConfig,
    /// What to copy, or `None` for everything.
    items: Option<Vec<ItemKey>>,
}

impl PrecopyPass {
    /// Creates the source of this pass. The target is no member of the mirror yet, so it has
    /// another signature, and does not learn of new generations.
    pub fn machine(&self, hello: &StreamHello) -> ReplicationSource {
        let config = SourceConfig { signature: hello.signature, ..self.config };
        ReplicationSource::new(config, hello.generation, Intent::default(), Rng::new(0))
    }

    pub fn begin(
        self,
        driver: &mut impl SourceDriver,
        hello: StreamHello,
    ) -> Result<(), ReplicationError> {
        let dirty_regions =
            driver.dirty_regions_of_target(self.items.as_deref().unwrap_or_default())?;
        driver.input(SourceInput::Marked { dirty_regions, reason: String::new() });
        driver.obey(ADMIT, SourceCommand::Admit { full: self.items.is_none() });
        driver.receive(ToSource::Hello(hello));
        Ok(())
    }

    /// Handles the events of a pass's source. Returns whether the pass is durable on the target.
    pub fn has_ended(
        driver: &mut impl SourceDriver,
        mut show_progress: impl FnMut(u64),
    ) -> Result<bool, ReplicationError> {
        for event in std::mem::take(&mut driver.state().reports.events) {
            match event {
                VolumeEvent::PeerLost { reason } => {
                    return Err(ReplicationError::Interrupted(reason));
                }
                VolumeEvent::CaughtUp { .. } => {
                    driver.obey(CLOSE, SourceCommand::Close { clean: true })
                }
                VolumeEvent::Progress(progress) => show_progress(progress.bytes_done),
                _ => {}
            }
        }
        Ok(driver.state().reports.finished.contains(&(CLOSE, Outcome::Done)))
    }
}

pub(super) fn advance<D: SourceDriver + ?Sized>(
    driver: &mut D,
    node: NodeId,
    certificate_name: &str,
) -> Outcome {
    let Some(report) = driver.link().precopy().map(|it| it.pass_report()) else {
        return Outcome::Failed("this data path cannot copy to a third node".to_owned());
    };
    let now = driver.now();
    match driver.state().machine.continue_precopy(now, node, report) {
        PrecopyStep::Report(progress) => Outcome::Precopy(progress),
        PrecopyStep::Fail(reason) => Outcome::Failed(reason),
        PrecopyStep::Pass { number, config, regions } => {
            let keys = regions.iter().filter_map(|it| driver.key_of(*it));
            let items = (!regions.contains(&DirtyRegionId::EVERYTHING)).then(|| keys.collect());
            if let Some(sender) = driver.link().precopy() {
                sender.begin_pass(PrecopyPass { config, items }, certificate_name);
            }
            Outcome::Precopy(PrecopyProgress::Copying { pass: number, bytes: 0 })
        }
    }
}
