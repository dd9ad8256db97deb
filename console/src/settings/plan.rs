//! Works out what a draft would change, on which nodes, and what prevents it from being applied.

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
    preflight::resources::NewResources,
    refusal::SettingsRefusal,
    stored::{SettingsVersion, StoredSettings, on_disk},
};
use crate::{cluster_status::ClusterStatus, context::Console};

/// Some changes need the caller's explicit permission. These are the permissions that the caller
/// can grant.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct ChangeConsent {
    /// Stop the application if the change requires it, and start it again afterwards.
    pub(super) stop: bool,
    /// Change this node only.
    pub(super) local: bool,
    /// Continue even if another node has different settings from this node.
    pub(super) overwrite: bool,
}

pub(super) struct ChangePlan {
    pub(super) module: String,
    pub(super) stored: StoredSettings,
    pub(super) base: SettingsVersion,
    /// The module's package after the change.
    pub(super) package: Package,
    /// The parser's findings. If they include an error, the fields below are empty.
    pub(super) findings: Vec<Diagnostic>,
    pub(super) changes: Vec<ConfigurationChange>,
    pub(super) needs_stop: bool,
    pub(super) resources: NewResources,
    /// The module's nodes after the change, in the order of `cluster.xml`.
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
            let mut resources = NewResources::default();
            let (mut findings, changes, needs_stop, members) =
                match folders.preview(module, stored.id, &package, cluster) {
                    Ok(preview) => {
                        let config = preview.module.config;
                        if let Some(active) = folders.active_named(module, cluster) {
                            resources = NewResources::between(&active.config, &config);
                        }
                        // Any node could run a module of mode `light`. Keep such a module on the
                        // nodes that already have it.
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
            Ok(Self {
                module,
                stored,
                base,
                package,
                findings,
                changes,
                needs_stop,
                resources,
                members,
            })
        })
        .await
    }

    pub(super) fn has_errors(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity == Severity::Error)
    }

    /// Returns the nodes that receive the change.
    pub(super) fn nodes(&self, console: &Console, consent: ChangeConsent) -> Vec<String> {
        if consent.local { vec![console.own_name().to_owned()] } else { self.members.clone() }
    }

    /// Returns the nodes on which the module must be stopped before the change.
    pub(super) fn to_stop(&self, console: &Console, consent: ChangeConsent) -> Vec<String> {
        let cluster_status = console.cluster_status();
        let own = cluster_status.status(console.own_name(), &self.module).map(|own| own.signature);
        let mut started = self.nodes(console, consent);
        started.retain(|node| {
            cluster_status.status(node, &self.module).is_some_and(|status| {
                // A module in state WAIT must be stopped, because it accepts no new settings, not
                // even settings that would end its wait.
                let waits = (status.state, status.phase) == (State::Wait, Phase::NotReady);
                let missed_a_change = own != Some(status.signature);
                !status.stays_stopped() && (self.needs_stop || waits || missed_a_change)
            })
        });
        started
    }

    /// Checks whether the change can be applied now. The page and the API both use this check.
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

/// Returns whether the node had the module in its last report.
fn has_module(cluster_status: &ClusterStatus, node: &str, module: &str) -> bool {
    let answer = cluster_status.node(node).and_then(|node| node.answer.as_ref());
    answer.is_some_and(|report| report.snapshot.node.modules.iter().any(|one| one.name == module))
}

pub(super) fn is_split(cluster_status: &ClusterStatus, module: &str) -> bool {
    let cause = cluster_status.module(module).map(|module| &module.verdict.cause);
    matches!(cause, Some(VerdictCause::TwoPrimaries | VerdictCause::Diverged))
}

/// Returns whether a resync is in progress. During a resync, a node accepts no new configuration,
/// even if the change needs no stop.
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
