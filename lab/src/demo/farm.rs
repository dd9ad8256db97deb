//! `havre demo --farm`: three nodes share one virtual IP address and serve many clients. The demo
//! kills a node, brings it back, and reports what the clients noticed.

use std::{
    fmt,
    net::IpAddr,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use havre_runtime::out;

use super::{keep, say, simulated};
use crate::{
    demo::DemoArgs,
    machines::{
        directory::LaboratoryDirectory,
        farm::{
            FarmSpec, LaboratoryFarm, WebServer,
            crowd::{Crowd, CrowdRecord, CrowdSpec},
        },
    },
};

const NODES: usize = 3;
/// The total number of clients. `STANDING` of them keep their connection open.
const CLIENTS: usize = 400;
const STANDING: usize = 200;
/// The number of requests that must be answered before and after each fault.
const REQUESTS: usize = 1_500;
/// The timeout for each step of the demo.
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Runs the demo. The exit code is non-zero if a request was answered twice, or if a connection to
/// a surviving node broke.
///
/// # Errors
/// Fails if the farm does not start.
pub(super) fn run(args: &DemoArgs) -> Result<ExitCode> {
    if !rustix::process::geteuid().is_root() {
        return simulated::farm();
    }
    let directory = LaboratoryDirectory::create("demo", false)?;
    let program = std::env::current_exe().context("cannot find the path of this program")?;
    let server =
        if args.ledger { WebServer::Own(program.clone()) } else { WebServer::choose(&program) };
    say(match server {
        WebServer::Nginx => "the web server is nginx",
        WebServer::Own(_) => {
            "the web server is the bundled one, which answers with its node's name"
        }
    });
    say("building three nodes and a machine for clients in network namespaces");
    let spec = FarmSpec::of(NODES, Some("vmac_invisible"), &server).noting(&server);
    let mut farm = LaboratoryFarm::build(directory.path(), &program, spec)?;
    say("starting the daemons; every node takes a third of the clients");
    farm.start_all()?;
    say(&format!("the nodes share the virtual IP address {}", farm.address().ip()));
    let addresses: Vec<IpAddr> = farm.add_clients(CLIENTS)?.into_iter().map(IpAddr::from).collect();
    shares(&farm, &addresses)?;
    let spec = CrowdSpec::of(&addresses, STANDING);
    // Let all clients retry as quickly as those with an open connection, to measure the takeover
    // time more precisely. The extra load is small, because the demo has few clients.
    let spec = CrowdSpec { passing_retry: spec.standing_retry, ..spec };
    let crowd = farm.crowd(spec)?;
    say(&format!(
        "{CLIENTS} clients send requests, {STANDING} of them on connections that stay open"
    ));
    let mut rounds = Vec::new();
    for number in 1..=args.rounds {
        rounds.push(round(&mut farm, &crowd, number)?);
    }
    let report = FarmReport::new(&farm, &crowd.stop(), &rounds)?;
    out!("{report}");
    if args.keep {
        say("the farm keeps running. From another terminal, as root:");
        let first = farm.cluster.lab().machine(farm.client()).first_process();
        let address = farm.address().ip();
        let clients = first.map(|f| format!("clients: nsenter -n -t {f} curl http://{address}/"));
        keep(&mut farm.cluster, "state -v", clients.as_deref(), directory.path())?;
    }
    drop(farm);
    Ok(if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn name(node: usize) -> String {
    format!("node{}", node + 1)
}

/// Prints how many of the clients each node serves.
fn shares(farm: &LaboratoryFarm, clients: &[IpAddr]) -> Result<()> {
    let mut counts = [0; NODES];
    for answer in farm.ask_each(clients)? {
        let (node, _) = answer.context("a client got no reply")?;
        let number = (0..NODES).find(|number| name(*number) == node);
        counts[number.context("a reply came from an unknown node")?] += 1;
    }
    let words: Vec<String> =
        counts.iter().enumerate().map(|(node, count)| format!("{} {count}", name(node))).collect();
    say(&format!("clients by node: {}", words.join(", ")));
    Ok(())
}

/// One fault: the node that was killed, when it was killed and when it was brought back.
#[derive(Debug, Clone)]
struct FarmFault {
    node: String,
    died: Instant,
    returned: Instant,
}

fn round(farm: &mut LaboratoryFarm, crowd: &Crowd, number: u32) -> Result<FarmFault> {
    await_requests(crowd, "before the fault")?;
    // Kill the nodes from the last to the first, so that three rounds also kill the leader.
    let node = NODES - 1 - (number as usize - 1) % NODES;
    let others: Vec<usize> = (0..NODES).filter(|other| *other != node).collect();
    say(&format!(
        "round {number}: {} requests answered; killing everything on {} and cutting its cable",
        crowd.answered(),
        name(node)
    ));
    let died = Instant::now();
    farm.cluster.power_off(node)?;
    farm.wait_shared(&others, LIMIT)?;
    say(&format!(
        "{} have taken over the dead node's clients after {} ms",
        others.iter().map(|other| name(*other)).collect::<Vec<_>>().join(" and "),
        died.elapsed().as_millis()
    ));
    await_requests(crowd, "after the node was killed")?;
    say(&format!(
        "bringing {} back: it takes new connections, and open connections stay where they are",
        name(node)
    ));
    let returned = Instant::now();
    farm.cluster.revive(node)?;
    farm.wait_shared(&(0..NODES).collect::<Vec<_>>(), LIMIT)?;
    say("all three nodes share the clients again");
    await_requests(crowd, "after the node came back")?;
    Ok(FarmFault { node: name(node), died, returned })
}

fn await_requests(crowd: &Crowd, when: &str) -> Result<()> {
    let goal = crowd.answered() + REQUESTS;
    let begun = Instant::now();
    while crowd.answered() < goal || crowd.standing() < STANDING as u64 {
        if begun.elapsed() > LIMIT {
            bail!("the clients no longer get replies {when}");
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// The figures of the demonstration.
#[derive(Debug, Clone)]
struct FarmReport {
    answered: usize,
    twice: usize,
    rounds: Vec<FarmFaultFigures>,
}

#[derive(Debug, Clone)]
struct FarmFaultFigures {
    node: String,
    served_again: Option<Duration>,
    /// The number of connections that the killed node was serving. They ended when the node died.
    ended: usize,
    /// Two counts of broken connections. The first counts connections to the other nodes while the
    /// killed node was off. The second counts all connections after that node came back.
    broken: (usize, usize),
}

impl FarmReport {
    fn new(farm: &LaboratoryFarm, seen: &CrowdRecord, rounds: &[FarmFault]) -> Result<Self> {
        let twice = farm.ledger().context("cannot read the servers' request logs")?.repeated();
        let until = |index: usize| rounds.get(index + 1).map(|next| next.died);
        let figures = rounds.iter().enumerate().map(|(index, round)| {
            let until = until(index);
            let within = |at: Instant| at >= round.died && until.is_none_or(|until| at < until);
            let broken = seen.broken.iter().filter(|broken| within(broken.at));
            let (before, after): (Vec<_>, Vec<_>) =
                broken.partition(|broken| broken.at < round.returned);
            let ended = before.iter().filter(|broken| broken.node == round.node).count();
            let its_clients = seen.clients_of(&round.node, round.died);
            FarmFaultFigures {
                node: round.node.clone(),
                served_again: seen
                    .served_again(round.died, &round.node, |client| its_clients.contains(&client)),
                ended,
                broken: (before.len() - ended, after.len()),
            }
        });
        Ok(Self { answered: seen.visits.len(), twice, rounds: figures.collect() })
    }

    fn is_good(&self) -> bool {
        self.twice == 0 && self.rounds.iter().all(|round| round.broken == (0, 0))
    }
}

impl fmt::Display for FarmReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        writeln!(f, "  requests answered                       {:>10}", self.answered)?;
        writeln!(f, "  answered twice                          {:>10}", self.twice)?;
        for (index, round) in self.rounds.iter().enumerate() {
            writeln!(f, "  round {}: death of {}", index + 1, round.node)?;
            match round.served_again {
                Some(span) => writeln!(
                    f,
                    "    its clients served again after        {:>7} ms",
                    span.as_millis()
                )?,
                None => writeln!(f, "    none of its clients noticed")?,
            }
            writeln!(f, "    connections that ended with the node  {:>10}", round.ended)?;
            writeln!(f, "    broken connections to other nodes     {:>10}", round.broken.0)?;
            writeln!(f, "    broken connections after node restart {:>10}", round.broken.1)?;
        }
        if !self.is_good() {
            writeln!(
                f,
                "  FAILED: a request was answered twice, or a connection to a running node broke"
            )?;
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_shows_failures() {
        let round = |broken| FarmFaultFigures {
            node: "node3".to_owned(),
            served_again: Some(Duration::from_millis(1_040)),
            ended: 60,
            broken,
        };
        let report = |twice, broken| FarmReport { answered: 9, twice, rounds: vec![round(broken)] };
        assert!(!report(0, (0, 0)).to_string().contains("FAILED"));
        for bad in [report(1, (0, 0)), report(0, (1, 0)), report(0, (0, 1))] {
            assert!(bad.to_string().contains("FAILED"), "{bad}");
        }
    }
}
