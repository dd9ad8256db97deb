//! Applies new settings to a running mirror: heartbeats, time limits and the hosts that the quorum
//! pings.

use super::{MirrorModule, mirror};
use crate::{
    config::module::QuorumPolicy,
    module::{LocalNode, ModuleSetup},
    time::Instant,
};

impl MirrorModule {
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
