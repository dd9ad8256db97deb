//! Tests a farm of real daemons and real web servers that share one virtual IP address. The tests
//! check which node replies to which client while a node fails and rejoins. They need root.
//!
//! During the failure, 300 clients send requests on persistent connections, and 300 open a new
//! connection for each request. `HAVRE_CLIENTS=2000` uses 2000 client addresses instead of 600.
//! With `HAVRE_STRICT=1`, the recovery must be as fast as it is on an otherwise idle machine
//! (docs/performance.md).

use std::{
    net::IpAddr,
    process::Command,
    time::{Duration, Instant},
};

use havre_lab::machines::farm::{
    FarmSpec, LaboratoryFarm, WebServer, clients,
    crowd::{Crowd, CrowdRecord, CrowdSpec, RequestLedger},
};
use havre_linux::process::open_files;

use havre_linux::network::filter::FilterChoice;

use crate::{need, support::program};

const LIMIT: Duration = Duration::from_secs(60);
/// In strict mode, every client must be served again within the membership timeout plus this
/// margin.
const STRICT_MARGIN: Duration = Duration::from_millis(100);
/// After a node has failed, the test waits this long before it sends its own requests. Earlier
/// requests would take CPU time from the clients whose recovery is being measured.
const CLIENTS_FIRST: Duration = Duration::from_millis(500);

fn is_strict() -> bool {
    std::env::var_os("HAVRE_STRICT").is_some()
}

fn count_of_clients() -> usize {
    std::env::var("HAVRE_CLIENTS").ok().and_then(|count| count.parse().ok()).unwrap_or(600)
}

fn farm(interface: Option<&'static str>) -> (LaboratoryFarm, tempfile::TempDir) {
    need::root();
    need::programs(&["ip", "ping"]);
    // Clients that retry can have thousands of connections open.
    open_files::raise();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let server = WebServer::choose(program());
    let mut spec = FarmSpec::of(3, interface, &server).noting(&server);
    if !is_strict() {
        // Use longer timeouts, because on a busy machine a live node's heartbeats can be late.
        spec.lost_counts = (20, 40);
    }
    let farm =
        LaboratoryFarm::build(directory.path(), program(), spec).expect("root may build a farm");
    (farm, directory)
}

fn number_of(node: &str) -> usize {
    node.trim_start_matches("node").parse::<usize>().expect("nodes are numbered") - 1
}

/// Asks the daemon on the node `asked` which node owns each client, and returns the owners.
fn owners(farm: &LaboratoryFarm, asked: usize, clients: &[IpAddr]) -> Vec<usize> {
    let owner = |client: &IpAddr| farm.owner(asked, (*client, 0).into()).expect("an owner");
    clients.iter().map(owner).collect()
}

/// Sends a request from each client, and checks that only the client's owner replies, exactly once.
#[track_caller]
fn compare(farm: &LaboratoryFarm, clients: &[IpAddr], owners: &[usize], when: &str) {
    let answers = farm.ask_each(clients).expect("descriptors");
    let answers: Vec<(usize, u64)> = (clients.iter().zip(answers))
        .map(|(client, answer)| {
            let (node, request) = answer.unwrap_or_else(|e| panic!("{when}: {client}: {e}"));
            (number_of(&node), request)
        })
        .collect();
    let ledger =
        wait_for_ledger(farm, &answers.iter().map(|(_, request)| *request).collect::<Vec<_>>());
    for ((client, (node, request)), owner) in clients.iter().zip(answers).zip(owners) {
        assert_eq!(node, *owner, "{when}: {client}");
        assert_eq!(ledger.count(request), 1, "{when}: {client}: answers of request {request}");
    }
}

/// Waits up to 5 s until the web servers have logged `requests`, and returns their request log. The
/// wait is needed because a server may reply before it logs the request.
fn wait_for_ledger(farm: &LaboratoryFarm, requests: &[u64]) -> RequestLedger {
    let begun = Instant::now();
    loop {
        let ledger = farm.ledger().expect("the servers' request log");
        let all = requests.iter().all(|request| ledger.count(*request) > 0);
        if all || begun.elapsed() > Duration::from_secs(5) {
            return ledger;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn add_clients(farm: &LaboratoryFarm) -> Vec<IpAddr> {
    let all = farm.add_clients(count_of_clients()).expect("addresses");
    all.into_iter().map(IpAddr::from).collect()
}

/// Returns a client specification in which the first `standing` clients keep a persistent
/// connection.
fn behaviour(clients: &[IpAddr], standing: usize) -> CrowdSpec {
    let mut spec = CrowdSpec::of(clients, standing);
    if !is_strict() {
        // Retry less often, because replies take longer on a busy machine and each retry adds to
        // the load.
        spec.standing_retry = Duration::from_millis(250);
        spec.passing_retry = Duration::from_secs(1);
    }
    spec
}

/// Starts the clients and waits until each has received a reply.
fn crowd(farm: &LaboratoryFarm, spec: CrowdSpec) -> Crowd {
    let (standing, all) = (spec.standing.len(), spec.standing.len() + spec.passing.len());
    let crowd = farm.crowd(spec).expect("a crowd");
    let begun = Instant::now();
    while crowd.standing() < standing as u64 || crowd.answered() < all {
        assert!(begun.elapsed() < LIMIT, "{} of {standing} are connected", crowd.standing());
        std::thread::sleep(Duration::from_millis(20));
    }
    crowd
}

/// Checks that each answered request was served exactly once.
#[track_caller]
fn assert_served_once(farm: &LaboratoryFarm, seen: &CrowdRecord) {
    let requests: Vec<u64> = seen.visits.iter().map(|visit| visit.request).collect();
    let ledger = wait_for_ledger(farm, &requests);
    assert_eq!(ledger.repeated(), 0, "requests that were answered more than once");
    let unlogged = seen.visits.iter().filter(|visit| ledger.count(visit.request) != 1).count();
    // A few entries may be missing, because a server can be killed after it has replied but before
    // it has logged the request.
    assert!(unlogged <= 3, "{unlogged} of {} replies are not logged", seen.visits.len());
}

#[track_caller]
fn assert_recovery_time(served: Duration, timeout: Duration, what: &str) {
    eprintln!("{what}: {} ms (time-out {} ms)", served.as_millis(), timeout.as_millis());
    let margin = if is_strict() { STRICT_MARGIN } else { Duration::from_secs(10) };
    assert!(served <= timeout + margin, "{what}: {served:?}");
}

/// Runs `job` in the network namespace of the clients' machine.
fn as_client<T: Send>(farm: &LaboratoryFarm, job: impl FnOnce() -> T + Send) -> T {
    farm.cluster.lab().machine(farm.client()).in_network(job)
}

/// Runs a program and returns its standard output.
fn output_of(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}"));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Checks that exactly `wanted` nodes reply to a ping of the virtual IP.
#[track_caller]
fn assert_echoes(farm: &LaboratoryFarm, wanted: usize) {
    let vip = farm.address().ip();
    let answers = as_client(farm, || clients::echoes(vip)).expect("ping runs");
    assert_eq!(answers, wanted, "answers to a ping");
}

/// Returns the Ethernet address that the client's neighbour table holds for the virtual IP.
fn neighbour(farm: &LaboratoryFarm) -> Option<String> {
    let vip = farm.address().ip().to_string();
    let text = as_client(farm, || output_of("ip", &["neigh", "show", &vip]));
    let mut words = text.split_whitespace();
    words.find(|word| *word == "lladdr")?;
    words.next().map(str::to_owned)
}

/// Returns the Ethernet address of a node's own network interface.
fn ether_of(farm: &LaboratoryFarm, node: usize) -> String {
    let machine = farm.cluster.lab().machine(node);
    let text = machine.in_network(|| output_of("ip", &["-br", "link", "show", "net0"]));
    text.split_whitespace().nth(2).expect("an Ethernet address").to_owned()
}

/// Returns the output of `ip link` for a node's interface, which includes the mode of the XDP
/// program.
fn xdp_of(farm: &LaboratoryFarm, node: usize) -> String {
    let machine = farm.cluster.lab().machine(node);
    machine.in_network(|| output_of("ip", &["link", "show", "net0"]))
}

#[test]
fn each_client_is_answered_by_the_node_that_explain_names_through_death_and_return() {
    share_invisibly(FilterChoice::Automatic);
}

#[test]
#[ignore = "soak: an ordinary test moves a directed address in user mode"]
fn each_client_is_answered_by_one_node_in_user_mode() {
    share_invisibly(FilterChoice::User);
}

fn share_invisibly(choice: FilterChoice) {
    let (mut farm, _directory) = farm(Some("vmac_invisible"));
    farm.cluster.filter_choice = Some(choice);
    farm.start_all().expect("three nodes share");
    // The filter must use generic XDP mode. In native mode, a veth interface loses the filter's
    // changes to a frame's Ethernet address.
    let link = xdp_of(&farm, 0);
    assert_eq!(link.contains(" xdpgeneric "), choice == FilterChoice::Automatic, "{link}");
    let clients = add_clients(&farm);
    let before = owners(&farm, 0, &clients);
    compare(&farm, &clients, &before, "three nodes");
    for node in 0..3 {
        let count = before.iter().filter(|owner| **owner == node).count();
        assert!(count > clients.len() / 6, "node{} takes {count}", node + 1);
    }
    assert_echoes(&farm, 3);
    let spec = behaviour(&clients, 300);
    let standing = spec.standing.clone();
    let crowd = crowd(&farm, spec);

    // Power off a node that is not the leader.
    let leader = farm.leader(0).expect("the farm has a leader");
    let dead = (0..3).rev().find(|node| *node != leader).expect("three nodes");
    let dead_name = format!("node{}", dead + 1);
    let fault = Instant::now();
    farm.cluster.power_off(dead).expect("it dies");
    let live: Vec<usize> = (0..3).filter(|node| *node != dead).collect();
    farm.wait_shared(&live, LIMIT).expect("two nodes share");
    std::thread::sleep(CLIENTS_FIRST);
    let after = owners(&farm, live[0], &clients);
    for (old, new) in before.iter().zip(&after) {
        assert!(old == new || *old == dead, "a client of a living node moved");
    }
    compare(&farm, &clients, &after, "two nodes");
    assert_echoes(&farm, 2);
    wait_standing(&crowd, standing.len());
    let owner_of = |client: IpAddr| before[clients.iter().position(|c| *c == client).expect("one")];
    // When another node takes over the failed node's buckets (groups of clients), it resets their
    // connections. Each client notices the reset at its next request.
    let of_the_dead = standing.iter().filter(|client| owner_of(**client) == dead).count();
    assert!(of_the_dead > 30, "{of_the_dead} connections are the dead node's");
    wait_broken(&crowd, &dead_name, of_the_dead);
    let seen = crowd.seen();
    // Measure only the clients with a persistent connection. They retry soonest, so their own
    // pauses add little to the measured time.
    let concerned = |client| owner_of(client) == dead && standing.contains(&client);
    let served = seen.served_again(fault, &dead_name, concerned);
    let timeout = farm.spec().pulse * farm.spec().lost_counts.0;
    assert_recovery_time(
        served.expect("some noticed"),
        timeout,
        "clients of a dead node served again",
    );
    assert_eq!(seen.broken_elsewhere(&dead_name).count(), 0, "connections of living nodes");

    // When the node rejoins it gets its buckets back, but open connections do not move.
    let back = Instant::now();
    farm.cluster.revive(dead).expect("it comes back");
    farm.wait_shared(&[0, 1, 2], LIMIT).expect("three nodes share again");
    assert_eq!(owners(&farm, 0, &clients), before, "the same members give the same map");
    compare(&farm, &clients, &before, "three nodes again");
    let seen = crowd.stop();
    let broken = seen.broken.iter().filter(|broken| broken.at > back).count();
    assert_eq!(broken, 0, "connections that broke when the node rejoined");
    let kept_elsewhere = seen.visits.iter().filter(|v| {
        v.standing && v.asked > back && owner_of(v.client) == dead && v.node != dead_name
    });
    assert!(kept_elsewhere.count() > 30, "open connections must not follow their buckets");
    assert_served_once(&farm, &seen);
}

/// Waits until the clients have seen `count` connections to `node` break.
#[track_caller]
fn wait_broken(crowd: &Crowd, node: &str, count: usize) {
    let begun = Instant::now();
    loop {
        let broken = crowd.seen().broken.iter().filter(|broken| broken.node == node).count();
        if broken >= count {
            return;
        }
        assert!(begun.elapsed() < LIMIT, "{broken} of {count} connections were noticed to end");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn wait_standing(crowd: &Crowd, count: usize) {
    let begun = Instant::now();
    while crowd.standing() < count as u64 {
        assert!(begun.elapsed() < LIMIT, "{} of {count} are connected", crowd.standing());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "soak: an ordinary test moves a directed address in user mode"]
fn a_directed_address_resolves_to_the_leader_and_moves_when_the_leader_fails() {
    move_directed_address(FilterChoice::Native);
}

#[test]
fn a_directed_address_moves_in_user_mode() {
    move_directed_address(FilterChoice::User);
}

fn move_directed_address(choice: FilterChoice) {
    let (mut farm, _directory) = farm(Some("vmac_directed"));
    farm.cluster.filter_choice = Some(choice);
    farm.start_all().expect("three nodes share");
    for node in 0..3 {
        let text = xdp_of(&farm, node);
        let in_driver = choice == FilterChoice::Native;
        assert_eq!(text.contains(" xdp "), in_driver, "node{}: {text}", node + 1);
    }
    let clients = add_clients(&farm);
    let before = owners(&farm, 0, &clients);
    compare(&farm, &clients, &before, "three nodes");
    let first = farm.leader(0).expect("the farm has a leader");
    assert_eq!(neighbour(&farm), Some(ether_of(&farm, first)), "at the leader");
    assert_echoes(&farm, 1);
    // Use fewer clients. While the leader is down no client reaches any node, and the retries of
    // many clients would take CPU time from the nodes.
    let spec = behaviour(&clients[..clients.len().min(400)], 100);
    let standing = spec.standing.clone();
    let crowd = crowd(&farm, spec);

    let dead_name = format!("node{}", first + 1);
    let fault = Instant::now();
    farm.cluster.power_off(first).expect("it dies");
    let live: Vec<usize> = (0..3).filter(|node| *node != first).collect();
    farm.wait_shared(&live, LIMIT).expect("two nodes share");
    std::thread::sleep(CLIENTS_FIRST);
    let after = owners(&farm, live[0], &clients);
    compare(&farm, &clients, &after, "two nodes");
    let second = farm.leader(live[0]).expect("the farm has a leader");
    assert_eq!(neighbour(&farm), Some(ether_of(&farm, second)), "at the new leader");
    wait_standing(&crowd, standing.len());
    let seen = crowd.stop();
    let served = seen.served_again(fault, &dead_name, |client| standing.contains(&client));
    let served = served.expect("all noticed");
    assert_recovery_time(
        served,
        farm.spec().timeout(),
        "all clients served again without the leader",
    );
    assert_eq!(seen.broken_elsewhere(&dead_name).count(), 0, "connections of living nodes");
    assert_served_once(&farm, &seen);
}
