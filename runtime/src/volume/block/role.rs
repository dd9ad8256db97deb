//! Switches a block volume between its roles (idle, source and target), opens and closes the images
//! for each role, and runs the current role.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use havre_core::{
    effect::{Outcome, VolumeEvent, VolumeRequest},
    machine::earliest,
    replication::intent::DirtyRegionId,
    time::Instant,
};
use havre_replication::driver::{DataPathDriver, DataPathRole, DataPathRoles, SourceDriver as _};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

use super::{
    BlockSettings, DiskAccess,
    disks::ModuleDisks,
    port::IscsiPort,
    quarantine,
    source::{self, ServedSource},
    target::{self, ServedTarget},
    waker::LoopWaker,
    work::is_full,
};
use crate::volume::room;

/// The maximum duration of one sleep. It is limited because `poll` does not count the time during
/// which the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

pub(super) struct BlockRoles {
    settings: BlockSettings,
    waker: Arc<LoopWaker>,
    events: UnboundedSender<VolumeEvent>,
    roles: DataPathRoles<ServedSource, ServedTarget, oneshot::Sender<Outcome>>,
    port: IscsiPort,
}

impl DataPathDriver for BlockRoles {
    type Source = ServedSource;
    type Target = ServedTarget;
    type Asker = oneshot::Sender<Outcome>;

    fn roles(&mut self) -> &mut DataPathRoles<ServedSource, ServedTarget, Self::Asker> {
        &mut self.roles
    }

    fn change_role(&mut self, request: &VolumeRequest) -> Option<Outcome> {
        Some(
            self.change(request)
                .unwrap_or_else(|error| Outcome::Failed(self.describe_error(&error))),
        )
    }

    fn answer(&mut self, asker: Self::Asker, outcome: Outcome) {
        // The caller may no longer be waiting for the reply.
        let _ = asker.send(outcome);
    }

    fn report(&mut self, event: VolumeEvent) {
        // Sending fails only while the daemon is shutting down.
        let _ = self.events.send(event);
    }
}

impl Drop for BlockRoles {
    fn drop(&mut self) {
        self.end_role();
    }
}

impl BlockRoles {
    pub(super) fn new(
        settings: BlockSettings,
        waker: Arc<LoopWaker>,
        events: UnboundedSender<VolumeEvent>,
    ) -> Self {
        let roles = DataPathRoles::default();
        Self { port: IscsiPort::new(&settings), settings, waker, events, roles }
    }

    /// Reads the clock and passes the time to the current role.
    pub(super) fn now(&mut self) -> Instant {
        let now = (self.settings.system.clock)();
        match &mut self.roles.role {
            DataPathRole::Idle => {}
            DataPathRole::Source(source) => source.now = now,
            DataPathRole::Target(target) => target.now = now,
        }
        now
    }

    /// Formats an error. If a file could not be created because the file system has run out of
    /// inodes, the message says so.
    fn describe_error(&self, error: &anyhow::Error) -> String {
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref());
        let mut places = self.settings.images.iter().chain([&self.settings.notes]);
        match causes.any(is_full).then(|| places.find(|place| room::is_out_of_inodes(place))) {
            Some(Some(full)) => format!("{error:#}; {}", room::remedy(full)),
            _ => format!("{error:#}"),
        }
    }

    fn change(&mut self, request: &VolumeRequest) -> Result<Outcome> {
        // End the current role, and discard the secret with which iSCSI initiators log in. A change
        // from idle to source keeps the secret. This daemon may be taking over from an earlier
        // daemon, whose initiators still use it.
        if !matches!((request, &self.roles.role), (VolumeRequest::Serve { .. }, DataPathRole::Idle))
        {
            self.end_role();
            self.port.withdraw();
            DiskAccess::withdraw(&self.settings.notes)?;
        }
        match *request {
            VolumeRequest::Prepare => {
                self.report_quarantined();
                self.port.open()?;
                let foreign = ModuleDisks::inspect(&self.settings)?;
                return Ok(foreign.map_or(Outcome::Done, Outcome::Foreign));
            }
            VolumeRequest::Serve { generation, held } => {
                let mut source =
                    source::start(&self.settings, generation, &mut self.port, &self.waker)?;
                source.state().machine.hold_barriers(held);
                self.roles.role = DataPathRole::Source(Box::new(source));
            }
            VolumeRequest::Follow { generation, quarantine_as, full, .. } => {
                // Fail if the iSCSI port cannot be opened. Without the port, this node could not
                // take over, so it must not appear ready to do so.
                self.port.open()?;
                let target = target::start(&self.settings, generation, quarantine_as, &self.waker);
                self.report_quarantined();
                let target = target?;
                if full {
                    target.host.workers.disks().mark(&[DirtyRegionId::EVERYTHING])?;
                }
                self.roles.role = DataPathRole::Target(Box::new(target));
            }
            _ => {}
        }
        Ok(Outcome::Done)
    }

    fn end_role(&mut self) {
        match std::mem::take(&mut self.roles.role) {
            DataPathRole::Idle => {}
            DataPathRole::Source(mut source) => source.host.workers.keep_waiting(&source.jobs),
            DataPathRole::Target(mut target) => target.host.workers.keep_waiting(&target.jobs),
        }
    }

    fn report_quarantined(&mut self) {
        self.report(VolumeEvent::QuarantinedFiles(quarantine::unacknowledged(&self.settings)));
    }

    /// Does all work that is possible without blocking. Returns whether there was any.
    pub(super) fn turn(&mut self, now: Instant) -> bool {
        let active = match &mut self.roles.role {
            DataPathRole::Idle => false,
            DataPathRole::Source(source) => source::turn(source, now),
            DataPathRole::Target(target) => target::turn(target, now),
        };
        active | self.advance()
    }

    pub(super) fn sleep(&mut self, now: Instant) {
        let limit = |at: Option<Instant>| at.map_or(SLEEP_MAX, |at| at.since(now).min(SLEEP_MAX));
        if !matches!(self.roles.role, DataPathRole::Source(_)) {
            self.port.refuse_connections(now);
        }
        match &mut self.roles.role {
            DataPathRole::Idle => self.waker.sleep(std::iter::empty(), SLEEP_MAX),
            DataPathRole::Source(source) => {
                let limit = limit(earliest(source.deadline(), Some(source.host.deadline())));
                self.waker.sleep(source.host.before_sleep(), limit);
            }
            // If the target has no free buffer, it cannot receive, so the peer's socket is not
            // polled. The loop is then woken when a disk job ends.
            DataPathRole::Target(target) => {
                let peer = target.has_room().then_some(&target.host.peer);
                let deadline = earliest(target.deadline(), peer.and_then(|peer| peer.deadline()));
                self.waker.sleep(peer.into_iter().flat_map(|peer| peer.awaited()), limit(deadline));
            }
        }
    }
}
