//! The simulated secondary. It applies the replication stream immediately, but syncs its disk only
//! when its state machine requests a sync.

use havre_core::replication::StoreFailure;
use havre_core::{
    effect::VolumeEvent,
    replication::{
        item::DirtyItem,
        stream::{ItemKey, ToSource, ToTarget},
        target::{ReplicationTarget, SYNC_PERIOD, TargetConfig, TargetInput, TargetState},
    },
    time::Instant,
};
use havre_replication::{
    ReplicationError,
    driver::{TargetDriver, TargetDriverState, TargetLink},
    files::{
        apply::ChangeApplier,
        links::under_other_names,
        quarantine::{FileQuarantine, ReplicatedFiles},
        resync::ResyncTarget,
        target::FileTarget,
    },
    verify::{CopyDifference, repair::prepare_repair},
};

use super::{
    node::FileNode,
    primary::{CONFIG, GENERATION},
};

pub(super) struct Secondary {
    pub(super) node: FileNode,
    state: TargetDriverState,
    pub(super) files: FileTarget,
    now: Instant,
    /// The version of the replication protocol that this secondary offers.
    protocol: u16,
    messages: Vec<ToSource>,
    /// Whether a resync quarantines the files that it changes. Cleared when a resync finishes.
    pub(super) quarantines: bool,
}

fn new_state(now: Instant) -> TargetDriverState {
    let (module, signature) = (CONFIG.module, CONFIG.signature);
    let answer_timeout = CONFIG.send_timeout;
    // No module records this target as flushed, and only that depends on the contract.
    let contract = havre_core::config::module::BarrierAcknowledgement::Durable;
    let config =
        TargetConfig { module, signature, generation: GENERATION, answer_timeout, contract };
    TargetDriverState::new(ReplicationTarget::new(config, now))
}

impl Secondary {
    pub(super) fn new(node: FileNode) -> Self {
        let files =
            FileTarget::new(node.dirty_set(), ChangeApplier::new(node.places(), usize::MAX));
        let now = Instant::ZERO;
        Self {
            node,
            state: new_state(now),
            files,
            now,
            protocol: 0,
            messages: Vec::new(),
            quarantines: false,
        }
    }

    pub(super) fn is_following(&self) -> bool {
        self.state.machine.state() == TargetState::Following
    }

    pub(super) fn damaged(&mut self, item: DirtyItem) {
        let dirty_region = self.files.dirty.id(item);
        self.files.dirty.persist(&[dirty_region]).expect("the log takes everything");
    }

    pub(super) fn prepare_repair(&mut self, differences: &[CopyDifference]) {
        let FileTarget { applier, dirty, .. } = &mut self.files;
        let failed = prepare_repair(applier.places(), dirty, differences, "verify");
        let failed = failed.expect("the log takes everything");
        assert!(failed.is_empty(), "the disk works: {failed:?}");
    }

    /// Restarts the node as a replication target, and returns its handshake messages.
    pub(super) fn follow(&mut self, protocol: u16) -> Vec<ToSource> {
        // A real daemon first syncs any data that its previous role left in the cache.
        self.node.fs.sync_all();
        (self.state, self.protocol) = (new_state(self.now), protocol);
        self.input(TargetInput::Connected);
        std::mem::take(&mut self.messages)
    }

    /// Reconnects after a cut, and returns the handshake messages.
    pub(super) fn reconnect(&mut self) -> Vec<ToSource> {
        self.input(TargetInput::Disconnected { reason: "the stream is cut".into() });
        self.input(TargetInput::Connected);
        std::mem::take(&mut self.messages)
    }

    pub(super) fn wait_for_sync(&mut self) -> Vec<ToSource> {
        self.now += SYNC_PERIOD;
        self.handle_timeout(self.now);
        std::mem::take(&mut self.messages)
    }

    pub(super) fn receive(&mut self, message: ToTarget, payload: &[u8]) -> Vec<ToSource> {
        match message {
            ToTarget::Element { seq, element } if self.accepts(seq, &element) => {
                let answer = self.files.carry_out(&element, payload).map_err(|it| it.text);
                let result = answer.map(|answer| self.messages.extend(answer));
                self.input(TargetInput::Applied { seq, result: result.map_err(StoreFailure) });
            }
            ToTarget::Element { .. } => {}
            other => self.input(TargetInput::Message(other)),
        }
        self.files.save_dirty_regions().expect("the log takes everything");
        self.input(TargetInput::BatchEnd);
        self.state.reports.events.clear();
        std::mem::take(&mut self.messages)
    }
}

impl TargetLink for Secondary {
    fn connect(&mut self, _: Instant) -> Result<(), ReplicationError> {
        Ok(())
    }

    fn send(&mut self, message: &ToSource) {
        let mut message = message.clone();
        if let ToSource::Hello(hello) = &mut message {
            hello.protocol = self.protocol;
        }
        self.messages.push(message);
    }

    fn disconnect(&mut self, _: Instant) {}
}

impl TargetDriver for Secondary {
    fn state(&mut self) -> &mut TargetDriverState {
        &mut self.state
    }

    fn link(&mut self) -> &mut impl TargetLink {
        self
    }

    fn now(&self) -> Instant {
        self.now
    }

    fn begin_stream(&mut self) {
        self.files.applier.unbind_all();
        let quarantine =
            || FileQuarantine::new("test", [0].into(), ReplicatedFiles::new(&[], None));
        self.files.resync = ResyncTarget::new(self.quarantines.then(quarantine), 0, self.protocol);
        let items: Vec<_> = self.files.dirty.items().cloned().collect();
        let found = under_other_names(self.files.applier.places(), &items);
        self.files.mark_other_names(found);
        let (items, everything) = self.files.dirty_keys();
        self.send_dirty_regions(items, everything);
    }

    fn forget_dirty_regions(&mut self) {
        self.files.dirty.clear_all();
    }

    fn mark(&mut self, items: &[ItemKey]) {
        self.files.mark(items);
    }

    fn unmark(&mut self, items: &[ItemKey]) {
        self.files.unmark(items);
    }

    fn sync_all(&mut self) {
        match self.files.take_unflushed() {
            Some(files) => files.iter().for_each(|it| it.file.sync().expect("it is open")),
            None => self.node.fs.sync_all(),
        }
        self.feed(TargetInput::Synced { ok: true });
    }

    fn observe(&mut self, event: &VolumeEvent) {
        if let VolumeEvent::CaughtUp { .. } = event {
            self.files.dirty.resync_ended();
            self.quarantines = false;
        }
    }
}
