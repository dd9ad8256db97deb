//! One pass of the *pre-copy* of directories, which fills a mirror's next secondary. The pass only
//! reads, and runs on one thread that it blocks.

use std::collections::VecDeque;

use havre_core::{
    ids::Seq,
    replication::{
        intent::{BatchId, DirtyRegionId},
        item::{DirtyItem, ResyncStep, StepAnswer},
        quarantine::CopySize,
        source::{RequestDisposition, RequestTicket, ResyncInput, SourceInput},
        stream::{ItemKey, StreamElement, StreamHello, ToTarget},
    },
    status::ResyncProgress,
    time::Instant,
};

use super::{
    directories::ReplicatedDirectories,
    history::{ChangeCount, ChangeCounter, CopyRequest},
    resync::{CopyStop, ResyncSource, StepLink},
    surplus::{DirtyDirectories, SurplusQueue},
};
use crate::{
    ReplicationError,
    driver::{PassLink, PrecopyPass, SourceDriver, SourceDriverState, SourceLink},
};

/// Measures each directory, for a target that has files of its own.
pub type DirectorySizer = fn(&mut ReplicatedDirectories) -> Vec<CopySize>;

struct FilePass<'a, L> {
    state: SourceDriverState,
    link: &'a mut L,
    places: ReplicatedDirectories,
    sizer: DirectorySizer,
    /// The items of the pass. The index of an item is its id.
    items: Vec<DirtyItem>,
    due: Vec<DirtyRegionId>,
    /// The step that is being reported to the state machine, and its payload.
    step: (Vec<u8>, Vec<u8>),
    answers: VecDeque<StepAnswer>,
    passed_bytes: u64,
    failure: Option<ReplicationError>,
}

/// Runs a pass to the target that has sent `hello`, and returns when the data are durable there.
pub fn run_pass(
    pass: PrecopyPass,
    hello: StreamHello,
    link: &mut impl PassLink,
    places: ReplicatedDirectories,
    sizer: DirectorySizer,
) -> Result<(), ReplicationError> {
    // No change is counted, because whatever changes from now on belongs to the next pass.
    let mut source = ResyncSource::new(places.clone(), ChangeCounter::default(), hello.protocol);
    let state = SourceDriverState::new(pass.machine(&hello));
    let (items, due, step, answers, passed_bytes, failure) = Default::default();
    let mut driver =
        FilePass { state, link, places, sizer, items, due, step, answers, passed_bytes, failure };
    pass.begin(&mut driver, hello)?;
    let mut surplus = None;
    while !driver.exchange(!driver.due.is_empty())? {
        if !driver.due.is_empty() {
            let surplus = surplus.get_or_insert_with(|| driver.surplus());
            driver.copy_due(&mut source, surplus)?;
        }
    }
    Ok(())
}

impl<L: PassLink> FilePass<'_, L> {
    /// Handles the target's messages, and waits for one unless there is work. Returns whether the
    /// pass has ended.
    fn exchange(&mut self, has_work: bool) -> Result<bool, ReplicationError> {
        let capped = Some(self.state.machine.copy_resumes_at()).filter(|it| *it > self.now());
        let mut until =
            if has_work { Instant::ZERO } else { capped.unwrap_or(Instant::FAR_FUTURE) };
        while !PrecopyPass::has_ended(self, drop)? {
            let Some(message) =
                self.link.next_message(std::mem::replace(&mut until, Instant::ZERO))?
            else {
                self.handle_timeout(self.now());
                return Ok(false);
            };
            self.receive(message);
        }
        Ok(true)
    }

    fn wait_until(&mut self, is_over: impl Fn(&Self) -> bool) -> Result<(), CopyStop> {
        while !is_over(self) {
            self.failure = self.exchange(false).err();
            if self.failure.is_some() {
                return Err(CopyStop::Cancelled);
            }
        }
        Ok(())
    }

    fn surplus(&self) -> SurplusQueue {
        let mut directories = DirtyDirectories::default();
        self.items.iter().for_each(|item| directories.add(item, None));
        SurplusQueue::new(directories)
    }

    fn copy_due(
        &mut self,
        source: &mut ResyncSource,
        surplus: &SurplusQueue,
    ) -> Result<(), ReplicationError> {
        let due = std::mem::take(&mut self.due);
        let requests = Vec::from_iter(due.iter().map(|id| CopyRequest {
            changed: ChangeCount::default(),
            surplus: surplus.clone(),
            ..self.items[id.0 as usize].clone().into()
        }));
        source.copy(&requests, self).map_err(|stop| {
            self.failure.take().unwrap_or_else(|| ReplicationError::Interrupted(stop.to_string()))
        })?;
        for item in due {
            self.input(SourceInput::Resync(ResyncInput::Done {
                item,
                bytes_compared: 0,
                bytes_copied: 0,
            }));
        }
        Ok(())
    }

    fn add(&mut self, item: DirtyItem) -> DirtyRegionId {
        self.items.push(item);
        DirtyRegionId(self.items.len() as u64 - 1)
    }
}

impl<L: PassLink> StepLink for FilePass<'_, L> {
    fn send(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop> {
        self.wait_until(|it| {
            it.state.machine.has_room(it.now()) && it.state.machine.copy_resumes_at() <= it.now()
        })?;
        let (item, bytes) = (DirtyRegionId::default(), payload.len() as u32);
        self.step = (step.encode(), payload);
        self.input(SourceInput::Resync(ResyncInput::Step { item, bytes }));
        self.failure = self.exchange(true).err();
        self.failure.as_ref().map_or(Ok(()), |_| Err(CopyStop::Cancelled))
    }

    fn answer(&mut self) -> Result<StepAnswer, CopyStop> {
        self.wait_until(|it| !it.answers.is_empty())?;
        self.answers.pop_front().ok_or(CopyStop::Cancelled)
    }

    fn passed(&mut self, bytes: u64) {
        self.passed_bytes += bytes;
        self.link.show_progress(self.passed_bytes);
    }
}

impl<L: PassLink> SourceDriver for FilePass<'_, L> {
    fn state(&mut self) -> &mut SourceDriverState {
        &mut self.state
    }

    fn link(&mut self) -> &mut impl SourceLink {
        &mut *self.link
    }

    fn now(&self) -> Instant {
        self.link.now()
    }

    fn key_of(&self, _: DirtyRegionId) -> Option<ItemKey> {
        None
    }

    fn dirty_regions_of_target(
        &mut self,
        items: &[ItemKey],
    ) -> Result<Vec<DirtyRegionId>, ReplicationError> {
        items.iter().map(|key| Ok(self.add(DirtyItem::decode(&key.0)?))).collect()
    }

    fn persist_dirty_regions(&mut self, batch: BatchId, _: Vec<DirtyRegionId>) {
        self.feed(SourceInput::DirtyRegionsPersisted { batch, result: Ok(()) });
    }

    fn sync_all(&mut self) {
        self.feed(SourceInput::Synced { ok: true });
    }

    fn enumerate(&mut self, _: bool) {
        let items = self.places.clone().whole_copy().map(|item| self.add(item)).collect();
        self.feed(SourceInput::Resync(ResyncInput::Items { items, last: true }));
    }

    fn copy_item(&mut self, item: DirtyRegionId) {
        self.due.push(item);
    }

    fn ship_item(&mut self, seq: Seq) {
        let (body, payload) = std::mem::take(&mut self.step);
        self.link.ship(
            seq,
            StreamElement::Item { item: ItemKey::default(), body },
            [&payload, &[]],
        );
    }

    fn step_answered(&mut self, _: &ItemKey, body: &[u8]) -> Result<(), ReplicationError> {
        self.answers.push_back(StepAnswer::decode(body)?);
        Ok(())
    }

    fn sizes_wanted(&mut self) -> Result<(), ReplicationError> {
        self.link.send(&ToTarget::Sizes((self.sizer)(&mut self.places)));
        Ok(())
    }

    fn progress(&self, counted: ResyncProgress) -> ResyncProgress {
        counted
    }

    fn verified(&mut self, _: &[u8]) -> Result<(), ReplicationError> {
        Ok(())
    }

    // A pass has no application and no write-intent log, and ends with its stream.
    fn apply(&mut self, _: RequestTicket) {}
    fn flush(&mut self, _: RequestTicket) {}
    fn ship(&mut self, _: RequestTicket, _: Seq, _: bool) {}
    fn complete(&mut self, _: RequestTicket, _: RequestDisposition) {}
    fn clear_dirty_regions(&mut self, _: Vec<DirtyRegionId>) {}
    fn discard(&mut self) {}
    fn caught_up(&mut self) {}
}
