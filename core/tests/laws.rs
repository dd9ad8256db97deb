//! Property tests that feed random inputs to each state machine. They check the general properties
//! ("laws") that are listed in `testkit`.

use std::{collections::BTreeMap, path::Path, time::Duration};

use havre_core::{
    checks_record::ChecksRecord,
    config::{
        cluster::{self, LinkTiming},
        module::{self, QuorumPolicy},
    },
    effect::*,
    filter::FilterEvent,
    generation::{CopyState, Editions, Generation, Lineage, Origin},
    ids::*,
    members::{BucketSet, MemberSet, MemberSlot},
    membership::{self, Membership},
    module::ModuleSetup,
    node::{Node, NodeConfig},
    quorum::{self, Quorum, policy::PolicyKind, witness},
    rng::Rng,
    status::{Phase, State},
    testkit,
    time::Instant,
    wire::message::*,
};
use proptest::prelude::*;

const M: ModuleId = ModuleId(1);
const MIRROR: &str = r#"<service mode="mirror">
    <heart pulse="100ms" timeout="1s"><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
        <virtual_addr addr="10.0.0.9"/>
    </real_interface></interface></interface_list></vip>
    <rfs><replicated dir="/data"/></rfs><user/>
</service>"#;
const FARM: &str = r#"<service mode="farm">
    <farm><lan name="default"/></farm>
    <vip><interface_list><interface><virtual_interface type="vmac_directed">
        <virtual_addr addr="10.0.0.100" where="alias"/>
    </virtual_interface></interface></interface_list><loadbalancing_list>
        <group name="web"><rule port="80" proto="tcp" filter="on_addr"/></group>
    </loadbalancing_list></vip><user/>
</service>"#;

/// Returns the configuration of the first node in a cluster of `nodes` nodes, with one module.
fn configured(nodes: u8, service: &str) -> NodeConfig {
    let member = |n| format!("<node name=\"n{n}\" addr=\"10.0.0.{}\"/>", n + 1);
    let members: String = (0..nodes).map(member).collect();
    let text = format!("<cluster><lans><lan name=\"default\">{members}</lan></lans></cluster>");
    let cluster = cluster::parse(Path::new("cluster.xml"), &text).expect("a cluster").value;
    let text = format!("<safe>{service}</safe>");
    let read = module::parse(Path::new("userconfig.xml"), &text, &cluster, &BTreeMap::new());
    let config = read.unwrap_or_else(|errors| panic!("{errors}")).value;
    let setup = ModuleSetup { name: "app".into(), signature: 7, config };
    NodeConfig { cluster, node: NodeId(0), modules: BTreeMap::from([(M, setup)]) }
}

fn mirror(quorum: QuorumPolicy) -> NodeConfig {
    let mut node = configured(2, MIRROR);
    node.modules.values_mut().for_each(|module| module.config.quorum = quorum.clone());
    node
}

fn pause() -> impl Strategy<Value = Duration> {
    prop_oneof![0u64..20_000, 0u64..3_000_000].prop_map(Duration::from_micros)
}

fn generation() -> impl Strategy<Value = Generation> {
    (1u32..4, 0u16..2, 0u64..2).prop_map(|(number, creator, nonce)| Generation {
        number,
        creator: NodeId(creator),
        nonce,
        origin: if nonce == 0 { Origin::Standalone } else { Origin::Failover },
    })
}

fn lineage() -> impl Strategy<Value = Lineage> {
    let copies = prop_oneof![
        Just(CopyState::Blank),
        Just(CopyState::Inconsistent),
        Just(CopyState::Outdated),
        Just(CopyState::Consistent)
    ];
    (proptest::option::of(generation()), copies, any::<bool>()).prop_map(
        |(current, copy, peer_in_sync)| Lineage { current, ancestors: vec![], copy, peer_in_sync },
    )
}

fn verdict() -> impl Strategy<Value = ClaimDecision> {
    prop_oneof![
        4 => Just(ClaimDecision::Granted),
        1 => Just(ClaimDecision::RefusedServing),
        1 => Just(ClaimDecision::RefusedLineage),
        1 => Just(ClaimDecision::RefusedConfiguration)
    ]
}

fn witness_reply() -> impl Strategy<Value = WitnessReply> {
    let verdict = prop_oneof![
        4 => (0u64..4, proptest::option::of(generation())).prop_map(|(epoch, generation)| {
            WitnessAnswer::Granted { epoch: Epoch(epoch), generation, in_sync: vec![NodeId(0)] }
        }),
        2 => (0u64..4).prop_map(|epoch| WitnessAnswer::Committed { epoch: Epoch(epoch) }),
        1 => Just(WitnessAnswer::RefusedHeld { holder: NodeId(1), remaining_ms: 40 }),
        1 => Just(WitnessAnswer::RefusedNotInSync { in_sync: vec![] }),
        1 => Just(WitnessAnswer::RefusedEpoch { epoch: Epoch(9) }),
        1 => Just(WitnessAnswer::RefusedStarting { remaining_ms: 70 }),
    ];
    (0u64..40, verdict).prop_map(|(nonce, verdict)| WitnessReply { nonce, verdict })
}

fn quorum_input() -> impl Strategy<Value = quorum::QuorumInput> {
    use quorum::QuorumInput;
    prop_oneof![
        (generation(), any::<bool>()).prop_map(|(generation, forced)| QuorumInput::Acquire {
            generation,
            forced,
            history: vec![generation]
        }),
        generation().prop_map(QuorumInput::CommitStandalone),
        generation().prop_map(QuorumInput::RecordBoth),
        Just(QuorumInput::Release),
        Just(QuorumInput::Unbound),
        any::<bool>().prop_map(QuorumInput::PeerAlive),
        Just(QuorumInput::PeerServing),
        (0u64..10_000).prop_map(|ms| QuorumInput::Backed(Instant::from_millis(ms))),
        (0u64..40, verdict())
            .prop_map(|(nonce, verdict)| QuorumInput::ClaimAnswered { nonce, verdict }),
        witness_reply().prop_map(QuorumInput::WitnessAnswered),
        any::<bool>().prop_map(QuorumInput::Pinged),
    ]
}

fn witness_input() -> impl Strategy<Value = witness::WitnessInput<u8>> {
    let verb = prop_oneof![
        (10u32..500, any::<bool>())
            .prop_map(|(lease_ms, forced)| WitnessVerb::Acquire { lease_ms, forced }),
        (10u32..500, 0u64..5)
            .prop_map(|(lease_ms, e)| WitnessVerb::Renew { lease_ms, epoch: Epoch(e) }),
        (0u64..5, generation()).prop_map(|(e, generation)| WitnessVerb::Commit {
            epoch: Epoch(e),
            generation,
            in_sync: vec![NodeId(0)]
        }),
        (0u64..5).prop_map(|e| WitnessVerb::Release { epoch: Epoch(e) }),
    ];
    prop_oneof![
        3 => (0u8..2, 0u16..2, 0u64..60, verb).prop_map(|(key, from, nonce, verb)| {
            let request = WitnessRequest { nonce, incarnation: Incarnation(1), verb };
            witness::WitnessInput::Asked { key, from: NodeId(from), request }
        }),
        2 => (0u64..30, any::<bool>())
            .prop_map(|(op, ok)| witness::WitnessInput::Persisted { op: OpId(op), ok }),
    ]
}

fn summary() -> impl Strategy<Value = MirrorSummary> {
    let states = prop_oneof![
        Just((State::Stop, Phase::NotReady)),
        Just((State::Wait, Phase::NotReady)),
        Just((State::Alone, Phase::Ready)),
        Just((State::Prim, Phase::Ready)),
        Just((State::Second, Phase::Transient)),
        Just((State::Second, Phase::Ready)),
    ];
    (states, any::<[bool; 8]>(), lineage(), any::<bool>()).prop_map(|(state, b, lineage, other)| {
        MirrorSummary {
            module: M,
            signature: if other && b[0] && b[1] { 8 } else { 7 },
            state: state.0,
            phase: state.1,
            serving: b[0],
            backing: b[1],
            open: b[2],
            started: b[3],
            wanting: b[4],
            lineage,
            was_primary: b[5],
            yielding: b[6],
            swap_wanted: b[7],
            failover: true,
            full_resync: other,
            resources: Vec::new(),
            editions: b[6].then_some(Editions { own: b[5].into(), peer: b[7].into() }),
            retired_under: b[5].then_some(7),
            fitness: b[6].then_some(havre_core::wire::message::ServingFitness {
                start: if b[0] { StartOutlook::Good } else { StartOutlook::Doubtful },
                has_damaged_data: b[3],
                has_room: b[1],
                reaches_witness: b[2],
                witness: None,
                clients: Default::default(),
                promise_ms: if b[4] { 60 } else { 10_000 },
            }),
        }
    })
}

fn command() -> impl Strategy<Value = ModuleCommand> {
    prop_oneof![
        Just(ModuleCommand::Start),
        (any::<bool>(), any::<bool>())
            .prop_map(|(full_resync, force)| ModuleCommand::Prim { full_resync, force }),
        any::<bool>().prop_map(|full_resync| ModuleCommand::Second { full_resync }),
        Just(ModuleCommand::Stop),
        Just(ModuleCommand::Shutdown),
        Just(ModuleCommand::ForceStop),
        Just(ModuleCommand::Restart),
        Just(ModuleCommand::StopStart),
        Just(ModuleCommand::Swap),
        Just(ModuleCommand::Drain { stop: true }),
        Just(ModuleCommand::Undrain),
    ]
}

fn change() -> impl Strategy<Value = NodeInput> {
    let of = |quorum, failover| {
        let mut config = mirror(quorum).modules.remove(&M).expect("it has the module").config;
        config.service.failover = failover;
        config
    };
    let configs = [of(QuorumPolicy::None, true), of(QuorumPolicy::Lease, false)];
    (0usize..3, lineage()).prop_map(move |(choice, lineage)| {
        let command = match configs.get(choice) {
            Some(config) => {
                let record = ModuleRecord { lineage, ..ModuleRecord::blank() };
                let saved =
                    SavedModule { record, checks: ChecksRecord::default(), starts_at: None };
                let (config, saved) = (Box::new(config.clone()), Box::new(saved));
                Command::Install { module: M, name: "app".into(), signature: 7, config, saved }
            }
            None => Command::Remove { module: M },
        };
        NodeInput::Asked { request: RequestId(1), command }
    })
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![
        6 => Just(Outcome::Done),
        4 => Just(Outcome::Script(ScriptEnd::Exited(0))),
        1 => Just(Outcome::Script(ScriptEnd::TimedOut)),
        1 => Just(Outcome::Script(ScriptEnd::NotStarted("no such file".into()))),
        1 => Just(Outcome::Failed("no space left".into())),
        1 => any::<bool>().prop_map(Outcome::Reached),
    ]
}

fn event() -> impl Strategy<Value = VolumeEvent> {
    prop_oneof![
        generation().prop_map(|generation| VolumeEvent::CaughtUp { generation, bytes_copied: 9 }),
        Just(VolumeEvent::PeerLost { reason: "cut".into() }),
        Just(VolumeEvent::Failed { error: "input/output error".into() }),
    ]
}

fn node_input() -> impl Strategy<Value = NodeInput> {
    let received =
        |message: Message, from: NodeId| NodeInput::Received { from, link: LinkId(0), message };
    let heartbeat_fields = (1u64..200, summary(), proptest::option::of(1u64..50));
    prop_oneof![
        4 => heartbeat_fields.prop_map(move |(number, summary, n)| {
            let heartbeat = Heartbeat {
                incarnation: Incarnation(77),
                number,
                heard: n.map(|n| (Incarnation(5), n)),
                modules: vec![summary],
            };
            received(Message::Heartbeat(heartbeat), NodeId(1))
        }),
        2 => command().prop_map(|module_command| NodeInput::Asked {
            request: RequestId(1),
            command: Command::Module { module: M, command: module_command },
        }),
        6 => (1u64..60, outcome()).prop_map(|(n, outcome)| NodeInput::Completed {
            op: OpId(1 << 48 | n),
            outcome,
        }),
        1 => event().prop_map(|event| NodeInput::Volume { module: M, event }),
        2 => change(),
        1 => (generation(), any::<[bool; 2]>(), 0u64..9).prop_map(move |(generation, b, nonce)| {
            let claim = Claim {
                nonce,
                incarnation: Incarnation(77),
                generation,
                promote: b[0],
                forced: b[1],
            };
            received(Message::Claim { module: M, claim }, NodeId(1))
        }),
        1 => (0u64..9, verdict()).prop_map(move |(nonce, verdict)| {
            received(Message::ClaimReply { module: M, nonce, verdict }, NodeId(1))
        }),
        1 => witness_reply().prop_map(move |reply| {
            received(Message::WitnessReply { module: M, reply }, NodeId::WITNESS)
        }),
    ]
}

fn farm_input() -> impl Strategy<Value = NodeInput> {
    let sets = || (0u64..8).prop_map(MemberSet);
    let summary = (any::<[bool; 5]>(), proptest::option::of(0u8..3), [sets(), sets(), sets()]);
    let summary = summary.prop_map(|(b, leader, [hears, sharing, claims])| FarmSummary {
        module: M,
        signature: if b[0] && b[1] { 8 } else { 7 },
        state: if b[2] { State::Up } else { State::Stop },
        phase: if b[2] { Phase::Ready } else { Phase::NotReady },
        ready: b[2],
        clients: Default::default(),
        listening: b[1],
        health: Default::default(),
        draining: b[3],
        hears: if b[4] { MemberSet(7) } else { hears },
        leader: leader.map(MemberSlot),
        sharing,
        claims: vec![claims],
        held: if b[0] { vec![[3, 200].into_iter().collect()] } else { vec![] },
    });
    let event = prop_oneof![
        (0u64..20, 0u32..2, any::<bool>()).prop_map(|(table, established, some)| {
            let foreign = if some { [3].into_iter().collect() } else { BucketSet::EMPTY };
            FilterEvent::Connections { table, established, foreign: vec![foreign] }
        }),
        Just(FilterEvent::Failed { error: "detached".into() }),
    ];
    prop_oneof![
        6 => (1u16..3, 1u64..200, summary).prop_map(|(from, number, summary)| NodeInput::Received {
            from: NodeId(from),
            link: LinkId(0),
            message: Message::Farms(FarmHeartbeat {
                incarnation: Incarnation(77),
                number,
                heard: None,
                farms: vec![summary],
            }),
        }),
        3 => command().prop_map(|module_command| NodeInput::Asked {
            request: RequestId(1),
            command: Command::Module { module: M, command: module_command },
        }),
        8 => (1u64..60, outcome()).prop_map(|(n, outcome)| NodeInput::Completed {
            op: OpId(1 << 48 | n),
            outcome,
        }),
        1 => event.prop_map(|event| NodeInput::Filter { module: M, event }),
        1 => (1u16..3).prop_map(|from| NodeInput::OtherKey { from: NodeId(from) }),
    ]
}

fn booted_farm(running: bool) -> (Node, NodeInput) {
    let node = Node::new(configured(3, FARM), Rng::new(3));
    let record = ModuleRecord { started: true, ..ModuleRecord::blank() };
    let mut saved = SavedState { modules: BTreeMap::from([(M, record)]), ..SavedState::default() };
    if running {
        saved.running.insert(M, Instant::FAR_FUTURE);
    }
    (node, NodeInput::Booted { incarnation: Incarnation(5), saved })
}

fn booted(policy: QuorumPolicy, lineage: Lineage, running: bool) -> (Node, NodeInput) {
    let node = Node::new(mirror(policy), Rng::new(3));
    let record =
        ModuleRecord { lineage, was_primary: true, started: true, ..ModuleRecord::blank() };
    let mut saved = SavedState { modules: BTreeMap::from([(M, record)]), ..SavedState::default() };
    if running {
        saved.running.insert(M, Instant::from_millis(900));
    }
    (node, NodeInput::Booted { incarnation: Incarnation(5), saved })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn membership_obeys_the_laws(
        steps in proptest::collection::vec((pause(), proptest::option::of(0u16..3)), 0..60)
    ) {
        let timing = LinkTiming {
            pulse: Duration::from_millis(100),
            timeout: Duration::from_millis(1000),
        };
        let links = [(LinkId(0), timing), (LinkId(1), timing)];
        let steps: Vec<_> = steps
            .into_iter()
            .map(|(p, link)| (p, link.map(|l| membership::MembershipInput::Heard(LinkId(l)))))
            .collect();
        testkit::run(|| Membership::new(links), &steps);
    }

    #[test]
    fn quorum_obeys_the_laws(
        kind in proptest::sample::select(vec![
            PolicyKind::None,
            PolicyKind::Ping,
            PolicyKind::Lease,
        ]),
        steps in proptest::collection::vec((pause(), proptest::option::of(quorum_input())), 0..60)
    ) {
        let config = quorum::QuorumSettings {
            kind,
            node: NodeId(0),
            peer: NodeId(1),
            lease: Duration::from_millis(750),
            attempt: Duration::from_millis(1500),
            resend: Duration::from_millis(75),
            notice_period: Duration::from_millis(500),
        };
        testkit::run(|| Quorum::new(config.clone(), Incarnation(5), Instant::ZERO), &steps);
    }

    #[test]
    fn witness_obeys_the_laws(
        steps in proptest::collection::vec((pause(), proptest::option::of(witness_input())), 0..60)
    ) {
        testkit::run(|| witness::Witness::new(Instant::ZERO, BTreeMap::new()), &steps);
    }

    #[test]
    fn node_obeys_the_laws_and_survives_any_input(
        policy in prop_oneof![Just(QuorumPolicy::None), Just(QuorumPolicy::Lease)],
        lineage in lineage(),
        running in any::<bool>(),
        steps in proptest::collection::vec((pause(), proptest::option::of(node_input())), 0..80)
    ) {
        let (_, first) = booted(policy.clone(), lineage.clone(), running);
        let mut all = vec![(Duration::from_millis(1), Some(first))];
        all.extend(steps);
        testkit::run(|| booted(policy.clone(), lineage.clone(), running).0, &all);
    }

    #[test]
    fn farm_obeys_the_laws_and_survives_any_input(
        running in any::<bool>(),
        steps in proptest::collection::vec((pause(), proptest::option::of(farm_input())), 0..80)
    ) {
        let (_, first) = booted_farm(running);
        let mut all = vec![(Duration::from_millis(1), Some(first))];
        all.extend(steps);
        testkit::run(|| booted_farm(running).0, &all);
    }
}
