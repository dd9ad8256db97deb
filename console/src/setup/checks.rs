//! Would the application run on each server? A pure judgement of their surveys.

mod files;
pub(super) mod words;

use std::net::SocketAddr;

use havre_core::config::error::Severity;

pub(super) use self::files::{lacks_room, meaningful_lines};
use super::{
    applications::ServicePart,
    plan::{PlannedModule, virtual_addresses},
    repair::SetupRepair,
    survey::ServerSurvey,
};
use crate::{
    machine::{AddressUse, ServiceFacts},
    page::parts::Tone,
    words::Language,
};

#[derive(Debug)]
pub struct SetupFinding {
    /// [`Tone::Bad`] keeps the set-up from going on.
    pub tone: Tone,
    pub sentence: String,
    /// Quoted from files.
    pub lines: Vec<String>,
    /// Any one of them corrects it.
    pub offers: Vec<RepairOffer>,
}

#[derive(Debug)]
pub struct RepairOffer {
    pub label: String,
    pub command: String,
    /// Each with its node.
    pub repairs: Vec<(String, SetupRepair)>,
}

impl RepairOffer {
    fn on_each(nodes: &[&str], label: String, repair: &SetupRepair) -> Self {
        let repairs = nodes.iter().map(|node| ((*node).to_owned(), repair.clone())).collect();
        Self { label, command: repair.to_string(), repairs }
    }

    /// Names it in a form; another one as soon as it would do something else.
    pub fn digest(&self) -> String {
        let json = serde_json::to_vec(&self.repairs).expect("plain values");
        blake3::hash(&json).to_hex()[..32].to_owned()
    }
}

/// A judgement under way.
pub(super) struct SetupChecks<'a> {
    pub(super) language: Language,
    pub(super) module: &'a PlannedModule,
    surveys: &'a [(String, ServerSurvey)],
    findings: Vec<SetupFinding>,
}

/// The findings, worst first.
pub(super) fn judge(
    language: Language,
    module: &PlannedModule,
    surveys: &[(String, ServerSurvey)],
) -> Vec<SetupFinding> {
    let mut checks = SetupChecks { language, module, surveys, findings: Vec::new() };
    let needs = module.needs();
    checks.same_version(|survey| format!("Havre {}", survey.havre));
    if let Some((program, _)) = &needs.program
        && checks.is_everywhere(program, |survey| survey.version.is_some())
    {
        checks.same_version(|survey| survey.version.clone().unwrap_or_default());
    }
    checks.addresses();
    if module.is_mirror() {
        let timeout = language.span(module.config.heart.timing.timeout);
        checks.say(Tone::Ok, words::failover_after(language, timeout));
    }
    needs.services.iter().for_each(|(name, part)| checks.service(name, *part));
    module.folders().iter().for_each(|path| checks.folder(path));
    needs.files.iter().for_each(|path| checks.equal_file(path));
    if let Some(application) = module.application {
        (application.check)(&mut checks);
    }
    let warnings = module.notices.iter().filter(|notice| notice.severity == Severity::Warning);
    warnings.for_each(|warning| checks.warn(warning.to_string()));
    checks.findings.sort_by_key(|found| (found.tone != Tone::Bad, found.tone != Tone::Warn));
    checks.findings
}

/// The first finding that keeps the set-up from going on.
pub(super) fn obstacle(findings: &[SetupFinding]) -> Option<&SetupFinding> {
    findings.iter().find(|finding| finding.tone == Tone::Bad)
}

impl<'a> SetupChecks<'a> {
    fn say(&mut self, tone: Tone, sentence: String) {
        self.findings.push(SetupFinding { tone, sentence, lines: Vec::new(), offers: Vec::new() });
    }

    pub(super) fn warn(&mut self, sentence: String) {
        self.say(Tone::Warn, sentence);
    }

    /// Adds a remedy to what was said last.
    pub(super) fn offer(&mut self, offer: RepairOffer) {
        self.findings.last_mut().expect("something was said").offers.push(offer);
    }

    /// The servers of which something is true, if there are any.
    fn those(&self, is: impl Fn(&ServerSurvey) -> bool) -> Option<Vec<&'a str>> {
        let those = self.surveys.iter().filter(|(_, survey)| is(survey));
        Some(those.map(|(node, _)| node.as_str()).collect::<Vec<_>>()).filter(|all| !all.is_empty())
    }

    fn is_everywhere(&mut self, what: &str, has: impl Fn(&ServerSurvey) -> bool) -> bool {
        let Some(lacking) = self.those(|survey| !has(survey)) else { return true };
        self.say(Tone::Bad, words::not_installed(self.language, what, lacking.join(", ")));
        false
    }

    fn same_version(&mut self, of: impl Fn(&ServerSurvey) -> String) {
        let Some(first) = self.surveys.first().map(|(_, survey)| of(survey)) else { return };
        if self.those(|survey| of(survey) != first).is_none() {
            return self.say(Tone::Ok, words::same_version(self.language, first));
        }
        let all = self.surveys.iter().map(|(node, survey)| format!("{node}: {}", of(survey)));
        self.warn(words::versions_differ(self.language, all.collect::<Vec<_>>().join("; ")));
    }

    fn addresses(&mut self) {
        let l = self.language;
        for card in &self.module.config.interfaces {
            for address in card.addresses.iter().map(|one| one.addr.to_string()) {
                let is = |kind| self.those(|survey| survey.addresses.get(&address) == Some(&kind));
                match (is(AddressUse::Taken), is(AddressUse::Outside)) {
                    (Some(_), _) => self.say(Tone::Bad, words::address_taken(l, address)),
                    // On a card that is named, an address may have a network of its own.
                    (None, Some(_)) if card.name.is_some() => {}
                    (None, Some(far)) => {
                        self.say(Tone::Bad, words::address_outside(l, address, far.join(", ")));
                    }
                    (None, None) => self.say(Tone::Ok, words::address_free(l, address)),
                }
            }
        }
    }

    fn service(&mut self, name: &str, part: ServicePart) {
        let (l, is_used) = (self.language, part == ServicePart::Used);
        if is_used && !self.is_everywhere(name, |survey| survey.services.contains_key(name)) {
            return;
        }
        let users = virtual_addresses(&self.module.config);
        let serves = |at: &SocketAddr| at.ip().is_unspecified() || users.contains(&at.ip());
        let those = |is: &dyn Fn(&ServiceFacts) -> bool| {
            self.those(|survey| survey.services.get(name).is_some_and(is))
        };
        let deaf = those(&|it| !it.listens.is_empty() && !it.listens.iter().any(serves));
        match (those(&|it| it.starts_at_boot), those(&|it| it.runs)) {
            (Some(nodes), _) => {
                let repair = SetupRepair::DisableService(name.to_owned());
                self.say(Tone::Bad, words::starts_at_boot(l, name, nodes.join(", ")));
                self.offer(RepairOffer::on_each(&nodes, words::leave_to_havre(l), &repair));
            }
            (None, Some(nodes)) => self.say(Tone::Ok, words::runs_on(l, name, nodes.join(", "))),
            (None, None) => self.say(Tone::Ok, words::left_to_havre(l, name)),
        }
        if let Some(nodes) = deaf.filter(|_| is_used) {
            self.warn(words::listens_elsewhere(l, name, nodes.join(", ")));
        }
    }
}

// They plan the applications of Linux.
#[cfg(all(test, unix))]
mod tests;
