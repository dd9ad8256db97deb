//! The plan for one round of power cuts. The round's seed determines the whole plan.

use std::{fmt, time::Duration};

use havre_core::{config::module::BarrierAcknowledgement, rng::Rng};

use crate::machines::{
    disks::Disks,
    pair::{PairSetup, contract_word},
};

/// The role of a node at the moment of the first power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PairRole {
    Primary,
    Secondary,
}

impl PairRole {
    fn draw(rng: &mut Rng) -> Self {
        if rng.below(2) == 0 { Self::Primary } else { Self::Secondary }
    }

    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Primary => Self::Secondary,
            Self::Secondary => Self::Primary,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Secondary => "secondary",
        }
    }
}

/// When the second node loses power, and how power returns to both nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SecondPowerCut {
    /// Time between the two power cuts.
    pub after: Duration,
    /// The node that gets power back first.
    pub returns_first: PairRole,
    /// How much later the other node gets power back.
    pub later: Duration,
    /// Whether the witness loses power together with the nodes.
    pub witness_too: bool,
    /// If set, both nodes lose power again this long after the power has returned.
    pub again: Option<Duration>,
}

/// What the pair is doing at the first power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PairActivity {
    Serving,
    /// The secondary is being resynchronised.
    Resynchronising,
    /// A switchover is in progress. The value is the time since the command was given.
    Swapping(Duration),
}

/// The plan for one round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PowerCutPlan {
    /// The seed from which all other fields are derived.
    pub seed: u64,
    /// Contract, witness and disks of the pair.
    pub setup: PairSetup,
    pub moment: PairActivity,
    /// The node that loses power first.
    pub first: PairRole,
    /// The power cut of the other node, if it loses power too.
    pub other: Option<SecondPowerCut>,
    /// The minimum time that a node stays without power.
    pub outage: Duration,
    /// The number of records that are acknowledged before the power cut.
    pub records: u64,
}

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    let count = u64::try_from(choices.len()).expect("few choices");
    choices[usize::try_from(rng.below(count)).expect("below a length")]
}

impl PowerCutPlan {
    /// Derives the plan from a seed.
    pub fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let setup = PairSetup {
            contract: pick(
                &mut rng,
                &[BarrierAcknowledgement::Received, BarrierAcknowledgement::Durable],
            ),
            witness: pick(&mut rng, &[true, true, false]),
            disks: pick(&mut rng, &[Disks::One, Disks::Two]),
        };
        let moment = match rng.below(8) {
            0 | 1 => PairActivity::Resynchronising,
            2 => PairActivity::Swapping(ms(rng.below(1_500))),
            _ => PairActivity::Serving,
        };
        let first = PairRole::draw(&mut rng);
        let other = (rng.below(4) != 0).then(|| {
            // The second cut comes at one of four moments: together with the first cut, before the
            // peer notices the first cut, during the takeover, or long after the takeover.
            let takeover = 2_500 + rng.below(2_500);
            let after = pick(&mut rng, &[0, 0, 300, takeover, 9_000]);
            SecondPowerCut {
                after: ms(after),
                returns_first: PairRole::draw(&mut rng),
                later: pick(&mut rng, &[ms(0), ms(1_000), ms(12_000)]),
                witness_too: setup.witness && after == 0 && rng.below(3) == 0,
                again: (rng.below(4) == 0).then(|| ms(rng.below(6_000))),
            }
        });
        let outage = ms(rng.below(2_000));
        Self { seed, setup, moment, first, other, outage, records: 50 + rng.below(400) }
    }

    /// Returns the keywords that describe this round. `--only` selects rounds by these keywords.
    pub fn words(&self) -> Vec<&'static str> {
        let mut words = vec![
            contract_word(self.setup.contract),
            if self.setup.witness { "witness" } else { "alone" },
            if self.setup.disks == Disks::One { "one-disk" } else { "two-disks" },
        ];
        match self.moment {
            PairActivity::Serving => {}
            PairActivity::Resynchronising => words.push("resync"),
            PairActivity::Swapping(_) => words.push("swap"),
        }
        let Some(other) = self.other else {
            words.push(self.first.name());
            return words;
        };
        words.push("both");
        words.push(match (other.after, self.first) {
            (Duration::ZERO, _) => "at-once",
            (_, PairRole::Primary) => "primary-dies-first",
            (_, PairRole::Secondary) => "secondary-dies-first",
        });
        words.push(match other.returns_first {
            PairRole::Primary => "primary-returns-first",
            PairRole::Secondary => "secondary-returns-first",
        });
        words.extend(other.witness_too.then_some("witness-too"));
        words.extend(other.again.map(|_| "again"));
        words
    }
}

impl fmt::Display for PowerCutPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.words().join(" "))?;
        let Some(other) = self.other else { return Ok(()) };
        let seconds = |span: Duration| span.as_secs_f64();
        write!(f, " (+{:.1} s, back +{:.0} s)", seconds(other.after), seconds(other.later))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_hundred_rounds_cover_every_keyword_and_every_sequence() {
        let plans: Vec<PowerCutPlan> = (1..=100).map(PowerCutPlan::new).collect();
        let words: BTreeSet<&str> = plans.iter().flat_map(PowerCutPlan::words).collect();
        assert_eq!(words.len(), 18, "{words:?}");
        let sequences: BTreeSet<String> = (plans.iter())
            .filter_map(|plan| {
                let other = plan.other?;
                let returns = other.returns_first.name();
                let taken_over = other.after > ms(1_000);
                let at_once = other.after.is_zero();
                Some(format!("{} {at_once} {taken_over} {returns}", plan.first.name()))
            })
            .collect();
        assert_eq!(sequences.len(), 2 * 3 * 2, "{sequences:?}");
    }

    #[test]
    fn a_seed_gives_the_same_round_again() {
        assert_eq!(PowerCutPlan::new(7), PowerCutPlan::new(7));
    }
}
