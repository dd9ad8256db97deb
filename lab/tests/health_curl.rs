//! Tests the HTTP health check with `curl -i` from a client in the network, during the start,
//! failover and stop of a mirror and of a farm. Needs root and curl. `--nocapture` prints a
//! transcript like the example in docs/user/load-balancers.md.

use std::{
    cell::Cell,
    process::Command,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::machines::{
    Lab,
    farm::{self, FarmSpec, LaboratoryFarm, WebServer},
    pair::{self, LaboratoryPair, PairSpec},
};

use crate::{need, support::program};

const LIMIT: Duration = Duration::from_secs(30);

/// Imitates a load balancer by running curl.
struct Balancer {
    module: &'static str,
    asked: Cell<usize>,
}

impl Balancer {
    fn new(module: &'static str) -> Self {
        Self { module, asked: Cell::new(0) }
    }

    /// Sends one request. Returns the status code and the text that a terminal would show.
    fn curl(lab: &Lab, url: &str) -> (Option<u16>, String) {
        let arguments = ["-i", "-s", "-S", "-g", "-m", "1", url];
        let output = lab.as_client(|| Command::new("curl").args(arguments).output());
        let output = output.expect("curl was there");
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).replace('\r', "");
        let code = text.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
        (code, format!("$ curl -i {url}\n{text}"))
    }

    /// Waits until a node replies with `code` at every address and path, and prints one of the
    /// replies. If `code` is `None`, waits until the node does not reply at all.
    #[track_caller]
    fn wait_for_code(&self, lab: &Lab, node: usize, code: Option<u16>, why: &str) {
        let (v4, v6) = (lab.machine(node).v4(0), lab.machine(node).v6(0));
        let paths = [format!("/health/{}", self.module), self.path()];
        let urls: Vec<String> = [v4.to_string(), format!("[{v6}]")]
            .iter()
            .flat_map(|host| paths.iter().map(move |path| format!("http://{host}:9010{path}")))
            .collect();
        let begun = Instant::now();
        loop {
            let replies: Vec<_> = urls.iter().map(|url| Self::curl(lab, url)).collect();
            if replies.iter().all(|(found, _)| *found == code) {
                let shown = self.asked.replace(self.asked.get() + 1) % replies.len();
                println!("# {why}\n{}", replies[shown].1);
                return;
            }
            assert!(begun.elapsed() < LIMIT, "node{} is not {code:?}: {replies:?}", node + 1);
        }
    }

    fn path(&self) -> String {
        format!("/var/modules/{}/ready.txt", self.module)
    }
}

#[test]
fn curl_follows_a_mirror_through_start_failover_and_stop() {
    need::root();
    need::programs(&["curl"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = PairSpec {
        // The timeout is long, so that a busy machine causes no failover. The test needs the nodes
        // to keep the roles that it gives them.
        timeout: Duration::from_secs(3),
        pulse: Duration::from_millis(100),
        excluded: None,
        replicated: None,
        scripts: Vec::new(),
        variables: Vec::new(),
    };
    let mut pair =
        LaboratoryPair::build(directory.path(), program(), spec).expect("root may build a pair");
    let balancer = Balancer::new(pair::MODULE);
    for number in [pair::WITNESS, 0, 1] {
        pair.cluster.start(number).expect("it starts");
    }
    for node in [0, 1] {
        pair.wait_for(node, State::Stop, LIMIT).expect("daemons run");
    }
    balancer.wait_for_code(pair.cluster.lab(), 0, Some(404), "node1, stopped");
    pair.bring_to(0, State::Alone, ModuleCommand::Prim { full_resync: false, force: false })
        .expect("it starts");
    balancer.wait_for_code(pair.cluster.lab(), 0, Some(200), "node1, after `havre prim` there");
    pair.bring_to(1, State::Second, ModuleCommand::Second { full_resync: false })
        .expect("it starts");
    balancer.wait_for_code(pair.cluster.lab(), 1, Some(404), "node2, after `havre second` there");
    balancer.wait_for_code(pair.cluster.lab(), 0, Some(200), "node1, still");
    pair.cluster.power_off(0).expect("it dies");
    balancer.wait_for_code(pair.cluster.lab(), 1, Some(200), "node2, after node1 lost its power");
    balancer.wait_for_code(pair.cluster.lab(), 0, None, "node1");
    pair.command(1, ModuleCommand::Stop).expect("accepted");
    balancer.wait_for_code(pair.cluster.lab(), 1, Some(404), "node2, after `havre stop`");
}

#[test]
#[ignore = "soak: farm_nodes checks the same replies without curl"]
fn curl_follows_a_farm_through_start_failover_and_stop() {
    need::root();
    need::programs(&["curl"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = FarmSpec::of(2, None, &WebServer::choose(program()));
    let mut farm =
        LaboratoryFarm::build(directory.path(), program(), spec).expect("root may build a farm");
    let balancer = Balancer::new(farm::MODULE);
    for node in [0, 1] {
        farm.cluster.start(node).expect("it starts");
    }
    let lab = |farm: &LaboratoryFarm, node, code, why: &str| {
        balancer.wait_for_code(farm.cluster.lab(), node, code, why);
    };
    lab(&farm, 0, Some(404), "node1, stopped");
    for node in [0, 1] {
        let cluster = &farm.cluster;
        cluster.wait_for(node, farm::MODULE, &[State::Stop], LIMIT).expect("daemons run");
        cluster.command(node, farm::MODULE, ModuleCommand::Start).expect("accepted");
    }
    lab(&farm, 0, Some(200), "node1, after `havre start` on both");
    lab(&farm, 1, Some(200), "node2");
    farm.cluster.power_off(0).expect("it dies");
    lab(&farm, 0, None, "node1, without power");
    lab(&farm, 1, Some(200), "node2, which serves all clients now");
    farm.cluster.command(1, farm::MODULE, ModuleCommand::Stop).expect("accepted");
    lab(&farm, 1, Some(404), "node2, after `havre stop`");
}
