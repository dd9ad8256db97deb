//! Converts the facts of a run into the lanes of a chart. A *lane* shows one aspect of a machine,
//! such as its state or its virtual IP address. It consists of *stretches*, which are time
//! intervals during which that aspect did not change.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use havre_core::{
    event::EventKind,
    ids::NodeId,
    status::{Phase, State},
};

use super::story;
use crate::{fact::Fact, net::HostId, time::SimTime};

/// The end of a stretch that lasts beyond the last fact.
pub(super) const OPEN: SimTime = SimTime::from_micros(u64::MAX);
/// If more links than this have lost their heartbeats, the label shows only their number.
const PEERS_NAMED_MAX: usize = 3;

/// A pause of the client counts as an outage if it is this many times longer than the median.
const OUTAGE_PAUSES: u32 = 6;

/// One row in a machine's part of the chart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    State,
    Application,
    Address,
    Share,
    Heartbeats,
    /// Whether the client is served.
    Service,
}

/// The colour of a stretch's bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BarTone {
    Serves,
    Follows,
    Changes,
    Blocked,
    Down,
}

#[derive(Debug)]
pub(super) struct Stretch {
    pub(super) from: SimTime,
    pub(super) until: SimTime,
    pub(super) tone: BarTone,
    pub(super) label: String,
}

impl Stretch {
    pub(super) const fn lasts(&self) -> Duration {
        self.until.since(self.from)
    }
}

/// The non-empty lanes of each machine.
pub(super) type Lanes = BTreeMap<HostId, BTreeMap<Lane, Vec<Stretch>>>;

/// `end` is the time at which the run has ended. `names` holds the names of real nodes, and is
/// empty for simulated nodes.
pub(super) fn of(timeline: &[(SimTime, Fact)], end: SimTime, names: &[String]) -> Lanes {
    let mut machines: BTreeMap<HostId, Machine> = BTreeMap::new();
    for (at, fact) in timeline.iter().filter(|(_, fact)| !fact.is_frequent()) {
        if let Some(host) = fact.host() {
            let new = || Machine { names: names.to_vec(), ..Machine::default() };
            machines.entry(host).or_insert_with(new).observe(*at, fact);
        }
    }
    machines.extend(client(timeline, end).map(|client| (HostId::C, client)));
    machines.into_iter().map(|(host, machine)| (host, machine.lanes)).collect()
}

/// Shows when the client got replies. A pause counts as an outage if it is much longer than usual.
fn client(timeline: &[(SimTime, Fact)], end: SimTime) -> Option<Machine> {
    let is_reply = |fact: &Fact| match fact {
        Fact::Taken(_, nodes) => !nodes.is_empty(),
        other => matches!(other, Fact::Acked(..) | Fact::Read(..)),
    };
    let replies = Vec::from_iter(timeline.iter().filter(|it| is_reply(&it.1)).map(|it| it.0));
    let mut pauses = Vec::from_iter(replies.windows(2).map(|pair| pair[1] - pair[0]));
    pauses.sort_unstable();
    let usual = *pauses.get(pauses.len() / 2)? * OUTAGE_PAUSES;
    let mut client = Machine::default();
    for (at, next) in replies.iter().zip(replies.iter().skip(1).chain([&end])) {
        client.begin(*at, Lane::Service, BarTone::Serves, "served");
        if next.since(*at) > usual {
            let label = format!("no reply for {:.1} s", next.since(*at).as_secs_f64());
            client.begin(*at, Lane::Service, BarTone::Blocked, &label);
        }
    }
    Some(client)
}

#[derive(Default)]
struct Machine {
    names: Vec<String>,
    /// The reason why the daemon is not running, or `None` if it is running.
    down: Option<&'static str>,
    paused: bool,
    state: Option<(State, Phase)>,
    silent: BTreeSet<(NodeId, String)>,
    lanes: BTreeMap<Lane, Vec<Stretch>>,
}

impl Machine {
    fn observe(&mut self, at: SimTime, fact: &Fact) {
        match fact {
            Fact::PoweredOff(..) => {
                self.paused = false;
                self.loses_daemon(at, "no power");
                self.end(at, Lane::Application);
                self.end(at, Lane::Address);
            }
            // A journal does not tell why it has a gap.
            Fact::Crashed(_) if !self.names.is_empty() => self.loses_daemon(at, "not recorded"),
            Fact::Crashed(_) => self.loses_daemon(at, "daemon dead"),
            Fact::Started(_) => (self.down, self.state) = (None, None),
            Fact::Paused(_) => self.paused = true,
            Fact::Resumed(_) => self.paused = false,
            Fact::AppRuns(_) => self.begin(at, Lane::Application, BarTone::Serves, "runs"),
            Fact::AppStopped(..) => self.end(at, Lane::Application),
            Fact::AddressSet(_) => self.begin(at, Lane::Address, BarTone::Serves, "held"),
            Fact::AddressExpires(_) => self.begin(at, Lane::Address, BarTone::Changes, "expires"),
            Fact::AddressRemoved(_) => self.end(at, Lane::Address),
            // The laboratory may read a daemon's last log lines after the daemon has died. Ignore
            // those events.
            Fact::Event(_, event) if self.down.is_none() => self.reports(at, &event.kind),
            _ => {}
        }
        let (tone, label) = self.condition();
        self.begin(at, Lane::State, tone, &label);
    }

    fn loses_daemon(&mut self, at: SimTime, why: &'static str) {
        self.down = Some(why);
        self.silent.clear();
        self.end(at, Lane::Heartbeats);
        self.end(at, Lane::Share);
    }

    fn reports(&mut self, at: SimTime, event: &EventKind) {
        match event {
            EventKind::StateChanged { to, .. } => self.state = Some(*to),
            EventKind::ShareChanged { share: 0, .. } => self.end(at, Lane::Share),
            EventKind::ShareChanged { share, .. } => {
                self.begin(at, Lane::Share, BarTone::Follows, &format!("{share}/256"));
            }
            EventKind::LinkChanged { peer, link, up } => {
                if *up {
                    self.silent.remove(&(*peer, link.clone()));
                } else {
                    self.silent.insert((*peer, link.clone()));
                }
                match self.silence() {
                    Some(label) => self.begin(at, Lane::Heartbeats, BarTone::Blocked, &label),
                    None => self.end(at, Lane::Heartbeats),
                }
            }
            _ => {}
        }
    }

    fn silence(&self) -> Option<String> {
        let name = |(peer, link): &(NodeId, String)| {
            let real = self.names.get(usize::from(peer.0));
            format!("{} on {link}", real.map_or_else(|| story::node(*peer), String::as_str))
        };
        match self.silent.len() {
            0 => None,
            1..=PEERS_NAMED_MAX => {
                Some(self.silent.iter().map(name).collect::<Vec<_>>().join(", "))
            }
            count => Some(format!("{count} links")),
        }
    }

    fn condition(&self) -> (BarTone, String) {
        if let Some(why) = self.down.or(self.paused.then_some("paused")) {
            return (BarTone::Down, why.to_owned());
        }
        let Some((state, phase)) = self.state else {
            return (BarTone::Follows, "daemon runs".to_owned());
        };
        let tone = match (state, phase) {
            (State::Second, Phase::Ready) => BarTone::Follows,
            (_, Phase::Ready) => BarTone::Serves,
            (_, Phase::Transient) => BarTone::Changes,
            (_, Phase::NotReady) => BarTone::Blocked,
        };
        (tone, format!("{state} {phase}"))
    }

    fn begin(&mut self, at: SimTime, lane: Lane, tone: BarTone, label: &str) {
        if self.open(lane).is_none_or(|stretch| stretch.label != label) {
            self.end(at, lane);
            let stretch = Stretch { from: at, until: OPEN, tone, label: label.to_owned() };
            self.lanes.entry(lane).or_default().push(stretch);
        }
    }

    fn end(&mut self, at: SimTime, lane: Lane) {
        if let Some(stretch) = self.open(lane) {
            stretch.until = at;
        }
    }

    fn open(&mut self, lane: Lane) -> Option<&mut Stretch> {
        self.lanes.get_mut(&lane)?.last_mut().filter(|stretch| stretch.until == OPEN)
    }
}
