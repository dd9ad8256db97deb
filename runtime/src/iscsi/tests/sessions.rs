//! Tests of ordering, command windows, aborts and timeouts in a session.

use super::*;
use crate::volume::block::REQUESTS_MAX;

fn manage(rig: &mut Rig, id: IscsiConnectionId, function: u8, lun: u32, tag: u32) -> u32 {
    let header = PduHeader::new(IMMEDIATE | opcode::MANAGEMENT, flag::FINAL | function);
    let (answer, _) =
        rig.ask(id, header.with(field::LUN, lun).with(field::REFERENCED_TAG, tag), &[]);
    answer.get(field::RESPONSE)
}

fn window(answer: &PduHeader) -> usize {
    answer.get(field::MAX_CMD_SN).wrapping_sub(answer.get(field::EXP_CMD_SN)).wrapping_add(1)
        as usize
}

#[test]
fn an_aborted_write_ends_before_the_next_write_begins() {
    let ways: [fn(&mut Rig, IscsiConnectionId) -> IscsiConnectionId; 4] = [
        |rig, _| rig.session(1, ""),
        |rig, id| (rig.target.close(id), rig.session(2, "")).1,
        |rig, id| (manage(rig, id, 1, 0, 9), id).1,
        |rig, id| (manage(rig, id, 5, 0, NO_TAG), id).1,
    ];
    for give_up in ways {
        let (mut rig, old) = Rig::with_session();
        rig.send(old, write(0, 1).with(field::TASK_TAG, 9), BLOCK);
        let slow = rig.target.next_request().unwrap();
        let new = give_up(&mut rig, old);
        rig.send(new, write(0, 1).with(field::TASK_TAG, 10), BLOCK);
        assert!(rig.target.next_request().is_none());
        rig.target.complete(slow, Ok(()));
        let [(answer, _)] = rig.settle(new).try_into().expect("no answer to the old one");
        assert_eq!((answer.get(field::TASK_TAG), window(&answer)), (10, REQUESTS_MAX));
    }
}

#[test]
fn late_data_of_an_aborted_write_do_not_get_into_the_next() {
    let (mut rig, id) = Rig::with_session();
    let (old, _) = rig.ask(id, write(0, 1), &[]);
    // The five requests are: reset another disk, reset a nonexistent disk, call an unknown
    // function, abort the write, and abort the write again.
    let asked = [(5, 1), (5, 2), (8, 0), (1, 0), (1, 0)];
    assert_eq!(
        asked.map(|(function, lun)| manage(&mut rig, id, function, lun, 0)),
        [0, 2, 5, 0, 1]
    );
    let (new, _) = rig.ask(id, write(0, 1), &[]);
    rig.send(id, data_for(&old), &[1; BLOCK_BYTES]);
    rig.ask(id, data_for(&new), BLOCK);
    assert_eq!(rig.ask(id, read(0, 1), &[]).1, BLOCK);
}

#[test]
fn the_window_closes_with_the_last_buffer_and_pings_are_still_answered() {
    let (mut rig, id) = Rig::with_session();
    (0..REQUESTS_MAX).for_each(|block| rig.send(id, write(block, 1), BLOCK));
    rig.send(id, PduHeader::new(IMMEDIATE | opcode::NOP_OUT, flag::FINAL), b"hello");
    let [(pong, data)] = rig.hear(id).try_into().unwrap();
    assert_eq!((pong.opcode(), window(&pong), &data[..]), (opcode::NOP_IN, 0, &b"hello"[..]));
    assert!(rig.settle(id).iter().map(|(answer, _)| window(answer)).eq(1..=REQUESTS_MAX));
    rig.feed(id, &bytes_of(write(0, 1).with(field::CMD_SN, FIRST_CMD_SN), BLOCK));
    assert_eq!(rig.settle(id), [], "a command is not done twice");
}

#[test]
fn a_session_waits_for_the_buffers_of_another_however_slow_the_disk() {
    let (mut rig, busy) = Rig::with_session();
    let other = rig.session(2, "");
    (0..REQUESTS_MAX).for_each(|block| rig.send(busy, write(block, 1), BLOCK));
    rig.send(other, read(0, 1), &[]);
    rig.wait(WAIT_LIMIT * 2);
    assert_eq!(rig.settle(busy).len(), REQUESTS_MAX);
    assert_eq!(rig.settle(other)[0].1, BLOCK);
}

#[test]
fn a_command_that_would_deadlock_the_buffers_gets_task_set_full() {
    let (mut rig, one) = Rig::with_session();
    let two = rig.session(2, "");
    (1..REQUESTS_MAX).for_each(|block| _ = rig.ask(one, write(block, 1), &[]));
    let (asked, _) = rig.ask(two, write(0, 1), &[]);
    assert_eq!(rig.ask(two, read(0, 1), &[]).0.get(field::STATUS), 0x28);
    assert_eq!(rig.ask(two, data_for(&asked), BLOCK).0.get(field::STATUS), 0);
}

#[test]
fn an_initiator_that_stops_halfway_loses_its_session_and_writes_nothing() {
    let (mut rig, idle) = Rig::with_session();
    let stopped @ [partial_pdu, missing_data, not_reading] =
        [2, 3, 4].map(|isid| rig.session(isid, ""));
    rig.feed(partial_pdu, &bytes_of(write(0, 1).with(field::CMD_SN, FIRST_CMD_SN), BLOCK)[..2000]);
    rig.ask(missing_data, write(0, 2), BLOCK);
    rig.send(not_reading, PduHeader::new(opcode::NOP_OUT, flag::FINAL), &[]);
    rig.wait(WAIT_LIMIT / 2);
    assert_eq!(stopped.map(|id| rig.target.is_open(id)), [true; 3]);
    rig.wait(WAIT_LIMIT / 2);
    assert_eq!(stopped.map(|id| rig.target.is_open(id)), [false; 3]);
    (0..REQUESTS_MAX).for_each(|block| _ = rig.ask(idle, write(block, 1), &[]));
    assert_eq!(rig.disks.done, []);
}

#[test]
fn out_of_order_data_fails_its_command_at_the_final_pdu() {
    let (mut rig, id) = Rig::with_session();
    for (data_sn, offset, len) in [(1, 0, 4096), (0, 4, 4092), (0, 0, 4100), (0, 0, 512)] {
        let mut header = data_for(&rig.ask(id, write(0, 1), &[]).0);
        let wrong = header.with(field::DATA_SN, data_sn).with(field::OFFSET, offset);
        rig.send(id, wrong, &vec![0; len]);
        assert_eq!(rig.settle(id), []);
        header.0[1] = flag::FINAL;
        let (_, sense) = rig.ask(id, header, BLOCK);
        assert_eq!(ScsiSense::decode(&sense[2..]), Some(ScsiSense::DataOrder));
    }
    assert_eq!(rig.disks.done, []);
}

#[test]
fn a_pdu_that_is_too_long_ends_the_session_before_its_data_come() {
    let (mut rig, id) = Rig::with_session();
    let header = write(0, 1).with(field::DATA_LENGTH, 0xff_ffff);
    rig.feed(id, &header.0);
    let [(answer, data)] = rig.settle(id).try_into().unwrap();
    assert_eq!((answer.opcode(), &data[..]), (opcode::REJECT, &header.0[..]));
    assert!(!rig.target.is_open(id));
}
