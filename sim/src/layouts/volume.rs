//! A model of the data path, and a client that writes through it. A copy is the number of
//! acknowledged writes that it holds, and a resync takes a moment.

use havre_core::{
    effect::{NodeInput, Outcome, SourceActivity, VolumeEvent, VolumeRequest},
    generation::Generation,
    status::StorageTarget,
};

use super::{LayoutWorld, MODULE};

/// Whom the barriers of a source wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BarrierPartner {
    Nobody,
    Host(usize),
    /// Barriers block until the request `Standalone` arrives.
    Blocked,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ModelVolume {
    Idle,
    Source { generation: Generation, partner: BarrierPartner, is_admitting: bool },
    Target { generation: Generation, source: Option<usize> },
}

impl ModelVolume {
    pub(super) fn perform(&mut self, request: &VolumeRequest) -> Outcome {
        match (request, &mut *self) {
            (&VolumeRequest::Serve { generation, held }, _) => {
                let partner = if held { BarrierPartner::Blocked } else { BarrierPartner::Nobody };
                *self = Self::Source { generation, partner, is_admitting: false };
            }
            (VolumeRequest::Admit { .. }, Self::Source { is_admitting, .. }) => {
                *is_admitting = true
            }
            (
                VolumeRequest::Standalone { generation: new },
                Self::Source { generation, partner, .. },
            ) => {
                (*generation, *partner) = (*new, BarrierPartner::Nobody);
            }
            (&VolumeRequest::Follow { generation, .. }, _) => {
                *self = Self::Target { generation, source: None };
            }
            (VolumeRequest::Fence | VolumeRequest::Close { .. } | VolumeRequest::Settle, _) => {
                *self = Self::Idle;
            }
            (VolumeRequest::Probe(probe), Self::Source { .. })
                if probe.target == StorageTarget::DataPath =>
            {
                return Outcome::Source(SourceActivity::default());
            }
            _ => {}
        }
        Outcome::Done
    }
}

fn lost() -> VolumeEvent {
    VolumeEvent::PeerLost { reason: "the connection broke".to_owned() }
}

impl LayoutWorld {
    fn volume(&self, host: usize) -> ModelVolume {
        self.hosts[host].daemon.as_ref().map_or(ModelVolume::Idle, |daemon| daemon.volume)
    }

    fn change_volume(&mut self, host: usize, volume: ModelVolume, event: VolumeEvent) {
        self.hosts[host].daemon.iter_mut().for_each(|daemon| daemon.volume = volume);
        self.feed(host, Some(NodeInput::Volume { module: MODULE, event }));
    }

    pub(super) fn run_volume(&mut self, host: usize) {
        let is_time = self.pick(8) == 0;
        match self.volume(host) {
            ModelVolume::Source { partner: BarrierPartner::Nobody, .. } => self.write(host, None),
            ModelVolume::Source {
                generation,
                partner: BarrierPartner::Host(target),
                is_admitting,
            } => {
                let follows =
                    self.volume(target) == ModelVolume::Target { generation, source: Some(host) };
                if follows && self.are_connected(host, target) {
                    self.write(host, Some(target));
                } else if is_time {
                    let partner = BarrierPartner::Blocked;
                    self.change_volume(
                        host,
                        ModelVolume::Source { generation, partner, is_admitting },
                        lost(),
                    );
                }
            }
            ModelVolume::Source { partner: BarrierPartner::Blocked, .. } if is_time => {
                self.change_volume(host, self.volume(host), VolumeEvent::BarrierHeld);
            }
            ModelVolume::Target { generation, source: Some(source) } if is_time => {
                let partner = BarrierPartner::Host(host);
                if self.volume(source)
                    != (ModelVolume::Source { generation, partner, is_admitting: true })
                {
                    self.change_volume(host, ModelVolume::Idle, lost());
                }
            }
            ModelVolume::Target { generation, source: None } if is_time => {
                self.resync(host, generation)
            }
            _ => {}
        }
    }

    fn resync(&mut self, target: usize, generation: Generation) {
        let signature =
            |host: usize| Some(self.hosts[host].daemon.as_ref()?.setup.as_ref()?.signature);
        let waiting = [BarrierPartner::Nobody, BarrierPartner::Blocked]
            .map(|partner| ModelVolume::Source { generation, partner, is_admitting: true });
        let admits = |source: &usize| {
            waiting.contains(&self.volume(*source))
                && signature(*source) == signature(target)
                && self.are_connected(*source, target)
        };
        let Some(source) = (0..self.hosts.len()).find(admits) else {
            // A real target is refused, or gives up connecting.
            if self.pick(10) == 0 {
                self.change_volume(target, ModelVolume::Idle, lost());
            }
            return;
        };
        self.hosts[target].writes = self.hosts[source].writes;
        let (partner, event) =
            (BarrierPartner::Host(target), VolumeEvent::CaughtUp { generation, bytes_copied: 0 });
        self.change_volume(
            source,
            ModelVolume::Source { generation, partner, is_admitting: true },
            event.clone(),
        );
        self.change_volume(target, ModelVolume::Target { generation, source: Some(source) }, event);
    }

    fn write(&mut self, source: usize, target: Option<usize>) {
        let (held, acknowledged) = (self.hosts[source].writes, self.acknowledged);
        if held != acknowledged && !self.is_impatient {
            return self.fail(format!(
                "host {source} serves {held} of {acknowledged} acknowledged writes"
            ));
        }
        (self.acknowledged, self.tally.writes) = (held + 1, held + 1);
        target.into_iter().chain([source]).for_each(|host| self.hosts[host].writes = held + 1);
    }
}
