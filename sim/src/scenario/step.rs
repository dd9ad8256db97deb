//! Parses one step of a scenario's timeline. A step is an inline TOML table with a time, one *verb*
//! (the key that names the action), and that verb's modifiers.

use std::time::Duration;

use havre_core::{
    config::time::{self, TimeError},
    effect::ModuleCommand,
};
use serde::de::DeserializeOwned;

use super::{
    checks::{CHANGES, question},
    share,
};
use crate::{
    disk::{DiskArea, DiskFaults},
    expect::{Condition, Property},
    net::{LinkConditions, LinkProtocol, NETS_MAX},
    plan::{
        ClockChange, DiskStep, PlanAction, PlanStep, ScriptFault, ScriptKind, Selector, Trigger,
        When,
    },
    syntax::SyntaxError,
    time::{SimTime, micros},
};

/// The longest duration that a scenario may contain.
const SPAN_MAX: Duration = Duration::from_hours(365 * 24);

/// Parses a duration such as `40us`, `300ms`, `1.5s`, `2min` or `1h`.
pub fn parse_span(text: &str) -> Result<Duration, SyntaxError> {
    match time::parse_free(text, None) {
        Ok(span) if span <= SPAN_MAX => Ok(span),
        Ok(_) | Err(TimeError::TooLarge) => {
            Err(SyntaxError::Invalid(format!("`{text}` is longer than the limit of 365 days")))
        }
        Err(_) => Err(SyntaxError::Invalid(format!(
            "`{text}` is not a duration: write 40us, 300ms, 1.5s, 2min, 1h or 1d"
        ))),
    }
}

/// Parses a minimum and a maximum duration into microseconds.
pub(super) fn range_us([low, high]: &[String; 2]) -> Result<(u64, u64), SyntaxError> {
    let (low, high) = (micros(parse_span(low)?), micros(parse_span(high)?));
    if low > high {
        return Err("the minimum must not be greater than the maximum".into());
    }
    Ok((low, high))
}

/// The names of the events that a step can wait for.
pub(super) const TRIGGERS: [(&str, Trigger); 12] = [
    ("promotion", Trigger::Promotion),
    ("resync starts", Trigger::ResyncStarts),
    ("resync ends", Trigger::ResyncEnds),
    ("ack", Trigger::Ack),
    ("write", Trigger::Write),
    ("address set", Trigger::AddressSet),
    ("address removed", Trigger::AddressRemoved),
    ("right lost", Trigger::LeaseLost),
    ("stop script", Trigger::StopScript),
    ("record", Trigger::Record),
    ("layout", Trigger::Layout),
    ("solo", Trigger::Standalone), // Stored name.
];

/// The names of the commands that a step can send.
pub(super) const COMMANDS: [(&str, ModuleCommand); 14] = [
    ("start", ModuleCommand::Start),
    ("prim", ModuleCommand::Prim { full_resync: false, force: false }),
    ("prim fullsync", ModuleCommand::Prim { full_resync: true, force: false }),
    ("prim force", ModuleCommand::Prim { full_resync: false, force: true }),
    ("second", ModuleCommand::Second { full_resync: false }),
    ("second fullsync", ModuleCommand::Second { full_resync: true }),
    ("stop", ModuleCommand::Stop),
    ("forcestop", ModuleCommand::ForceStop),
    ("restart", ModuleCommand::Restart),
    ("stopstart", ModuleCommand::StopStart),
    ("swap", ModuleCommand::Swap),
    ("drain", ModuleCommand::Drain { stop: false }),
    ("drain stop", ModuleCommand::Drain { stop: true }),
    ("undrain", ModuleCommand::Undrain),
];

pub(super) const PROTOCOLS: [(&str, LinkProtocol); 2] =
    [("tcp", LinkProtocol::Tcp), ("udp", LinkProtocol::Udp)];

/// The names of the script faults.
pub(super) const SCRIPT_FAULTS: [(&str, (ScriptKind, ScriptFault)); 9] = [
    ("start hangs", (ScriptKind::Start, ScriptFault::Hang)),
    ("start fails", (ScriptKind::Start, ScriptFault::Fail)),
    ("start finds damage", (ScriptKind::Start, ScriptFault::FindDamage)),
    ("stop hangs", (ScriptKind::Stop, ScriptFault::Hang)),
    ("stop fails", (ScriptKind::Stop, ScriptFault::Fail)),
    ("prestart hangs", (ScriptKind::Prestart, ScriptFault::Hang)),
    ("prestart fails", (ScriptKind::Prestart, ScriptFault::Fail)),
    ("start_sec hangs", (ScriptKind::StartSec, ScriptFault::Hang)),
    ("start_sec fails", (ScriptKind::StartSec, ScriptFault::Fail)),
];

fn named<T: Copy>(
    names: &[(&'static str, T)],
    text: &str,
    what: &'static str,
) -> Result<T, SyntaxError> {
    names.iter().find(|(name, _)| *name == text).map(|(_, value)| *value).ok_or_else(|| {
        let known: Vec<&str> = names.iter().map(|(name, _)| *name).collect();
        SyntaxError::Unknown { what, word: text.to_owned(), known }
    })
}

/// Parses the two sides of a link. `a | b` means both directions, and `a > b` means one direction.
fn sides(text: &str) -> Result<(Selector, Selector, bool), SyntaxError> {
    let (both, halves) = match text.split_once('|') {
        Some(halves) => (true, halves),
        None => match text.split_once('>') {
            Some(halves) => (false, halves),
            None => {
                return Err(SyntaxError::Invalid(format!(
                    "`{text}`: write `a | b` (both ways) or `a > b` (one way)"
                )));
            }
        },
    };
    Ok((halves.0.trim().parse()?, halves.1.trim().parse()?, both))
}

fn conditions(text: &str) -> Result<Vec<Condition>, SyntaxError> {
    text.split(',').map(|part| part.trim().parse()).collect()
}

/// Parses a step: its time, its verb and their modifiers. Any other key is an error.
pub(super) fn read(
    keys: &toml::Table,
    line: usize,
    resolve: &dyn Fn(&str) -> String,
) -> Result<PlanStep, SyntaxError> {
    let mut keys = StepKeys(keys.clone());
    let when = keys.when()?;
    let given = |(verb, _): &&(&str, VerbReader)| {
        keys.0.get(*verb).is_some_and(|value| value.as_bool() != Some(false))
    };
    let verbs: Vec<_> = VERBS.iter().filter(given).collect();
    let [(verb, read)] = verbs.as_slice() else {
        let keys: Vec<_> = keys.0.keys().map(|key| format!("`{key}`")).collect();
        let (count, keys) = (verbs.len(), keys.join(", "));
        if count > 0 {
            return Err(SyntaxError::Invalid(format!(
                "a step must have exactly one verb, not {count}: {keys}"
            )));
        }
        let known: Vec<&str> = VERBS.iter().map(|(verb, _)| *verb).collect();
        return Err(SyntaxError::Invalid(format!(
            "no verb among {keys}; the verbs are {}",
            known.join(", ")
        )));
    };
    let text = match keys.0.remove(*verb) {
        Some(toml::Value::String(text)) => text,
        Some(toml::Value::Boolean(true)) => "true".to_owned(),
        other => {
            return Err(SyntaxError::Invalid(format!("`{verb}` must be a string, not {other:?}")));
        }
    };
    let action = read(&resolve(&text), &mut keys)?;
    match keys.0.keys().next() {
        Some(name) => Err(SyntaxError::Invalid(format!("`{name}` does not apply to this verb"))),
        None => Ok(PlanStep { when, action, line: Some(line) }),
    }
}

impl std::str::FromStr for PlanStep {
    type Err = SyntaxError;
    /// Parses a step as it is written in a timeline, but without the braces.
    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let entry: toml::Table = toml::from_str(&format!("step = {{ {text} }}"))
            .map_err(|error: toml::de::Error| SyntaxError::from(error.message()))?;
        match entry.get("step") {
            Some(toml::Value::Table(keys)) => read(keys, 1, &str::to_owned),
            _ => Err("a step must be a list of keys and values".into()),
        }
    }
}

/// The keys of a step that have not been read yet.
struct StepKeys(toml::Table);

impl StepKeys {
    fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, SyntaxError> {
        let value = self.0.remove(name).map(toml::Value::try_into);
        value
            .transpose()
            .map_err(|error| SyntaxError::Invalid(format!("`{name}`: {}", error.message())))
    }

    fn span(&mut self, name: &str) -> Result<Option<Duration>, SyntaxError> {
        self.take::<String>(name)?.map(|text| parse_span(&text)).transpose()
    }

    fn share(&mut self, name: &str) -> Result<u32, SyntaxError> {
        share(self.take(name)?.unwrap_or(0.0))
            .map_err(|error| SyntaxError::Invalid(format!("`{name}`: {error}")))
    }

    fn net(&mut self) -> Result<Option<u8>, SyntaxError> {
        match self.take("net")? {
            Some(net) if usize::from(net) >= NETS_MAX => Err("`net` is 0 or 1".into()),
            net => Ok(net),
        }
    }

    /// Takes the key `do`, which is required and specifies the action of `verb`.
    fn what(&mut self, verb: &str) -> Result<String, SyntaxError> {
        self.take("do")?.ok_or_else(|| SyntaxError::Invalid(format!("`{verb}` needs `do`")))
    }

    /// Takes the modifier `name`, whose only valid value is `word`. Returns whether it was present.
    fn has_flag(&mut self, name: &str, word: &str) -> Result<bool, SyntaxError> {
        match self.take::<String>(name)? {
            Some(given) if given != word => {
                Err(SyntaxError::Invalid(format!("`{name}` must be `{word}`, not `{given}`")))
            }
            given => Ok(given.is_some()),
        }
    }

    fn when(&mut self) -> Result<When, SyntaxError> {
        match (self.span("at")?, self.span("after")?, self.take::<String>("when")?) {
            (Some(at), None, None) => Ok(When::At(SimTime::from_micros(micros(at)))),
            (None, Some(after), None) => Ok(When::After(after)),
            (None, None, Some(event)) => Ok(When::Event {
                trigger: named(&TRIGGERS, &event, "event")?,
                nth: self.take("nth")?.unwrap_or(1).max(1),
                delay: self.span("delay")?.unwrap_or_default(),
            }),
            (None, None, None) => Ok(When::After(Duration::ZERO)),
            _ => Err("a step may have only one of `at`, `after` and `when`".into()),
        }
    }
}

/// A function that parses the value of a verb and the verb's modifiers.
type VerbReader = fn(&str, &mut StepKeys) -> Result<PlanAction, SyntaxError>;

/// All verbs and their parsers. `text::action_text` must write the same syntax.
const VERBS: [(&str, VerbReader); 28] = [
    ("cut", |text, keys| {
        let (from, to, both) = sides(text)?;
        Ok(PlanAction::Cut { from, to, both, net: keys.net()? })
    }),
    ("heal", |text, _| match text {
        "all" => Ok(PlanAction::HealAll),
        _ => sides(text).map(|(from, to, both)| PlanAction::Heal { from, to, both }),
    }),
    ("isolate", |who, _| Ok(PlanAction::Isolate(who.parse()?))),
    ("power_cut", |who, keys| {
        let (in_write, back_after) = (keys.has_flag("in", "write")?, keys.span("back_after")?);
        Ok(PlanAction::PowerCut { who: who.parse()?, in_write, back_after })
    }),
    ("power_on", |who, _| Ok(PlanAction::PowerOn(who.parse()?))),
    ("crash", |who, keys| {
        Ok(PlanAction::Crash { who: who.parse()?, back_after: keys.span("back_after")? })
    }),
    ("configuration", |who, keys| {
        let other = match keys.take::<String>("do")?.as_deref() {
            Some("other") => true,
            Some("same") => false,
            _ => return Err("`configuration` needs `do` with the value `other` or `same`".into()),
        };
        Ok(PlanAction::Configuration { who: who.parse()?, other })
    }),
    ("reinstall", |who, _| Ok(PlanAction::Reinstall(who.parse()?))),
    ("clone", |who, keys| {
        let (has_taken_name, span) = (keys.has_flag("name", "taken")?, keys.span("for")?);
        Ok(PlanAction::Clone { who: who.parse()?, has_taken_name, span })
    }),
    ("pause", |who, keys| Ok(PlanAction::Pause { who: who.parse()?, span: keys.span("for")? })),
    ("resume", |who, _| Ok(PlanAction::Resume(who.parse()?))),
    ("slow", |who, keys| {
        let lag = keys.span("lag")?.ok_or("`slow` needs `lag`")?;
        Ok(PlanAction::Slow { who: who.parse()?, lag, span: keys.span("for")? })
    }),
    ("drift", |who, keys| {
        let ppm: i32 = keys.take("ppm")?.ok_or("`drift` needs `ppm`")?;
        if ppm.abs() > 10_000 {
            return Err("`ppm` must be between -10000 and 10000 (1 %)".into());
        }
        Ok(PlanAction::Drift { who: who.parse()?, ppm })
    }),
    ("clock", |who, keys| {
        let change = match (keys.span("jumps")?, keys.span("stops_for")?) {
            (Some(span), None) => ClockChange::Jumps(span),
            (None, Some(span)) => ClockChange::StopsFor(span),
            _ => return Err("`clock` needs either `jumps` or `stops_for`".into()),
        };
        Ok(PlanAction::Clock { who: who.parse()?, change })
    }),
    ("weather", weather),
    ("disk", disk),
    ("script", script),
    ("order", |who, keys| {
        let (who, command) = (who.parse()?, named(&COMMANDS, &keys.what("order")?, "order")?);
        if let Some(module) = keys.take::<String>("module")? {
            return Ok(PlanAction::FurtherCommand { who, module: module.parse()?, command });
        }
        Ok(match keys.has_flag("by", "detector")? {
            false => PlanAction::Command { who, command },
            true => PlanAction::CommandBy { who, command },
        })
    }),
    ("check", |who, keys| {
        let what = keys.take("of")?.ok_or("`check` needs `of`, the name of a resource")?;
        let to = named(&CHANGES, &keys.what("check")?, "change")?;
        Ok(PlanAction::Check { who: who.parse()?, what, to })
    }),
    ("ask", |who, keys| {
        Ok(PlanAction::Ask { what: question(&keys.what("ask")?)?, who: who.parse()? })
    }),
    ("members", |who, keys| {
        let also_removed = keys.take::<String>("also_remove")?.map(|it| it.parse()).transpose()?;
        let step = keys.what("members")?.parse()?;
        Ok(PlanAction::Members { who: who.parse()?, step, also_removed })
    }),
    ("write", |who, _| Ok(PlanAction::Write(who.parse()?))),
    ("load", |text, _| match text {
        "on" => Ok(PlanAction::Load(true)),
        "off" => Ok(PlanAction::Load(false)),
        _ => Err("`load` must be `on` or `off`".into()),
    }),
    ("expect", |text, keys| {
        let property = keys.take::<String>("property")?;
        Ok(PlanAction::Expect {
            conditions: conditions(text)?,
            within: keys.span("within")?.unwrap_or_default(),
            property: property.map_or(Ok(Property::Expected), |name| name.parse())?,
        })
    }),
    ("hold", |text, keys| {
        let span = keys.span("for")?.ok_or("`hold` needs `for`")?;
        Ok(PlanAction::Hold { conditions: conditions(text)?, span })
    }),
    ("calm", |_, _| Ok(PlanAction::Calm)),
    ("settled", |_, _| Ok(PlanAction::Settled)),
    ("end", |_, _| Ok(PlanAction::End)),
];

/// Parses a bandwidth such as `512kbit` or `1.5Mbit`, which is per second.
fn bandwidth(text: &str) -> Result<u64, SyntaxError> {
    let units = [("kbit", 1e3), ("Mbit", 1e6), ("Gbit", 1e9)];
    let bits = units.into_iter().find_map(|(unit, factor)| {
        Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * factor)
    });
    bits.filter(|bits| (1e3..=1e12).contains(bits)).map(|bits| bits.round() as u64).ok_or_else(
        || {
            SyntaxError::Invalid(format!(
                "`{text}` is not a bandwidth: write 512kbit, 8Mbit or 1Gbit"
            ))
        },
    )
}

fn weather(text: &str, keys: &mut StepKeys) -> Result<PlanAction, SyntaxError> {
    let (from, to, both) = sides(text)?;
    let mut weather = LinkConditions {
        loss_ppm: keys.share("loss")?,
        duplicate_ppm: keys.share("duplicate")?,
        reorder_ppm: keys.share("reorder")?,
        bits_per_second: keys.take::<String>("bandwidth")?.as_deref().map(bandwidth).transpose()?,
        drops: keys
            .take::<String>("drops")?
            .map(|it| named(&PROTOCOLS, &it, "protocol"))
            .transpose()?,
        ..LinkConditions::default()
    };
    if let Some(range) = keys.take("spread")? {
        weather.delay_us = range_us(&range)?;
    }
    Ok(PlanAction::Weather { from, to, both, weather, net: keys.net()?, span: keys.span("for")? })
}

fn disk(who: &str, keys: &mut StepKeys) -> Result<PlanAction, SyntaxError> {
    let who = who.parse()?;
    let fault: String = keys.take("fault")?.ok_or("`disk` needs `fault`")?;
    let (area, fault) = match fault.split_once(' ') {
        Some(("data", rest)) => (DiskArea::Data, rest),
        Some(("state", rest)) => (DiskArea::State, rest),
        _ => (DiskArea::Whole, fault.as_str()),
    };
    let mut words = fault.split_whitespace();
    let name = words.next().unwrap_or_default();
    let amount: Option<f64> = match words.next() {
        Some(word) => Some(
            word.parse().map_err(|_| SyntaxError::Invalid(format!("`{word}` is not a number")))?,
        ),
        None => None,
    };
    let rate = || share(amount.unwrap_or(1.0));
    let healthy = DiskFaults { area, ..DiskFaults::default() };
    let once = |fault| match area {
        DiskArea::Whole => Ok(PlanAction::Disk { who, fault, span: None }),
        _ => Err(SyntaxError::Invalid(format!(
            "the fault `{name}` cannot be prefixed with `data` or `state`"
        ))),
    };
    let faults = match name {
        "healthy" => DiskFaults::default(),
        "fails" => healthy.failing(),
        "serving-hangs" => DiskFaults { serving_hangs: true, ..healthy },
        "cannot-serve" => DiskFaults { cannot_serve: true, ..healthy },
        "hangs" => DiskFaults { hangs: true, ..healthy },
        "full" => DiskFaults { full: true, ..healthy },
        "slow" => DiskFaults { slowdown: amount.unwrap_or(10.0) as u32, ..healthy },
        "read-errors" => DiskFaults { read_error_ppm: rate()?, ..healthy },
        "write-errors" => DiskFaults { write_error_ppm: rate()?, ..healthy },
        "flush-errors" => DiskFaults { flush_error_ppm: rate()?, ..healthy },
        "lying-flush" => DiskFaults { lying_flush: true, ..healthy },
        "misdirect" => DiskFaults { misdirect_ppm: rate()?, ..healthy },
        "rot" => return once(DiskStep::Rot),
        "replace" => return once(DiskStep::Replace),
        "empty" => return once(DiskStep::Empty),
        "back-up" => return once(DiskStep::BackUp),
        "put-back" => return once(DiskStep::PutBack),
        "snapshot" => return once(DiskStep::Snapshot),
        "revert" => return once(DiskStep::Revert),
        other => {
            return Err(SyntaxError::Invalid(format!(
                "unknown disk fault `{other}`; known: healthy, full, slow N, read-errors P, \
                 write-errors P, flush-errors P, lying-flush, misdirect P, rot, replace, empty, \
                 back-up, put-back, fails, hangs, cannot-serve, serving-hangs, snapshot, revert"
            )));
        }
    };
    Ok(PlanAction::Disk { who, fault: DiskStep::Faults(faults), span: keys.span("for")? })
}

fn script(who: &str, keys: &mut StepKeys) -> Result<PlanAction, SyntaxError> {
    let fault: String = keys.take("fault")?.ok_or("`script` needs `fault`")?;
    let (kind, fault) = named(&SCRIPT_FAULTS, &fault, "script fault")?;
    let times = keys.take("times")?.unwrap_or(1);
    Ok(PlanAction::Script { who: who.parse()?, kind, fault, times })
}
