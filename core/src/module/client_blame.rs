//! Blames a node whose own clients cannot connect, and decides when that blame ends.
//!
//! Only clients could prove a repair, and a blamed node has none. Any sign of a change therefore
//! ends the blame, after a pause that doubles while that does not help.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::{net::Ipv4Addr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    probe::{AskedPaths, ClientHandshakes, PathFinding, PingResult},
    time::Instant,
};

/// So many probes must have seen the failure, over this long a time.
const PROBES_MIN: u32 = 3;
const LASTING: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_secs(20);
/// Without a sign of a change, the node may be tried again after this pause.
const PAUSE_MAX: Duration = Duration::from_mins(10);
/// The first pause while no node serves any client, so that a retry interrupts nobody.
const OUTAGE_PAUSE_MIN: Duration = Duration::from_mins(2);
/// The longest pause while the nodes share a fault that spares some clients.
const SHARED_PAUSE_MAX: Duration = Duration::from_hours(1);
/// The pauses begin anew after this much time without a failure.
const MEMORY: Duration = Duration::from_hours(1);
/// If the cause is shared, the node that has taken over fails within this time.
const SPREADING: Duration = Duration::from_secs(45);
/// A node serves other clients while it has done so this recently.
const SERVICE_LIFE: Duration = Duration::from_secs(20);
/// A host that is turned away asks again within this time, if it is a client.
const NEWCOMER_LIFE: Duration = Duration::from_mins(2);

impl ClientHandshakes {
    /// The firewall may be meant to shut hosts out. Therefore only former clients count, most of
    /// them or five, and only while no other one is served.
    fn are_turned_away(self) -> bool {
        self.is_refusing
            && self.refused >= (self.former / 2 + 1).min(5)
            && !(self.serves_others || self.has_accepted)
    }

    /// Nobody intends a loss, but among many clients a few always have a bad line.
    fn are_lost(self) -> bool {
        self.lost >= self.former.clamp(1, 2).max(self.former / 4)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlamedFor {
    Refusals,
    LostReplies,
}

/// A time in which clients could not connect, with the circumstances whose change ends the blame.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct FailingSpell {
    first: Instant,
    last: Instant,
    probes: u32,
    /// A client whom the replies have not reached, and what has then become of a ping.
    lost_client: Option<Ipv4Addr>,
    first_ping: Option<PingResult>,
    /// Whether the latest ping has reached that client. Its router may have replied all along.
    has_path: bool,
    /// When other clients were last served.
    served_at: Option<Instant>,
    /// How many ports the knocks have found open.
    open_ports: Option<u8>,
    settings: Option<u64>,
    were_others_bad: bool,
    /// Whether the others were bad, but are no longer, and this node has not failed since.
    have_others_recovered: bool,
    /// Whether the others have failed too late for a cause that all nodes share.
    have_others_failed_anew: bool,
}

impl FailingSpell {
    const fn begin(now: Instant) -> Self {
        Self {
            first: now,
            last: now,
            probes: 0,
            lost_client: None,
            first_ping: None,
            has_path: false,
            served_at: None,
            open_ports: None,
            settings: None,
            were_others_bad: false,
            have_others_recovered: false,
            have_others_failed_anew: false,
        }
    }

    const fn extend(&mut self, now: Instant) {
        (self.last, self.probes) = (now, self.probes.saturating_add(1));
    }

    fn is_lasting(&self) -> bool {
        self.probes >= PROBES_MIN && self.last >= self.first + LASTING
    }

    fn is_partial(self) -> bool {
        self.served_at.is_some_and(|at| at + SERVICE_LIFE > self.last)
    }
}

/// When all nodes have first and last been bad at once, without a gap of [`MEMORY`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct SharedFault {
    first: Instant,
    last: Instant,
    has_caused_retry: bool,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct ClientBlame {
    spell: Option<FailingSpell>,
    /// How many spells a sign of a change has ended, and when the last one did.
    pardons: Option<(u32, Instant)>,
    shared: Option<SharedFault>,
    /// The refusals since the daemons' start. They change only the verdict, because the hosts may
    /// be no clients.
    newcomers: Option<FailingSpell>,
}

impl ClientBlame {
    pub(super) fn asked(&self) -> AskedPaths {
        let pinged = self.spell.and_then(|it| it.lost_client);
        AskedPaths { seeks_repair: self.spell.is_some(), pinged, ..AskedPaths::default() }
    }

    /// One lost client is enough if only this node `lacks_echo`, because its line is then good.
    pub(super) fn note(&mut self, now: Instant, found: PathFinding, lacks_echo: bool) {
        let handshakes = found.handshakes;
        let are_lost = handshakes.are_lost() || lacks_echo && handshakes.lost > 0;
        if handshakes.has_accepted && !are_lost {
            self.spell = None;
        }
        self.newcomers.take_if(|it| handshakes.has_accepted || now >= it.last + NEWCOMER_LIFE);
        if handshakes.refused_newcomers > 0 && !found.is_overloaded {
            self.newcomers.get_or_insert(FailingSpell::begin(now)).extend(now);
        }
        let has_changed = self.spell.as_mut().is_some_and(|it| {
            let reply = found.ping.max(found.connection);
            it.has_path = it.lost_client.is_some() && reply == PingResult::Echo;
            let is_back = it.lost_client.is_some()
                && reply > *it.first_ping.get_or_insert(reply)
                && reply >= PingResult::NearEcho;
            let differs = |settings| *it.settings.get_or_insert(settings) != settings;
            found.settings.is_some_and(differs) || is_back
        });
        let lost_client = handshakes.lost_client.filter(|_| are_lost);
        if (lost_client.is_some() || handshakes.are_turned_away()) && !found.is_overloaded {
            let spell = self.spell.get_or_insert(FailingSpell::begin(now));
            spell.extend(now);
            spell.lost_client = spell.lost_client.or(lost_client);
        } else if has_changed {
            self.pardon_after_pause(now);
        }
        let serves = handshakes.has_accepted || handshakes.serves_others;
        if let Some(spell) = self.spell.as_mut().filter(|_| serves) {
            spell.served_at = Some(now);
        }
    }

    /// Learns how many ports the knocks find open here, and whether all other nodes have none.
    pub(super) fn hear(&mut self, now: Instant, open_ports: u8, are_others_bad: bool) {
        let Some(spell) = &mut self.spell else { return };
        if are_others_bad {
            self.shared.take_if(|it| now >= it.last + MEMORY);
            let begun = SharedFault { first: now, last: spell.last, has_caused_retry: false };
            let shared = self.shared.get_or_insert(begun);
            // A shared fault that hits only rare clients seems new whenever one of them comes, and
            // each retry interrupts the clients that are served.
            if now >= shared.last.max(spell.last) + SPREADING
                && !(spell.is_partial() && shared.has_caused_retry)
            {
                (spell.have_others_failed_anew, shared.has_caused_retry) = (true, true);
            }
            (shared.last, spell.were_others_bad) = (now, true);
        }
        spell.have_others_recovered = spell.were_others_bad
            && !are_others_bad
            && self.shared.is_some_and(|it| spell.last <= it.last);
        // Each node may have had a fault of its own, so this one must show a path too. Clients may
        // answer no probe, and a lasting recovery of the others must then do.
        let is_over = spell.has_path || self.shared.is_some_and(|it| now >= it.last + PAUSE_MAX);
        if spell.open_ports.replace(open_ports).is_some_and(|before| open_ports > before) {
            // A knock may get lost, and says little about the way beyond the gateway.
            match spell.lost_client {
                Some(_) => self.pardon_after_pause(now),
                None => self.spell = None,
            }
        } else if are_others_bad && spell.have_others_failed_anew
            || !are_others_bad && spell.were_others_bad && is_over
        {
            self.pardon_after_pause(now);
        }
    }

    /// A lossy link explains them, and the nodes can compare their links without a move.
    pub(super) fn excuse_lost_replies(&mut self) {
        self.spell.take_if(|it| it.lost_client.is_some());
    }

    fn pardon_after_pause(&mut self, now: Instant) {
        let count = self.pardons.filter(|(_, at)| now < *at + MEMORY).map_or(0, |it| it.0);
        let pause = PAUSE_MAX.min(FIRST_PAUSE * (1 << count.min(8)));
        if self.spell.take_if(|it| now >= it.last + pause).is_some() {
            self.pardons = Some((count.saturating_add(1), now));
        }
    }

    fn lasting(&self) -> Option<FailingSpell> {
        self.spell.filter(FailingSpell::is_lasting)
    }

    pub(super) fn cause(&self) -> Option<BlamedFor> {
        Some(self.lasting()?.lost_client.map_or(BlamedFor::Refusals, |_| BlamedFor::LostReplies))
    }

    pub(super) fn have_others_recovered(&self) -> bool {
        self.spell.is_some_and(|it| it.have_others_recovered)
    }

    pub(super) fn has_refused(&self) -> bool {
        self.cause() == Some(BlamedFor::Refusals)
            || self.newcomers.is_some_and(|it| it.is_lasting())
    }

    /// Returns when this node has last failed its clients, unless it has served some of them.
    pub(super) fn served_nobody_at(&self) -> Option<Instant> {
        let spell = self.lasting().or(self.newcomers.filter(FailingSpell::is_lasting))?;
        (!spell.is_partial()).then_some(spell.last)
    }

    /// Returns whether the node must not be tried yet. Trying it would interrupt the clients that
    /// another node serves, and is in vain if the nodes share a fault. A repair may leave no sign,
    /// so the pause then only grows with the age of that fault.
    pub(super) fn bars_node(&self, now: Instant, are_others_bad: bool) -> bool {
        self.lasting().is_some_and(|it| {
            let pause = match self.shared.filter(|_| are_others_bad) {
                None => PAUSE_MAX,
                Some(shared) if it.is_partial() => {
                    it.last.since(shared.first).clamp(PAUSE_MAX, SHARED_PAUSE_MAX)
                }
                Some(_) => it.last.since(it.first).clamp(OUTAGE_PAUSE_MIN, PAUSE_MAX),
            };
            now < it.last + pause
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct BlamedNode {
        blame: ClientBlame,
        seconds: u64,
        are_others_bad: bool,
    }

    impl BlamedNode {
        /// Returns whether the node is barred after probes for so many seconds.
        fn run(&mut self, seconds: u64, found: PathFinding) -> bool {
            let mut now = Instant::ZERO;
            for _ in 0..seconds / 2 {
                self.seconds += 2;
                now = Instant::ZERO + Duration::from_secs(self.seconds);
                self.blame.note(now, found, false);
                self.blame.hear(now, 1, self.are_others_bad);
            }
            self.blame.bars_node(now, self.are_others_bad)
        }
    }

    fn idle(settings: u64) -> PathFinding {
        PathFinding { settings: Some(settings), ..Default::default() }
    }

    fn refusing(former: usize, refused: usize) -> PathFinding {
        let handshakes =
            ClientHandshakes { former, refused, is_refusing: true, ..Default::default() };
        PathFinding { handshakes, ..idle(0) }
    }

    fn losing(former: usize, lost: usize, has_accepted: bool) -> PathFinding {
        let lost_client = Some(Ipv4Addr::new(10, 2, 0, 1));
        let handshakes =
            ClientHandshakes { has_accepted, former, lost, lost_client, ..Default::default() };
        PathFinding { handshakes, ..idle(0) }
    }

    #[test]
    fn a_few_banned_clients_or_bad_lines_are_no_fault_of_the_node() {
        for (found, expected) in [
            (refusing(3, 1), false),
            (refusing(3, 2), true),
            (refusing(10, 2), false),
            (refusing(100, 5), true),
            (losing(10, 1, true), false),
            (losing(10, 2, true), true),
            (losing(100, 10, true), false),
        ] {
            assert_eq!(BlamedNode::default().run(20, found), expected, "{found:?}");
        }
    }

    #[test]
    fn hosts_that_were_never_served_change_the_verdict_while_they_ask_and_bar_nothing() {
        let handshakes = ClientHandshakes { refused_newcomers: 1, ..Default::default() };
        let (mut node, asking) = (BlamedNode::default(), PathFinding { handshakes, ..idle(0) });
        let mut is_down_after =
            |seconds, found| !node.run(seconds, found) && node.blame.served_nobody_at().is_some();
        assert!(!is_down_after(8, asking) && is_down_after(8, asking));
        assert!(is_down_after(100, idle(0)) && !is_down_after(20, idle(0)));
    }

    #[test]
    fn new_settings_end_the_blame_after_a_pause_that_doubles() {
        let mut node = BlamedNode::default();
        for pause in [20, 40, 80] {
            assert!(node.run(20, refusing(1, 1)) && node.run(pause - 2, idle(1)));
            assert!(!node.run(2, idle(1)));
        }
        assert!(node.run(20, refusing(1, 1)) && node.run(500, idle(0)));
    }

    #[test]
    fn an_echo_or_a_new_fault_of_the_other_node_ends_the_blame() {
        let mut node = BlamedNode::default();
        assert!(node.run(20, losing(1, 1, false)) && node.run(100, idle(0)));
        assert!(!node.run(2, PathFinding { ping: PingResult::Echo, ..idle(0) }));
        assert!(node.run(20, refusing(1, 1)) && node.run(100, idle(0)));
        node.are_others_bad = true;
        assert!(!node.run(2, idle(0)));
    }

    #[test]
    fn a_relapse_of_the_other_node_causes_a_retry_but_only_one_if_some_clients_are_served() {
        for is_partial in [false, true] {
            let mut node = BlamedNode::default();
            for is_retried in [true, !is_partial] {
                node.are_others_bad = true;
                assert!(node.run(20, losing(2, 2, is_partial)) && node.run(20, idle(0)));
                node.are_others_bad = false;
                assert!(node.run(60, idle(0)));
                node.are_others_bad = true;
                assert_eq!(node.run(2, idle(0)), !is_retried, "{is_partial}");
            }
        }
    }

    #[test]
    fn a_router_that_has_replied_all_along_shows_no_repair_but_the_client_does() {
        let replying = |connection, found| PathFinding { connection, ..found };
        let mut node = BlamedNode { are_others_bad: true, ..Default::default() };
        assert!(node.run(20, replying(PingResult::NearEcho, losing(2, 2, true))));
        node.are_others_bad = false;
        assert!(node.run(100, replying(PingResult::NearEcho, idle(0))));
        assert!(!node.run(2, replying(PingResult::Echo, idle(0))));
    }

    #[test]
    fn a_missed_knock_does_not_excuse_a_node_that_still_loses_its_clients() {
        let mut node = BlamedNode::default();
        assert!(node.run(20, losing(1, 1, false)));
        node.blame.hear(Instant::ZERO + Duration::from_secs(node.seconds), 0, false);
        assert!(node.run(2, losing(1, 1, false)) && node.blame.served_nobody_at().is_some());
    }

    #[test]
    fn a_node_is_tried_ever_more_seldom_while_both_lose_only_some_clients() {
        let mut node = BlamedNode { are_others_bad: true, ..Default::default() };
        for pause in [600, 640, 1_300, 2_620, 3_600, 3_600] {
            assert!(node.run(20, losing(2, 2, true)) && node.run(pause - 4, idle(0)), "{pause}");
            assert!(!node.run(4, idle(0)), "{pause}");
        }
    }

    #[test]
    fn a_node_is_tried_soon_and_then_every_ten_minutes_while_nobody_is_served() {
        let mut node = BlamedNode { are_others_bad: true, ..Default::default() };
        for pause in [120, 158, 336, 600, 600] {
            assert!(node.run(20, losing(1, 1, false)) && node.run(pause - 2, idle(0)), "{pause}");
            assert!(!node.run(2, idle(0)), "{pause}");
        }
    }

    #[test]
    fn a_shared_loss_is_forgotten_ten_minutes_after_its_end_if_the_clients_answer_no_probe() {
        for is_shared in [false, true] {
            let mut node = BlamedNode { are_others_bad: is_shared, ..Default::default() };
            assert!(node.run(20, losing(2, 2, false)));
            node.are_others_bad = false;
            node.run(598, idle(0));
            assert!(node.blame.cause().is_some());
            assert_eq!(node.blame.have_others_recovered(), is_shared);
            node.run(2, idle(0));
            assert_eq!(node.blame.cause().is_none(), is_shared);
        }
    }

    #[test]
    fn a_shared_loss_is_blamed_until_the_other_node_recovers_and_a_ping_gets_through() {
        let echoing = PathFinding { ping: PingResult::Echo, ..idle(0) };
        for is_partial in [false, true] {
            let mut node = BlamedNode::default();
            assert!(
                node.run(20, PathFinding { ping: PingResult::Echo, ..losing(2, 2, is_partial) })
            );
            assert!(node.run(30, echoing));
            assert_eq!(node.blame.served_nobody_at().is_none(), is_partial);
            node.are_others_bad = true;
            assert_eq!(node.run(500, idle(0)), is_partial);
            node.are_others_bad = false;
            assert!(node.run(2, idle(0)) && node.blame.cause().is_some());
            assert!(!node.run(2, echoing) && node.blame.cause().is_none());
        }
    }
}
