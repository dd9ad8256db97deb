//! Formats plans and their steps as TOML, for messages and for exporting a failing run as a
//! scenario.

use std::{fmt::Write as _, time::Duration};

use havre_core::config::module::BarrierAcknowledgement;

use super::{
    checks::CHANGES,
    step::{COMMANDS, PROTOCOLS, SCRIPT_FAULTS, TRIGGERS},
};
use crate::{
    disk::{DiskArea, DiskFaults},
    expect::{Condition, Property},
    net::{HostId, LinkConditions},
    plan::{
        CheckCommand, ClientLoad, ClockChange, ClusterSetup, DiskStep, MembersStep, PlanAction,
        PlanStep, Policy, PreferredHost, RunPlan, ScriptFault, ScriptKind, Selector, Start, When,
    },
    time::micros,
};

fn span(span: Duration) -> String {
    let micros = micros(span);
    if micros.is_multiple_of(1_000_000) {
        format!("\"{}s\"", micros / 1_000_000)
    } else if micros.is_multiple_of(1_000) {
        format!("\"{}ms\"", micros / 1_000)
    } else {
        format!("\"{micros}us\"")
    }
}

fn share(ppm: u32) -> f64 {
    f64::from(ppm) / 1e6
}

fn pair((low, high): (u64, u64)) -> String {
    format!("[{}, {}]", span(Duration::from_micros(low)), span(Duration::from_micros(high)))
}

fn sides(from: Selector, to: Selector, both: bool) -> String {
    format!("\"{} {} {}\"", from.name(), if both { '|' } else { '>' }, to.name())
}

fn name_of<T: PartialEq + Copy>(names: &[(&'static str, T)], value: T) -> &'static str {
    names.iter().find(|(_, v)| *v == value).map_or("?", |(name, _)| name)
}

fn listed(conditions: &[Condition]) -> String {
    conditions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Formats a step as one line of a scenario's timeline.
pub fn step_text(step: &PlanStep) -> String {
    format!("{{ {} }}", keys_text(step))
}

fn keys_text(step: &PlanStep) -> String {
    let mut text = match &step.when {
        When::At(at) => format!("at = {}", span(Duration::from_micros(at.as_micros()))),
        When::After(after) => format!("after = {}", span(*after)),
        When::Event { trigger, nth, delay } => {
            let mut text = format!("when = \"{}\"", name_of(&TRIGGERS, *trigger));
            if *nth > 1 {
                let _ = write!(text, ", nth = {nth}");
            }
            if !delay.is_zero() {
                let _ = write!(text, ", delay = {}", span(*delay));
            }
            text
        }
    };
    text.push_str(", ");
    text.push_str(&action_text(&step.action));
    text
}

fn for_text(of: Option<Duration>) -> String {
    of.map_or_else(String::new, |of| format!(", for = {}", span(of)))
}

fn back_text(after: Option<Duration>) -> String {
    after.map_or_else(String::new, |after| format!(", back_after = {}", span(after)))
}

fn order(who: &Selector, command: &havre_core::effect::ModuleCommand) -> String {
    format!("order = \"{}\", do = \"{}\"", who.name(), name_of(&COMMANDS, *command))
}

fn members(who: Selector, step: MembersStep, also_removed: Option<Selector>) -> String {
    let also = also_removed.map(|it| format!(", also_remove = \"{}\"", it.name()));
    format!("members = \"{}\", do = \"{step}\"{}", who.name(), also.unwrap_or_default())
}

pub(crate) fn action_text(action: &PlanAction) -> String {
    match action {
        PlanAction::Cut { from, to, both, net } => {
            format!("cut = {}{}", sides(*from, *to, *both), net_text(*net))
        }
        PlanAction::Heal { from, to, both } => format!("heal = {}", sides(*from, *to, *both)),
        PlanAction::HealAll => "heal = \"all\"".into(),
        PlanAction::Isolate(who) => format!("isolate = \"{}\"", who.name()),
        PlanAction::PowerCut { who, in_write, back_after } => {
            let inside = if *in_write { ", in = \"write\"" } else { "" };
            format!("power_cut = \"{}\"{inside}{}", who.name(), back_text(*back_after))
        }
        PlanAction::PowerOn(who) => format!("power_on = \"{}\"", who.name()),
        PlanAction::Crash { who, back_after } => {
            format!("crash = \"{}\"{}", who.name(), back_text(*back_after))
        }
        PlanAction::Configuration { who, other } => {
            let what = if *other { "other" } else { "same" };
            format!("configuration = \"{}\", do = \"{what}\"", who.name())
        }
        PlanAction::Reinstall(who) => format!("reinstall = \"{}\"", who.name()),
        PlanAction::Clone { who, has_taken_name, span } => {
            let name = if *has_taken_name { ", name = \"taken\"" } else { "" };
            format!("clone = \"{}\"{name}{}", who.name(), for_text(*span))
        }
        PlanAction::Pause { who, span } => format!("pause = \"{}\"{}", who.name(), for_text(*span)),
        PlanAction::Resume(who) => format!("resume = \"{}\"", who.name()),
        PlanAction::Slow { who, lag, span: of } => {
            format!("slow = \"{}\", lag = {}{}", who.name(), span(*lag), for_text(*of))
        }
        PlanAction::Drift { who, ppm } => format!("drift = \"{}\", ppm = {ppm}", who.name()),
        PlanAction::Clock { who, change } => {
            format!("clock = \"{}\", {}", who.name(), clock_text(*change))
        }
        PlanAction::Weather { from, to, both, weather, net, span } => {
            let (sides, net) = (sides(*from, *to, *both), net_text(*net));
            format!("weather = {sides}{net}{}{}", weather_text(weather), for_text(*span))
        }
        PlanAction::Disk { who, fault, span } => {
            format!("disk = {:?}, fault = {:?}{}", who.name(), disk_text(fault), for_text(*span))
        }
        PlanAction::Script { who, kind, fault, times } => {
            let fault = script_text(*kind, *fault);
            format!("script = \"{}\", fault = \"{fault}\", times = {times}", who.name())
        }
        PlanAction::Command { who, command } => order(who, command),
        PlanAction::FurtherCommand { who, module, command } => {
            format!("{}, module = \"{module}\"", order(who, command))
        }
        PlanAction::CommandBy { who, command } => order(who, command) + ", by = \"detector\"",
        PlanAction::Check { who, what, to } => {
            format!("check = {:?}, of = \"{what}\", do = {:?}", who.name(), name_of(&CHANGES, *to))
        }
        PlanAction::Ask { who, what } => {
            format!("ask = \"{}\", do = \"{}\"", who.name(), question_text(what))
        }
        PlanAction::Members { who, step, also_removed } => members(*who, *step, *also_removed),
        PlanAction::Write(who) => format!("write = \"{}\"", who.name()),
        PlanAction::Load(on) => format!("load = \"{}\"", if *on { "on" } else { "off" }),
        PlanAction::Calm => "calm = true".into(),
        PlanAction::Settled => "settled = true".into(),
        PlanAction::End => "end = true".into(),
        PlanAction::Expect { conditions, within, .. } => {
            format!("expect = \"{}\", within = {}", listed(conditions), span(*within))
        }
        PlanAction::Hold { conditions, span: of } => {
            format!("hold = \"{}\", for = {}", listed(conditions), span(*of))
        }
    }
}

/// Returns the name of a command in a step, such as `prim force`.
pub fn command_word(command: havre_core::effect::ModuleCommand) -> &'static str {
    name_of(&COMMANDS, command)
}

fn clock_text(change: ClockChange) -> String {
    match change {
        ClockChange::Jumps(by) => format!("jumps = {}", span(by)),
        ClockChange::StopsFor(time) => format!("stops_for = {}", span(time)),
    }
}

fn question_text(question: &CheckCommand) -> String {
    match question {
        CheckCommand::Set(resource, state) => format!("{resource} {state}"),
        CheckCommand::Switch(switch, on) => {
            format!("{} {}", switch.word(), if *on { "on" } else { "off" })
        }
    }
}

fn script_text(kind: ScriptKind, fault: ScriptFault) -> &'static str {
    let known = SCRIPT_FAULTS.iter().find(|(_, means)| *means == (kind, fault));
    known.map_or("", |(name, _)| name)
}

fn net_text(net: Option<u8>) -> String {
    net.map_or_else(String::new, |net| format!(", net = {net}"))
}

fn weather_text(weather: &LinkConditions) -> String {
    let mut text = format!(", spread = {}", pair(weather.delay_us));
    for (name, ppm) in rates(weather).into_iter().filter(|(_, ppm)| *ppm > 0) {
        let _ = write!(text, ", {name} = {}", share(ppm));
    }
    text.extend(
        weather.bits_per_second.map(|it| format!(", bandwidth = \"{}kbit\"", it as f64 / 1e3)),
    );
    text.extend(weather.drops.map(|it| format!(", drops = \"{}\"", name_of(&PROTOCOLS, it))));
    text
}

/// Returns the name of each datagram fault and its rate in parts per million.
fn rates(weather: &LinkConditions) -> [(&'static str, u32); 3] {
    [
        ("loss", weather.loss_ppm),
        ("duplicate", weather.duplicate_ppm),
        ("reorder", weather.reorder_ppm),
    ]
}

fn disk_text(fault: &DiskStep) -> String {
    let faults = match fault {
        DiskStep::Rot => return "rot".into(),
        DiskStep::Replace => return "replace".into(),
        DiskStep::Empty => return "empty".into(),
        DiskStep::BackUp => return "back-up".into(),
        DiskStep::PutBack => return "put-back".into(),
        DiskStep::Snapshot => return "snapshot".into(),
        DiskStep::Revert => return "revert".into(),
        DiskStep::Faults(faults) => faults,
    };
    let area = match faults.area {
        DiskArea::Whole => "",
        DiskArea::Data => "data ",
        DiskArea::State => "state ",
    };
    format!("{area}{}", faults_text(faults))
}

fn faults_text(faults: &DiskFaults) -> String {
    if *faults == faults.failing() {
        return "fails".into();
    }
    let rates = [
        ("read-errors", faults.read_error_ppm),
        ("write-errors", faults.write_error_ppm),
        ("flush-errors", faults.flush_error_ppm),
        ("misdirect", faults.misdirect_ppm),
    ];
    if let Some((name, ppm)) = rates.into_iter().find(|(_, ppm)| *ppm > 0) {
        return format!("{name} {}", share(ppm));
    }
    match faults {
        DiskFaults { serving_hangs: true, .. } => "serving-hangs".into(),
        DiskFaults { cannot_serve: true, .. } => "cannot-serve".into(),
        DiskFaults { hangs: true, .. } => "hangs".into(),
        DiskFaults { full: true, .. } => "full".into(),
        DiskFaults { lying_flush: true, .. } => "lying-flush".into(),
        DiskFaults { slowdown: 2.., .. } => format!("slow {}", faults.slowdown),
        _ => "healthy".into(),
    }
}

/// Formats a plan as a scenario file. `origin` records where the plan came from.
pub fn export(plan: &RunPlan, about: &str, runs: u32, origin: &[(&str, String)]) -> String {
    let mut origins = String::new();
    if !origin.is_empty() {
        origins.push_str("\n[origin]\n");
        for (key, value) in origin {
            let _ = writeln!(origins, "{key} = {value:?}");
        }
    }
    [
        format!("format = 1\nname = {:?}\nabout = {about:?}\n", plan.name),
        timeline(plan),
        module(&plan.setup),
        surroundings(&plan.setup),
        load(&plan.setup.load),
        plan.setup.files.as_ref().map(|it| format!("files = \"{it}\"\n")).unwrap_or_default(),
        expected(plan),
        format!("\n[sim]\nruns = {runs}\n"),
        origins,
    ]
    .concat()
}

fn timeline(plan: &RunPlan) -> String {
    let start = match plan.setup.start {
        Start::Blank => "blank",
        Start::Pair => "pair",
        Start::Farm => "farm",
    };
    let made = super::first_steps(plan.setup.start).len();
    let mut text = format!("start = \"{start}\"\n\ntimeline = [\n");
    for step in plan.steps.iter().skip(made) {
        let property = match &step.action {
            PlanAction::Expect { property, .. } if *property != Property::Expected => {
                format!(", property = \"{property}\"")
            }
            _ => String::new(),
        };
        let _ = writeln!(text, "  {{ {}{property} }},", keys_text(step));
    }
    text + "]\n"
}

fn module(setup: &ClusterSetup) -> String {
    let policy = match setup.policy {
        Policy::None => "none",
        Policy::Ping => "ping",
        Policy::Lease => "lease",
    };
    let contract = match setup.contract {
        BarrierAcknowledgement::Durable => "durable",
        BarrierAcknowledgement::Received => "received",
    };
    let preferred = match setup.preferred {
        PreferredHost::Alone => "alone",
        PreferredHost::Last => "last",
        PreferredHost::Node(host) => host.name(),
    };
    let (timeout, pulse, scripts) = (span(setup.timeout), span(setup.pulse), pair(setup.script_us));
    format!(
        "\n[module]\npolicy = \"{policy}\"\ncontract = \"{contract}\"\ntimeout = {timeout}\n\
         pulse = {pulse}\nfailover = {}\ndefault_primary = \"{preferred}\"\n\
         scripts = {scripts}\n{}{}{}{}{}",
        setup.failover,
        if setup.modules > 1 { format!("count = {}\n", setup.modules) } else { String::new() },
        if setup.product_limits { "product_limits = true\n" } else { "" },
        if setup.unattended { "unattended = true\n" } else { "" },
        if setup.replicated { "" } else { "replicated = false\n" },
        super::checks::text(setup)
    )
}

/// Formats the tables for the farm, the machines, the networks and the disks.
fn surroundings(setup: &ClusterSetup) -> String {
    let mut text = String::new();
    if let Some(farm) = &setup.farm {
        let _ = writeln!(
            text,
            "\n[farm]\nnodes = {}\nleader_pulses = {}\nclients = {}\npowers = {:?}",
            farm.nodes,
            farm.leader_pulses,
            span(farm.clients_every),
            farm.powers
        );
    }
    text.push_str("\n[nodes]\n");
    text.extend(setup.new_machines.map(|count| format!("new_machines = {count}\n")));
    for host in [HostId::A, HostId::B, HostId::W] {
        let ppm = setup.drift_ppm[host.index()];
        let _ = writeln!(text, "{host} = {{ drift_ppm = {ppm} }}");
    }
    let (weather, disk) = (&setup.weather, &setup.disk);
    let _ = writeln!(text, "\n[links]\nnets = {}\ndelay = {}", setup.nets, pair(weather.delay_us));
    for (name, ppm) in rates(weather) {
        let _ = writeln!(text, "{name} = {:?}", share(ppm));
    }
    text.push_str("\n[disk]\n");
    for (name, range) in
        [("read", disk.read_us), ("write", disk.write_us), ("flush", disk.flush_us)]
    {
        let _ = writeln!(text, "{name} = {}", pair(range));
    }
    text
}

fn load(load: &ClientLoad) -> String {
    format!(
        "\n[load]\nevery = {}\nblocks = {}\nregion = {}\nwrites = {}\nhot = {}\nreads = {:?}\n",
        span(load.every),
        load.blocks,
        load.region_blocks,
        load.writes_max,
        load.hot_blocks,
        share(load.reads_ppm)
    )
}

fn expected(plan: &RunPlan) -> String {
    let quoted = |properties: &[Property]| {
        let names: Vec<String> = properties.iter().map(|p| format!("\"{p}\"")).collect();
        format!("[{}]", names.join(", "))
    };
    let mut text = format!("\n[expect]\nalways = {}\n", quoted(&plan.expect.always));
    if !plan.expect.violated.is_empty() {
        let _ = writeln!(text, "violated = {}", quoted(&plan.expect.violated));
    }
    text
}
