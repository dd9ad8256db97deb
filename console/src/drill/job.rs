//! Checks whether a drill may begin, and runs it in the background.

use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use havre_runtime::{api::routes::Caller, events::time::now_ms, system::tasks};
use tokio::sync::oneshot;

use super::{
    procedure::RunningDrill,
    record::{
        self, DrillOmission, DrillOptions, DrillRecord, DrillStep, DrillStepKind, DrillStepResult,
    },
    words,
};
use crate::{
    backup, card,
    cluster_status::{ClusterStatus, is_unchecked, sentences},
    context::Console,
    settings::{claim::HeldClaims, refusal::SettingsRefusal},
    words::Language,
};

/// A daemon that restarts ends its interrupted drill or evacuation only if that is this recent.
pub(crate) const RESUME_LIMIT_MS: u64 = 3_600_000;

/// Returns why no drill of a module can begin now.
pub(super) fn obstacle(status: &ClusterStatus, l: Language, name: &str) -> Option<String> {
    let of_companion = |it: &String| Some(format!("{it}: {}", own_obstacle(status, l, it)?));
    own_obstacle(status, l, name)
        .or_else(|| status.group(name).companions.iter().find_map(of_companion))
}

fn own_obstacle(status: &ClusterStatus, l: Language, name: &str) -> Option<String> {
    let Some(module) = status.module(name) else { return Some(words::only_mirrors(l)) };
    let is_paused = |node: &String| status.status(node, name).is_some_and(is_unchecked);
    if !card::is_mirror(status, module) {
        Some(words::only_mirrors(l))
    } else if !status.allows_drill(module) {
        Some(words::not_protected(l, sentences::of(l, status, module).cause))
    } else if module.installed.is_none() {
        Some(words::elsewhere(l, module.members.join(", ")))
    } else {
        module.members.iter().any(is_paused).then(|| words::in_maintenance(l))
    }
}

pub(super) fn is_running(console: &Console, drill: &DrillRecord) -> bool {
    let status = console.cluster_status();
    drill.ended_ms.is_none() && status.node(&drill.runner).is_some_and(|it| it.current().is_some())
}

/// Returns a record in which every step is still to come.
pub(super) fn new_record(console: &Console, caller: &Caller, name: &str) -> Option<DrillRecord> {
    let status = console.cluster_status();
    let module = status.module(name)?;
    let primary = module.verdict.serving.first().or(module.members.first())?;
    let step = |kind| DrillStep { kind, result: DrillStepResult::Pending, outage_ms: None };
    let has_points = backup::summary(console, name).plan.is_some();
    let kinds = DrillStepKind::ALL.into_iter();
    Some(DrillRecord {
        by: caller.0.clone(),
        runner: console.own_name().to_owned(),
        primary: primary.clone(),
        secondary: module.members.iter().find(|node| *node != primary)?.clone(),
        began_ms: now_ms(),
        ended_ms: None,
        steps: kinds
            .filter(|it| has_points || *it != DrillStepKind::RestorePoint)
            .map(step)
            .collect(),
    })
}

/// Fails the next step of a record, and leaves out all later steps except `kept`.
pub(super) fn abandon(drill: &mut DrillRecord, why: &anyhow::Error, kept: Option<DrillStepKind>) {
    let mut result = Some(DrillStepResult::failed(why));
    for step in &mut drill.steps {
        if step.result == DrillStepResult::Pending && Some(step.kind) != kept {
            let omitted = DrillStepResult::NotTried(DrillOmission::EarlierFailure);
            step.result = result.take().unwrap_or(omitted);
        }
    }
}

/// Begins a drill, and returns as soon as it is under way or has been refused.
pub(super) async fn begin(
    console: Arc<Console>,
    caller: Caller,
    l: Language,
    name: String,
    options: DrillOptions,
) -> Result<()> {
    let (sender, begun) = oneshot::channel();
    tasks::spawn(async move {
        // The claim keeps other drills and changes of the settings away.
        let mut claims = HeldClaims::new(&console, &caller, &name);
        let prepared = prepare(&console, &caller, l, &name, &mut claims).await;
        let outcome = prepared.as_ref().map_or_else(|it| format!("{it:#}"), |_| "accepted".into());
        console.note(&caller, &format!("drill -m {name}"), &outcome);
        match prepared {
            Ok(drill) => {
                drop(sender.send(Ok(())));
                tokio::select! {
                    () = drill.run(options) => {}
                    never = claims.renew() => match never {},
                }
                claims.release().await;
            }
            Err(error) => {
                claims.release().await;
                drop(sender.send(Err(error)));
            }
        }
    });
    begun.await?
}

async fn prepare<'a>(
    console: &'a Console,
    caller: &'a Caller,
    l: Language,
    name: &'a str,
    claims: &mut HeldClaims<'a>,
) -> Result<RunningDrill<'a>> {
    let status = console.cluster_status();
    let moved = status.group(name).companions.into_iter().chain([name.to_owned()]);
    if moved.filter_map(|it| record::load(console, &it)).any(|drill| is_running(console, &drill)) {
        bail!(words::already_running(l));
    }
    if let Some(why) = obstacle(&status, l, name) {
        bail!(why);
    }
    let record = new_record(console, caller, name).context("the module has no two nodes")?;
    let is_member = |node: &&String| [&record.primary, &record.secondary].contains(node);
    for node in console.nodes().iter().filter(is_member) {
        claims.take(node).await.map_err(|refusal| match refusal {
            SettingsRefusal::Claimed(by) => anyhow!(words::is_claimed(l, by)),
            refusal => anyhow!(refusal.describe(l)),
        })?;
    }
    let drill = RunningDrill::new(console, caller, name, record)?;
    record::store(console, name, &drill.record).await?;
    Ok(drill)
}

/// Ends a drill during which this daemon has died, and puts the application back into service.
pub(super) async fn end_interrupted(console: &Console, name: &str, mut record: DrillRecord) {
    let why = anyhow!("the daemon of {} was restarted during the drill", record.runner);
    let is_recent = now_ms().saturating_sub(record.began_ms) < RESUME_LIMIT_MS;
    abandon(&mut record, &why, is_recent.then_some(DrillStepKind::End));
    let caller = Caller(record.by.clone());
    match RunningDrill::new(console, &caller, name, record.clone()) {
        Ok(drill) if is_recent => drill.run(DrillOptions::default()).await,
        _ => {
            abandon(&mut record, &why, None);
            let ended = DrillRecord { ended_ms: Some(now_ms()), ..record };
            if let Err(error) = record::store(console, name, &ended).await {
                tracing::warn!(%error, "cannot store the record of a drill");
            }
        }
    }
}
