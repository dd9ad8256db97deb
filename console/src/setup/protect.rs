//! The last step of the set-up: distributes the module to all its servers and starts it, like
//! `havre module config`, `prim` and `second`. The step can be repeated as long as the module has
//! never run.

use std::{fs, time::Duration};

use havre_core::{
    config::module::ReplicatedKind, effect::ModuleCommand, ids::ModuleId,
    replication::quarantine::CopyReplacement, status::State,
};
use havre_runtime::{
    api::{command::word_of, distribution::PackageDistribution},
    packages::{ModuleFolders, archive::CONFIGURATION},
    system::host::quoted,
    volume::quarantine::QuarantineConsent,
};

use super::{
    SetupRefusal, SetupResult,
    applications::ServicePart,
    blocking,
    checks::{self, SetupFinding},
    plan::{PlannedModule, SetupPlan},
    repair::{self, SetupRepair},
    site::{SetupSite, retry_for},
    survey::{self, ServerSurvey},
    words,
};
use crate::{
    quarantine::concern_text,
    settings::preflight::{ApplicationRun, Preflight},
    words::Language,
};

/// A refused start command is retried for this long. The nodes need that time to learn that their
/// peers have the new module too.
const COMMAND_WAIT_LIMIT: Duration = Duration::from_secs(15);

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
    let nodes = site.ask(&module.members, |client| async move { client.status().await }).await?;
    let all = nodes.iter().flat_map(|(_, snapshot)| &snapshot.node.modules);
    let mut its = all.filter(|status| status.name == module.name);
    Ok(is_same && its.all(|status| status.state == State::Stop && status.lineage.current.is_none()))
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

    /// Installs and starts the module. Returns when every server has accepted its start command.
    /// `keep` and `is_confirmed` apply only to a mirror.
    pub async fn protect(
        &self,
        site: &SetupSite,
        keep: &str,
        is_confirmed: bool,
    ) -> SetupResult<()> {
        self.check_passed(site)?;
        if self.module.is_mirror() {
            self.check_choice(site, keep, is_confirmed)?;
        }
        self.distribute(site).await?;
        if let Some((other, _)) = self.concern(site.language, keep) {
            let consent = QuarantineConsent::Quarantine;
            // Ignore a failure. The other server then simply asks for confirmation again before its
            // copy is replaced.
            let _ = site.client(other).confirm_resync(&self.module.name, consent).await;
        }
        repair::make(site, &self.stops()).await?;
        let (name, commands) = (&self.module.name, self.commands(keep));
        let line = |&(node, command)| format!("havre -H {node} {} -m {name}", word_of(command));
        let mut by_hand = self.adoptions();
        if !by_hand.is_empty() {
            by_hand.extend(commands.iter().map(line));
            return Err(words::adopt_first(site.language, name, keep, by_hand.join("; ")).into());
        }
        for (at, &(node, command)) in commands.iter().enumerate() {
            let client = site.client(node);
            if let Err(error) =
                retry_for(COMMAND_WAIT_LIMIT, || client.give(name, command, None)).await
            {
                let rest = commands[at..].iter().map(line).collect::<Vec<_>>().join("; ");
                return Err(words::not_started(site.language, name, node, error, rest).into());
            }
        }
        Ok(())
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

    /// Returns the commands that move folders onto virtual disks on Windows. The move can take
    /// hours, so the user runs it in a terminal, which shows the progress.
    fn adoptions(&self) -> Vec<String> {
        let kind = self.module.config.rfs.as_ref().map(|rfs| rfs.disk.kind);
        if cfg!(unix) || kind != Some(ReplicatedKind::Directory) {
            return Vec::new();
        }
        let adopt = |folder: &String| format!("havre volume adopt {}", quoted(folder));
        self.module.folders().iter().map(adopt).collect()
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

    /// Returns the start command for each node, primary first. A secondary waits for its primary
    /// automatically.
    fn commands(&self, keep: &str) -> Vec<(&str, ModuleCommand)> {
        let command = |node| match (self.module.is_mirror(), node == keep) {
            (false, _) => ModuleCommand::Start,
            (true, true) => ModuleCommand::Prim { full_resync: false, force: false },
            (true, false) => ModuleCommand::Second { full_resync: false },
        };
        let mut all: Vec<_> =
            self.module.members.iter().map(|n| (n.as_str(), command(n))).collect();
        all.sort_by_key(|(node, _)| *node != keep);
        all
    }
}
