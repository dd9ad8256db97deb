//! Tests that scenario files are parsed strictly, and that an exported plan parses back unchanged.

use std::assert_matches;

use super::*;
use crate::{
    fuzz::{ScenarioResult, run_scenario},
    plan::{PlanAction, PlanStep},
    run::Engine,
};

const MINIMAL: &str = r#"
format = 1
name = "x"
timeline = [
  { at = "10s", cut = "primary | others" },
]
"#;

#[track_caller]
fn error(source: &str) -> String {
    Scenario::parse("x.toml", source).expect_err("the source is wrong").to_string()
}

#[test]
fn a_minimal_scenario_gets_every_default() {
    let scenario = Scenario::parse("x.toml", MINIMAL).expect("it is right");
    assert_eq!(scenario.runs, RUNS_DEFAULT);
    assert_eq!(scenario.plan.setup, ClusterSetup::default());
    assert_eq!(scenario.plan.expect.always.len(), Property::ALL.len());
}

#[test]
fn an_unknown_key_is_reported_with_its_position() {
    let text = error(&MINIMAL.replace("cut =", "kut ="));
    assert!(text.starts_with("x.toml:5:"), "{text}");
    assert!(text.contains("kut"), "{text}");
}

#[test]
fn an_unknown_host_is_reported_at_its_step() {
    let text = error(&MINIMAL.replace("primary |", "primry |"));
    assert!(text.starts_with("x.toml:5:3: unknown host `primry`"), "{text}");
}

#[test]
fn a_modifier_that_does_not_apply_to_the_verb_is_an_error() {
    let text = error(&MINIMAL.replace("others\"", "others\", lag = \"1s\""));
    assert!(text.contains("`lag` does not apply to this verb"), "{text}");
}

#[test]
fn a_network_that_does_not_exist_and_a_span_without_effect_are_errors() {
    let text = error(&MINIMAL.replace("others\"", "others\", net = 2"));
    assert!(text.contains("`net` is 0 or 1"), "{text}");
    let rot = "disk = \"a\", fault = \"rot\"";
    let text =
        error(&MINIMAL.replace("cut = \"primary | others\"", &format!("{rot}, for = \"1s\"")));
    assert!(text.contains("`for` does not apply to this verb"), "{text}");
}

#[test]
fn a_share_above_one_and_a_time_out_of_zero_are_errors() {
    let weather = "weather = \"a | b\", loss = 30";
    let text = error(&MINIMAL.replace("cut = \"primary | others\"", weather));
    assert!(text.contains("30 is not a fraction"), "{text}");
    let text = error(&format!("{MINIMAL}\n[links]\nloss = 7\n"));
    assert!(text.contains("7 is not a fraction"), "{text}");
    for (key, value) in [("timeout", "0s"), ("pulse", "0s"), ("pulse", "2min")] {
        let text = error(&format!("{MINIMAL}\n[module]\n{key} = \"{value}\"\n"));
        assert!(text.contains("between 1ms") || text.contains("at least 10ms"), "{text}");
    }
}

#[test]
fn a_step_with_two_verbs_is_an_error() {
    let text = error(&MINIMAL.replace("others\"", "others\", heal = \"all\""));
    assert!(text.contains("exactly one verb"), "{text}");
}

#[test]
fn an_exported_plan_reads_back_as_the_same_plan() {
    for seed in 0..200 {
        let plan = crate::faults::plan(seed);
        let source = export(&plan, "about", 3, &[("seed", seed.to_string())]);
        let back = Scenario::parse("x.toml", &source).unwrap_or_else(|e| panic!("{e}\n{source}"));
        assert_eq!(back.runs, 3);
        assert_eq!(back.plan.setup, plan.setup, "seed {seed}");
        let strip = |steps: &[PlanStep]| steps.iter().map(step_text).collect::<Vec<_>>();
        assert_eq!(strip(&back.plan.steps), strip(&plan.steps), "seed {seed}");
        let properties = |steps: &[PlanStep]| -> Vec<Option<Property>> {
            let of = |step: &PlanStep| match step.action {
                PlanAction::Expect { property, .. } => Some(property),
                _ => None,
            };
            steps.iter().map(of).collect()
        };
        assert_eq!(properties(&back.plan.steps), properties(&plan.steps), "seed {seed}");
    }
}

#[test]
fn spans_have_a_unit() {
    assert_eq!(parse_span("1.5s"), Ok(Duration::from_millis(1_500)));
    assert_eq!(parse_span("40us"), Ok(Duration::from_micros(40)));
    assert_eq!(parse_span("1m"), parse_span("1min"));
    assert_eq!(parse_span("1d"), parse_span("24h"));
    assert!(parse_span("40").is_err());
}

fn with_steps(steps: &str) -> String {
    MINIMAL.replace("{ at = \"10s\", cut = \"primary | others\" }", steps)
}

#[track_caller]
fn result(source: &str) -> ScenarioResult {
    let scenario = Scenario::parse("x.toml", source).expect("it is right");
    run_scenario(Engine::Direct, &scenario, 1, 2)
}

#[test]
fn a_fault_of_an_undefined_checker_is_an_error() {
    let source = with_steps(r#"{ check = "a", of = "tcp.ap", do = "fails" }"#);
    assert!(error(&source).starts_with("x.toml:5:3: no checker has the resource `tcp.ap`"));
    let text = error(&format!("{source}[[check]]\nkind = 'tcp'\nident = 'app'\n"));
    assert!(text.ends_with("known: tcp.app"), "{text}");
}

#[test]
fn numbers_and_times_beyond_their_limits_are_errors() {
    for table in [
        "[sim]\nruns = 0",
        "[load]\nblocks = 0",
        "[load]\nwrites = 4000000000",
        "[load]\nreads = 20",
        "[load]\nevery = '0s'",
    ] {
        assert!(error(&format!("{MINIMAL}{table}")).starts_with("x.toml:8:"), "{table}");
    }
    for (steps, expected) in [
        ("{ at = '99999999999999999999min', load = 'on' }", "limit of 365 days"),
        ("{ after = '1d', load = 'on' }, { hold = 'in sync', for = '25h' }", "limit of 48 hours"),
        ("{ disk = 'a', fault = 'read-errors 30' }", "not a fraction"),
        ("{ weather = 'a | b', spread = ['2s', '1s'] }", "the minimum"),
    ] {
        let text = error(&with_steps(steps));
        assert!(text.starts_with("x.toml:5:") && text.contains(expected), "{text}");
    }
}

#[test]
fn weather_and_healing_can_act_in_one_direction() {
    let lossy = "{ at = '5s', weather = 'a > w', loss = 1.0 }";
    let plan = Scenario::parse("x.toml", &with_steps(lossy)).expect("it is right").plan;
    assert!(export(&plan, "", 1, &[]).contains(r#"weather = "a > w""#));
    let half_healed = "{ at = '5s', cut = 'a | b' }, { after = '5s', heal = 'a > b' }, \
        { after = '1s', expect = 'in sync', within = '20s' }";
    assert_matches!(result(&with_steps(half_healed)), ScenarioResult::Violated { .. });
    let healed = with_steps(&half_healed.replace("a > b", "a | b"));
    assert_eq!(result(&healed), ScenarioResult::Passed);
}

#[test]
fn a_disk_step_that_needs_the_host_to_be_off_has_no_effect_while_it_runs() {
    let steps = "{ at = '5s', disk = 'a', fault = 'snapshot' }, { disk = 'a', fault = 'revert' }";
    assert_matches!(result(&with_steps(steps)), ScenarioResult::Inconclusive(_));
}

#[test]
fn steps_and_workloads_that_change_nothing_are_inconclusive() {
    for steps in [
        r#"{ at = "5s", configuration = "a", do = "other" }"#,
        r#"{ at = "5s", clock = "a", jumps = "0s" }"#,
        r#"{ at = "5s", drift = "a", ppm = 0 }"#,
        r#"{ at = "5s", power_cut = "b" }, { clock = "b", jumps = "1s" }"#,
    ] {
        assert_matches!(result(&with_steps(steps)), ScenarioResult::Inconclusive(_), "{steps}");
    }
    let idle = with_steps(r#"{ at = "5s", end = true }"#) + "[load]\nfiles = \"write nosuch 0\"";
    assert_matches!(result(&idle), ScenarioResult::Inconclusive(_));
    let unknown = with_steps(r#"{ at = "5s", expect = "m3 a PRIM" }"#) + "[module]\ncount = 2";
    assert!(error(&unknown).contains("there is no module m3"));
}

#[test]
fn forming_the_cluster_waits_for_slow_scripts() {
    let source = with_steps("{ at = '400s', expect = 'primary serves, in sync' }");
    let source = format!("{source}[module]\nscripts = ['35s', '36s']");
    assert_eq!(result(&source), ScenarioResult::Passed);
}

#[test]
fn repetitions_and_groups_are_expanded_and_their_mistakes_are_named() {
    let parse = |step: &str| {
        let head = "format = 1\nname = \"x\"\ngroups = { left = [\"a\", \"w\"] }\n";
        Scenario::parse("x.toml", &format!("{head}timeline = [\n{step}\n]\n"))
    };
    let twice = "{ repeat = 2, steps = [{ repeat = 3, steps = [{ cut = \"left|others\" }] }] }";
    let steps = parse(twice).expect("it is right").plan.steps;
    let cuts = steps.iter().filter(|step| step_text(step).contains("cut = \"a+w | others\""));
    assert_eq!(cuts.count(), 6);
    for (step, words) in [
        ("{ cut = \"lefft | b\" }", "unknown host `lefft`"),
        ("{ repeat = 2, steps = [{ at = \"1s\", calm = true }] }", "use `after`"),
        ("{ repeat = 9999, steps = [{ repeat = 9999, steps = [{ calm = true }] }] }", "at most"),
        ("{ weather = \"a | b\", bandwidth = \"8MB\" }", "not a bandwidth"),
    ] {
        let error = parse(step).expect_err(step);
        assert!(error.line() == 5 && error.to_string().contains(words), "{error}");
    }
}

#[track_caller]
fn assert_inconclusive(source: &str, words: &str) {
    let found = result(source);
    assert_matches!(&found, ScenarioResult::Inconclusive(it) if it.contains(words));
}

#[test]
fn a_check_that_is_open_at_the_end_is_inconclusive() {
    for check in ["expect = 'b ALONE', within = '60s'", "hold = 'in sync', for = '60s'"] {
        let steps = format!("{{ at = '5s', {check} }}, {{ at = '6s', load = 'off' }}");
        assert_inconclusive(&with_steps(&steps), "had not finished");
    }
}

#[test]
fn healed_is_checked_after_the_end_of_the_timeline() {
    let source = with_steps("{ at = '5s', end = true }") + "[expect]\nhealed = ['both serve']";
    assert_matches!(result(&source), ScenarioResult::Violated { .. });
    assert_eq!(result(&source.replace("both serve", "in sync")), ScenarioResult::Passed);
}

#[test]
fn a_listed_property_that_is_not_checked_is_inconclusive() {
    let source = with_steps("{ at = '5s', end = true }");
    for (table, property) in [
        ("[farm]\nnodes = 2", "one-primary"),
        ("[module]\nreplicated = false", "acked-survive"),
        ("", "clients-once"),
        ("", "comes-back"),
        ("", "waits-end"),
    ] {
        let source = format!("{source}{table}\n[expect]\nalways = ['{property}']\n");
        assert_inconclusive(&source, property);
        assert_eq!(result(&format!("{source}[origin]")), ScenarioResult::Passed);
    }
}

#[test]
fn hosts_and_conditions_that_the_cluster_lacks_are_errors() {
    for (step, words) in [
        ("{ hold = 'n5 idle', for = '1s' }", "`n5` is not possible"),
        ("{ expect = 'c idle' }", "`c` is not possible"),
        ("{ cut = 'a | b+n9' }", "`n9` is not possible"),
        ("{ power_cut = 'c' }", "`c` is not possible"),
        ("{ order = 'w', do = 'stop' }", "`w` is not possible"),
        ("{ expect = 'a share 0' }", "needs a farm"),
    ] {
        let text = error(&with_steps(step));
        assert!(text.starts_with("x.toml:5:") && text.contains(words), "{text}");
    }
}

#[test]
fn a_command_that_is_lost_or_refused_has_no_effect_unless_the_refusal_is_expected() {
    let steps = |more| with_steps(&format!("{{ at = '5s', power_cut = 'b' }}, {more}"));
    let swap = "{ after = '5s', order = 'a', do = 'swap' }";
    let expected = format!("{swap}, {{ expect = 'a refused' }}");
    for step in [
        swap,
        "{ order = 'b', do = 'prim force' }, { calm = true }, { after = '9s', end = true }",
        "{ ask = 'b', do = 'errd off' }",
        "{ reinstall = 'a' }",
        "{ write = 'b' }",
    ] {
        assert_inconclusive(&steps(step), "had no effect");
    }
    assert_eq!(result(&steps(&expected)), ScenarioResult::Passed);
}

#[test]
fn healing_a_disk_and_blocking_the_client_are_effects() {
    let healthy = "{ after = '5s', disk = 'b', fault = 'healthy' }";
    assert_inconclusive(&with_steps(healthy), "had no effect");
    for steps in [
        &format!("{{ disk = 'b', fault = 'data fails' }}, {healthy}"),
        "{ cut = 'a | c' }, { after = '1s', end = true }",
        "{ weather = 'a | c', drops = 'tcp' }, { after = '1s', end = true }",
    ] {
        assert_eq!(result(&with_steps(steps)), ScenarioResult::Passed, "{steps}");
    }
}
