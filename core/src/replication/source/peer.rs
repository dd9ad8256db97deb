//! Handles the source's connection to the target: admission, acknowledgements and loss.

use std::time::Duration;

use super::{PeerInput, ReplicationSource, SourceAction, SourceHealth, SourceState};
use crate::{
    effect::VolumeEvent,
    ids::Seq,
    machine::{Out, earliest},
    replication::{
        intent::DirtyRegionId,
        source::resync::Resync,
        stream::{
            self, STREAM_PROTOCOL, STREAM_PROTOCOL_DIRTY_REGIONS, STREAM_PROTOCOL_OLDEST,
            StreamElement, StreamHello, ToTarget,
        },
    },
    time::Instant,
};

/// How long barriers wait for a target that reconnects after a membership change.
const RECONNECTION_LIMIT: Duration = Duration::from_secs(2);

/// Whether the end of the connection is the target's move to the link of a new layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reconnection {
    Unplanned,
    Expected,
    /// The loss is reported at this time, unless the target has resumed its stream.
    AwaitedUntil(Instant),
}

impl ReplicationSource {
    pub(super) fn relink(&mut self, signature: u64) {
        self.config.signature = signature;
        if matches!(self.mode, SourceState::InSync) {
            self.reconnection = Reconnection::Expected;
        }
    }

    pub(super) fn suspend(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        let is_alone = match &self.mode {
            SourceState::Standalone => true,
            SourceState::Resyncing(resync) => !resync.stalled,
            SourceState::InSync | SourceState::PeerLost => false,
        };
        if let Some(admission) = self.admission.as_mut().filter(|_| is_alone) {
            admission.is_suspended = true;
            self.lose(now, "the application is restarting".into(), out);
        }
    }

    fn awaits_target_until(&self) -> Option<Instant> {
        match (self.reconnection, &self.mode) {
            (Reconnection::AwaitedUntil(until), SourceState::PeerLost) => Some(until),
            _ => None,
        }
    }

    pub(super) fn peer(&mut self, now: Instant, input: PeerInput, out: &mut Out<SourceAction>) {
        match input {
            PeerInput::Connected(hello) => self.connect(now, &hello, out),
            PeerInput::DirtyRegions { dirty_regions, last } => {
                self.peer_dirty_regions(now, &dirty_regions, last, out)
            }
            PeerInput::Ack { received, durable } => self.acknowledged(now, received, durable, out),
            PeerInput::Gone { reason } => self.lose(now, reason, out),
        }
    }

    fn connect(&mut self, now: Instant, hello: &StreamHello, out: &mut Out<SourceAction>) {
        if self.connected {
            // The new connection has already replaced the old connection, so there is nothing to
            // close.
            self.connected = false;
            self.lose(now, "the other node reconnected".into(), out);
        }
        if let Some(reason) = self.refusal(hello) {
            if hello.protocol < STREAM_PROTOCOL_OLDEST {
                let reason = stream::mismatch(STREAM_PROTOCOL_OLDEST, hello.protocol);
                out.push(SourceAction::Event(VolumeEvent::Trouble { reason }));
            }
            out.push(SourceAction::Send(ToTarget::Refused { reason }));
            out.push(SourceAction::Disconnect);
            return;
        }
        (self.connected, self.reconnection) = (true, Reconnection::Unplanned);
        self.received_at = now;
        self.durable_at = now;
        let protocol = hello.protocol.min(STREAM_PROTOCOL);
        self.protocol = protocol;
        match self.resumable_after(hello) {
            Some(received) => self.resume(now, protocol, received, out),
            None => self.start_resync(now, protocol, out),
        }
    }

    fn resumable_after(&self, hello: &StreamHello) -> Option<Seq> {
        let resume = hello.resume.filter(|it| it.session == self.session)?;
        (matches!(self.mode, SourceState::PeerLost) && self.window.can_resume(resume.received))
            .then_some(resume.received)
    }

    /// Returns whether the data path must forward [`SourceAction::PersistDirtyRegions`],
    /// [`SourceAction::TellDirtyRegions`] and [`SourceAction::ClearDirtyRegions`] to the target.
    /// The data path sends them before any later element of the stream.
    pub fn tells_dirty_regions(&self) -> bool {
        self.connected
            && self.protocol >= STREAM_PROTOCOL_DIRTY_REGIONS
            && matches!(self.mode, SourceState::InSync)
    }

    fn refusal(&self, hello: &StreamHello) -> Option<String> {
        let must_resume = self.has_dismissed || self.awaits_target_until().is_some();
        let is_expected = self.admission.is_some_and(|it| !it.is_suspended);
        if !is_expected || must_resume && self.resumable_after(hello).is_none() {
            return Some("the primary does not expect a secondary yet".into());
        }
        if self.health != SourceHealth::Sound || self.closing.is_some() || self.parted {
            return Some("the primary is stopping".into());
        }
        if let Some(reason) = &self.barred {
            return Some(reason.clone());
        }
        if hello.protocol < STREAM_PROTOCOL_OLDEST {
            // The message is worded from the target's point of view, because the target displays
            // it.
            return Some(stream::mismatch(hello.protocol, STREAM_PROTOCOL_OLDEST));
        }
        if hello.module != self.config.module {
            return Some(format!(
                "on the primary, this data port belongs to {} and not to {}: give both nodes the \
                 same configuration",
                self.config.module, hello.module
            ));
        }
        if hello.signature != self.config.signature {
            return Some(format!(
                "the configurations differ: {:016x} on the primary, {:016x} here; install the \
                 same configuration on both nodes",
                self.config.signature, hello.signature
            ));
        }
        (hello.generation != self.generation).then(|| {
            format!(
                "the primary is at generation {}, but the secondary expected generation {}",
                self.generation, hello.generation
            )
        })
    }

    fn accept(&self, protocol: u16, after: Seq, resumed: bool, full: bool) -> SourceAction {
        let session = self.session;
        SourceAction::Send(ToTarget::Accept { protocol, session, after, resumed, full })
    }

    fn resume(&mut self, now: Instant, protocol: u16, received: Seq, out: &mut Out<SourceAction>) {
        out.push(self.accept(protocol, received, true, false));
        out.push(SourceAction::TellDirtyRegions {
            dirty_regions: self.intent.dirty_regions().collect(),
        });
        out.push(SourceAction::Resend { after: received });
        self.mode = SourceState::InSync;
        self.announce_caught_up(now, 0, out);
        self.acknowledged(now, received, self.window.durable(), out);
    }

    fn start_resync(&mut self, now: Instant, protocol: u16, out: &mut Out<SourceAction>) {
        let stalled = matches!(self.mode, SourceState::PeerLost);
        self.forget_shipped(out);
        self.session = self.rng.next_u64();
        let full = self.admission.is_some_and(|admission| admission.full);
        out.push(self.accept(protocol, self.window.last(), false, full));
        let mut resync = Resync::new(now, stalled);
        if full {
            // Durably mark everything as dirty before the first item is copied. If this full resync
            // is interrupted, the next resync is then a full resync too.
            resync.wait_for(self.intent.add(DirtyRegionId::EVERYTHING));
        }
        self.mode = SourceState::Resyncing(Box::new(resync));
        self.persist_dirty_regions(out);
        self.pump(now, out);
    }

    pub(super) fn announce_caught_up(
        &mut self,
        now: Instant,
        bytes_copied: u64,
        out: &mut Out<SourceAction>,
    ) {
        let generation = self.generation;
        self.caught_up_at =
            self.ship_element(StreamElement::CaughtUp { generation, bytes_copied }, now, out);
        out.push(SourceAction::Event(VolumeEvent::CaughtUp { generation, bytes_copied }));
    }

    fn acknowledged(
        &mut self,
        now: Instant,
        received: Seq,
        durable: Seq,
        out: &mut Out<SourceAction>,
    ) {
        if !self.connected {
            return;
        }
        let before = (self.window.received(), self.window.durable());
        if let Err(error) = self.window.acknowledge(now, received, durable) {
            self.lose(now, error.to_string(), out);
            return;
        }
        if self.window.received() > before.0 {
            self.received_at = now;
        }
        if self.window.durable() > before.1 {
            self.durable_at = now;
        }
        if matches!(self.mode, SourceState::InSync) {
            self.release_acknowledged(out);
        }
        self.checkpoint_acknowledged(out);
        if !self.held.is_empty() {
            self.pump(now, out);
        }
    }

    /// Closes the connection, because the target is gone or has violated the protocol.
    pub(super) fn lose(&mut self, now: Instant, reason: String, out: &mut Out<SourceAction>) {
        if self.connected {
            self.connected = false;
            out.push(SourceAction::Disconnect);
        }
        let stalled = match &self.mode {
            SourceState::Standalone | SourceState::PeerLost => return,
            SourceState::InSync => None,
            SourceState::Resyncing(resync) => Some(resync.stalled),
        };
        if self.reconnection == Reconnection::Expected && stalled.is_none() {
            self.reconnection = Reconnection::AwaitedUntil(now + RECONNECTION_LIMIT);
        } else {
            out.push(SourceAction::Event(VolumeEvent::PeerLost { reason }));
        }
        match stalled {
            None => self.mode = SourceState::PeerLost,
            Some(stalled) => {
                self.forget_shipped(out);
                self.mode = if stalled { SourceState::PeerLost } else { SourceState::Standalone };
                // The shipped data were discarded. Change the session, so that the target cannot
                // resume the stream.
                self.session = self.rng.next_u64();
            }
        }
        self.pump(now, out);
    }

    pub(super) fn peer_deadline(&self) -> Option<Instant> {
        if !self.connected {
            return self.awaits_target_until();
        }
        let receipt = self.window.is_waiting().then(|| self.received_at + self.config.send_timeout);
        let asked = !self.awaiting_durable.is_empty()
            || self.closing.is_some()
            || matches!(&self.mode, SourceState::Resyncing(resync) if resync.waits_for_target());
        let heard = self.durable_at.max(self.received_at_if_resyncing());
        let answer = asked.then(|| heard + self.config.lock_timeout);
        earliest(receipt, answer)
    }

    /// Returns the time at which the target's timeout starts during a resync. An acknowledgement of
    /// receipt restarts the timeout, because the target is asked to sync its disk only near the end
    /// of the resync. The timeout does not run while the bandwidth limit delays the next step.
    fn received_at_if_resyncing(&self) -> Instant {
        match self.mode {
            SourceState::Resyncing(_) => self.received_at.max(self.copy_resumes_at()),
            _ => Instant::ZERO,
        }
    }

    pub(super) fn check_peer(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        if self.awaits_target_until().is_some_and(|until| until <= now) {
            self.reconnection = Reconnection::Unplanned;
            let reason = "the other node did not reconnect after a membership change".to_owned();
            out.push(SourceAction::Event(VolumeEvent::PeerLost { reason }));
        } else if self.peer_deadline().is_some_and(|deadline| deadline <= now) {
            let reason = format!(
                "the other node did not answer within its time limit (sendtimeout {} s, \
                 locktimeout {} s)",
                self.config.send_timeout.as_secs(),
                self.config.lock_timeout.as_secs()
            );
            self.lose(now, reason, out);
        }
    }
}
