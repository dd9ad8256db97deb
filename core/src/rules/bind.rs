//! Evaluates rules. Pure: the same states give the same verdict, with its reason.
//!
//! Names of resources are resolved to positions once ([`BoundRules::new`]), so that evaluating a
//! thousand rules over a thousand resources takes microseconds.

use super::{
    FailoverRule, ResourceReference, ResourceSelection, RuleAction, RuleCondition, RuleEffect,
};
use crate::resource::{ResourceEntry, ResourceName, ResourceSide, ResourceState, Resources};

/// Most resources that are named as the reason of a verdict.
const REASONS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RuleOutcome {
    pub action: RuleAction,
    /// Label of the rule that fired.
    pub rule: String,
    /// The resources that decided, with their states.
    pub resources: Vec<String>,
}

/// A wait rule that is undecided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndecidedRule {
    pub rule: String,
    /// The resources that have not reported.
    pub resources: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Evaluation {
    /// The strongest action that a firing rule asks for and the module can do now; of equally
    /// strong ones the first.
    pub verdict: Option<RuleOutcome>,
    /// The first wait rule that is undecided.
    pub pending: Option<UndecidedRule>,
    /// Resources that rules set: the name, the state, and the rule's label.
    pub assignments: Vec<(ResourceName, ResourceState, String)>,
}

/// Three-valued logic (Kleene): an undecided part does not matter if the others decide, as in
/// `false && undecided`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Truth {
    False,
    Undecided,
    True,
}

impl From<bool> for Truth {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
enum BoundCondition {
    Compare {
        places: Vec<u32>,
        all: bool,
        side: ResourceSide,
        equal: bool,
        state: ResourceState,
    },
    /// A comparison with a resource that does not exist: its state counts as `unknown`.
    Nobody {
        equal: bool,
        state: ResourceState,
        name: String,
    },
    Cluster {
        equal: bool,
        state: ResourceState,
    },
    Not(Box<BoundCondition>),
    And(Vec<BoundCondition>),
    Or(Vec<BoundCondition>),
}

/// Rules whose names have been resolved.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct BoundRules {
    rules: Vec<(FailoverRule, BoundCondition)>,
    resources: usize,
}

impl BoundRules {
    pub fn new(rules: Vec<FailoverRule>, resources: &Resources) -> Self {
        let bind = |rule: FailoverRule| {
            let node = bind(&rule.when, resources);
            (rule, node)
        };
        Self { rules: rules.into_iter().map(bind).collect(), resources: resources.len() }
    }

    /// Resolves the names again if resources have been added since.
    pub fn refresh(&mut self, resources: &Resources) {
        if self.resources != resources.len() {
            let rules = std::mem::take(&mut self.rules);
            *self = Self::new(rules.into_iter().map(|(rule, _)| rule).collect(), resources);
        }
    }
}

fn bind(expr: &RuleCondition, resources: &Resources) -> BoundCondition {
    match expr {
        RuleCondition::Compare { reference, equal, state } => {
            let (equal, state) = (*equal, *state);
            let places = places_of(reference, resources);
            if places.is_empty() && matches!(reference.pick, ResourceSelection::One(_)) {
                return BoundCondition::Nobody { equal, state, name: reference.to_string() };
            }
            let all = reference.pick == ResourceSelection::All;
            BoundCondition::Compare { places, all, side: reference.side, equal, state }
        }
        RuleCondition::Cluster { equal, state } => {
            BoundCondition::Cluster { equal: *equal, state: *state }
        }
        RuleCondition::Not(inner) => BoundCondition::Not(Box::new(bind(inner, resources))),
        RuleCondition::And(parts) => {
            BoundCondition::And(parts.iter().map(|part| bind(part, resources)).collect())
        }
        RuleCondition::Or(parts) => {
            BoundCondition::Or(parts.iter().map(|part| bind(part, resources)).collect())
        }
    }
}

fn places_of(reference: &ResourceReference, resources: &Resources) -> Vec<u32> {
    let number = |place: usize| u32::try_from(place).expect("resources are bounded");
    match &reference.pick {
        ResourceSelection::One(id) => {
            let name = ResourceName::new(&reference.class, id);
            resources.find(&name).map(number).into_iter().collect()
        }
        ResourceSelection::Any | ResourceSelection::All => {
            let of_class =
                |(_, cell): &(usize, &ResourceEntry)| cell.name.class() == reference.class;
            let cells = resources.cells().iter().enumerate().filter(of_class);
            cells.map(|(place, _)| number(place)).collect()
        }
    }
}

/// Evaluates rules. `peer_heard` is the value of `cluster()`; `able` tells whether the module can
/// do an action now.
pub fn evaluate(
    bound: &BoundRules,
    resources: &Resources,
    peer_heard: bool,
    able: impl Fn(RuleAction) -> bool,
) -> Evaluation {
    let view = EvaluationContext { cells: resources.cells(), peer_heard };
    let mut best: Option<(RuleAction, usize)> = None;
    let mut pending = None;
    let mut assignments = Vec::new();
    for (number, (rule, node)) in bound.rules.iter().enumerate() {
        match (view.truth(node), &rule.then) {
            (Truth::True, RuleEffect::Act(action))
                if best.is_none_or(|(strongest, _)| *action < strongest) && able(*action) =>
            {
                best = Some((*action, number));
            }
            (Truth::True, RuleEffect::Assign(name, state)) => {
                let set = resources.find(name).map(|place| resources.state(place));
                if set != Some(*state) {
                    assignments.push((name.clone(), *state, rule.label.clone()));
                }
            }
            (Truth::Undecided, RuleEffect::Act(RuleAction::Wait)) if pending.is_none() => {
                pending = Some(number);
            }
            _ => {}
        }
    }
    let reasons = |number: usize, wanted| {
        let mut found = Vec::new();
        view.reasons(&bound.rules[number].1, wanted, &mut found);
        found.truncate(REASONS_MAX);
        found
    };
    let label = |number: usize| bound.rules[number].0.label.clone();
    Evaluation {
        verdict: best.map(|(action, number)| RuleOutcome {
            action,
            rule: label(number),
            resources: reasons(number, Truth::True),
        }),
        pending: pending.map(|number| UndecidedRule {
            rule: label(number),
            resources: reasons(number, Truth::Undecided),
        }),
        assignments,
    }
}

struct EvaluationContext<'r> {
    cells: &'r [ResourceEntry],
    peer_heard: bool,
}

impl EvaluationContext<'_> {
    fn cell(&self, place: u32) -> &ResourceEntry {
        &self.cells[place as usize]
    }

    fn compare(
        cell: &ResourceEntry,
        side: ResourceSide,
        equal: bool,
        wanted: ResourceState,
    ) -> Truth {
        let state = match side {
            ResourceSide::Local => cell.state,
            ResourceSide::Remote => cell.remote.unwrap_or(ResourceState::Unknown),
        };
        if state == ResourceState::Init && wanted != ResourceState::Init {
            // A checker that runs will report soon; one that does not run never will.
            let soon = side == ResourceSide::Local && cell.active;
            return if soon { Truth::Undecided } else { Truth::False };
        }
        Truth::from((state == wanted) == equal)
    }

    fn truth(&self, node: &BoundCondition) -> Truth {
        match node {
            BoundCondition::Compare { places, all, side, equal, state } => {
                let truths = places
                    .iter()
                    .map(|place| Self::compare(self.cell(*place), *side, *equal, *state));
                // "All of nothing" is no reason to act.
                match all {
                    true if places.is_empty() => Truth::False,
                    true => fold(truths, Truth::False),
                    false => fold(truths, Truth::True),
                }
            }
            BoundCondition::Nobody { equal, state, .. } => {
                Truth::from((*state == ResourceState::Unknown) == *equal)
            }
            BoundCondition::Cluster { equal, state } => {
                let present = if self.peer_heard { ResourceState::Up } else { ResourceState::Down };
                Truth::from((present == *state) == *equal)
            }
            BoundCondition::Not(inner) => match self.truth(inner) {
                Truth::True => Truth::False,
                Truth::False => Truth::True,
                Truth::Undecided => Truth::Undecided,
            },
            BoundCondition::And(parts) => {
                fold(parts.iter().map(|part| self.truth(part)), Truth::False)
            }
            BoundCondition::Or(parts) => {
                fold(parts.iter().map(|part| self.truth(part)), Truth::True)
            }
        }
    }

    /// Collects the resources whose states make a condition `wanted`.
    fn reasons(&self, node: &BoundCondition, wanted: Truth, found: &mut Vec<String>) {
        match node {
            BoundCondition::Compare { places, side, equal, state, .. } => {
                for place in places {
                    let cell = self.cell(*place);
                    if Self::compare(cell, *side, *equal, *state) == wanted {
                        found.push(describe(cell, *side));
                    }
                }
            }
            BoundCondition::Nobody { name, .. } if self.truth(node) == wanted => {
                found.push(format!("{name} is unknown"));
            }
            BoundCondition::Cluster { .. } if self.truth(node) == wanted => {
                let state = if self.peer_heard { "is heard" } else { "is silent" };
                found.push(format!("the other node {state}"));
            }
            BoundCondition::Not(inner) => {
                let wanted = match wanted {
                    Truth::True => Truth::False,
                    Truth::False => Truth::True,
                    Truth::Undecided => Truth::Undecided,
                };
                self.reasons(inner, wanted, found);
            }
            BoundCondition::And(parts) | BoundCondition::Or(parts) => {
                for part in parts.iter().filter(|part| self.truth(part) == wanted) {
                    self.reasons(part, wanted, found);
                }
            }
            BoundCondition::Nobody { .. } | BoundCondition::Cluster { .. } => {}
        }
    }
}

/// Joins parts: with `||` if `dominant` is true, with `&&` if it is false. One dominant part
/// decides; else one undecided part leaves the whole undecided.
fn fold(truths: impl Iterator<Item = Truth>, dominant: Truth) -> Truth {
    let mut result = if dominant == Truth::True { Truth::False } else { Truth::True };
    for truth in truths {
        if truth == dominant {
            return dominant;
        }
        if truth == Truth::Undecided {
            result = Truth::Undecided;
        }
    }
    result
}

fn describe(cell: &ResourceEntry, side: ResourceSide) -> String {
    match side {
        ResourceSide::Local => format!("{} is {}", cell.name, cell.state),
        ResourceSide::Remote => {
            let state = cell.remote.unwrap_or(ResourceState::Unknown);
            format!("{} is {state} on the other node", cell.name)
        }
    }
}
