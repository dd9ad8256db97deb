//! Tests of the byte format of datagrams.

use proptest::prelude::*;

use super::*;
use crate::{
    generation::{ANCESTORS_MAX, CopyState, Editions, Generation, Lineage, Origin},
    ids::{Epoch, Incarnation, ModuleId},
    members::{MemberSet, MemberSlot},
    resource::ResourceState,
    status::{Phase, State},
    wire::message::{
        Claim, ClaimDecision, FarmHeartbeat, FarmSummary, Heartbeat, MirrorSummary, WitnessAnswer,
        WitnessReply, WitnessRequest, WitnessVerb,
    },
};

fn generation(number: u32) -> Generation {
    Generation {
        number,
        creator: NodeId(1),
        nonce: 0x0102_0304_0506_0708,
        origin: Origin::Standalone,
    }
}

fn heartbeat() -> Message {
    let lineage = Lineage {
        current: Some(generation(3)),
        ancestors: vec![generation(2)],
        copy: CopyState::Consistent,
        peer_in_sync: true,
    };
    let summary = MirrorSummary {
        module: ModuleId(1),
        signature: 0xfeed,
        state: State::Prim,
        phase: Phase::Ready,
        serving: true,
        backing: true,
        open: true,
        started: true,
        wanting: false,
        lineage,
        was_primary: true,
        yielding: false,
        swap_wanted: true,
        failover: true,
        full_resync: false,
        resources: vec![ResourceState::Up],
        editions: Some(Editions { own: 7, peer: 6 }),
        retired_under: Some(9),
        fitness: Some(crate::wire::message::ServingFitness {
            start: crate::wire::message::StartOutlook::Good,
            has_damaged_data: false,
            has_room: false,
            reaches_witness: true,
            witness: Some(crate::wire::message::WitnessSighting { run: 0x0102_0304, replies: 2 }),
            clients: crate::wire::message::ClientReach {
                extent: Some(crate::wire::message::ReachExtent::Witness),
                ..Default::default()
            },
            promise_ms: 10_000,
        }),
    };
    Message::Heartbeat(Heartbeat {
        incarnation: Incarnation(5),
        number: 300,
        heard: Some((Incarnation(6), 299)),
        modules: vec![summary],
    })
}

#[test]
fn the_heartbeat_of_a_full_node_fits_into_a_datagram() {
    let Message::Heartbeat(mut heartbeat) = heartbeat() else { unreachable!("it is one") };
    let mut summary = heartbeat.modules.remove(0);
    // Larger numbers need two more bytes, for which only some of the modules have room.
    let long = Generation { number: u16::MAX.into(), nonce: u64::MAX, ..generation(1) };
    summary.lineage.current = Some(long);
    summary.lineage.ancestors = vec![long; ANCESTORS_MAX];
    summary.signature = u64::MAX;
    summary.editions = Some(Editions { own: u64::MAX, peer: u64::MAX });
    summary.resources = vec![ResourceState::Down; 16];
    let clients = &mut summary.fitness.as_mut().expect("it has one").clients;
    clients.third_host = Some([255; 4].into());
    clients.paths = crate::wire::message::ClientPaths {
        client: clients.third_host,
        routes: crate::wire::message::ClientRoutes::Asks,
        port: Some(u16::MAX),
        knock: Some(crate::wire::message::PortKnock { node: NodeId(u16::MAX), open: 4 }),
        open_ports: Some(4),
    };
    heartbeat.modules = vec![summary; MODULES_MAX];
    encode(VERSION_NEWEST, &Message::Heartbeat(heartbeat)).expect("it fits");
}

fn farms() -> Message {
    let summary = FarmSummary {
        module: ModuleId(3),
        signature: 0xfeed,
        state: State::Up,
        phase: Phase::Ready,
        ready: true,
        listening: false,
        draining: false,
        hears: MemberSet(0b111),
        leader: Some(MemberSlot(1)),
        sharing: MemberSet(0b110),
        claims: vec![MemberSet(0b111), MemberSet(0b110)],
        clients: Default::default(),
        health: Default::default(),
        held: vec![[0, 255].into_iter().collect()],
    };
    Message::Farms(FarmHeartbeat {
        incarnation: Incarnation(5),
        number: 300,
        heard: None,
        farms: vec![summary],
    })
}

fn samples() -> Vec<Message> {
    let module = ModuleId(2);
    let claim = Claim {
        nonce: 1,
        incarnation: Incarnation(5),
        generation: generation(4),
        promote: true,
        forced: false,
    };
    let verb = WitnessVerb::Commit {
        epoch: Epoch(9),
        generation: generation(4),
        in_sync: vec![NodeId(0), NodeId(1)],
    };
    let request = WitnessRequest { nonce: 7, incarnation: Incarnation(5), verb };
    let verdict = WitnessAnswer::Granted { epoch: Epoch(9), generation: None, in_sync: vec![] };
    vec![
        heartbeat(),
        Message::Claim { module, claim },
        Message::ClaimReply { module, nonce: 1, verdict: ClaimDecision::RefusedLineage },
        Message::Witness { module, request },
        Message::WitnessReply { module, reply: WitnessReply { nonce: 7, verdict } },
        farms(),
    ]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn messages_are_read_as_they_were_written() {
    for message in samples() {
        let bytes = encode(VERSION_NEWEST, &message).expect("small");
        assert_eq!(decode(VERSION_NEWEST, &bytes), Ok(message));
    }
}

/// Any change to these bytes requires a new protocol version. Keep the old bytes readable, and add
/// separate expected bytes for the new version.
#[test]
fn the_bytes_of_version_1_never_change() {
    let found: Vec<String> =
        samples().iter().map(|message| hex(&encode(1, message).expect("small"))).collect();
    assert_eq!(found, GOLDEN_1);
    let header = DatagramHeader::new(ClusterId(0x0a0b), NodeId(1), NodeId::WITNESS, 2, 3);
    assert_eq!(
        hex(&header.encode()),
        "480303000000000000000a0b0001ffff00000000000000020000000000000003"
    );
}

#[test]
fn the_bytes_of_membership_changes_never_change() {
    use crate::{
        config::layout::{LayoutEdit, LayoutId},
        wire::reconfiguration::{LayoutStage, ReconfigurationMessage},
    };
    let xml = r#"<cluster><lans><lan name="a"><node name="b" addr="c"/><node name="d" addr="e"/>
        </lan></lans></cluster>"#;
    let cluster = crate::config::cluster::parse("c".as_ref(), xml).expect("valid").value;
    let edit = LayoutEdit::SetWitness { address: "w".to_owned() };
    let layout = Box::new(edit.apply(&cluster, 7).expect("a layout"));
    let (id, stage) = (layout.id(), LayoutStage::Parted);
    let messages = [
        ReconfigurationMessage::Propose { base: LayoutId::default(), layout },
        ReconfigurationMessage::Vote { id, objection: Some("no".to_owned()) },
        ReconfigurationMessage::Report { id, stage, layout: None, wants_reply: true },
    ];
    let encoded = |message| hex(&encode(1, &Message::Reconfiguration(message)).expect("it fits"));
    let proposal = "06000000fbc012020162016401016100020001630001016500010177fbbf12010701fbc01202016\
        20164010161000200016300010165000001fbffff0100000000";
    assert_eq!(messages.map(encoded), [proposal, "0601010701026e6f", "06020107020001"]);
}

#[test]
fn versions_2_and_3_only_append_fields_to_the_summaries_of_heartbeats() {
    assert_eq!(VERSION_NEWEST, 3);
    for (version, tail, farm_tail) in [
        (2, "010706", ""),
        (3, "01070601010000010102000000000000000001fc0403020102fb10270109", "00000000000000000000"),
    ] {
        let found =
            Vec::from_iter(samples().iter().map(|it| hex(&encode(version, it).expect("small"))));
        assert_eq!(found[0], format!("{}{tail}", GOLDEN_1[0]));
        assert_eq!(found[1..5], GOLDEN_1[1..5]);
        assert_eq!(found[5], format!("{}{farm_tail}", GOLDEN_1[5]));
        assert_eq!(decode(version, &encode(version, &farms()).expect("small")), Ok(farms()));
    }
    let Message::Heartbeat(mut without) = heartbeat() else { unreachable!("it is one") };
    let understood = |version| decode(version, &encode(version, &heartbeat()).expect("small"));
    (without.modules[0].fitness, without.modules[0].retired_under) = (None, None);
    assert_eq!(understood(2), Ok(Message::Heartbeat(without.clone())));
    without.modules[0].editions = None;
    assert_eq!(understood(1), Ok(Message::Heartbeat(without)));
}

#[test]
fn an_older_witness_is_asked_for_the_lease_without_a_history() {
    let verb = WitnessVerb::AcquireWithHistory { lease_ms: 9, history: vec![generation(4)] };
    let request = WitnessRequest { nonce: 7, incarnation: Incarnation(5), verb };
    let message = Message::Witness { module: ModuleId(2), request };
    let found = [2, 3].map(|version| hex(&encode(version, &message).expect("small")));
    assert_eq!(found, ["03020705000900", "030207050409010401fd080706050403020101"]);
}

const GOLDEN_1: [&str; 6] = [
    "0005fb2c010106fb2b010101fbedfe03020101010100010301fd080706050403020101010201fd0807060504030201\
     01030101000101000101",
    "010201050401fd0807060504030201010100",
    "02020102",
    "0302070502090401fd080706050403020101020001",
    "04020700090000",
    "0505fb2c01000103fbedfe05020100000701010602070601010000fd0000000000000080",
];

#[test]
fn headers_are_read_as_they_were_written() {
    let header = DatagramHeader::new(ClusterId(u64::MAX), NodeId(1), NodeId(2), 3, u64::MAX);
    let mut datagram = header.encode().to_vec();
    datagram.extend_from_slice(b"sealed");
    assert_eq!(DatagramHeader::split(&datagram), Ok((header, &b"sealed"[..])));
}

#[test]
fn a_datagram_of_an_unknown_version_says_which_side_to_upgrade() {
    let mut bytes = DatagramHeader::new(ClusterId(1), NodeId(0), NodeId(1), 1, 1).encode();
    (bytes[1], bytes[2]) = (9, 9);
    let error = DatagramHeader::split(&bytes).expect_err("version 9 is unknown");
    assert!(error.to_string().contains("upgrade the local node"), "{error}");
}

#[test]
fn left_over_bytes_are_malformed() {
    let mut bytes = encode(VERSION_NEWEST, &heartbeat()).expect("small");
    bytes.push(0);
    assert_eq!(decode(VERSION_NEWEST, &bytes), Err(DecodeError::Malformed));
}

#[test]
fn a_message_that_is_too_large_is_refused_before_it_is_sent() {
    let Message::Heartbeat(mut summary) = heartbeat() else { unreachable!("a heartbeat") };
    summary.modules = vec![summary.modules[0].clone(); 2_000];
    assert_eq!(encode(VERSION_NEWEST, &Message::Heartbeat(summary)), Err(MessageTooLarge));
}

proptest! {
    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let _ = decode(1, &bytes);
        let _ = decode(VERSION_NEWEST, &bytes);
        let _ = DatagramHeader::split(&bytes);
    }

    #[test]
    fn an_altered_message_is_rejected_or_survives_a_round_trip(
        which in 0usize..5, place in any::<prop::sample::Index>(), value in any::<u8>(),
    ) {
        let mut bytes = encode(VERSION_NEWEST, &samples()[which]).expect("small");
        let place = place.index(bytes.len());
        bytes[place] = value;
        if let Ok(message) = decode(VERSION_NEWEST, &bytes) {
            let again = encode(VERSION_NEWEST, &message).expect("small");
            prop_assert_eq!(decode(VERSION_NEWEST, &again), Ok(message));
        }
    }
}
