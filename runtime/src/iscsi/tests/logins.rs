//! Tests of authentication and parameter negotiation during a login.

use super::*;
use crate::iscsi::{
    report::{IscsiTrouble, TroubleLog},
    target::{CONNECTIONS_MAX, GRACE, SESSIONS_MAX},
};

#[track_caller]
fn refusal(rig: &mut Rig, id: IscsiConnectionId, header: PduHeader, text: &str) -> u32 {
    let (answer, _) = rig.talk(id, header, text);
    assert!(!rig.target.is_open(id), "{text}");
    answer.get(field::LOGIN_STATUS)
}

#[test]
fn a_response_is_the_digest_of_identifier_secret_and_challenge_in_either_notation() {
    // The expected value is the MD5 digest of the alphabet, from RFC 1321, A.5.
    let value = u128::from_be_bytes(*b"klmnopqrstuvwxyz");
    let response = Some(ChapChallenge { identifier: b'a', value }.response("bcdefghij"));
    assert_eq!(response, binary_value("0xC3FCD3D76192e4007dfb496cca67e13b"));
    assert_eq!(response, binary_value("0bw/zT12GS5AB9+0lsymfhOw=="));
}

#[test]
fn every_offer_is_answered_once() {
    let mut rig = Rig::new();
    let (id, proof) = rig.challenged(1, NAMES);
    let (answer, text) = rig.talk(id, login(0x81), &proof);
    assert_eq!((answer.flags(), answer.get(field::TSIH), &*text), (0x81, 0, ""));
    let offer = "HeaderDigest=None,CRC32C DataDigest=CRC32C ErrorRecoveryLevel=2 InitialR2T=No \
        ImmediateData=Yes MaxRecvDataSegmentLength=65536 MaxBurstLength=1048576 \
        FirstBurstLength=65536 MaxConnections=32 DataPDUInOrder=Yes DataSequenceInOrder=Yes \
        DefaultTime2Wait=0 DefaultTime2Retain=60 MaxOutstandingR2T=16 X-other=1 ";
    let agreed = "HeaderDigest=None DataDigest=Reject ErrorRecoveryLevel=0 InitialR2T=Yes \
        ImmediateData=Yes MaxBurstLength=262144 FirstBurstLength=65536 MaxConnections=1 \
        DataPDUInOrder=Yes DataSequenceInOrder=Yes DefaultTime2Wait=0 DefaultTime2Retain=0 \
        MaxOutstandingR2T=1 X-other=NotUnderstood MaxRecvDataSegmentLength=262144 ";
    assert_eq!(rig.talk(id, login(0x44), &offer[..30]).1, "", "the text continues in the next PDU");
    let (answer, text) = rig.talk(id, login(0x87), &offer[30..]);
    assert_eq!((answer.flags(), &*text), (0x87, agreed));
    assert_eq!(answer.get(field::EXP_CMD_SN), FIRST_CMD_SN);
    assert_ne!(answer.get(field::TSIH), 0);
}

#[test]
fn an_invalid_first_request_gets_the_right_status() {
    let mut rig = Rig::new();
    let good = format!("{NAMES} AuthMethod=CHAP ");
    for (header, text, status) in [
        (login(0x83), good.replace("CHAP", "None"), 0x201),
        (login(0x83), NAMES.into(), 0x201),
        (login(0x87), good.clone(), 0x201),
        (login(0), good.replace("test", "other"), 0x203),
        (login(0).with(field::VERSION_MIN, 1), good.clone(), 0x205),
        (login(0), "AuthMethod=CHAP ".into(), 0x207),
        (login(0).with(field::TSIH, 5), good.clone(), 0x20a),
        (login(0), good.clone() + &"a= ".repeat(2000), 0x200),
        (login(0), "a".repeat(9000), 0x200),
        (read(0, 1), String::new(), 0x200),
    ] {
        let id = rig.open();
        assert_eq!(refusal(&mut rig, id, header, &text), status, "{text}");
    }
}

#[test]
fn only_the_response_to_its_own_challenge_lets_an_initiator_in() {
    let (mut rig, session) = Rig::with_session();
    let hasty = rig.open();
    let (answer, text) = rig.talk(hasty, login(0x83), &format!("{NAMES} AuthMethod=CHAP "));
    assert_eq!((answer.flags(), &*text), (0, "TargetPortalGroupTag=1 AuthMethod=CHAP "));
    assert_eq!(rig.talk(hasty, login(0x83), "CHAP_A=5 ").0.flags(), 0);
    let (_, overheard) = rig.challenged(1, NAMES);
    assert_eq!(refusal(&mut rig, hasty, login(0x83), &overheard), 0x201);
    for (right, wrong) in [("havre", "other"), ("CHAP_R", "X"), ("CHAP_N", "CHAP_C=0x1 CHAP_N")] {
        let (id, proof) = rig.challenged(1, NAMES);
        assert_eq!(refusal(&mut rig, id, login(0x83), &proof.replace(right, wrong)), 0x201);
    }
    assert!(
        rig.target.is_open(session),
        "a failed login with the same name does not end a session"
    );
}

#[test]
fn discovery_names_the_target_and_reaches_no_disk() {
    let mut rig = Rig::new();
    let (id, proof) = rig.challenged(1, "InitiatorName=i SessionType=Discovery");
    rig.talk(id, login(0x83), &proof);
    let (_, text) = rig.talk(id, PduHeader::new(opcode::TEXT, flag::FINAL), "SendTargets=All ");
    assert_eq!(text, "TargetName=iqn.test:m TargetAddress=127.0.0.1:3260,1 ");
    assert_eq!(rig.ask(id, read(0, 1), &[]).0.opcode(), opcode::REJECT);
}

#[test]
fn a_full_target_replaces_a_session_but_refuses_a_new_one() {
    let (mut rig, first) = Rig::with_session();
    (2..=SESSIONS_MAX).for_each(|isid| _ = rig.session(isid as u32, ""));
    let (id, proof) = rig.challenged(99, NAMES);
    assert_eq!(refusal(&mut rig, id, login(0x83), &proof), 0x302);
    let again = rig.session(1, "");
    assert!(!rig.target.is_open(first));
    let (answer, _) = rig.ask(again, PduHeader::new(opcode::LOGOUT, flag::FINAL), &[]);
    assert_eq!(answer.opcode(), opcode::LOGOUT_RESPONSE);
    rig.session(99, "");
}

#[test]
fn unauthenticated_clients_are_evicted_and_cannot_extend_their_timeout() {
    let (mut rig, session) = Rig::with_session();
    let unauthenticated: Vec<_> = (1..CONNECTIONS_MAX).map(|_| rig.open()).collect();
    assert_eq!(rig.target.crowded_until(), Some(rig.now + GRACE));
    rig.wait(WAIT_LIMIT / 2);
    rig.session(2, "");
    assert!(!rig.target.is_open(unauthenticated[0]));
    rig.feed(unauthenticated[1], &[0x43]);
    rig.wait(WAIT_LIMIT / 2);
    assert!(
        rig.target.is_open(session) && !unauthenticated.iter().any(|id| rig.target.is_open(*id))
    );
    assert_eq!(rig.target.deadline(), None);
}

#[test]
fn each_trouble_is_logged_once_a_minute() {
    let mut log = TroubleLog::new("t");
    let troubles = [IscsiTrouble::NotLoggedIn, IscsiTrouble::NotLoggedIn, IscsiTrouble::CutOff];
    assert_eq!(troubles.map(|trouble| log.is_new(trouble)), [true, false, true]);
    log.now += Duration::from_secs(60);
    assert!(log.is_new(IscsiTrouble::NotLoggedIn));
}
