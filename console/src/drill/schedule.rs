//! Begins drills at set times. A drill begins only within the hour that was chosen for it, because
//! it interrupts the application. A drill that misses its hour is tried a week later.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use havre_runtime::{api::routes::Caller, events::time::now_ms};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    job,
    record::{self, DrillOptions, DrillRecord},
};
use crate::{card, context::Console, words::Language};

const PREFIX: &str = "drill-schedule/";
const PERIOD: Duration = Duration::from_secs(20);
const HOUR_MS: u64 = 3_600_000;
const WEEK_MS: u64 = 7 * 24 * HOUR_MS;

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum DrillWeekday {
    Monday,
    Tuesday,
    Wednesday,
    Thursday,
    Friday,
    Saturday,
    Sunday,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillSchedule {
    /// The number of weeks between two drills, from 1 to 52.
    pub weeks: u8,
    pub weekday: DrillWeekday,
    /// From 0 to 23.
    pub hour_utc: u8,
    #[serde(default)]
    pub options: DrillOptions,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PlannedDrill {
    pub(super) schedule: DrillSchedule,
    pub(super) next_ms: u64,
}

impl DrillSchedule {
    /// Returns the first start of the chosen hour after `ms`.
    const fn first_after(self, ms: u64) -> u64 {
        // 1 January 1970 was a Thursday.
        let in_week = ((self.weekday as u64 + 4) % 7 * 24 + self.hour_utc as u64) * HOUR_MS;
        let this_week = ms - ms % WEEK_MS + in_week;
        if this_week > ms { this_week } else { this_week + WEEK_MS }
    }
}

pub(super) fn load(console: &Console, module: &str) -> Option<PlannedDrill> {
    console.shared.get(&format!("{PREFIX}{module}"))
}

pub(super) async fn set(
    console: &Console,
    caller: &Caller,
    module: &str,
    wanted: Option<DrillSchedule>,
) -> Result<()> {
    if let Some(DrillSchedule { weeks, hour_utc, .. }) = wanted {
        let status = console.cluster_status();
        let is_mirror = status.module(module).is_some_and(|it| card::is_mirror(&status, it));
        ensure!(is_mirror, "only a mirror can have drills");
        ensure!((1..=52).contains(&weeks), "the number of weeks must be from 1 to 52");
        ensure!(hour_utc < 24, "the hour must be from 0 to 23");
    }
    let planned =
        wanted.map(|schedule| PlannedDrill { schedule, next_ms: schedule.first_after(now_ms()) });
    console.shared.set(&format!("{PREFIX}{module}"), &planned).await?;
    let what = if wanted.is_some() { "--every-weeks" } else { "--unschedule" };
    console.note(caller, &format!("drill -m {module} {what}"), "accepted");
    Ok(())
}

pub(crate) async fn keep(console: Arc<Console>) {
    let mut interrupted = console.shared.under::<DrillRecord>(record::PREFIX);
    interrupted.retain(|_, drill| drill.ended_ms.is_none() && drill.runner == console.own_name());
    if !interrupted.is_empty() {
        // The cluster status must first learn the modules.
        drop(console.status_updates.subscribe().wait_for(|it| !it.nodes.is_empty()).await);
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    for (name, drill) in interrupted {
        job::end_interrupted(&console, &name, drill).await;
    }
    loop {
        tokio::time::sleep(PERIOD).await;
        for (name, planned) in console.shared.under::<PlannedDrill>(PREFIX) {
            if let Err(error) = begin_if_due(&console, &name, planned).await {
                tracing::warn!(%error, module = name, "cannot begin the scheduled drill");
            }
        }
    }
}

async fn begin_if_due(console: &Arc<Console>, name: &str, planned: PlannedDrill) -> Result<()> {
    let (PlannedDrill { schedule, next_ms }, now, status) =
        (planned, now_ms(), console.cluster_status());
    let Some(module) = status.module(name).filter(|_| now >= next_ms) else { return Ok(()) };
    // One node decides: the first that responds.
    let decides = module.members.iter().find(|node| status.status(node, name).is_some());
    let is_other_running =
        console.shared.under(record::PREFIX).values().any(|it| job::is_running(console, it));
    let is_in_time = now < next_ms + HOUR_MS;
    if decides.is_none_or(|node| node != console.own_name()) || is_other_running && is_in_time {
        return Ok(());
    }
    let obstacle = job::obstacle(&status, Language::En, name);
    if obstacle.is_some() && is_in_time {
        return Ok(());
    }
    // Move the date first, so that a restart of the daemon cannot repeat the drill.
    let weeks_more = if is_in_time { u64::from(schedule.weeks.saturating_sub(1)) } else { 0 };
    let next = PlannedDrill { schedule, next_ms: schedule.first_after(now) + weeks_more * WEEK_MS };
    console.shared.set(&format!("{PREFIX}{name}"), &next).await?;
    let caller = Caller("schedule".to_owned());
    let begun = match is_in_time {
        true => {
            job::begin(
                Arc::clone(console),
                caller.clone(),
                Language::En,
                name.to_owned(),
                schedule.options,
            )
            .await
        }
        false => {
            Err(anyhow::anyhow!("the scheduled hour has passed. {}", obstacle.unwrap_or_default()))
        }
    };
    let is_running = record::load(console, name).is_some_and(|it| job::is_running(console, &it));
    if let (Err(why), Some(mut drill), false) =
        (begun, job::new_record(console, &caller, name), is_running)
    {
        job::abandon(&mut drill, &why, None);
        record::store(console, name, &DrillRecord { ended_ms: Some(now), ..drill }).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_drill_is_at_the_chosen_hour_of_the_chosen_day() {
        let on = |weekday| DrillSchedule {
            weeks: 4,
            weekday,
            hour_utc: 3,
            options: DrillOptions::default(),
        };
        // Sunday, 3 January 2027, 03:00 UTC.
        let sunday = 1_798_945_200_000;
        assert_eq!(on(DrillWeekday::Sunday).first_after(sunday - 1), sunday);
        assert_eq!(on(DrillWeekday::Sunday).first_after(sunday), sunday + WEEK_MS);
        assert_eq!(on(DrillWeekday::Monday).first_after(sunday), sunday + 24 * HOUR_MS);
    }
}
