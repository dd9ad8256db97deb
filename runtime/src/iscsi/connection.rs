//! The iSCSI target's state for one connection: its buffers, its sequence numbers (RFC 7143, 4.2.2)
//! and its timeout.

use std::time::Duration;

use havre_core::time::Instant;

use super::{
    keys::{SessionTerms, TEXT_BYTES_MAX},
    login::{IscsiLogin, SessionName},
    pdu::{NO_TAG, PduHeader, PduQueue, field},
};
use crate::volume::block::{REQUESTS_MAX, TRANSFER_BYTES_MAX};

/// The maximum amount of data that is passed to a session's socket at a time.
pub(super) const OUTPUT_BYTES: usize = 128 << 10;
/// The time limit for a whole login. A pause in the middle of a command has the same limit.
pub(super) const WAIT_LIMIT: Duration = Duration::from_secs(30);

pub(super) struct SessionBuffers {
    input: PduQueue,
    output: PduQueue,
}

impl SessionBuffers {
    pub(super) fn new() -> Self {
        Self { input: PduQueue::new(TRANSFER_BYTES_MAX), output: PduQueue::new(OUTPUT_BYTES) }
    }
}

pub(super) enum ConnectionPhase {
    Login(IscsiLogin),
    Session { name: SessionName, terms: SessionTerms },
}

pub(super) struct IscsiConnection {
    pub(super) phase: ConnectionPhase,
    pub(super) input: PduQueue,
    pub(super) output: NumberedOutput,
    /// Whether the connection closes as soon as its output has been sent.
    pub(super) is_closing: bool,
    /// The time since which the target has been waiting for the initiator.
    pub(super) waits_since: Option<Instant>,
}

impl IscsiConnection {
    pub(super) fn new(now: Instant, login: IscsiLogin) -> Self {
        Self {
            phase: ConnectionPhase::Login(login),
            input: PduQueue::new(TEXT_BYTES_MAX),
            output: NumberedOutput {
                queue: PduQueue::new(TEXT_BYTES_MAX),
                stat_sn: 0,
                exp_cmd_sn: 0,
                window: 1,
                tasks: 0,
                transfer_tag: 0,
            },
            is_closing: false,
            waits_since: Some(now),
        }
    }

    pub(super) const fn session(&self) -> Option<&SessionName> {
        match &self.phase {
            ConnectionPhase::Login(_) => None,
            ConnectionPhase::Session { name, .. } => Some(name),
        }
    }

    pub(super) fn begin_session(
        &mut self,
        name: SessionName,
        terms: SessionTerms,
        mut buffers: SessionBuffers,
    ) {
        buffers.input.extend(self.input.bytes());
        buffers.output.extend(self.output.queue.bytes());
        (self.input, self.output.queue) = (buffers.input, buffers.output);
        self.phase = ConnectionPhase::Session { name, terms };
        self.note_progress();
    }

    /// Returns the buffers that [`begin_session`](Self::begin_session) took, so that they can be
    /// reused.
    pub(super) fn end(mut self) -> Option<SessionBuffers> {
        self.session()?;
        self.input.clear();
        self.output.queue.clear();
        Some(SessionBuffers { input: self.input, output: self.output.queue })
    }

    /// Resets the timeout after the initiator has made progress. An unauthenticated client cannot
    /// extend its timeout this way.
    pub(super) const fn note_progress(&mut self) {
        if self.session().is_some() {
            self.waits_since = None;
        }
    }

    pub(super) fn has_partial_pdu(&self) -> bool {
        !self.input.bytes().is_empty() && self.input.front().is_none()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waits_since.map(|since| since + WAIT_LIMIT)
    }
}

/// The output of a connection with its sequence numbers. Every PDU that the target sends tells the
/// initiator which command numbers it may use next.
pub(super) struct NumberedOutput {
    pub(super) queue: PduQueue,
    stat_sn: u32,
    exp_cmd_sn: u32,
    /// How many command numbers have been granted, starting at `exp_cmd_sn`. A grant cannot be
    /// withdrawn.
    window: u32,
    tasks: u32,
    transfer_tag: u32,
}

impl NumberedOutput {
    /// Sets the first expected command number. It equals the command number in the login request.
    pub(super) fn start_at(&mut self, login: &PduHeader) {
        self.exp_cmd_sn = login.get(field::CMD_SN);
    }

    /// Consumes the request's command number, and returns whether it lies within the window. TCP
    /// loses no data, so a gap in the numbers means that the initiator has withdrawn a command.
    pub(super) fn take_number(&mut self, request: &PduHeader) -> bool {
        let ahead = request.get(field::CMD_SN).wrapping_sub(self.exp_cmd_sn);
        if request.is_immediate() || ahead >= self.window {
            return request.is_immediate();
        }
        self.exp_cmd_sn = self.exp_cmd_sn.wrapping_add(ahead + 1);
        self.window -= ahead + 1;
        true
    }

    pub(super) const fn task_begun(&mut self) {
        self.tasks += 1;
    }

    pub(super) const fn task_ended(&mut self) {
        self.tasks -= 1;
    }

    pub(super) const fn next_transfer_tag(&mut self) -> u32 {
        self.transfer_tag = (self.transfer_tag + 1) % NO_TAG;
        self.transfer_tag
    }

    pub(super) fn send(&mut self, header: PduHeader, data: &[u8]) {
        self.window = self.window.max(REQUESTS_MAX as u32 - self.tasks);
        let header = header
            .with(field::STAT_SN, self.stat_sn)
            .with(field::EXP_CMD_SN, self.exp_cmd_sn)
            .with(field::MAX_CMD_SN, self.exp_cmd_sn.wrapping_add(self.window).wrapping_sub(1));
        self.queue.push(header, data);
    }

    /// Sends a PDU that ends a request.
    pub(super) fn answer(&mut self, header: PduHeader, data: &[u8]) {
        self.send(header, data);
        self.stat_sn = self.stat_sn.wrapping_add(1);
    }
}
