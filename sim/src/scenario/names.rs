//! Checks that the hosts, modules and conditions that a scenario names exist in its cluster.

use crate::{
    expect::Condition,
    net::HostId,
    plan::{ClusterSetup, FurtherModule, PlanAction, Selector},
    syntax::SyntaxError,
};

pub(super) fn check_action(action: &PlanAction, setup: &ClusterSetup) -> Result<(), SyntaxError> {
    use PlanAction as Step;
    let known = |who| is_among(who, &setup.everybody());
    let daemon = |who| is_among(who, &setup.daemons());
    let node = |who| is_among(who, &setup.nodes());
    match *action {
        Step::Members { .. } if setup.new_machines.is_none() => {
            Err("`members` needs `new_machines` in [nodes], which may be 0".into())
        }
        Step::FurtherCommand { who, module, .. } => has_module(module, setup).and(node(who)),
        Step::Expect { .. } | Step::Hold { .. } => {
            action.conditions().iter().try_for_each(|it| check_condition(*it, setup))
        }
        Step::Cut { from, to, .. }
        | Step::Heal { from, to, .. }
        | Step::Weather { from, to, .. } => known(from).and(known(to)),
        Step::Isolate(who) => known(who),
        Step::PowerCut { who, .. }
        | Step::PowerOn(who)
        | Step::Crash { who, .. }
        | Step::Clone { who, .. }
        | Step::Pause { who, .. }
        | Step::Resume(who)
        | Step::Slow { who, .. }
        | Step::Drift { who, .. }
        | Step::Clock { who, .. }
        | Step::Disk { who, .. }
        | Step::Members { who, .. } => daemon(who),
        Step::Configuration { who, .. }
        | Step::Reinstall(who)
        | Step::Script { who, .. }
        | Step::Check { who, .. }
        | Step::CommandBy { who, .. }
        | Step::Ask { who, .. }
        | Step::Command { who, .. }
        | Step::Write(who) => node(who),
        Step::HealAll | Step::Load(_) | Step::Calm | Step::Settled | Step::End => Ok(()),
    }
}

pub(super) fn check_condition(
    condition: Condition,
    setup: &ClusterSetup,
) -> Result<(), SyntaxError> {
    use Condition as It;
    let node = |who| is_among(who, &setup.nodes());
    let needs = |is_there, what| match is_there {
        true => Ok(()),
        false => Err(SyntaxError::Invalid(format!("`{condition}` needs {what}"))),
    };
    let (farm, mirror) =
        (needs(setup.farm.is_some(), "a farm"), needs(setup.farm.is_none(), "a mirror"));
    match condition {
        It::FurtherState(module, who, ..) => has_module(module, setup).and(node(who)),
        It::State(who, ..)
        | It::Runs(who)
        | It::Idle(who)
        | It::HoldsAddress(who)
        | It::Waits(who, _)
        | It::Refused(who)
        | It::NeverStopped(who) => node(who),
        It::WriteRefused(who) | It::ServesIfItMay(who) | It::Warns(who) | It::DoesNotWarn(who) => {
            mirror.and(node(who))
        }
        It::Share(who, _) | It::Connected(who) => farm.and(node(who)),
        It::PrimaryServes | It::BothServe | It::InSync | It::MembersAgree => mirror,
        It::SharesWhole | It::SharesEven => farm,
        It::CopiesIdentical => needs(setup.has_data(), "replicated data"),
        It::NobodyServes => Ok(()),
    }
}

fn is_among(who: Selector, possible: &[HostId]) -> Result<(), SyntaxError> {
    let bits = match who {
        Selector::Host(host) => 1 << host.0,
        Selector::Group(bits) => bits,
        _ => 0,
    };
    let Some(wrong) = Selector::members(bits).find(|it| !possible.contains(it)) else {
        return Ok(());
    };
    let names = Vec::from_iter(possible.iter().map(|it| it.name())).join(", ");
    Err(SyntaxError::Invalid(format!(
        "the host `{wrong}` is not possible here; use one of {names}"
    )))
}

pub(super) fn has_module(module: FurtherModule, setup: &ClusterSetup) -> Result<(), SyntaxError> {
    if setup.further_modules().any(|known| known == module) {
        return Ok(());
    }
    Err(SyntaxError::Invalid(format!("there is no module {module}; raise `count` in [module]")))
}
