//! The simulated client of a mirror. It sends transactions to the node that holds the virtual IP
//! address. A transaction is a few writes followed by a barrier (the equivalent of `fsync`).

use std::collections::BTreeMap;

use crate::{
    api::Request,
    chance::{Chance, DrawPurpose},
    conditions::ScenarioMachines,
    direct::{DirectEngine, event::SimulatedEvent, machine::Daemon, os::ApplicationState},
    disk::Block,
    fact::Fact,
    net::HostId,
    time::{SimTime, micros},
    volume::{ApplicationCall, CallAnswer, CallId},
};

/// The maximum number of transactions that the client has open at the same time.
const OPEN_MAX: usize = 4;
/// If a transaction hangs for this long, the client starts another transaction in parallel.
const WAIT_LIMIT_US: u64 = 400_000;
/// If a transaction hangs for this long, the client abandons it.
const GIVE_UP_US: u64 = 20_000_000;

#[derive(Debug, Clone)]
pub(super) struct SimulatedClient {
    pub(super) on: bool,
    chance: Chance,
    turns: u64,
    calls: u64,
    open: Vec<Transaction>,
}

#[derive(Debug, Clone)]
struct Transaction {
    host: HostId,
    run: u32,
    began: SimTime,
    writes: Vec<(u64, u64)>,
    pending: BTreeMap<CallId, (u64, u64)>,
    barrier: Option<CallId>,
    /// Whether a step of the plan requested this write. The plan later checks whether the write
    /// succeeded.
    is_from_plan: bool,
    /// Set for a read: the call ID, the block and a tag. The tag identifies the last write to the
    /// block that was acknowledged before the read began.
    read: Option<(CallId, u64, u64)>,
}

impl SimulatedClient {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            on: true,
            chance: Chance::new(seed, DrawPurpose::Load, 0),
            turns: 0,
            calls: 0,
            open: Vec::new(),
        }
    }

    fn call(&mut self) -> CallId {
        self.calls += 1;
        CallId(self.calls)
    }
}

impl DirectEngine<'_> {
    /// Drops a transaction if it hangs or if its node has restarted. Then starts a new transaction
    /// if a node is reachable.
    pub(super) fn client_turn(&mut self) {
        let load = self.plan.setup.load;
        let every = micros(load.every).max(1_000);
        self.client.turns += 1;
        let turn = self.client.turns;
        let pause = self.client.chance.between(turn * 16, every / 2, every * 3 / 2);
        self.at(self.now.plus_micros(pause), SimulatedEvent::Client);
        let machines = &self.machines;
        let now = self.now;
        self.client.open.retain(|open| {
            let young = now.since(open.began).as_micros() < GIVE_UP_US.into();
            young && machines[open.host.index()].run == open.run
        });
        if !self.client.on || load.every.is_zero() {
            // A client that asks for nothing sees no outage.
            return self.service.last.iter_mut().for_each(|last| *last = now);
        }
        for host in self.plan.setup.mirror_nodes().filter(|it| machines[it.index()].os.address) {
            self.net.count_blocked_tcp(HostId::C, host);
            self.net.count_blocked_tcp(host, HostId::C);
        }
        if !self.plan.setup.has_data() {
            if self.plan.setup.mirror_nodes().any(|host| self.serves_clients(host)) {
                self.service.served(now);
            }
            return;
        }
        let waits = |open: &Transaction| now.since(open.began).as_micros() < WAIT_LIMIT_US.into();
        // When the application exits, its connections are reset, even if disk I/O is still pending.
        let connected =
            |open: &&Transaction| machines[open.host.index()].os.app != ApplicationState::Stopped;
        let full = self.client.open.iter().filter(connected).count() >= OPEN_MAX;
        if full || self.client.open.iter().any(waits) {
            return;
        }
        let draws = self.client.chance.child(turn);
        // In one turn out of eight, the application writes without a client request, so the write
        // happens even if clients cannot reach the node.
        let without_client = draws.hits(1, 125_000);
        let reachable: Vec<HostId> = self
            .plan
            .setup
            .mirror_nodes()
            .filter(|host| self.is_reachable(*host, without_client))
            .collect();
        if reachable.is_empty() {
            return;
        }
        let host = reachable[draws.below(2, reachable.len() as u64) as usize];
        self.transact(host, draws);
    }

    /// Returns the start time of the oldest transaction that is waiting for its barrier. Ignores
    /// transactions that started before the latest acknowledgement.
    pub(super) fn commits_wait_since(&self) -> Option<SimTime> {
        let acknowledged = self.oracle().ledger().last_ack().map(|(at, _)| at);
        let waiting = self.client.open.iter().filter(|open| {
            open.barrier.is_some()
                && self.machines[open.host.index()].os.app == ApplicationState::Runs
        });
        waiting.map(|open| open.began).filter(|began| Some(*began) > acknowledged).min()
    }

    pub(super) fn has_open_barrier(&self, host: HostId) -> bool {
        self.client.open.iter().any(|open| open.host == host && open.barrier.is_some())
    }

    fn is_reachable(&self, host: HostId, without_client: bool) -> bool {
        let machine = &self.machines[host.index()];
        let client = self.net.carries_tcp(HostId::C, host) && self.net.carries_tcp(host, HostId::C);
        let writes = match machine.os.app {
            ApplicationState::Runs => without_client || (machine.os.address && client),
            // A starting application serves no clients yet, but it may already commit writes as
            // part of its crash recovery.
            ApplicationState::Starting => without_client,
            _ => false,
        };
        writes && machine.is_live() && matches!(machine.daemon, Daemon::Node(_) | Daemon::Hosted(_))
    }

    fn transact(&mut self, host: HostId, draws: Chance) {
        let mut transaction = Transaction {
            host,
            run: self.machines[host.index()].run,
            began: self.now,
            writes: Vec::new(),
            pending: BTreeMap::new(),
            barrier: None,
            is_from_plan: false,
            read: None,
        };
        let own = self.extension.as_mut().and_then(|it| it.request(draws.bits(6)));
        let request = own.unwrap_or_else(|| self.draw_request(draws));
        if let Request::Read(block) = request {
            let id = self.client.call();
            transaction.read = Some((id, block, self.oracle().ledger().acked(block)));
            self.client.open.push(transaction);
            return self.volume_call(host, id, ApplicationCall::Read { block });
        }
        let mut calls = Vec::new();
        let Request::Write(blocks) = request else { return };
        for (number, block) in (0..).zip(blocks) {
            if transaction.writes.iter().any(|(b, _)| *b == block) {
                continue;
            }
            let tag = self.oracle().ledger().next_tag();
            self.fact(Fact::Submitted(host, block, tag));
            let id = self.client.call();
            transaction.writes.push((block, tag));
            transaction.pending.insert(id, (block, tag));
            let sync = draws.child(number).hits(1, 125_000);
            calls.push((id, ApplicationCall::Write { block, content: Block::whole(tag), sync }));
        }
        self.client.open.push(transaction);
        for (id, call) in calls {
            self.volume_call(host, id, call);
        }
    }

    /// Writes a block as a local program on `host` would, even if the host is not allowed to write.
    pub(super) fn write_without_client(&mut self, host: HostId) {
        self.control.wrote[host.index()] = None;
        let block = 0;
        let tag = self.oracle().ledger().next_tag();
        self.fact(Fact::Submitted(host, block, tag));
        let id = self.client.call();
        self.client.open.push(Transaction {
            host,
            run: self.machines[host.index()].run,
            began: self.now,
            writes: vec![(block, tag)],
            pending: BTreeMap::from([(id, (block, tag))]),
            barrier: None,
            is_from_plan: true,
            read: None,
        });
        self.volume_call(
            host,
            id,
            ApplicationCall::Write { block, content: Block::whole(tag), sync: false },
        );
    }

    fn draw_request(&self, draws: Chance) -> Request {
        let load = self.plan.setup.load;
        if draws.hits(3, load.reads_ppm) {
            return Request::Read(draws.below(4, load.blocks));
        }
        let numbers = 0..draws.between(5, 1, load.writes_max.max(1));
        Request::Write(numbers.map(|number| self.pick_block(draws, number)).collect())
    }

    fn pick_block(&self, draws: Chance, number: u64) -> u64 {
        let load = self.plan.setup.load;
        if load.hot_blocks == 0 {
            return draws.below(16 + number, load.blocks);
        }
        let first = self.now.as_micros() / 1_000_000 % load.blocks;
        (first + draws.below(16 + number, load.hot_blocks)) % load.blocks
    }

    fn meter_reply(&mut self, host: HostId) {
        // A real secondary applies changes on the thread that acknowledges them. While its disk
        // hangs, the application of a real site therefore gets no replies.
        let is_held = self.plan.setup.site.is_some()
            && self.machines[host.other().index()].disk.faults.hangs
            && self.shows(host, havre_core::status::State::Prim, None);
        if self.serves_clients(host) && !is_held {
            self.service.served(self.now);
        }
    }

    /// Handles a reply from the data path. When all writes of a transaction have completed, the
    /// client sends a barrier. When the barrier has completed, the transaction counts as
    /// acknowledged.
    pub(super) fn answered(&mut self, host: HostId, id: CallId, answer: CallAnswer) {
        let known = |open: &Transaction| {
            open.pending.contains_key(&id)
                || open.barrier == Some(id)
                || open.read.is_some_and(|(read, ..)| read == id)
        };
        let Some(index) = self.client.open.iter().position(known) else { return };
        let open = &mut self.client.open[index];
        if let Some((_, block, floor)) = open.read {
            self.client.open.remove(index);
            if let CallAnswer::Content(content) = answer {
                self.fact(Fact::Read(host, block, content, floor));
            }
            return;
        }
        if open.is_from_plan {
            let done = answer == CallAnswer::Done;
            self.control.wrote[host.index()] = Some(done);
        }
        if answer != CallAnswer::Done {
            // The application abandons the transaction, and its writes stay unacknowledged.
            self.client.open.remove(index);
            return;
        }
        if open.barrier == Some(id) {
            let done = self.client.open.remove(index);
            self.meter_reply(host);
            return self.fact(Fact::Acked(host, done.writes));
        }
        open.pending.remove(&id);
        if open.pending.is_empty() {
            self.client.calls += 1;
            let barrier = CallId(self.client.calls);
            self.client.open[index].barrier = Some(barrier);
            self.volume_call(host, barrier, ApplicationCall::Barrier);
        }
    }
}
