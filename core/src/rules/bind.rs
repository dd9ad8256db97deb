//! Evaluates failover rules. Evaluation is a pure function of the resource states, and returns the
//! winning action together with the resources that caused it.
//!
//! Resource names are resolved to indices once, in [`BoundRules::new`], so that evaluating a
//! thousand rules over a thousand resources takes microseconds.

use super::{
    FailoverRule, ResourceReference, ResourceSelection, RuleAction, RuleCondition, RuleEffect,
};
use crate::resource::{ResourceEntry, ResourceName, ResourceSide, ResourceState, Resources};

/// The maximum number of resources that are listed as the cause of an action.
const REASONS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RuleOutcome {
    pub action: RuleAction,
    /// The label of the rule that fired.
    pub rule: String,
    /// The resources that made the rule fire, with their states.
    pub resources: Vec<String>,
}

/// A wait rule that cannot be decided until more checkers have reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndecidedRule {
    pub rule: String,
    /// The resources that have not been reported yet.
    pub resources: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Evaluation {
    /// The winning action: the strongest action of all rules that fire. Actions that the module
    /// cannot currently perform are left out. If several rules request the winning action, the
    /// first of them is named.
    pub verdict: Option<RuleOutcome>,
    /// The first wait rule that is undecided.
    pub pending: Option<UndecidedRule>,
    /// The assignments that rules make, each as (resource name, state, rule label).
    pub assignments: Vec<(ResourceName, ResourceState, String)>,
}

/// A truth value in Kleene's three-valued logic. An undecided operand does not matter if the other
/// operands determine the result, as in `false && undecided`.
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
    /// A comparison with a resource that does not exist. Its state counts as `unknown`.
    MissingResource {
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

/// Rules whose resource names have been resolved to indices.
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

    /// Resolves the names again if resources have been added since the last time.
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
                return BoundCondition::MissingResource {
                    equal,
                    state,
                    name: reference.to_string(),
                };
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

/// Evaluates the rules. `peer_heard` is the value of `cluster()`, and `able` returns whether the
/// module can currently perform an action.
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
            // A running checker will report soon, but a stopped checker never will.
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
                // `*` is false for a class without resources. Otherwise the rule would fire
                // although no resource is in the given state.
                match all {
                    true if places.is_empty() => Truth::False,
                    true => fold(truths, Truth::False),
                    false => fold(truths, Truth::True),
                }
            }
            BoundCondition::MissingResource { equal, state, .. } => {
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

    /// Collects the resources whose states make the condition evaluate to `wanted`.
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
            BoundCondition::MissingResource { name, .. } if self.truth(node) == wanted => {
                found.push(format!("{name} is unknown"));
            }
            BoundCondition::Cluster { .. } if self.truth(node) == wanted => {
                let state = if self.peer_heard { "is reachable" } else { "is not responding" };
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
            BoundCondition::MissingResource { .. } | BoundCondition::Cluster { .. } => {}
        }
    }
}

/// Combines truth values with `||` if `dominant` is `True`, or with `&&` if it is `False`. If any
/// value equals `dominant`, so does the result. Otherwise, any undecided value makes the result
/// undecided.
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
