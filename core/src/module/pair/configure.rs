//! Applies new settings to a running mirror: heartbeats, time limits and the hosts that the quorum
//! pings.

use std::collections::BTreeSet;

use super::{MirrorModule, PartAction, mirror};
use crate::{
    config::module::QuorumPolicy,
    effect::Effect,
    ids::NodeId,
    machine::Out,
    membership::Membership,
    module::{LocalNode, ModuleSetup},
    quorum::{NextWitness, QuorumInput},
    time::Instant,
};

impl MirrorModule {
    pub fn restrain(
        &mut self,
        now: Instant,
        restraint: mirror::MirrorRestraint,
        out: &mut Out<Effect>,
    ) {
        self.expire(now, out);
        let steps = self.send_to_mirror(now, mirror::MirrorInput::Restrained(restraint));
        self.route(now, steps, out);
        self.watchdog(now, out);
    }

    pub fn has_parted(&self) -> bool {
        self.mirror.has_parted()
    }

    /// Changes the peer and the witness. The members in `arrived` are new machines.
    pub fn switch_layout(
        &mut self,
        now: Instant,
        setup: &ModuleSetup,
        LocalNode { cluster, node }: LocalNode<'_>,
        arrived: &BTreeSet<NodeId>,
        out: &mut Out<Effect>,
    ) {
        self.expire(now, out);
        let settings = mirror::MirrorSettings::new(self.id, setup, cluster, node);
        let is_new_peer = settings.peer != self.peer || arrived.contains(&settings.peer);
        self.peer = settings.peer;
        let witness = match arrived.contains(&NodeId::WITNESS) {
            false => NextWitness::Unchanged,
            true if self.mirror.switches_in_sync() => NextWitness::Heir,
            true => NextWitness::Uninformed,
        };
        let (mut of_quorum, mut of_mirror) = (Out::new(), Out::new());
        self.quorum.switch_layout(now, settings.policy, self.peer, witness, &mut of_quorum);
        self.mirror.switch_layout(now, settings, is_new_peer, &mut of_mirror);
        let steps = of_mirror.drain().map(PartAction::Mirror);
        self.route(now, steps.chain(of_quorum.drain().map(PartAction::Quorum)).collect(), out);
        if is_new_peer {
            // `configure` adds the networks again, and they count as down until the new peer
            // speaks.
            self.membership = Membership::new([]);
            let steps = self.send_to_quorum(now, QuorumInput::PeerAlive(false));
            self.route(now, steps, out);
        }
        self.configure(now, setup, LocalNode { cluster, node });
        self.watchdog(now, out);
    }

    /// Applies the settings that may change while the module runs. Under the policy `lease`, the
    /// timeouts are fixed, because the length of the lease is derived from them.
    pub fn configure(
        &mut self,
        now: Instant,
        setup: &ModuleSetup,
        LocalNode { cluster, node }: LocalNode<'_>,
    ) {
        let heartbeats = setup.config.heart.heartbeats.iter();
        let links: Vec<_> = heartbeats
            .filter_map(|h| Some((cluster.lan_named(&h.name)?, h.timing, h.name.clone())))
            .collect();
        let settings = mirror::MirrorSettings::new(self.id, setup, cluster, node);
        (self.timeout, self.believed) = (settings.timeout, settings.believed());
        self.link_names = links.iter().map(|(id, _, name)| (*id, name.clone())).collect();
        if let QuorumPolicy::Ping(targets) = &setup.config.quorum {
            self.ping_targets.clone_from(targets);
        }
        self.membership.configure(now, links.into_iter().map(|(id, timing, _)| (id, timing)));
        self.mirror.configure(settings);
    }
}
