//! Checks whether the application could run on each server. The checks are pure functions of the
//! servers' surveys (the facts that each server has reported).

mod files;
mod trial;
pub(super) mod words;

use std::net::SocketAddr;

use havre_core::config::error::Severity;
use havre_runtime::system::host::quoted;

pub(super) use self::{
    files::{lacks_room, meaningful_lines},
    trial::add as add_tried,
};
use super::{
    applications::ServicePart,
    plan::{PlannedModule, virtual_addresses},
    repair::SetupRepair,
    survey::ServerSurvey,
};
use crate::{
    machine::{AddressUse, ServiceFacts},
    page::parts::Tone,
    settings::preflight::words::address_taken,
    words::Language,
};

#[derive(Debug)]
pub struct SetupFinding {
    /// The severity. [`Tone::Bad`] blocks the set-up.
    pub tone: Tone,
    pub sentence: String,
    /// Lines that are quoted from files.
    pub lines: Vec<String>,
    /// Alternative repairs. Any one of them fixes the problem.
    pub offers: Vec<RepairOffer>,
}

#[derive(Debug)]
pub struct RepairOffer {
    pub label: String,
    pub command: String,
    /// The repairs, each with the node on which it is made.
    pub repairs: Vec<(String, SetupRepair)>,
    /// The name of a question, and the answer that replaces the user's.
    pub answer: Option<(String, String)>,
}

impl RepairOffer {
    fn on_each(nodes: &[&str], label: String, repair: &SetupRepair) -> Self {
        let repairs = nodes.iter().map(|node| ((*node).to_owned(), repair.clone())).collect();
        Self { label, command: repair.to_string(), repairs, answer: None }
    }

    fn of_answer(label: String, name: &str, value: &str) -> Self {
        let command = format!("havre setup --set {}", quoted(&format!("{name}={value}")));
        Self { label, command, repairs: Vec::new(), answer: Some((name.into(), value.into())) }
    }

    /// Returns whether the repair needs no decision, so that `havre setup --repair` may make it.
    pub fn is_routine(&self) -> bool {
        let first = self.repairs.first().map(|(_, repair)| repair);
        matches!(first, Some(SetupRepair::DisableService(_) | SetupRepair::MakeFolder(_)))
    }

    /// Returns a digest that identifies the offer in a form. If the repairs change, the digest
    /// changes too.
    pub fn digest(&self) -> String {
        let json = serde_json::to_vec(&(&self.repairs, &self.answer)).expect("plain values");
        blake3::hash(&json).to_hex()[..32].to_owned()
    }
}

/// The state of the checks while they run.
pub(super) struct SetupChecks<'a> {
    pub(super) language: Language,
    pub(super) module: &'a PlannedModule,
    surveys: &'a [(String, ServerSurvey)],
    findings: Vec<SetupFinding>,
}

/// Runs all checks, and returns the findings, worst first.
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
        checks.report(Tone::Off, words::failover_after(language, timeout));
    }
    needs.services.iter().for_each(|(name, part)| checks.service(name, *part));
    module.folders().iter().for_each(|path| checks.folder(path));
    needs.files.iter().for_each(|path| checks.equal_file(path));
    if let Some(application) = module.application {
        (application.check)(&mut checks);
    }
    let warnings = module.notices.iter().filter(|notice| notice.severity == Severity::Warning);
    warnings.for_each(|warning| checks.warn(warning.to_string()));
    sort(&mut checks.findings);
    checks.findings
}

fn sort(findings: &mut [SetupFinding]) {
    findings.sort_by_key(|found| (found.tone != Tone::Bad, found.tone != Tone::Warn));
}

/// Returns the first finding that blocks the set-up.
pub(super) fn obstacle(findings: &[SetupFinding]) -> Option<&SetupFinding> {
    findings.iter().find(|finding| finding.tone == Tone::Bad)
}

impl<'a> SetupChecks<'a> {
    fn report(&mut self, tone: Tone, sentence: String) {
        self.findings.push(SetupFinding { tone, sentence, lines: Vec::new(), offers: Vec::new() });
    }

    pub(super) fn warn(&mut self, sentence: String) {
        self.report(Tone::Warn, sentence);
    }

    /// Adds a repair to the last finding.
    pub(super) fn offer(&mut self, offer: RepairOffer) {
        self.findings.last_mut().expect("a finding precedes its repair").offers.push(offer);
    }

    /// Returns the servers that match a condition, or `None` if there are none.
    fn those(&self, is: impl Fn(&ServerSurvey) -> bool) -> Option<Vec<&'a str>> {
        let those = self.surveys.iter().filter(|(_, survey)| is(survey));
        Some(those.map(|(node, _)| node.as_str()).collect::<Vec<_>>()).filter(|all| !all.is_empty())
    }

    fn is_everywhere(&mut self, what: &str, has: impl Fn(&ServerSurvey) -> bool) -> bool {
        let Some(lacking) = self.those(|survey| !has(survey)) else { return true };
        self.report(Tone::Bad, words::not_installed(self.language, what, lacking.join(", ")));
        false
    }

    fn same_version(&mut self, of: impl Fn(&ServerSurvey) -> String) {
        let Some(first) = self.surveys.first().map(|(_, survey)| of(survey)) else { return };
        if self.those(|survey| of(survey) != first).is_none() {
            return self.report(Tone::Ok, words::same_version(self.language, first));
        }
        let all = self.surveys.iter().map(|(node, survey)| format!("{node}: {}", of(survey)));
        self.warn(words::versions_differ(self.language, all.collect::<Vec<_>>().join("; ")));
    }

    fn addresses(&mut self) {
        let l = self.language;
        for nic in &self.module.config.interfaces {
            for address in nic.addresses.iter().map(|one| one.addr.to_string()) {
                let is = |kind| self.those(|survey| survey.addresses.get(&address) == Some(&kind));
                match (is(AddressUse::Taken), is(AddressUse::Outside)) {
                    (Some(_), _) => self.report(Tone::Bad, address_taken(l, address)),
                    // If the configuration names the network interface, the address may be in a
                    // separate network.
                    (None, Some(_)) if nic.name.is_some() => {}
                    (None, Some(far)) => {
                        self.report(Tone::Bad, words::address_outside(l, address, far.join(", ")));
                    }
                    (None, None) => self.report(Tone::Ok, words::address_free(l, address)),
                }
            }
        }
    }

    fn service(&mut self, name: &str, part: ServicePart) {
        let (l, is_used) = (self.language, part == ServicePart::Used);
        if is_used && !self.is_everywhere(name, |survey| survey.services.contains_key(name)) {
            return;
        }
        let virtual_ips = virtual_addresses(&self.module.config);
        let serves = |at: &SocketAddr| at.ip().is_unspecified() || virtual_ips.contains(&at.ip());
        let those = |is: &dyn Fn(&ServiceFacts) -> bool| {
            self.those(|survey| survey.services.get(name).is_some_and(is))
        };
        let not_listening = those(&|it| !it.listens.is_empty() && !it.listens.iter().any(serves));
        match (those(&|it| it.starts_at_boot), those(&|it| it.runs)) {
            (Some(nodes), _) => {
                let repair = SetupRepair::DisableService(name.to_owned());
                self.report(Tone::Bad, words::starts_at_boot(l, name, nodes.join(", ")));
                self.offer(RepairOffer::on_each(&nodes, words::disable_autostart(l), &repair));
            }
            (None, Some(nodes)) => self.report(Tone::Ok, words::runs_on(l, name, nodes.join(", "))),
            (None, None) => self.report(Tone::Ok, words::left_to_havre(l, name)),
        }
        if let Some(nodes) = not_listening.filter(|_| is_used) {
            self.warn(words::listens_elsewhere(l, name, nodes.join(", ")));
        }
    }
}

// These tests use the Linux applications.
#[cfg(all(test, unix))]
mod tests;
