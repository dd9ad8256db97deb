//! A set-up plan, which consists of the application to protect and the user's answers. This file
//! also builds the module from a plan.

use std::{collections::BTreeMap, net::IpAddr};

use havre_core::{
    config::{
        cluster::Lan,
        edit,
        error::Diagnostic,
        module::{ModuleConfig, ServiceMode},
    },
    ids::ModuleId,
};
use havre_runtime::{
    packages::{
        self, InstalledModule, ModuleError, ModuleFolders,
        archive::{CONFIGURATION, Package},
        fill,
    },
    system::host::{HostSystem, either, quoted},
};

use super::{
    SetupRefusal, SetupResult,
    applications::{ApplicationNeeds, KnownApplication},
    blanks,
    question::{AnswerKind, SetupQuestion, SetupValues},
    site::SetupSite,
    words,
};
use crate::words::Language;

/// The macro with which a shipped module allows settings that can lose acknowledged writes.
pub(super) const ACCEPT_LOSS: &str = "ACCEPT_LOSS";

#[derive(Clone)]
pub struct SetupPlan {
    /// The known application, or `None` if the user imported a package.
    pub(super) application: Option<&'static KnownApplication>,
    pub(super) package: Package,
    /// The name of the module.
    pub name: String,
    /// The answers as they were typed or detected, not yet validated.
    pub values: SetupValues,
}

/// The module that results from a plan with valid answers.
pub struct PlannedModule {
    pub(super) application: Option<&'static KnownApplication>,
    pub name: String,
    pub(super) id: ModuleId,
    /// The validated answer to each question.
    pub(super) values: SetupValues,
    /// The text of `userconfig.xml`.
    pub(super) text: String,
    pub(super) zip: Vec<u8>,
    pub config: ModuleConfig,
    pub(super) notices: Vec<Diagnostic>,
    pub members: Vec<String>,
}

impl SetupPlan {
    pub fn of(application: &'static KnownApplication, values: SetupValues) -> Self {
        let (package, name) = (application.package(), application.key.to_owned());
        Self { application: Some(application), package, name, values }
    }

    pub fn of_package(bytes: &[u8], name: String) -> SetupResult<Self> {
        let package = Package::read(bytes).map_err(SetupRefusal::quoting)?;
        Ok(Self { application: None, package, name, values: SetupValues::new() })
    }

    /// Fails if the package is written for the other operating system.
    pub fn check_system(&self, l: Language) -> SetupResult<()> {
        let starts = self.package.files.keys().filter_map(|path| path.strip_prefix("bin/start_"));
        let has_windows_ending = |name: &str| {
            [".cmd", ".bat", ".ps1", ".vbs"].iter().any(|it| name.to_lowercase().ends_with(it))
        };
        let mut signs: Vec<bool> = starts.map(has_windows_ending).collect();
        if signs.is_empty() {
            let all = edit::elements(&self.text()).unwrap_or_default();
            let dirs = all.iter().filter_map(|one| one.value("dir"));
            let has_drive = |dir: &str| dir.get(1..2) == Some(":");
            signs.extend(dirs.filter(|dir| dir.starts_with('/') || has_drive(dir)).map(has_drive));
        }
        if signs.is_empty() || signs.contains(&cfg!(windows)) {
            return Ok(());
        }
        let other = either(HostSystem::Windows, HostSystem::Linux);
        Err(words::other_system(l, other, HostSystem::OWN).into())
    }

    fn text(&self) -> String {
        let bytes = self.package.files.get(CONFIGURATION).map_or(&[][..], |file| &file.bytes);
        String::from_utf8_lossy(bytes).into_owned()
    }

    fn blanks(&self, site: &SetupSite) -> Vec<blanks::PackageBlank> {
        // Leave variables unexpanded. Their values depend on the module name, and the user may
        // still change that name.
        let names = packages::environment(&site.state_dir, &self.name).into_keys();
        let environment: BTreeMap<_, _> = names.map(|n| (n.clone(), format!("%{n}%"))).collect();
        let cluster = site.membership.config().seen_by(Some(&self.name));
        blanks::of(&self.text(), &cluster, &environment)
    }

    pub fn questions(&self, site: &SetupSite) -> Vec<SetupQuestion> {
        match self.application {
            Some(application) => {
                let loss = fill::macros(&self.text()).iter().any(|(name, _)| name == ACCEPT_LOSS);
                let loss = loss.then(|| SetupQuestion::new(ACCEPT_LOSS, AnswerKind::Loss, "no"));
                application.questions().into_iter().chain(loss).collect()
            }
            None => self.blanks(site).into_iter().map(|blank| blank.question).collect(),
        }
    }

    pub fn answer<'a>(&'a self, question: &'a SetupQuestion) -> &'a str {
        self.values.get(&question.name).unwrap_or(&question.usual)
    }

    /// Validates the answers, and checks the module against the other modules of this node. It
    /// blocks.
    pub(super) fn module(mut self, site: &SetupSite, id: ModuleId) -> SetupResult<PlannedModule> {
        let (l, cluster) = (site.language, site.membership.config());
        packages::check_name(&self.name)
            .map_err(|_| words::bad_answer(l, words::name(l), &self.name, words::name_help(l)))?;
        let mut values = SetupValues::new();
        for question in self.questions(site) {
            values.insert(question.name.clone(), question.take(l, self.answer(&question))?);
        }
        let text = match self.application {
            Some(application) => {
                from_template(site, application, &self.name, self.text(), &values)?
            }
            None => blanks::filled(&self.text(), &self.blanks(site), &values),
        };
        self.package
            .files
            .entry(CONFIGURATION.to_owned())
            .and_modify(|f| f.bytes = text.clone().into());
        let InstalledModule { config, notices, .. } = self.preview(site, id)?;
        let members = config.members.iter().map(|node| cluster.name_of(*node).to_owned());
        Ok(PlannedModule {
            application: self.application,
            id,
            name: self.name,
            values,
            text,
            zip: self.package.to_zip().map_err(SetupRefusal::quoting)?,
            members: members.collect(),
            config,
            notices,
        })
    }

    fn preview(&self, site: &SetupSite, id: ModuleId) -> SetupResult<InstalledModule> {
        // Remove the path from diagnostics, because it refers to a temporary folder that no longer
        // exists.
        let rename =
            |all: &mut [Diagnostic]| all.iter_mut().for_each(|d| d.file = CONFIGURATION.into());
        let folders = ModuleFolders::of(&site.state_dir);
        let mut preview = folders.preview(&self.name, id, &self.package, site.membership.config());
        match &mut preview {
            Ok(preview) => rename(&mut preview.module.notices),
            Err(ModuleError::Config(errors)) => rename(&mut errors.0),
            Err(_) => {}
        }
        Ok(preview.map_err(SetupRefusal::quoting)?.module)
    }
}

/// Returns the name of a network for a module of this mode. The network must include this node and
/// have the number of nodes that the mode needs, among the nodes on which the module may run.
fn network_for(site: &SetupSite, module: &str, mode: ServiceMode) -> Option<String> {
    let cluster = site.membership.config().seen_by(Some(module));
    let size = if mode == ServiceMode::Mirror { 2 } else { cluster.node_ids().count() };
    let is_here = |lan: &Lan| lan.nodes.iter().any(|one| one.node == site.membership.node());
    let lan = cluster.lans.iter().find(|lan| lan.nodes.len() == size && is_here(lan));
    lan.map(|lan| lan.name.clone())
}

fn from_template(
    site: &SetupSite,
    application: &KnownApplication,
    module: &str,
    text: String,
    values: &SetupValues,
) -> SetupResult<String> {
    let lan = network_for(site, module, application.mode)
        .ok_or_else(|| words::no_pair(site.language, module))?;
    let text = text.replace("name=\"default\"", &format!("name=\"{lan}\""));
    let text = (application.adapt)(text, values);
    let macros = fill::macros(&text).into_iter();
    let set: Vec<_> = macros.filter_map(|(n, _)| values.get(&n).map(|v| (n, v.clone()))).collect();
    fill::filled(&text, &set).map_err(SetupRefusal::quoting)
}

impl PlannedModule {
    pub(super) fn needs(&self) -> ApplicationNeeds {
        self.application.map(|known| (known.needs)(&self.values)).unwrap_or_default()
    }

    pub(super) fn folders(&self) -> Vec<String> {
        let all = self.config.rfs.iter().flat_map(|rfs| &rfs.directories);
        all.map(|replicated| replicated.dir.display().to_string()).collect()
    }

    /// Returns whether the module is a mirror, for which the user must choose the first primary.
    pub fn is_mirror(&self) -> bool {
        self.config.service.mode == ServiceMode::Mirror
    }

    /// Returns the command line for this plan. It omits the values of an imported package, because
    /// they may be passwords.
    pub(super) fn command(&self) -> String {
        let set = match self.application {
            Some(_) => {
                self.values.iter().map(|(n, v)| format!(" --set {n}={}", quoted(v))).collect()
            }
            None => " --set NAME=VALUE".to_owned(),
        };
        format!("{} -m {}{set}", command_for(self.application), self.name)
    }
}

pub(super) fn command_for(application: Option<&KnownApplication>) -> String {
    let what = application.map(|known| format!("--application {}", known.key));
    format!("havre setup {}", what.as_deref().unwrap_or("--package FILE"))
}

pub fn virtual_addresses(config: &ModuleConfig) -> Vec<IpAddr> {
    config.interfaces.iter().flat_map(|nic| &nic.addresses).map(|one| one.addr).collect()
}

// These tests use the Linux applications.
#[cfg(all(test, unix))]
pub(super) mod tests;
