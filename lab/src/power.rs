//! `havre lab power`: tests a pair against power cuts, in rounds.
//!
//! In each round a client writes records to a pair whose disks lose unwritten data. The power is
//! cut and restored at times that are derived from the round's seed. Afterwards the data is
//! checked.
//!
//! A round passes if no acknowledged record is lost, the backing directories of both copies are
//! equal, and the pair is in sync and serves again without an administrator's help.

mod plan;
mod round;

use std::{collections::BTreeMap, fmt::Write as _};

pub use plan::{PairActivity, PairRole, PowerCutPlan, SecondPowerCut};
pub use round::run;

use super::trial::TrialOutcome;
use crate::machines::pair::contract_word;

/// The results of all rounds, grouped by which machines lost power.
#[derive(Debug, Clone, Default)]
pub struct PowerCutTable {
    rows: BTreeMap<String, Row>,
}

#[derive(Debug, Clone, Default)]
struct Row {
    rounds: usize,
    acknowledged: usize,
    lost: usize,
    differ: usize,
    stuck: usize,
}

impl PowerCutTable {
    /// Adds the outcome of a round.
    pub fn add(&mut self, plan: &PowerCutPlan, outcome: &TrialOutcome) {
        let who = if plan.other.is_some() { "both" } else { plan.words()[plan.words().len() - 1] };
        let during = match plan.moment {
            PairActivity::Serving => "",
            PairActivity::Resynchronising => ", in a resynchronisation",
            PairActivity::Swapping(_) => ", in a switchover",
        };
        let witness = if plan.setup.witness { "witness" } else { "no witness" };
        let name =
            format!("{who}{during}, async={}, {witness}", contract_word(plan.setup.contract));
        for name in [name, "ALL".to_owned()] {
            let row = self.rows.entry(name).or_default();
            row.rounds += 1;
            row.acknowledged += outcome.acknowledged;
            row.lost += outcome.lost.len();
            row.differ += usize::from(!outcome.differences.is_empty());
            row.stuck += usize::from(outcome.stuck.is_some());
        }
    }

    /// Formats the table.
    pub fn text(&self) -> String {
        let mut text = format!(
            "{:<62}{:>7}{:>13}{:>6}{:>14}{:>12}\n",
            "power lost by", "rounds", "acknowledged", "lost", "copies differ", "not in sync"
        );
        let all = self.rows.iter().filter(|(name, _)| *name == "ALL");
        for (name, row) in self.rows.iter().filter(|(name, _)| *name != "ALL").chain(all) {
            let Row { rounds, acknowledged, lost, differ, stuck } = row;
            let _ = writeln!(
                text,
                "{name:<62}{rounds:>7}{acknowledged:>13}{lost:>6}{differ:>14}{stuck:>12}"
            );
        }
        text
    }
}
