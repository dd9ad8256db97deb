//! What a draft would change, on which nodes, and what stands in its way.

use havre_core::{
    config::{
        difference::ConfigurationChange,
        error::{ConfigErrors, Diagnostic, Severity},
        module::ServiceMode,
    },
    status::{Phase, State},
    verdict::VerdictCause,
};
use havre_runtime::packages::{
    ModuleError,
    archive::{CONFIGURATION, Package},
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{
    draft::SettingsDraft,
    refusal::SettingsRefusal,
    stored::{SettingsVersion, StoredSettings, on_disk},
};
use crate::{cluster_status::ClusterStatus, context::Console};

/// What a change may do that it does not do unasked.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct ChangeConsent {
    /// Stop the application if the change needs that, and start it again.
    pub(super) stop: bool,
    /// Change this node only.
    pub(super) local: bool,
    /// Go on although another node runs other settings than this one.
    pub(super) overwrite: bool,
}

pub(super) struct ChangePlan {
    pub(super) module: String,
    pub(super) stored: StoredSettings,
    pub(super) base: SettingsVersion,
    /// The module as it would be.
    pub(super) package: Package,
    /// With an error among them, the fields below are empty.
    pub(super) findings: Vec<Diagnostic>,
    pub(super) changes: Vec<ConfigurationChange>,
    pub(super) needs_stop: bool,
    /// In the order of `cluster.xml`.
    pub(super) members: Vec<String>,
}

impl ChangePlan {
    pub(super) async fn of(
        console: &Console,
        module: &str,
        draft: SettingsDraft,
    ) -> Result<Self, SettingsRefusal> {
        let cluster_status = console.cluster_status();
        on_disk(console, module, move |folders, module, cluster| {
            let stored = StoredSettings::read(folders, module)?;
            let package = draft.edit.package(folders, module, stored.package.clone())?;
            let (mut findings, changes, needs_stop, members) =
                match folders.preview_change(module, stored.id, &package, cluster) {
                    Ok(preview) => {
                        let config = preview.module.config;
                        // Any node could run a light module; it stays on those that do.
                        let is_light = config.service.mode == ServiceMode::Light;
                        let members = (cluster.node_ids().filter(|id| config.members.contains(id)))
                            .map(|id| cluster.name_of(id).to_owned())
                            .filter(|node| !is_light || has_module(&cluster_status, node, module))
                            .collect();
                        (preview.module.notices, preview.changes, preview.needs_stop, members)
                    }
                    Err(ModuleError::Config(errors)) => (errors.0, Vec::new(), false, Vec::new()),
                    Err(error) => return Err(error.into()),
                };
            findings.iter_mut().for_each(|finding| finding.file = CONFIGURATION.into());
            findings.sort_by_key(|finding| finding.severity);
            let (module, base) = (module.to_owned(), draft.base);
            Ok(Self { module, stored, base, package, findings, changes, needs_stop, members })
        })
        .await
    }

    pub(super) fn has_errors(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Error)
    }

    /// The nodes that get it.
    pub(super) fn nodes(&self, console: &Console, consent: ChangeConsent) -> Vec<String> {
        if consent.local { vec![console.own_name().to_owned()] } else { self.members.clone() }
    }

    /// Those of them on which the module must be stopped first.
    pub(super) fn to_stop(&self, console: &Console, consent: ChangeConsent) -> Vec<String> {
        let cluster_status = console.cluster_status();
        let own = cluster_status.status(console.own_name(), &self.module).map(|own| own.signature);
        let mut started = self.nodes(console, consent);
        started.retain(|node| {
            cluster_status.status(node, &self.module).is_some_and(|status| {
                // A node that waits takes no settings, although they may be why it waits.
                let waits = (status.state, status.phase) == (State::Wait, Phase::NotReady);
                let missed_a_change = own != Some(status.signature);
                status.state != State::Stop && (self.needs_stop || waits || missed_a_change)
            })
        });
        started
    }

    /// Whether it may be applied now. Page and interface both ask this.
    pub(super) fn allowed(
        &self,
        console: &Console,
        consent: ChangeConsent,
    ) -> Result<(), SettingsRefusal> {
        let cluster_status = console.cluster_status();
        let present = cluster_status.module(&self.module).map_or(&[][..], |module| &module.members);
        let stops = !self.to_stop(console, consent).is_empty();
        Err(if is_split(&cluster_status, &self.module) {
            SettingsRefusal::SplitBrain
        } else if self.has_errors() {
            SettingsRefusal::Errors(ConfigErrors(self.findings.clone()))
        } else if self.base != self.stored.version {
            SettingsRefusal::Outdated
        } else if let Some(node) = (present.iter()).find(|node| {
            !self.members.contains(node) && has_module(&cluster_status, node, &self.module)
        }) {
            SettingsRefusal::DropsMember(node.clone())
        } else if let Some(node) = first_silent(&cluster_status, &self.nodes(console, consent)) {
            SettingsRefusal::Silent(node.clone())
        } else if is_copying(&cluster_status, &self.module) {
            SettingsRefusal::Copying
        } else if stops && !consent.stop {
            SettingsRefusal::NeedsStop
        } else {
            return Ok(());
        })
    }
}

/// Whether the node had the module when it answered last.
fn has_module(cluster_status: &ClusterStatus, node: &str, module: &str) -> bool {
    let answer = cluster_status.node(node).and_then(|node| node.answer.as_ref());
    answer.is_some_and(|said| said.snapshot.node.modules.iter().any(|one| one.name == module))
}

pub(super) fn is_split(cluster_status: &ClusterStatus, module: &str) -> bool {
    let cause = cluster_status.module(module).map(|module| &module.verdict.cause);
    matches!(cause, Some(VerdictCause::TwoPrimaries | VerdictCause::Diverged))
}

/// A node that is being resynchronised takes no configuration, not even one that needs no stop.
pub(super) fn is_copying(cluster_status: &ClusterStatus, module: &str) -> bool {
    let cause = cluster_status.module(module).map(|module| &module.verdict.cause);
    matches!(cause, Some(VerdictCause::Resynchronising { .. }))
}

pub(super) fn first_silent<'a>(
    cluster_status: &ClusterStatus,
    nodes: &'a [String],
) -> Option<&'a String> {
    nodes.iter().find(|node| cluster_status.node(node).is_none_or(|node| node.current().is_none()))
}
