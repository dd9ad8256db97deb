//! Opens, loses and moves the target's connection to the source.

use super::{
    RECONNECT_PERIOD, REJOIN_PERIOD, ReplicationTarget, TROUBLE_DELAY, TargetAction, TargetState,
};
use crate::{
    effect::{OverwriteRight, VolumeEvent},
    machine::Out,
    replication::stream::{ResumedStream, STREAM_PROTOCOL, StreamHello, ToSource},
    time::Instant,
};

impl ReplicationTarget {
    pub(super) fn connected(&mut self, now: Instant, out: &mut Out<TargetAction>) {
        if self.has_ended() {
            out.push(TargetAction::Disconnect);
            return;
        }
        let is_second = self.connected;
        self.connected = true;
        if is_second || self.is_busy() {
            // An abandoned attempt to connect has succeeded after all. Close that connection,
            // because the earlier stream is still connected or is still being applied.
            let reason = "a new connection to the primary's data path opened while an earlier \
                connection was still in use; connecting again";
            self.hang_up(now, reason.into(), out);
            return;
        }
        self.state = TargetState::Greeting;
        self.greeted_at = now;
        let received = self.received;
        let resume = self
            .session
            .filter(|_| self.caught_up)
            .map(|session| ResumedStream { session, received });
        out.push(TargetAction::Send(ToSource::Hello(StreamHello {
            protocol: STREAM_PROTOCOL,
            module: self.config.module,
            signature: self.config.signature,
            generation: self.config.generation,
            resume,
        })));
    }

    pub(super) fn disconnected(
        &mut self,
        now: Instant,
        reason: String,
        out: &mut Out<TargetAction>,
    ) {
        let was_in = matches!(self.state, TargetState::Syncing | TargetState::Following);
        self.connected = false;
        self.retry_at = now + RECONNECT_PERIOD;
        if self.has_ended() {
            return;
        }
        self.state = TargetState::Connecting;
        if was_in {
            out.push(TargetAction::Event(VolumeEvent::PeerLost { reason }));
            return;
        }
        // Do not report the first failures, because a source that has just started is often reached
        // only at the second or third attempt.
        let since = *self.failing_since.get_or_insert(now);
        if self.overwrites == OverwriteRight::Never && self.session.is_none() {
            self.retry_at = now + (now.since(since) / 8).clamp(REJOIN_PERIOD, RECONNECT_PERIOD);
        } else if now >= since + TROUBLE_DELAY && self.refusal.as_ref() != Some(&reason) {
            self.refusal = Some(reason.clone());
            out.push(TargetAction::Event(VolumeEvent::Trouble { reason }));
        }
    }

    pub(super) fn hang_up(&mut self, now: Instant, reason: String, out: &mut Out<TargetAction>) {
        if self.connected {
            out.push(TargetAction::Disconnect);
        }
        self.disconnected(now, reason, out);
    }

    /// Reconnects after a membership change. An in-sync target reports no loss, because it resumes
    /// its stream. If that fails, the source reports the loss.
    pub(super) fn relink(&mut self, now: Instant, signature: u64, out: &mut Out<TargetAction>) {
        self.config.signature = signature;
        if self.connected && !self.has_ended() {
            if self.state == TargetState::Following {
                self.state = TargetState::Connecting;
            }
            self.hang_up(now, "the members of the cluster have changed".into(), out);
            self.retry_at = now;
        }
    }
}
