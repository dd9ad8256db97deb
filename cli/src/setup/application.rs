//! Steps 2 to 6 of the setup in a terminal: choose an application, answer its questions, check the
//! servers, choose whose data to keep, and wait until the application is protected.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use havre_console::{
    page::parts::Tone,
    setup::{
        applications::{APPLICATIONS, KnownApplication},
        checks::RepairOffer,
        disks::{self, job},
        plan::{PlannedModule, SetupPlan, virtual_addresses},
        protect::{CheckedPlan, KeptData},
        repair,
        site::SetupSite,
        survey::FoundApplications,
        words,
    },
};
use havre_core::verdict::{Protection, Responsible};
use havre_runtime::{events::time::stamp, terminal::say};
use havre_runtime::{packages::archive::PACKAGE_BYTES_MAX, system::plain};

use super::{EN, SetupCommand};
use crate::dialogue::Dialogue;

const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// How long the setup waits on a problem that only a person can fix. If the module is still
/// unprotected then, the setup fails.
const STUCK_LIMIT: Duration = Duration::from_secs(45);

pub(super) async fn protect(
    args: &SetupCommand,
    dialogue: Dialogue,
    site: &SetupSite,
) -> Result<()> {
    let Some(mut plan) = choose(args, dialogue, &FoundApplications::on(site).await?)? else {
        return Ok(());
    };
    answer(args, dialogue, site, &mut plan)?;
    let checked = check(args, dialogue, site, plan).await?;
    if args.check {
        return Ok(());
    }
    say(format!("\n{}", words::is_restarted(EN)))?;
    let keep = match &args.keep {
        Some(keep) => keep.clone(),
        None if checked.module.is_mirror() => choose_data(args, dialogue, site, &checked)?,
        None if dialogue == Dialogue::Asking && !dialogue.agrees(&words::go_on(EN))? => {
            return Ok(());
        }
        None => String::new(),
    };
    let sizes = choose_sizes(args, dialogue, &checked)?;
    let choice = KeptData { keep, is_confirmed: args.confirm, sizes };
    checked.protect(site, &choice).await?;
    if !checked.disks().folders.is_empty() {
        follow_adoption(site, &choice.keep, &checked.module.name).await?;
    }
    follow(site, &checked.module).await
}

fn choose(
    args: &SetupCommand,
    dialogue: Dialogue,
    found: &FoundApplications,
) -> Result<Option<SetupPlan>> {
    if let Some(file) = &args.package {
        let bytes = plain::read_whole(file, PACKAGE_BYTES_MAX >> 20)
            .with_context(|| file.display().to_string())?;
        let name = file.file_stem().unwrap_or_default().display().to_string();
        let plan = SetupPlan::of_package(&bytes, name)?;
        plan.check_system(EN)?;
        return Ok(Some(plan));
    }
    let mut chosen = args.application.as_deref().and_then(KnownApplication::named);
    if chosen.is_none() {
        say(format!("\n{} (--application, or --package FILE)", words::what_to_protect(EN)))?;
        for known in APPLICATIONS {
            let place = found.servers(known).map(|servers| words::found_on(EN, servers));
            let place = place.map_or(String::new(), |place| format!("\n{:14}{place}", ""));
            say(format!("  {:<12}{}{place}", known.key, (known.about)(EN)))?;
        }
        chosen = dialogue.until("Application (Enter: none now)", "--application", "", |key| {
            let known = KnownApplication::named(key);
            if known.is_some() || key.is_empty() {
                Ok(known)
            } else {
                Err("Type a name from the list.")
            }
        })?;
    }
    Ok(chosen.map(|known| SetupPlan::of(known, found.values(known))))
}

fn answer(
    args: &SetupCommand,
    dialogue: Dialogue,
    site: &SetupSite,
    plan: &mut SetupPlan,
) -> Result<()> {
    let questions = plan.questions(site);
    let names: Vec<&str> = questions.iter().map(|question| question.name.as_str()).collect();
    if let Some((name, _)) = args.set.iter().find(|(name, _)| !names.contains(&name.as_str())) {
        bail!("--set {name}: there is no such value; the known names are: {}", names.join(", "));
    }
    plan.values.extend(args.set.iter().cloned());
    let unanswered = questions.iter().filter(|one| args.set.iter().all(|set| set.0 != one.name));
    for question in unanswered.filter(|question| !question.is_optional) {
        if let Some(comment) = question.comment.as_ref().filter(|_| dialogue == Dialogue::Asking) {
            say(words::author_says(EN, comment))?;
        }
        let (label, option) = (question.label(EN), format!("--set {}=...", question.name));
        let read = |typed: &str| question.take(EN, typed);
        let value = dialogue.until(&label, &option, plan.answer(question), read)?;
        plan.values.insert(question.name.clone(), value);
    }
    plan.name =
        args.module.clone().map_or_else(|| dialogue.ask(&words::name(EN), &plan.name), Ok)?;
    Ok(())
}

/// Checks the servers and offers repairs. The checks run again after each repair, because one
/// repair may change what the other repairs would do.
async fn check(
    args: &SetupCommand,
    dialogue: Dialogue,
    site: &SetupSite,
    mut plan: SetupPlan,
) -> Result<CheckedPlan> {
    let mut offered = Vec::new();
    loop {
        let checked = CheckedPlan::of(site, plan.clone()).await?;
        say(format!("\n{}", words::checked_on(EN, checked.module.members.join(", "))))?;
        let Some(offer) = print_findings(args, dialogue, &checked, &mut offered)? else {
            checked.check_passed(site)?;
            return Ok(checked);
        };
        repair::make(site, &offer.repairs).await?;
        plan.values.extend(offer.answer.clone());
    }
}

/// Prints the findings of the checks and offers their repairs. Stops at the first repair that the
/// user accepts, and returns it. No repair is offered twice.
fn print_findings<'a>(
    args: &SetupCommand,
    dialogue: Dialogue,
    checked: &'a CheckedPlan,
    offered: &mut Vec<String>,
) -> Result<Option<&'a RepairOffer>> {
    let (passed, others): (Vec<_>, Vec<_>) =
        checked.findings.iter().partition(|finding| finding.tone == Tone::Ok);
    say(format!("  {:<5}{}", Tone::Ok.class(), words::passed_checks(EN, passed.len())))?;
    for finding in others {
        let mark = if finding.tone == Tone::Off { "" } else { finding.tone.class() };
        let mut lines = finding.sentence.lines().chain(finding.lines.iter().map(String::as_str));
        say(format!("  {mark:<5}{}", lines.next().unwrap_or_default()))?;
        lines.try_for_each(|line| say(format!("       {line}")))?;
        for offer in &finding.offers {
            say(format!("       {}: {}", offer.label, offer.command))?;
            if !offered.contains(&offer.digest()) {
                offered.push(offer.digest());
                if (args.repair && offer.is_routine())
                    || dialogue.agrees("       Apply this repair")?
                {
                    return Ok(Some(offer));
                }
            }
        }
    }
    Ok(None)
}

fn choose_data(
    args: &SetupCommand,
    dialogue: Dialogue,
    site: &SetupSite,
    checked: &CheckedPlan,
) -> Result<String> {
    say(words::which_data(EN))?;
    for (node, survey) in &checked.surveys {
        say(format!("  {node} ({})", site.address_of(node)))?;
        for (path, data) in &survey.folders {
            say(format!("    {path}: {}", data.summary(EN).join("\n    ")))?;
            if let Some((ms, file)) = &data.newest {
                let when = stamp(UNIX_EPOCH + Duration::from_millis(*ms));
                say(format!("    {} {when}, {file}", words::last_change(EN)))?;
            }
        }
    }
    say(checked.replacement(EN))?;
    let read =
        |typed: &str| checked.check_choice(site, typed, args.confirm).map(|()| typed.to_owned());
    dialogue.until(&words::type_name(EN), "--keep", "", read)
}

fn choose_sizes(
    args: &SetupCommand,
    dialogue: Dialogue,
    checked: &CheckedPlan,
) -> Result<Vec<String>> {
    let sizing = checked.disks();
    if sizing.folders.is_empty() || !args.size.is_empty() {
        return Ok(args.size.clone());
    }
    say(disks::words::size_help(EN))?;
    let ask = |folder: &String| {
        let read = |typed: &str| disks::read_size(EN, folder, typed).map(|_| typed.to_owned());
        dialogue.until(&disks::words::size(EN, folder), "--size", &sizing.usual(folder), read)
    };
    sizing.folders.iter().map(ask).collect()
}

/// Prints the progress of the job that moves the folders onto virtual disks, until it has ended.
async fn follow_adoption(site: &SetupSite, node: &str, name: &str) -> Result<()> {
    say(format!("{}.", disks::words::moving(EN, name, node)))?;
    let mut last = String::new();
    while let Some(status) = job::unfinished(site, node).await?.remove(name) {
        if !status.is_running {
            let [cause, state] = status.outcome(EN, node);
            bail!(
                "{cause}\n{state}\nTry again on the console's page /setup, or run on {node}: havre \
                 volume adopt -m {name}; havre prim -m {name}"
            );
        }
        if status.progress != last {
            last = status.progress;
            say(format!("  {last}"))?;
        }
        tokio::time::sleep(PROGRESS_PERIOD).await;
    }
    Ok(())
}

/// Waits until the module is protected or needs manual action. Meanwhile, prints the verdict
/// (whether and why the module is protected) each time it changes.
async fn follow(site: &SetupSite, module: &PlannedModule) -> Result<()> {
    let (name, client) = (&module.name, site.client(site.membership.name()));
    let (mut last_cause, mut progressed_at) = (String::new(), Instant::now());
    while progressed_at.elapsed() < STUCK_LIMIT {
        tokio::time::sleep(PROGRESS_PERIOD).await;
        let all = client.verdicts().await?;
        let Some(module_verdict) = all.iter().find(|one| one.name == *name) else { continue };
        if module_verdict.verdict.protection == Protection::Protected {
            say(format!("{}. {}", words::is_protected(EN, name), words::now_try(EN)))?;
            if !module_verdict.sentences.remedy.is_empty() {
                say(format!(
                    "{} {}",
                    module_verdict.sentences.cause, module_verdict.sentences.remedy
                ))?;
            }
            let mut addresses = virtual_addresses(&module.config).into_iter();
            return addresses.try_for_each(|address| say(words::point_users(EN, address)));
        }
        match module_verdict.verdict.responsible {
            // A package may be designed for a single server. Its module is never reported as
            // protected.
            Responsible::Nobody => return say(&module_verdict.sentences.cause),
            Responsible::Havre => progressed_at = Instant::now(),
            Responsible::Technician | Responsible::DataOwner => {}
        }
        if module_verdict.sentences.cause != last_cause {
            last_cause.clone_from(&module_verdict.sentences.cause);
            say(format!("  {last_cause}"))?;
        }
    }
    bail!("{}: see `havre state -m {name}` and `havre log -m {name}`", words::not_yet(EN, name))
}
