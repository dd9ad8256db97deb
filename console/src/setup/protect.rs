//! The last step of the set-up: distributes the module to all its servers and starts it, like
//! `havre module config`, `prim` and `second`. The step can be repeated as long as the module has
//! never run.

use std::fs;

use havre_core::{
    config::module::ReplicatedKind, ids::ModuleId, replication::quarantine::CopyReplacement,
    status::State,
};
use havre_runtime::{
    api::distribution::PackageDistribution,
    packages::{ModuleFolders, archive::CONFIGURATION},
    volume::quarantine::QuarantineConsent,
};

use super::{
    SetupRefusal, SetupResult,
    applications::ServicePart,
    blocking,
    checks::{self, SetupFinding},
    disks::{DiskSizing, job, words::about_disks},
    plan::{PlannedModule, SetupPlan},
    repair::{self, SetupRepair},
    site::SetupSite,
    start,
    survey::{self, ServerSurvey},
    words,
};
use crate::{
    quarantine::concern_text,
    settings::preflight::{ApplicationRun, Preflight},
    words::Language,
};

/// The user's answers about the data of a mirror.
pub struct KeptData {
    /// The server whose data is kept.
    pub keep: String,
    /// Whether the other server's data may be replaced despite a warning.
    pub is_confirmed: bool,
    /// The sizes of the virtual disks on Windows, as the user has typed them.
    pub sizes: Vec<String>,
}

/// A plan with the current surveys of its servers, and the findings of the checks.
pub struct CheckedPlan {
    pub module: PlannedModule,
    pub surveys: Vec<(String, ServerSurvey)>,
    pub findings: Vec<SetupFinding>,
}

/// Builds the module of a plan. Fails if an answer is invalid or the name is taken.
pub(super) async fn admit(site: &SetupSite, plan: SetupPlan) -> SetupResult<PlannedModule> {
    let lists = site.ask(site.nodes(), |client| async move { client.installed().await }).await?;
    let all = || lists.iter().flat_map(|(node, list)| list.iter().map(move |entry| (node, entry)));
    let same = all().find(|(_, entry)| entry.name == plan.name);
    let free = (1..u16::MAX).find(|id| all().all(|(_, entry)| entry.id != *id)).unwrap_or(0);
    let (own, id) = (site.clone(), ModuleId(same.map_or(free, |(_, entry)| entry.id)));
    let module = blocking(move || plan.module(&own, id)).await?;
    match same {
        Some((node, _)) if !is_unfinished(site, &module).await? => {
            Err(words::name_taken(site.language, &module.name, node).into())
        }
        _ => Ok(module),
    }
}

/// Returns whether an earlier attempt installed this same module but never started it.
async fn is_unfinished(site: &SetupSite, module: &PlannedModule) -> SetupResult<bool> {
    let (own, name) = (site.clone(), module.name.clone());
    let active = blocking(move || {
        let active = ModuleFolders::of(&own.state_dir).active_named(&name, own.membership.config());
        active.map(|active| fs::read(active.dir.join(CONFIGURATION))).transpose()
    });
    let is_same = active.await?.is_some_and(|bytes| bytes == module.text.as_bytes());
    let its = start::statuses(site, &module.name, &module.members).await?;
    Ok(is_same && its.iter().all(|(_, it)| it.state == State::Stop && it.lineage.current.is_none()))
}

impl CheckedPlan {
    pub async fn of(site: &SetupSite, plan: SetupPlan) -> SetupResult<Self> {
        let module = admit(site, plan).await?;
        let surveys = survey::of(site, &module).await?;
        let mut findings = checks::judge(site.language, &module, &surveys);
        let is_shipped = module.application.is_some();
        let preflight = Preflight {
            language: site.language,
            module: &module.name,
            id: module.id,
            zip: &module.zip,
            runs_confcheck: true,
            application: if is_shipped { ApplicationRun::Shipped } else { ApplicationRun::Unknown },
        };
        let nodes: Vec<_> = module.members.iter().map(|n| (n.clone(), site.client(n))).collect();
        checks::add_tried(site.language, &module, preflight.run(&nodes).await.0, &mut findings);
        Ok(Self { module, surveys, findings })
    }

    pub fn check_passed(&self, site: &SetupSite) -> SetupResult<()> {
        let Some(obstacle) = checks::obstacle(&self.findings) else { return Ok(()) };
        Err(words::correct_first(site.language, &obstacle.sentence).into())
    }

    /// Checks whether the user must confirm the choice of the server `keep`, whose data will be
    /// kept. If so, returns the other server and a text that describes both copies.
    pub(super) fn concern(&self, l: Language, keep: &str) -> Option<(&str, String)> {
        let (_, chosen) = self.surveys.iter().find(|(node, _)| node == keep)?;
        let mut others = self.surveys.iter().filter(|(node, _)| node != keep);
        others.find_map(|(other, survey)| {
            survey.folders.iter().find_map(|(path, replaced)| {
                let sides = CopyReplacement {
                    replaced: replaced.size(),
                    incoming: Some(chosen.folders.get(path)?.size()),
                    free_bytes: Some(replaced.free_bytes),
                    is_related: false,
                };
                Some((other.as_str(), concern_text(l, path, other, sides.concern()?, &sides)))
            })
        })
    }

    /// Checks whether the data of `keep` may replace the data of the other server.
    pub fn check_choice(
        &self,
        site: &SetupSite,
        keep: &str,
        is_confirmed: bool,
    ) -> SetupResult<()> {
        let l = site.language;
        let Some((_, chosen)) = self.surveys.iter().find(|(node, _)| node == keep) else {
            return Err(words::choose_server(l, self.module.members.join(", ")).into());
        };
        for (path, data) in &chosen.folders {
            if let Some(sentence) = checks::lacks_room(l, path, data, &self.surveys) {
                return Err(sentence.into());
            }
        }
        match self.concern(l, keep).filter(|_| !is_confirmed) {
            Some((other, text)) => {
                Err(format!("{text} {}", words::choose_or_confirm(l, other)).into())
            }
            None => Ok(()),
        }
    }

    /// Installs and starts the module. Returns when every server has accepted its start command. If
    /// the module needs [`disks`](Self::disks), returns as soon as the job that fills them and
    /// starts the module has begun. `choice` applies only to a mirror.
    pub async fn protect(&self, site: &SetupSite, choice: &KeptData) -> SetupResult<()> {
        let (name, keep) = (&self.module.name, choice.keep.as_str());
        self.check_passed(site)?;
        if self.module.is_mirror() {
            self.check_choice(site, keep, choice.is_confirmed)?;
        }
        let sizes = self.disks().take(site.language, keep, &choice.sizes)?;
        self.distribute(site).await?;
        if let Some((other, _)) = self.concern(site.language, keep) {
            let consent = QuarantineConsent::Quarantine;
            // Ignore a failure. The other server then simply asks for confirmation again before its
            // copy is replaced.
            let _ = site.client(other).confirm_resync(&self.module.name, consent).await;
        }
        repair::make(site, &self.stops()).await?;
        if !sizes.is_empty() {
            return job::begin(site, keep, name, sizes).await;
        }
        let primary = self.module.is_mirror().then_some(keep);
        start::module(site, name, &self.module.members, primary).await
    }

    async fn distribute(&self, site: &SetupSite) -> SetupResult<()> {
        let PlannedModule { id, name, zip, members, .. } = &self.module;
        let mut nodes: Vec<_> = members.iter().map(|n| (n.clone(), site.client(n))).collect();
        // Install on this node first, because `is_unfinished` looks at this node's installed module
        // to recognise an earlier attempt.
        nodes.sort_by_key(|(node, _)| node != site.membership.name());
        let all = PackageDistribution { module: name, id: *id, package: zip, nodes: &nodes };
        let report = all.run().await.map_err(SetupRefusal::quoting)?;
        let left = report.left_behind.iter().map(|one| site.failed_on(&one.node, &one.cause));
        let done = report.configured.iter();
        let failed =
            done.filter_map(|one| Some(site.failed_on(&one.node, one.scripts.complaint()?)));
        left.chain(failed).next().map_or(Ok(()), Err)
    }

    /// Returns the folders that must move onto virtual disks. Only Windows has any.
    pub fn disks(&self) -> DiskSizing<'_> {
        let kind = self.module.config.rfs.as_ref().map(|rfs| rfs.disk.kind);
        let has_disks = cfg!(windows) && kind == Some(ReplicatedKind::Directory);
        let folders = if has_disks { self.module.folders() } else { Vec::new() };
        DiskSizing { folders, surveys: &self.surveys }
    }

    /// Says what happens to the data of the server that is not chosen.
    pub fn replacement(&self, l: Language) -> String {
        if self.disks().folders.is_empty() { words::other_is_replaced(l) } else { about_disks(l) }
    }

    fn stops(&self) -> Vec<(String, SetupRepair)> {
        let mut stops = Vec::new();
        let services = self.module.needs().services;
        for (name, _) in services.iter().filter(|(_, part)| *part == ServicePart::InTheWay) {
            let runs = |it: &ServerSurvey| it.services.get(name).is_some_and(|facts| facts.runs);
            let nodes = self.surveys.iter().filter(|(_, it)| runs(it)).map(|(node, _)| node);
            stops.extend(nodes.map(|node| (node.clone(), SetupRepair::StopService(name.clone()))));
        }
        stops
    }
}
