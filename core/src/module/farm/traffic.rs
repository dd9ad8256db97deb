//! Keeps the packet filter of a farm up to date, and handles the filter's reports.

use super::{FarmModule, mode::FarmMode, shares::FilterConditions};
use crate::{
    effect::{Effect, ModuleCommand},
    event::{Actor, EventKind},
    filter::{FilterEvent, FilterRequest},
    ids::OpId,
    machine::Out,
    module::runner::ModuleKind,
    mutant::{self, Mutant},
    status::DrainState,
    time::Instant,
};

impl FarmModule {
    /// Extends the validity of the packet filter's table after heartbeats were sent. The table
    /// stays valid for as long as the other members will count this node as alive. Of the latest
    /// heartbeats to the members, the oldest was sent at `first` and the newest at `last`.
    pub fn announced(&mut self, (first, last): (Instant, Instant), out: &mut Out<Effect>) {
        self.last_heartbeat_at = last;
        if self.roster.peers.is_empty() || !self.settings.filtered() || self.lapsed {
            return;
        }
        // The margin of one sixteenth allows for clock drift and for the delay of the filter.
        let until = first + self.settings.follower_timeout * 15 / 16;
        if self.until.is_some_and(|known| known >= until) {
            return;
        }
        self.until = Some(until);
        if self.shares.table().is_some() && !mutant::active(Mutant::FarmNeverExpires) {
            let (op, module) = (self.runner.ops.take(), self.settings.module);
            let request = FilterRequest::Extend { until };
            out.push(Effect::Filter { op, module, request });
        }
    }

    /// Sends a new table to the packet filter if the table's inputs have changed. Does nothing
    /// until the previous table is in force.
    pub(super) fn refresh(&mut self, out: &mut Out<Effect>) {
        if !self.stale || self.shares.busy() || self.shares.table().is_none() {
            return;
        }
        self.stale = false;
        self.lapsed = false;
        self.command_filter(out);
    }

    /// Sends the table for the current view to the packet filter. Returns `None` if the table is
    /// unchanged.
    pub(super) fn command_filter(&mut self, out: &mut Out<Effect>) -> Option<OpId> {
        let conditions = FilterConditions {
            open: self.open,
            listened: self.listening.is_none(),
            draining: self.drain != DrainState::No,
            until: self.until.filter(|_| !mutant::active(Mutant::FarmNeverExpires)),
        };
        let table = self.shares.due(&self.settings, self.view, &self.roster, conditions)?;
        let (op, module) = (self.runner.ops.take(), self.settings.module);
        let request = FilterRequest::Set(self.shares.commanded(op, table, self.view));
        out.push(Effect::Filter { op, module, request });
        Some(op)
    }

    pub(super) fn filter_event(&mut self, now: Instant, event: FilterEvent, out: &mut Out<Effect>) {
        match event {
            FilterEvent::Connections { table, established, foreign } => {
                self.connections = established;
                self.stale |= self.shares.looked(table, &foreign);
                let current = self.shares.table().is_some_and(|known| known.number == table);
                let emptied = established == 0 && current && !self.shares.takes();
                if self.drain == DrainState::Under && emptied && !self.shares.busy() {
                    self.drain = DrainState::Done;
                    self.notify(EventKind::Drained, out);
                    if std::mem::take(&mut self.drain_stops) {
                        self.obey(now, ModuleCommand::Stop, Actor::Automatic, out);
                    }
                }
            }
            // The filter repeats its report until the stop procedure has removed it. Those reports
            // must not cut the stop script short.
            FilterEvent::Failed { .. } if self.mode == FarmMode::Stopping => {}
            FilterEvent::Failed { error } => self.unfiltered(now, error, out),
        }
    }

    /// Logs an event when one of this node's shares changes, and when the node starts or stops
    /// accepting clients.
    pub(super) fn report_shares(&mut self, out: &mut Out<Effect>) {
        let shares: Vec<u16> =
            (0..self.settings.groups.len()).map(|group| self.share(group)).collect();
        for (index, share) in shares.iter().enumerate() {
            if self.reported_shares[index] != *share {
                let group = self.settings.groups[index].0.clone();
                self.notify(EventKind::ShareChanged { group, share: *share }, out);
            }
        }
        self.reported_shares = shares;
        let open = self.takes();
        if std::mem::replace(&mut self.reported_open, open) != open {
            self.notify(EventKind::TrafficChanged { open }, out);
        }
    }
}
