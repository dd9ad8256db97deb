//! Decides whether a module's peer is alive, based on heartbeats over several networks.
//!
//! There is one instance for each module and peer, because each module has its own timeouts. The
//! peer is alive while its heartbeats arrive on at least one network. [`link`] numbers and
//! validates the heartbeats.
//!
//! ```text
//!                   heartbeat            timeout on every network
//!   no heartbeat yet ---------> alive  <------------------------> not responding
//! ```
//!
//! If the local daemon was not scheduled for a while, missing heartbeats are not the peer's fault.
//! A network that has timed out is therefore always checked a second time. If the timeout itself
//! was noticed late, the network gets a grace period of a few heartbeat intervals. Without these
//! rules, nodes with short timeouts would fail over needlessly under load (docs/performance.md).

pub mod link;
pub mod runs;

use std::{collections::BTreeMap, time::Duration};

use crate::{
    config::cluster::LinkTiming,
    ids::LinkId,
    machine::{Machine, Out},
    status::MirrorSafeguards,
    time::Instant,
};

/// If this node notices a timeout at least this late, the network gets a grace period.
const LATE_MIN: Duration = Duration::from_millis(20);
/// The delay before a network that has timed out is checked again. Only the second check counts,
/// because heartbeats that arrived while the daemon was not scheduled may still be unread.
const SECOND_LOOK: Duration = Duration::from_millis(2);
/// The length of the grace period after a timeout was noticed late, in heartbeat intervals.
const GRACE_PULSES: u32 = 2;
/// If no heartbeat arrives for this many heartbeat intervals, the status shows the peer as overdue.
const OVERDUE_PULSES: u32 = 4;

/// For this long after a change of the configuration, the longer of the old and new timeouts
/// applies.
const CHANGE_GRACE: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipInput {
    /// A new heartbeat from the peer arrived on this network.
    Heard(LinkId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipAction {
    /// The peer's heartbeats started or stopped arriving on a network.
    LinkChanged {
        link: LinkId,
        /// Whether heartbeats arrive on the network now.
        up: bool,
    },
    /// The peer's heartbeats arrive on at least one network.
    PeerAlive,
    /// The peer's heartbeats have stopped on all networks.
    PeerSilent,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
struct LinkLiveness {
    timing: LinkTiming,
    /// A new timeout from a change of the configuration, together with the time at which it takes
    /// effect.
    pending_timeout: Option<(Instant, Duration)>,
    up: bool,
    expires: Instant,
    graced: bool,
}

impl LinkLiveness {
    fn new(timing: LinkTiming) -> Self {
        Self {
            timing,
            pending_timeout: None,
            up: false,
            expires: Instant::FAR_FUTURE,
            graced: false,
        }
    }
}

/// Tracks whether one peer is alive, using the timeouts of one module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Membership {
    links: BTreeMap<LinkId, LinkLiveness>,
    alive: bool,
}

impl Membership {
    /// Creates a state machine that monitors the peer on these networks.
    pub fn new(links: impl IntoIterator<Item = (LinkId, LinkTiming)>) -> Self {
        let links = links.into_iter().map(|(id, timing)| (id, LinkLiveness::new(timing)));
        Self { links: links.collect(), alive: false }
    }

    /// Monitors the peer on these networks from now on. The longer of the old and new timeouts
    /// applies for a while, because the peer may receive the new settings later than this node.
    pub fn configure(
        &mut self,
        now: Instant,
        links: impl IntoIterator<Item = (LinkId, LinkTiming)>,
    ) {
        let mut before = std::mem::take(&mut self.links);
        for (link, timing) in links {
            let watch = match before.remove(&link) {
                Some(mut watch) => {
                    let longer = timing.timeout.max(watch.timing.timeout);
                    watch.pending_timeout = Some((now + CHANGE_GRACE, timing.timeout));
                    watch.timing = LinkTiming { timeout: longer, ..timing };
                    watch
                }
                None => LinkLiveness::new(timing),
            };
            self.links.insert(link, watch);
        }
        // The new settings may have removed the only network on which heartbeats arrived. Give the
        // remaining networks one timeout to deliver a heartbeat. If none does, the peer is declared
        // lost.
        if self.alive && !self.links.values().any(|link| link.up) {
            for link in self.links.values_mut() {
                (link.up, link.expires) = (true, now + link.timing.timeout);
            }
        }
    }

    /// Returns whether the peer's heartbeats arrive on any network.
    pub fn alive(&self) -> bool {
        self.alive
    }

    /// Returns whether the peer's heartbeats have stopped although the peer has not timed out yet.
    /// The result is only displayed, and affects no decision.
    pub fn is_overdue(&self, now: Instant) -> bool {
        let is_late = |link: &LinkLiveness| {
            let silence = link.timing.timeout.saturating_sub(link.expires.since(now));
            silence > MirrorSafeguards::OVERDUE_MIN.max(link.timing.pulse * OVERDUE_PULSES)
        };
        self.alive && self.links.values().filter(|link| link.up).all(is_late)
    }

    /// Returns whether heartbeats arrive on this network.
    pub fn link_up(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|w| w.up)
    }

    fn settle(&mut self, out: &mut Out<MembershipAction>) {
        let alive = self.links.values().any(|w| w.up);
        if alive != self.alive {
            self.alive = alive;
            out.push(if alive {
                MembershipAction::PeerAlive
            } else {
                MembershipAction::PeerSilent
            });
        }
    }
}

impl Machine for Membership {
    type Input = MembershipInput;
    type Action = MembershipAction;

    fn handle(&mut self, now: Instant, input: MembershipInput, out: &mut Out<MembershipAction>) {
        let MembershipInput::Heard(link) = input;
        let Some(watch) = self.links.get_mut(&link) else { return };
        if let Some((_, timeout)) = watch.pending_timeout.take_if(|(at, _)| now >= *at) {
            watch.timing.timeout = timeout;
        }
        watch.expires = now + watch.timing.timeout;
        watch.graced = false;
        if !watch.up {
            watch.up = true;
            out.push(MembershipAction::LinkChanged { link, up: true });
        }
        self.settle(out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<MembershipAction>) {
        for (&link, watch) in &mut self.links {
            if !watch.up || now < watch.expires {
                continue;
            }
            if !watch.graced {
                watch.graced = true;
                let late = now.since(watch.expires) >= LATE_MIN;
                let grace = if late { watch.timing.pulse * GRACE_PULSES } else { SECOND_LOOK };
                watch.expires = now + grace;
                continue;
            }
            watch.up = false;
            watch.expires = Instant::FAR_FUTURE;
            out.push(MembershipAction::LinkChanged { link, up: false });
        }
        self.settle(out);
    }

    fn deadline(&self) -> Option<Instant> {
        self.links.values().filter(|w| w.up).map(|w| w.expires).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_times_out_after_its_only_working_network_is_removed() {
        let timing =
            LinkTiming { pulse: Duration::from_millis(100), timeout: Duration::from_secs(1) };
        let mut membership = Membership::new([(LinkId(0), timing), (LinkId(1), timing)]);
        let (mut now, mut out) = (Instant::from_millis(10_000), Out::new());
        membership.handle(now, MembershipInput::Heard(LinkId(0)), &mut out);
        membership.configure(now, [(LinkId(1), timing)]);
        assert!(membership.alive());
        for _ in 0..3 {
            let Some(deadline) = membership.deadline() else { break };
            now = deadline;
            membership.handle_timeout(now, &mut out);
        }
        assert!(!membership.alive(), "a peer without heartbeats never timed out");
    }
}
