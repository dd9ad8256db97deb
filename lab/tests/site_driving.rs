//! Tests the laboratory that stays up (`havre lab up`), scenario files against a real module, and
//! `havre drill` on such a laboratory. Needs root, systemd, busybox, curl, nft and pytest.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

use crate::{
    console_support::comes_true,
    need,
    site_trying::{lab_try, shipped},
    support::program,
};

fn need_servers() {
    need::servers();
    need::programs(&["busybox", "curl", "nft"]);
}

/// A laboratory that ends when this value is dropped.
struct UpLaboratory(String);

impl UpLaboratory {
    /// Returns the exit code and the JSON of `havre lab COMMAND`.
    fn call(&self, command: &str, line: &str) -> (Option<i32>, Value) {
        let mut lab = Command::new(program());
        lab.args(["lab", command, "--name", &self.0]).args(line.split_whitespace());
        let done = lab.output().expect("the program starts");
        (done.status.code(), serde_json::from_slice(&done.stdout).unwrap_or_default())
    }

    #[track_caller]
    fn ends(&self, code: i32, command: &str, line: &str) -> Value {
        let (found, json) = self.call(command, line);
        assert_eq!(found, Some(code), "{command} {line}: {json:#}");
        json
    }

    fn shell(&self, server: &str, script: &str) {
        let mut lab = Command::new(program());
        lab.args(["lab", "exec", "--name", &self.0, server, "--", "sh", "-c", script]);
        assert!(lab.status().expect("the program starts").success(), "{script}");
    }

    #[track_caller]
    fn drill(&self, code: i32, options: &str) -> String {
        let done = self.ends(code, "exec", &format!("--json node1 havre drill {options}"));
        format!("{}{}", done["stdout"], done["stderr"])
    }
}

impl Drop for UpLaboratory {
    fn drop(&mut self) {
        self.call("down", "");
    }
}

#[test]
#[ignore = "soak: runs three drills on full servers"]
fn a_drill_loses_nothing_and_leaves_the_application_running_if_the_secondary_cannot_start_it() {
    need_servers();
    let lab = UpLaboratory(format!("drill-{}", std::process::id()));
    lab.ends(2, "status", "");
    let up = format!("{} --scale 1.5", shipped("mirror").display());
    lab.ends(0, "up", &up);
    lab.ends(2, "up", &up);
    lab.ends(1, "fault", "power-on node1");
    lab.ends(0, "status", "--wait protected");
    assert!(lab.drill(2, "").contains("confirm that with --yes"));

    let steps =
        lab.drill(0, "--yes --kill --isolate --language de --html /.lab/shared/report.html");
    assert_eq!(steps.matches("bestanden").count(), 8, "{steps}");
    let status = lab.ends(0, "status", "--wait protected --check");
    assert_eq!(status["primary"], "node1");
    let report = Path::new(status["shared"].as_str().expect("a path")).join("report.html");
    let report = fs::read_to_string(report).expect("the drill has written it");
    assert!(report.contains("Die Übung ist bestanden") && report.contains("kein Alarmempfänger"));

    // The service dies soon after its next start. `RuntimeMaxSec` would kill the running one too.
    let edit_unit = |script: &str| {
        let edit = format!("sed -i '{script}' /etc/systemd/system/numbers.service");
        lab.shell("node1", &format!("{edit} && systemctl daemon-reload"));
    };
    edit_unit("s/^ExecStart=/&timeout 2 /");
    let steps = lab.drill(1, "--yes --no-verify");
    assert!(steps.contains("Switch back to node1: FAILED"), "{steps}");
    assert_eq!(lab.ends(0, "status", "--wait protected --check")["primary"], "node2");
    edit_unit("s/timeout 2 //");
    lab.shell("node2", "havre swap");
    assert!(comes_true(|| lab.ends(0, "status", "--wait protected")["primary"] == "node1"));

    lab.ends(0, "fault", "failed-start node2");
    // The verdict is still "protected", but is too young to say anything about the fault.
    lab.ends(1, "status", "--wait protected --timeout 2s");
    let steps = lab.drill(1, "--yes --no-verify");
    assert!(
        steps.contains("Switch over to node2: FAILED")
            && steps.contains("start_prim")
            && steps.contains("the scripts printed"),
        "{steps}"
    );
    assert_eq!(lab.ends(0, "status", "--wait serving --check")["primary"], "node1");
    assert_eq!(lab.ends(0, "status", "")["protection"], "unprotected", "node2 cannot start");

    lab.shell("node2", "ip rule add pref 1 to 192.0.2.1 prohibit");
    std::thread::scope(|scope| {
        // The power cut ends a command that is running on the server.
        let sleeper = scope.spawn(|| lab.call("exec", "node2 sleep 600").0);
        assert!(comes_true(|| lab.call("exec", "node2 pgrep -xf sleep.600").0 == Some(0)));
        lab.ends(0, "fault", "power-cut node2");
        assert_ne!(sleeper.join().expect("it ends"), Some(0));
    });
    lab.ends(125, "exec", "node2 true");
    assert!(comes_true(|| lab.call("exec", "node1 havre waitstate ALONE").0 == Some(0)));
    lab.ends(1, "status", "--wait protected --timeout 1s");
    assert!(lab.drill(2, "--yes").contains("needs a protected application"));
    // As on a real machine, the kernel's network settings do not survive the power cut.
    lab.ends(0, "fault", "power-on node2");
    lab.shell("node2", "ip rule list | grep main && ! ip rule list | grep prohibit");
}

#[test]
fn the_pytest_example_passes_outside_the_checkout() {
    need_servers();
    need::programs(&["pytest-3"]);
    let folder = tempfile::tempdir().expect("a temporary folder");
    for file in ["conftest.py", "test_failover.py"] {
        let example = shipped("../examples/pytest").join(file);
        fs::copy(example, folder.path().join(file)).expect("the example exists");
    }
    let mut pytest = Command::new("pytest-3");
    pytest
        .current_dir(folder.path())
        .env("HAVRE", program())
        .env("HAVRE_MODULE", shipped("mirror"));
    let done = pytest.output().expect("pytest starts");
    let printed = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && printed.contains("2 passed"), "{printed}");
}

#[test]
#[ignore = "soak: runs havre lab try three times"]
fn scenario_files_run_against_a_real_module_until_an_expectation_is_not_met() {
    need_servers();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let option = |name: &str, steps: &str| {
        let file = folder.path().join(name);
        let head = format!("format = 1\nname = \"{name}\"\ngroups = {{ rest = [\"b\", \"w\"] }}\n");
        fs::write(&file, format!("{head}timeline = [\n{steps}\n]\n")).expect("a file");
        format!(" --scenario {}", file.display())
    };
    let cut = "{ cut = \"a | rest\" },\n\
        { expect = \"b runs, a idle, primary serves\", within = \"20s\" }";
    let options = option("cut", cut) + &option("wrong", "{ expect = \"b runs\" }");
    let tried = lab_try(&shipped("mirror"), &options);
    tried.ends(1, "`b runs` is not true after 0ns, with a as node2");
    assert!(tried.output.lines().any(|it| it.starts_with("  cut") && it.contains("pass")));
    let idle = option("idle", "{ weather = \"a | b\", loss = 0.0 }");
    lab_try(&shipped("mirror"), &idle).ends(3, "had no effect");
    let impossible = option("slow", "{ slow = \"a\", lag = \"1s\" }");
    lab_try(&shipped("mirror"), &impossible).ends(3, "line 5");
}
