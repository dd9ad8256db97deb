//! Handles the requests of an initiator that has logged in (RFC 7143, 11).

use std::ops::ControlFlow;

use super::{
    connection::NumberedOutput,
    keys::{SessionTerms, TEXT_BYTES_MAX, answer_text},
    login::SessionKind,
    pdu::{NO_TAG, PduHeader, field, flag, opcode},
    report::{IscsiTrouble, TroubleLog},
    sense::TASK_SET_FULL,
    target::IscsiConnectionId,
    tasks::{TaskSet, TaskSetFull},
};
use crate::volume::block::DiskAccess;

/// The reason codes of a Reject PDU.
const PROTOCOL_ERROR: u32 = 0x04;
const NOT_SUPPORTED: u32 = 0x05;

/// The task management functions.
const ABORT_TASK: u8 = 1;
const ABORT_TASK_SET: u8 = 2;
const CLEAR_TASK_SET: u8 = 4;
const UNIT_RESET: u8 = 5;
const WARM_RESET: u8 = 6;

enum ManagementResponse {
    Complete = 0,
    NoSuchTask = 1,
    NoSuchUnit = 2,
    NotSupported = 5,
}

/// Everything needed to handle one request: the session, and the state that all sessions share. The
/// output buffer has space for at least [`TEXT_BYTES_MAX`] bytes.
pub(super) struct SessionTurn<'a> {
    pub(super) id: IscsiConnectionId,
    pub(super) kind: SessionKind,
    pub(super) terms: SessionTerms,
    pub(super) output: &'a mut NumberedOutput,
    pub(super) tasks: &'a mut TaskSet,
    pub(super) access: &'a DiskAccess,
    pub(super) log: &'a mut TroubleLog,
}

impl SessionTurn<'_> {
    /// Handles one request. Returns `Break` if the request ends the session.
    pub(super) fn take(&mut self, request: &PduHeader, data: &[u8]) -> ControlFlow<()> {
        let is_numbered = request.opcode() <= opcode::TEXT || request.opcode() == opcode::LOGOUT;
        let is_in_turn = is_numbered && self.output.take_number(request);
        match request.opcode() {
            opcode::NOP_OUT => self.echo(request, data),
            opcode::TEXT => self.text(request, data),
            opcode::LOGOUT => return self.log_out(request),
            _ if self.kind == SessionKind::Discovery => self.decline(request),
            opcode::COMMAND if is_in_turn => self.command(request, data),
            opcode::COMMAND => self.log.report(IscsiTrouble::OutOfTurn),
            opcode::DATA_OUT => self.tasks.take_data(self.id, request, data),
            opcode::MANAGEMENT => {
                let response = self.manage(request) as u32;
                let header = request.reply(opcode::MANAGEMENT_RESPONSE, flag::FINAL);
                self.output.answer(header.with(field::RESPONSE, response), &[]);
            }
            _ => self.decline(request),
        }
        ControlFlow::Continue(())
    }

    /// Rejects a PDU that is too long to read, and ends the session. The initiator can recover only
    /// by starting a new session.
    pub(super) fn break_off(&mut self, request: &PduHeader) -> ControlFlow<()> {
        self.log.report(IscsiTrouble::TooLong);
        self.abort(|_| true);
        self.reject(request, PROTOCOL_ERROR);
        ControlFlow::Break(())
    }

    fn command(&mut self, request: &PduHeader, data: &[u8]) {
        match self.tasks.begin(self.id, *request, data) {
            Ok(()) => self.output.task_begun(),
            Err(TaskSetFull) => {
                let header = request.reply(opcode::RESPONSE, flag::FINAL);
                self.output.answer(header.with(field::STATUS, TASK_SET_FULL), &[]);
            }
        }
    }

    fn echo(&mut self, request: &PduHeader, data: &[u8]) {
        if request.get(field::TASK_TAG) != NO_TAG {
            let header = request.reply(opcode::NOP_IN, flag::FINAL).with_same(field::LUN, request);
            let data = &data[..data.len().min(self.answer_bytes_max())];
            self.output.answer(header.with(field::TRANSFER_TAG, NO_TAG), data);
        }
    }

    fn text(&mut self, request: &PduHeader, data: &[u8]) {
        let is_whole = request.has(flag::FINAL) && data.len() <= TEXT_BYTES_MAX;
        let text = is_whole.then(|| answer_text(&String::from_utf8_lossy(data), self.access));
        let Some(text) = text.filter(|text| text.len() <= self.answer_bytes_max()) else {
            return self.decline(request);
        };
        let header = request.reply(opcode::TEXT_RESPONSE, flag::FINAL);
        self.output.answer(header.with(field::TRANSFER_TAG, NO_TAG), text.as_bytes());
    }

    fn log_out(&mut self, request: &PduHeader) -> ControlFlow<()> {
        const FOR_RECOVERY: u8 = 2;
        const NO_RECOVERY: u32 = 2;
        let header = request.reply(opcode::LOGOUT_RESPONSE, flag::FINAL);
        if request.flags() & !flag::FINAL == FOR_RECOVERY {
            self.output.answer(header.with(field::RESPONSE, NO_RECOVERY), &[]);
            return ControlFlow::Continue(());
        }
        self.abort(|_| true);
        self.output.answer(header, &[]);
        ControlFlow::Break(())
    }

    /// Handles a task management request. A reset does not affect other sessions, because the disks
    /// have no state that a reset could clear.
    fn manage(&mut self, request: &PduHeader) -> ManagementResponse {
        match request.flags() & !flag::FINAL {
            ABORT_TASK => {
                let tag = request.get(field::REFERENCED_TAG);
                if self.abort(|command| command.get(field::TASK_TAG) == tag) == 0 {
                    return ManagementResponse::NoSuchTask;
                }
            }
            ABORT_TASK_SET | CLEAR_TASK_SET | UNIT_RESET => {
                if self.tasks.unit(request).is_none() {
                    return ManagementResponse::NoSuchUnit;
                }
                self.abort(|command| command.get(field::LUN) == request.get(field::LUN));
            }
            WARM_RESET => _ = self.abort(|_| true),
            _ => return ManagementResponse::NotSupported,
        }
        ManagementResponse::Complete
    }

    fn abort(&mut self, is_chosen: impl Fn(&PduHeader) -> bool) -> usize {
        let count = self.tasks.abort(self.id, is_chosen);
        (0..count).for_each(|_| self.output.task_ended());
        count
    }

    fn decline(&mut self, request: &PduHeader) {
        self.log.report(IscsiTrouble::NotOffered);
        self.reject(request, NOT_SUPPORTED);
    }

    fn reject(&mut self, request: &PduHeader, reason: u32) {
        let header = PduHeader::new(opcode::REJECT, flag::FINAL).with(field::TASK_TAG, NO_TAG);
        self.output.answer(header.with(field::RESPONSE, reason), &request.0);
    }

    fn answer_bytes_max(&self) -> usize {
        self.terms.segment_bytes_max.min(TEXT_BYTES_MAX)
    }
}
