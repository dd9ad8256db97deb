//! Adds the findings of the [preflight](crate::settings::preflight) to those of the set-up, each
//! with its repair.

use super::{RepairOffer, SetupFinding, words};
use crate::{
    page::parts::Tone,
    settings::preflight::{FindingSubject, PreflightFinding},
    setup::{
        plan::{ACCEPT_LOSS, PlannedModule},
        question::AnswerKind,
        repair::SetupRepair,
    },
    words::Language,
};

/// The remedies with which the shipped `confcheck` scripts end a line, and that have a repair.
const DISABLE: &str = ": systemctl disable ";
const REDIS_SETTING: &str = " config set ";

pub(in crate::setup) fn add(
    l: Language,
    module: &PlannedModule,
    tried: Vec<PreflightFinding>,
    findings: &mut Vec<SetupFinding>,
) {
    for one in tried {
        let offers = offers(l, module, &one);
        let mut known = findings.iter().flat_map(|finding| &finding.offers);
        let repeats = |old: &RepairOffer| {
            offers.iter().any(|new| new.is_routine() && old.command == new.command)
        };
        // The set-up has its own sentence for a missing folder.
        let is_missing = |path: &String| {
            let command = SetupRepair::MakeFolder(path.clone()).to_string();
            let mut all = findings.iter().flat_map(|finding| &finding.offers);
            one.text.starts_with(path) && all.any(|old| old.command == command)
        };
        if known.any(repeats) || one.tone == Tone::Warn && module.folders().iter().any(is_missing) {
            continue;
        }
        let (tone, sentence) = (one.tone, one.sentence());
        // Problems with the same repairs are shown together.
        let digests = |all: &[RepairOffer]| all.iter().map(RepairOffer::digest).collect::<Vec<_>>();
        let is_alike = |old: &&mut SetupFinding| digests(&old.offers) == digests(&offers);
        match findings.iter_mut().find(is_alike).filter(|_| !offers.is_empty()) {
            Some(alike) => alike.lines.push(sentence),
            None => findings.push(SetupFinding { tone, sentence, lines: Vec::new(), offers }),
        }
    }
    super::sort(findings);
}

fn offers(l: Language, module: &PlannedModule, finding: &PreflightFinding) -> Vec<RepairOffer> {
    let nodes: Vec<&str> = finding.nodes.iter().map(String::as_str).collect();
    let mut offers = Vec::new();
    match &finding.subject {
        FindingSubject::ProcessName { written, actual } => {
            // The name is a question of its own, unless it comes from a macro.
            let asked = module.values.iter().filter(|(_, value)| *value == written);
            if let Some((name, _)) = asked.max_by_key(|(name, _)| name.starts_with("proc.name.")) {
                offers.push(RepairOffer::of_answer(words::watch_process(l, actual), name, actual));
            }
        }
        FindingSubject::Confcheck if finding.tone == Tone::Bad => {
            let service = finding.text.rsplit_once(DISABLE).map(|(_, name)| name);
            if let Some(name) = service.and_then(|name| AnswerKind::Services.read(name)) {
                let repair = SetupRepair::DisableService(name);
                offers.push(RepairOffer::on_each(&nodes, words::disable_autostart(l), &repair));
            }
            let is_redis = module.application.is_some_and(|known| known.key == "redis");
            if let Some((name, _)) = module.needs().services.first()
                && is_redis
                && finding.text.contains(REDIS_SETTING)
            {
                let repair = SetupRepair::PersistRedis(name.clone());
                offers.push(RepairOffer::on_each(&nodes, words::persist_redis(l), &repair));
            }
            if module.values.contains_key(ACCEPT_LOSS) && finding.text.contains(ACCEPT_LOSS) {
                offers.push(RepairOffer::of_answer(words::accept_loss(l), ACCEPT_LOSS, "yes"));
            }
        }
        _ => {}
    }
    offers
}
