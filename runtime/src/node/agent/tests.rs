//! Tests of the agent with a stub state machine, a stub operating system and an in-memory network.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use havre_core::{
    effect::{
        AddressRequest, Command, ModuleCommand, ModuleRecord, Record, Route, SavedState,
        ScriptCall, ScriptEnd, VolumeEvent, VolumeRequest,
    },
    filter::FilterRequest,
    ids::{CheckerId, ClusterId, LinkId, ModuleId},
    probe::{Finding, Probe},
    wire::message::{ClaimDecision, Message},
};
use tokio::{sync::Notify, task::LocalSet, time};

use super::*;
use crate::network::{redacted::Redacted, seal::MemberIdentity};

const M: ModuleId = ModuleId(1);
const LAN: LinkId = LinkId(0);

fn address(node: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 4000 + node))
}

fn message(nonce: u64) -> Message {
    Message::ClaimReply { module: M, nonce, verdict: ClaimDecision::Granted }
}

fn send(nonce: u64, after: Option<OpId>) -> Effect {
    Effect::Send { to: NodeId(1), route: Route::All, message: message(nonce), after }
}

fn persist(op: u64) -> Effect {
    let record = Record::Module { module: M, record: ModuleRecord::blank() };
    Effect::Persist { op: OpId(op), record }
}

/// A state machine that records its inputs, and responds to each command with prepared effects.
#[derive(Default)]
struct Toy {
    inputs: Rc<RefCell<Vec<String>>>,
    scripts: VecDeque<Vec<Effect>>,
    deadline: Option<Instant>,
    /// After the boot, and after each event from a data path, the deadline is set to this much
    /// later.
    grace_period: Option<Duration>,
}

impl Machine for Toy {
    type Input = NodeInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: NodeInput, out: &mut Out<Effect>) {
        let moves = matches!(input, NodeInput::Booted { .. } | NodeInput::Volume { .. });
        let line = match &input {
            NodeInput::Booted { .. } => "booted".to_owned(),
            NodeInput::Received { from, message, .. } => match message {
                Message::ClaimReply { nonce, .. } => format!("{from} says {nonce}"),
                _ => format!("{from} says something"),
            },
            NodeInput::Asked { request, .. } => {
                out.push(Effect::Answer { request: *request, answer: Answer::Accepted });
                for effect in self.scripts.pop_front().unwrap_or_default() {
                    out.push(effect);
                }
                "asked".to_owned()
            }
            NodeInput::Completed { op, outcome } => format!("{op} {outcome:?}"),
            NodeInput::Volume { event, .. } => format!("{event:?}"),
            NodeInput::Filter { event, .. } => format!("{event:?}"),
            NodeInput::OtherKey { from } => format!("other key {from}"),
            NodeInput::Checked { checker, finding, .. } => format!("{checker} {finding:?}"),
        };
        self.inputs.borrow_mut().push(line);
        if let Some(grace_period) = self.grace_period.filter(|_| moves) {
            self.deadline = Some(now + grace_period);
        }
    }

    fn handle_timeout(&mut self, now: Instant, _out: &mut Out<Effect>) {
        if self.deadline().is_some_and(|deadline| deadline <= now) {
            self.inputs.borrow_mut().push("time is up".to_owned());
            self.deadline = None;
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

/// An operating system that completes each request after a delay, and records when requests begin
/// and end.
struct ToyOs {
    start: time::Instant,
    done: RefCell<Vec<String>>,
    disk_fails: Cell<bool>,
    pause: Duration,
}

impl ToyOs {
    fn new() -> Rc<Self> {
        Rc::new(Self {
            start: time::Instant::now(),
            done: RefCell::default(),
            disk_fails: Cell::new(false),
            pause: Duration::from_millis(10),
        })
    }

    async fn work(&self, what: String) -> Outcome {
        self.done.borrow_mut().push(format!("{what} begins"));
        time::sleep(self.pause).await;
        self.done.borrow_mut().push(format!("{what} ends"));
        Outcome::Done
    }
}

impl Os for ToyOs {
    async fn probe(
        &self,
        _module: ModuleId,
        checker: CheckerId,
        _what: Probe,
        _limit: Option<Duration>,
    ) -> Finding {
        self.work(format!("probe of {checker}")).await;
        Finding::Up
    }
    fn watch(&self, _module: ModuleId, checker: CheckerId, _what: Probe) {
        self.done.borrow_mut().push(format!("watch of {checker}"));
    }
    fn unwatch(&self, _module: ModuleId, checker: CheckerId) {
        self.done.borrow_mut().push(format!("end of watch of {checker}"));
    }
    fn reboot(&self, _module: ModuleId) {
        self.done.borrow_mut().push("reboot".to_owned());
    }
    fn now(&self) -> Instant {
        Instant::from_millis(1_000) + self.start.elapsed()
    }
    async fn load(&self) -> anyhow::Result<SavedState> {
        Ok(SavedState::default())
    }
    async fn persist(&self, _record: Record) -> Outcome {
        time::sleep(self.pause).await;
        if self.disk_fails.get() { Outcome::Failed("disk".to_owned()) } else { Outcome::Done }
    }
    async fn run_script(&self, _module: ModuleId, call: ScriptCall) -> ScriptEnd {
        self.work(call.name.file_name().to_owned()).await;
        ScriptEnd::Exited(0)
    }
    async fn kill_scripts(&self, _module: ModuleId) -> Outcome {
        Outcome::Done
    }
    async fn address(&self, _module: ModuleId, request: AddressRequest) -> Outcome {
        self.work(format!("{request:?}")).await
    }
    async fn filter(&self, _module: ModuleId, request: FilterRequest) -> Outcome {
        self.work(format!("{request:?}")).await
    }
    async fn ping(&self, _targets: Vec<IpAddr>, _limit: Duration) -> bool {
        true
    }
    async fn volume(&self, _module: ModuleId, request: VolumeRequest) -> Outcome {
        self.work(format!("{request:?}")).await
    }
    fn watchdog(&self, _changes: &[(ModuleId, Option<Instant>)]) {}

    fn notify(&self, event: &Event) {
        self.done.borrow_mut().push(format!("{:?}", event.kind));
    }
}

/// An in-memory socket.
#[derive(Default)]
struct Wire {
    sent: RefCell<Vec<Vec<u8>>>,
    arrived: RefCell<VecDeque<Datagram>>,
    event: Notify,
}

impl Wire {
    fn deliver(&self, bytes: Vec<u8>) {
        self.arrived.borrow_mut().push_back(Datagram { link: LAN, from: address(1), bytes });
        self.event.notify_one();
    }
}

impl Net for Rc<Wire> {
    fn send(&self, _link: LinkId, _to: SocketAddr, bytes: &[u8]) {
        self.sent.borrow_mut().push(bytes.to_vec());
    }
    async fn receive(&self) -> Datagram {
        loop {
            if let Some(datagram) = self.try_receive() {
                return datagram;
            }
            self.event.notified().await;
        }
    }
    fn try_receive(&self) -> Option<Datagram> {
        self.arrived.borrow_mut().pop_front()
    }
}

fn sealer(node: u16) -> Sealer {
    let key = Redacted::new([3; crate::network::seal::KEY_BYTES]);
    Sealer::new(MemberIdentity::of_node(ClusterId(1), NodeId(node), &key), 1)
}

struct Bench {
    inputs: Rc<RefCell<Vec<String>>>,
    os: Rc<ToyOs>,
    wire: Rc<Wire>,
    inbox: Inbox,
    peer: Sealer,
}

impl Bench {
    async fn ask(&self) {
        let command = ModuleCommand::Start;
        let answer = self.inbox.ask(Command::Module { module: M, command }).await;
        assert_eq!(answer, Ok(Answer::Accepted));
    }

    fn nonces_sent(&mut self) -> Vec<u64> {
        let mut nonces = Vec::new();
        for bytes in self.wire.sent.borrow().iter() {
            let (_, message) = self.peer.open(bytes).expect("sealed for the peer");
            let Message::ClaimReply { nonce, .. } = message else { panic!("unexpected") };
            nonces.push(nonce);
        }
        nonces
    }
}

/// Runs an agent with the stub machine on a paused clock, while `test` drives it.
fn with_agent(toy: Toy, test: impl AsyncFnOnce(Bench)) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    let local = LocalSet::new();
    local.block_on(&runtime, async {
        let (inputs, os, wire) = (Rc::clone(&toy.inputs), ToyOs::new(), Rc::new(Wire::default()));
        let (inbox, inbox_receiver) = inbox();
        let mut peers = Peers::new();
        peers.insert(NodeId(1), LAN, address(1));
        let (incarnation, own) = (Incarnation(1), sealer(0));
        let config = AgentConfig { incarnation, peers, sealer: own, journal: None };
        let agent = run(toy, Rc::clone(&wire), Rc::clone(&os), config, inbox_receiver);
        let agent = tokio::task::spawn_local(agent);
        test(Bench { inputs, os, wire, inbox: inbox.clone(), peer: sealer(1) }).await;
        inbox.stop();
        agent.await.expect("the agent does not panic").expect("it ends without an error");
    });
}

#[test]
fn a_datagram_waits_for_the_durability_of_its_record() {
    let effects = vec![send(1, Some(OpId(1))), persist(1), send(2, None)];
    let toy = Toy { scripts: VecDeque::from([effects]), ..Toy::default() };
    with_agent(toy, async |mut bench| {
        bench.ask().await;
        assert_eq!(bench.nonces_sent(), [2]);
        bench.wire.sent.borrow_mut().clear();
        time::sleep(Duration::from_millis(20)).await;
        assert_eq!(bench.nonces_sent(), [1]);
        assert_eq!(bench.inputs.borrow().last().map(String::as_str), Some("op1 Done"));
    });
}

#[test]
fn a_datagram_whose_record_cannot_be_written_is_never_sent() {
    let effects = vec![persist(1), send(1, Some(OpId(1)))];
    let later = vec![send(2, Some(OpId(1))), send(3, None)];
    let toy = Toy { scripts: VecDeque::from([effects, later]), ..Toy::default() };
    with_agent(toy, async |mut bench| {
        bench.os.disk_fails.set(true);
        bench.ask().await;
        time::sleep(Duration::from_millis(20)).await;
        bench.ask().await;
        assert_eq!(bench.nonces_sent(), [3]);
    });
}

#[test]
fn requests_to_one_data_path_run_in_sequence_and_fencing_bypasses_them() {
    let volume = |op, request| Effect::Volume { op: OpId(op), module: M, request };
    let effects = vec![
        volume(1, VolumeRequest::Prepare),
        volume(2, VolumeRequest::Close { clean: true }),
        volume(3, VolumeRequest::Fence),
    ];
    let toy = Toy { scripts: VecDeque::from([effects]), ..Toy::default() };
    with_agent(toy, async |bench| {
        bench.ask().await;
        time::sleep(Duration::from_millis(100)).await;
        assert_eq!(
            *bench.os.done.borrow(),
            [
                "Prepare begins",
                "Fence begins",
                "Prepare ends",
                "Fence ends",
                "Close { clean: true } begins",
                "Close { clean: true } ends",
            ]
        );
        assert_eq!(bench.inputs.borrow()[2..], ["op1 Done", "op3 Done", "op2 Done"]);
    });
}

#[test]
fn waiting_inputs_are_handled_before_the_deadline() {
    let grace_period = Some(Duration::from_millis(500));
    let toy = Toy { grace_period, ..Toy::default() };
    with_agent(toy, async |bench| {
        tokio::task::yield_now().await;
        let mut peer = sealer(1);
        let datagram =
            |nonce, peer: &mut Sealer| peer.seal(NodeId(0), &message(nonce)).expect("small");
        // These inputs arrive while the process is suspended for longer than its grace period. Only
        // the last input moves the deadline.
        bench.wire.deliver(datagram(1, &mut peer));
        bench.wire.deliver(datagram(2, &mut peer));
        bench.inbox.volume_event(M, VolumeEvent::Failed { error: "disk".to_owned() });
        time::advance(Duration::from_millis(2_000)).await;
        time::sleep(Duration::from_millis(1)).await;
        let inputs = bench.inputs.borrow().clone();
        let expected = ["booted", "n1 says 1", "n1 says 2", "Failed { error: \"disk\" }"];
        assert_eq!(inputs, expected);
        time::sleep(Duration::from_millis(600)).await;
        assert_eq!(bench.inputs.borrow().last().map(String::as_str), Some("time is up"));
    });
}

#[test]
fn datagrams_with_a_wrong_key_are_reported_once_per_minute() {
    with_agent(Toy::default(), async |bench| {
        let key = Redacted::new([4; crate::network::seal::KEY_BYTES]);
        let identity = MemberIdentity::of_node(ClusterId(1), NodeId(1), &key);
        let mut outsider = Sealer::new(identity, 1);
        for _ in 0..30 {
            for _ in 0..10 {
                let datagram = outsider.seal(NodeId(0), &message(1)).expect("small");
                bench.wire.deliver(datagram);
            }
            time::sleep(Duration::from_secs(3)).await;
        }
        let done = bench.os.done.borrow();
        assert_eq!(done.len(), 2, "{done:?}");
        assert!(
            done[1].contains("wrong key") && done[1].contains("havre cluster join"),
            "{done:?}"
        );
        // For ten datagrams that arrive together, the machine is notified only once.
        let inputs = bench.inputs.borrow();
        assert_eq!(inputs.len(), 31, "{inputs:?}");
        assert!(inputs[1..].iter().all(|line| line == "other key n1"), "{inputs:?}");
    });
}

#[test]
fn requests_fail_after_the_agent_has_exited() {
    let kept = RefCell::new(None);
    with_agent(Toy::default(), async |bench| {
        *kept.borrow_mut() = Some(bench.inbox.clone());
    });
    let inbox = kept.into_inner().expect("kept above");
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    assert_eq!(runtime.block_on(inbox.ask(Command::Status)), Err(AgentGone));
}
