//! Sends and receives the PDUs of a SCSI task: data in both directions, Ready To Transfer (R2T) and
//! status (RFC 7143, 11.4, 11.7 and 11.8).

use super::{ScsiTask, TaskStage};
use crate::{
    iscsi::{
        connection::{NumberedOutput, OUTPUT_BYTES},
        keys::SessionTerms,
        pdu::{NO_TAG, PduHeader, field, flag, opcode},
        report::count,
        sense::{CHECK_CONDITION, SENSE_BYTES, ScsiSense},
    },
    volume::block::{BlockOperation, TRANSFER_BYTES_MAX},
};

impl ScsiTask {
    /// Handles a Data-Out PDU. Unexpected data is dropped, because it may have been in transit when
    /// its task was aborted.
    pub(in crate::iscsi) fn take_data(&mut self, header: &PduHeader, data: &[u8]) {
        let TaskStage::Receiving { transfer_tag, data_sn, end } = self.stage else { return };
        if header.get(field::TRANSFER_TAG) != transfer_tag {
            return;
        }
        let reached = self.moved + data.len();
        let is_in_place = header.get(field::OFFSET) as usize == self.moved && reached <= end;
        let data_sn = data_sn.filter(|due| is_in_place && header.get(field::DATA_SN) == *due);
        let stage = match data_sn.map(|_| self.store(data)) {
            Some(next) if reached == end => next,
            // The error status is sent only at the end of the sequence (RFC 7143, 7.8 and 7.9).
            _ if header.has(flag::FINAL) => Err(ScsiSense::DataOrder),
            _ => {
                let data_sn = data_sn.map(|taken| taken.wrapping_add(1));
                Ok(TaskStage::Receiving { transfer_tag, data_sn, end })
            }
        };
        self.enter(stage);
    }

    /// Queues the task's pending PDUs, as far as they fit in the output. Returns the task's result
    /// once its status has been queued.
    pub(in crate::iscsi) fn speak(
        &mut self,
        terms: SessionTerms,
        output: &mut NumberedOutput,
    ) -> Option<Result<(), ScsiSense>> {
        match self.stage {
            TaskStage::Asking if output.queue.fits(0) => {
                self.request_data(terms, output);
                None
            }
            TaskStage::Sending => self.send_data(terms, output).then_some(Ok(())),
            TaskStage::Ended(result) if output.queue.fits(2 + SENSE_BYTES) => {
                self.send_status(result, output);
                Some(result)
            }
            _ => None,
        }
        .inspect(|result| count(result.map(|()| self.plan.work)))
    }

    fn request_data(&mut self, terms: SessionTerms, output: &mut NumberedOutput) {
        let len = self.piece_left().min(terms.burst_bytes_max);
        let transfer_tag = output.next_transfer_tag();
        let header = self
            .next_header(opcode::READY_TO_TRANSFER, flag::FINAL)
            .with_same(field::LUN, &self.command)
            .with(field::TRANSFER_TAG, transfer_tag)
            .with(field::DESIRED_LENGTH, len as u32);
        output.send(header, &[]);
        let end = self.moved + len;
        self.enter(Ok(TaskStage::Receiving { transfer_tag, data_sn: Some(0), end }));
    }

    /// Queues Data-In PDUs. Returns whether the last PDU, which carries the status, has been
    /// queued.
    fn send_data(&mut self, terms: SessionTerms, output: &mut NumberedOutput) -> bool {
        loop {
            let (start, left) = (self.moved % TRANSFER_BYTES_MAX, self.piece_left());
            let burst_left = terms.burst_bytes_max - self.moved % terms.burst_bytes_max;
            let len = left.min(burst_left).min(terms.segment_bytes_max).min(OUTPUT_BYTES);
            if !output.queue.fits(len) {
                return false;
            }
            let is_last = self.moved + len == self.total;
            let (flags, residual) = if is_last {
                let (flags, residual) = self.residual(self.total);
                (flags | flag::FINAL | flag::STATUS, residual)
            } else {
                (if len == burst_left { flag::FINAL } else { 0 }, 0)
            };
            let header = self.next_header(opcode::DATA_IN, flags);
            let header = header.with(field::TRANSFER_TAG, NO_TAG).with(field::RESIDUAL, residual);
            let data = &self.slot.buffer[start..start + len];
            self.moved += len;
            if is_last {
                output.task_ended();
                output.answer(header, data);
                return true;
            }
            output.send(header, data);
            if len == left {
                self.enter(Ok(TaskStage::Due(BlockOperation::Read)));
                return false;
            }
        }
    }

    fn send_status(&self, result: Result<(), ScsiSense>, output: &mut NumberedOutput) {
        let (flags, residual) = self.residual(self.moved);
        let header = self.command.reply(opcode::RESPONSE, flag::FINAL | flags);
        let data_pdus = if self.plan.work.takes_data() { 0 } else { self.data_sn };
        let header = header.with(field::DATA_SN, data_pdus).with(field::RESIDUAL, residual);
        output.task_ended();
        let Err(sense) = result else { return output.answer(header, &[]) };
        let mut data = [0; 2 + SENSE_BYTES];
        data[1] = SENSE_BYTES as u8;
        data[2..].copy_from_slice(&ScsiSense::encode(Some(sense)));
        output.answer(header.with(field::STATUS, CHECK_CONDITION), &data);
    }

    fn next_header(&mut self, opcode: u8, flags: u8) -> PduHeader {
        let header = self.command.reply(opcode, flags).with(field::DATA_SN, self.data_sn);
        self.data_sn += 1;
        header.with(field::OFFSET, self.moved as u32)
    }

    /// Returns the overflow or underflow flag and the residual count, which is the difference
    /// between the expected and the actual transfer length.
    fn residual(&self, moved: usize) -> (u8, u32) {
        let expected = self.command.get(field::EXPECTED_LENGTH);
        match (self.plan.data_bytes.saturating_sub(expected.into()), expected - moved as u32) {
            (0, 0) => (0, 0),
            (0, unused) => (flag::UNDERFLOW, unused),
            (excess, _) => (flag::OVERFLOW, excess.try_into().unwrap_or(u32::MAX)),
        }
    }
}
