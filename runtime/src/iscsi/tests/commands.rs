//! Tests of the replies to SCSI commands, and of the disk requests that the commands cause.

use proptest::prelude::*;

use super::*;

fn sense_of((answer, data): &Pdu) -> Option<ScsiSense> {
    (answer.get(field::STATUS) != 0).then(|| ScsiSense::decode(&data[2..]).unwrap())
}

fn unmap(rig: &mut Rig, id: IscsiConnectionId, entries: &[(u64, u32)]) -> Option<ScsiSense> {
    let len = 16 * entries.len() as u8;
    let mut list = vec![0, len + 6, 0, len, 0, 0, 0, 0];
    for (first, count) in entries {
        list.extend([&first.to_be_bytes()[..], &count.to_be_bytes(), &[0; 4]].concat());
    }
    let cdb = [0x42, 0, 0, 0, 0, 0, 0, 0, len + 8];
    sense_of(&rig.ask(id, command(&cdb, flag::WRITE, list.len()), &list))
}

#[test]
fn disks_report_their_names_sizes_and_write_cache() {
    let (mut rig, id) = Rig::with_session();
    let mut ask = |lun, cdb: &[u8]| {
        let (answer, data) = rig.ask(id, command(cdb, flag::READ, 192).with(field::LUN, lun), &[]);
        assert_eq!(answer.flags(), flag::FINAL | flag::STATUS | flag::UNDERFLOW);
        assert_eq!(answer.get(field::RESIDUAL) as usize, 192 - data.len());
        data
    };
    let units = ask(0, &[0xa0, 0, 0, 0, 0, 0, 0, 0, 0, 192]);
    assert_eq!((units.len(), units[3], units[9], units[17]), (24, 16, 0, 1));
    assert_eq!(&ask(0, &[0x12, 0, 0, 0, 16])[8..], b"HAVRE   ");
    assert_eq!(ask(2, &[0x12, 0, 0, 0, 1]), [0x7f]);
    for page in ask(0, &[0x12, 1, 0, 0, 192]).split_off(4) {
        let data = ask(0, &[0x12, 1, page, 0, 192]);
        assert_eq!((data[1], usize::from(data[3])), (page, data.len() - 4));
    }
    assert_eq!(&ask(1, &[0x12, 1, 0x80, 0, 192])[4..], serial_of("iqn.test:m", 1).as_bytes());
    assert_eq!(ask(0, &[0x25]), [0, 0, 0x3f, 0xff, 0, 0, 0x10, 0]);
    assert_eq!(ask(1, &[0x25])[..4], [0xff; 4], "too big for this command");
    assert_eq!(ask(0, &[0x1a, 8, 8, 0, 192])[..7], [23, 0, 0x10, 0, 8, 18, 4]);
    let long = ask(0, &[0x5a, 0, 8, 0, 0, 0, 0, 0, 192]);
    assert_eq!((&long[..8], &long[16..19]), (&[0, 34, 0, 0x10, 0, 0, 0, 8][..], &[8, 18, 4][..]));
}

#[test]
fn serial_numbers_stay_as_they_are() {
    // The BLAKE3 hash of empty input begins with af1349b9f5f9.
    assert_eq!(serial_of("", 2), "30AF1349B9F5F902");
}

#[test]
fn barriers_and_unmaps_reach_the_disk_as_the_matching_operations() {
    use BlockOperation::{Flush, WriteThrough, Zero};
    let (mut rig, id) = Rig::with_session();
    rig.ask(id, command(&[0x2a, 8, 0, 0, 0, 5, 0, 0, 1], flag::WRITE, 4096), BLOCK);
    rig.ask(id, command(&[0x35], 0, 0), &[]);
    rig.ask(id, command(&cdb_16(0x93, 0, 3, 100), flag::WRITE, 4096), &[0; 4096]);
    assert_eq!(unmap(&mut rig, id, &[(1, 3000), (7, 0), (9, 1)]), None);
    assert_eq!(rig.disks.done[..3], [(WriteThrough, 5, 1), (Flush, 0, 0), (Zero, 3, 100)]);
    assert_eq!(rig.disks.done[3..], [(Zero, 1, 2048), (Zero, 2049, 952), (Zero, 9, 1)]);
}

#[test]
fn a_pattern_is_repeated_and_can_be_verified() {
    let (mut rig, id) = Rig::with_session();
    rig.ask(id, command(&cdb_16(0x93, 8, 0, 100), flag::WRITE, 4096), BLOCK);
    let verify = |block| command(&cdb_16(0x8f, 2, block, 1), flag::WRITE, 4096);
    let senses = [63, 99, 100].map(|block| sense_of(&rig.ask(id, verify(block), BLOCK)));
    assert_eq!(senses, [None, None, Some(ScsiSense::Miscompare)]);
}

#[test]
fn an_invalid_command_gets_the_right_sense_and_changes_nothing() {
    let (mut rig, id) = Rig::with_session();
    for (header, sense) in [
        (command(&[0x15, 0x10, 0, 0, 24], flag::WRITE, 24), ScsiSense::NotOffered),
        (command(&[0x12, 1, 0x8f, 0, 99], flag::READ, 99), ScsiSense::InvalidField),
        (command(&[0x42, 0, 0, 0, 0, 0, 0, 0, 24], flag::WRITE, 24), ScsiSense::ListLength),
        (write(16383, 2), ScsiSense::OutOfRange),
        (write(usize::MAX, 2), ScsiSense::OutOfRange),
        (write(0, 1).with(field::LUN, 2), ScsiSense::NoSuchDisk),
        (write(0, 1).with(field::EXPECTED_LENGTH, 512), ScsiSense::DataLength),
    ] {
        assert_eq!(sense_of(&rig.ask(id, header, &BLOCK[..24])), Some(sense));
    }
    assert_eq!(unmap(&mut rig, id, &[(0, 1), (16384, 1)]), Some(ScsiSense::OutOfRange));
    assert_eq!(rig.disks.done, []);
}

#[test]
fn each_disk_fault_has_its_own_sense_code() {
    let (mut rig, id) = Rig::with_session();
    for (header, fault, code) in [
        (write(0, 1), BlockFault::NoRoom, [7, 0x27, 7]),
        (read(0, 1), BlockFault::Failed, [4, 0x44, 0]),
        (command(&[0x35], 0, 0), BlockFault::Fenced, [2, 4, 3]),
    ] {
        rig.send(id, header, BLOCK);
        let request = rig.target.next_request().unwrap();
        rig.target.complete(request, Err(fault));
        let [(answer, data)] = rig.hear(id).try_into().unwrap();
        assert_eq!((answer.get(field::STATUS), [data[4], data[14], data[15]]), (2, code));
    }
}

fn length() -> impl Strategy<Value = usize> {
    prop_oneof![512..9000usize, 512..300_000usize, Just(65_536), Just(262_144)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn written_data_is_read_back_however_it_is_segmented(
        [segment, burst, stride] in [length(), length(), length()],
        immediate in prop_oneof![Just(0), length()],
        (first, count) in (0..100usize, 1..200usize),
    ) {
        let mut rig = Rig { stride, ..Rig::new() };
        let terms = format!("MaxRecvDataSegmentLength={segment} MaxBurstLength={burst} ");
        let id = rig.session(1, &terms);
        let mut bytes = vec![0; count * BLOCK_BYTES];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        let immediate = &bytes[..immediate.min(bytes.len()).min(262_144)];
        let (mut answer, _) = rig.ask(id, write(first, count), immediate);
        while answer.opcode() == opcode::READY_TO_TRANSFER {
            let [start, len] = [field::OFFSET, field::DESIRED_LENGTH].map(|at| answer.get(at));
            prop_assert!(len as usize <= burst);
            let asked = &bytes[start as usize..][..len as usize];
            for (index, data) in (0..).zip(asked.chunks(segment)) {
                let header = data_for(&answer).with(field::OFFSET, start + index * segment as u32);
                rig.send(id, header.with(field::DATA_SN, index), data);
            }
            [(answer, _)] = rig.settle(id).try_into().unwrap();
        }
        prop_assert_eq!(&answer.0[..4], [opcode::RESPONSE, flag::FINAL, 0, 0]);
        prop_assert!(rig.disks.blocks.keys().map(|key| key.1 as usize).eq(first..first + count));

        rig.send(id, read(first, count), &[]);
        let (mut received, mut burst_start) = (Vec::new(), 0);
        for (index, (answer, data)) in (0..).zip(rig.settle(id)) {
            prop_assert_eq!(answer.get(field::DATA_SN), index);
            prop_assert_eq!(answer.get(field::OFFSET) as usize, received.len());
            received.extend_from_slice(&data);
            prop_assert!(data.len() <= segment && received.len() - burst_start <= burst);
            prop_assert_eq!(answer.has(flag::STATUS), received.len() == bytes.len());
            if answer.has(flag::FINAL) {
                burst_start = received.len();
            }
        }
        prop_assert!(received == bytes);
    }
}
