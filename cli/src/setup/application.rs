//! Steps 2 to 6 in a terminal.

use std::{
    fs,
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context, Result, bail};
use havre_console::{
    page::parts::Tone,
    setup::{
        applications::{APPLICATIONS, KnownApplication},
        checks::RepairOffer,
        plan::{PlannedModule, SetupPlan, virtual_addresses},
        protect::CheckedPlan,
        repair,
        site::SetupSite,
        survey::FoundApplications,
        words,
    },
};
use havre_core::verdict::{Protection, Responsible};
use havre_runtime::{events::time::stamp, terminal::say};

use super::{EN, SetupCommand};
use crate::dialogue::Dialogue;

const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// How long the verdict may call for a person before the set-up counts as failed.
const STUCK_LIMIT: Duration = Duration::from_secs(45);

pub(super) async fn protect(args: &SetupCommand, talk: Dialogue, site: &SetupSite) -> Result<()> {
    let Some(mut plan) = choose(args, talk, &FoundApplications::on(site).await?)? else {
        return Ok(());
    };
    answer(args, talk, site, &mut plan)?;
    let checked = check(args, talk, site, &plan).await?;
    if args.check {
        return Ok(());
    }
    say(format!("\n{}", words::is_restarted(EN)))?;
    let keep = match &args.keep {
        Some(keep) => keep.clone(),
        None if checked.module.is_mirror() => choose_data(args, talk, site, &checked)?,
        None if talk == Dialogue::Asking && !talk.agrees(&words::go_on(EN))? => return Ok(()),
        None => String::new(),
    };
    checked.protect(site, &keep, args.confirm).await?;
    follow(site, &checked.module).await
}

fn choose(
    args: &SetupCommand,
    talk: Dialogue,
    found: &FoundApplications,
) -> Result<Option<SetupPlan>> {
    if let Some(file) = &args.package {
        let bytes = fs::read(file).with_context(|| file.display().to_string())?;
        let name = file.file_stem().unwrap_or_default().display().to_string();
        return Ok(Some(SetupPlan::of_package(&bytes, name)?));
    }
    let mut chosen = args.application.as_deref().and_then(KnownApplication::named);
    if chosen.is_none() {
        say(format!("\n{} (--application, or --package FILE)", words::what_to_protect(EN)))?;
        for known in APPLICATIONS {
            let place = found.servers(known).map(|servers| words::found_on(EN, servers));
            let place = place.map_or(String::new(), |place| format!("\n{:14}{place}", ""));
            say(format!("  {:<12}{}{place}", known.key, (known.about)(EN)))?;
        }
        chosen = talk.until("Application (Enter: none now)", "--application", "", |key| {
            let known = KnownApplication::named(key);
            if known.is_some() || key.is_empty() { Ok(known) } else { Err("Type one of the list.") }
        })?;
    }
    Ok(chosen.map(|known| SetupPlan::of(known, found.values(known))))
}

fn answer(
    args: &SetupCommand,
    talk: Dialogue,
    site: &SetupSite,
    plan: &mut SetupPlan,
) -> Result<()> {
    let questions = plan.questions(site);
    let names: Vec<&str> = questions.iter().map(|question| question.name.as_str()).collect();
    if let Some((name, _)) = args.set.iter().find(|(name, _)| !names.contains(&name.as_str())) {
        bail!("--set {name}: there is no such value; there is: {}", names.join(", "));
    }
    plan.values.extend(args.set.iter().cloned());
    for question in questions.iter().filter(|one| args.set.iter().all(|set| set.0 != one.name)) {
        let (label, option) = (question.label(EN), format!("--set {}=...", question.name));
        let read = |typed: &str| question.take(EN, typed);
        let value = talk.until(&label, &option, plan.answer(question), read)?;
        plan.values.insert(question.name.clone(), value);
    }
    plan.name = args.module.clone().map_or_else(|| talk.ask(&words::name(EN), &plan.name), Ok)?;
    Ok(())
}

/// Checks again after each repair, which may change what the others would do.
async fn check(
    args: &SetupCommand,
    talk: Dialogue,
    site: &SetupSite,
    plan: &SetupPlan,
) -> Result<CheckedPlan> {
    let mut offered = Vec::new();
    loop {
        let checked = CheckedPlan::of(site, plan.clone()).await?;
        say(format!("\n{}", words::checked_on(EN, checked.module.members.join(", "))))?;
        let Some(offer) = tell(args, talk, &checked, &mut offered)? else {
            checked.check_passed(site)?;
            return Ok(checked);
        };
        repair::make(site, &offer.repairs).await?;
    }
}

/// Tells the findings up to the first offer that is taken. None is made twice.
fn tell<'a>(
    args: &SetupCommand,
    talk: Dialogue,
    checked: &'a CheckedPlan,
    offered: &mut Vec<String>,
) -> Result<Option<&'a RepairOffer>> {
    for finding in &checked.findings {
        say(format!("  {:<5}{}", finding.tone.class(), finding.sentence))?;
        finding.lines.iter().try_for_each(|line| say(format!("       {line}")))?;
        for offer in &finding.offers {
            say(format!("       {}: {}", offer.label, offer.command))?;
            if !offered.contains(&offer.digest()) {
                offered.push(offer.digest());
                if (args.repair && finding.tone == Tone::Bad) || talk.agrees("       Do that")? {
                    return Ok(Some(offer));
                }
            }
        }
    }
    Ok(None)
}

fn choose_data(
    args: &SetupCommand,
    talk: Dialogue,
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
    say(words::other_is_replaced(EN))?;
    let read =
        |typed: &str| checked.check_choice(site, typed, args.confirm).map(|()| typed.to_owned());
    talk.until(&words::type_name(EN), "--keep", "", read)
}

/// Tells the verdict as it changes, until it is "protected" or somebody must act.
async fn follow(site: &SetupSite, module: &PlannedModule) -> Result<()> {
    let (name, client) = (&module.name, site.client(site.membership.name()));
    let (mut told, mut moving) = (String::new(), Instant::now());
    while moving.elapsed() < STUCK_LIMIT {
        tokio::time::sleep(PROGRESS_PERIOD).await;
        let all = client.verdicts().await?;
        let Some(its) = all.iter().find(|one| one.name == *name) else { continue };
        if its.verdict.protection == Protection::Protected {
            say(format!("{}. {}", words::is_protected(EN, name), words::now_try(EN)))?;
            if !its.sentences.remedy.is_empty() {
                say(format!("{} {}", its.sentences.cause, its.sentences.remedy))?;
            }
            let mut addresses = virtual_addresses(&module.config).into_iter();
            return addresses.try_for_each(|address| say(words::point_users(EN, address)));
        }
        match its.verdict.responsible {
            // A package may be made for one server alone.
            Responsible::Nobody => return say(&its.sentences.cause),
            Responsible::Havre => moving = Instant::now(),
            Responsible::Technician | Responsible::DataOwner => {}
        }
        if its.sentences.cause != told {
            told.clone_from(&its.sentences.cause);
            say(format!("  {told}"))?;
        }
    }
    bail!("{}: see `havre state -m {name}` and `havre log -m {name}`", words::not_yet(EN, name))
}
