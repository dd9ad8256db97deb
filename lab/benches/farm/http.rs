//! Measures the requests per second of a farm of two nodes. For comparison, it measures load
//! balancers that run on a separate machine in front of the same two web servers.
//!
//! The clients, the servers, the balancer and the network all share the CPUs of the host and keep
//! them busy. The results therefore compare the total CPU cost of one request.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use havre_lab::machines::farm::{FarmSpec, LaboratoryFarm, WebServer, crowd};
use havre_linux::network::filter::FilterChoice;
use tokio::{runtime, task::JoinSet};

use crate::{is_installed, median};

const BALANCER: &str = "balancer";
/// The number of clients. Each has its own address and sends requests without a pause.
const CLIENTS: usize = 128;
/// The duration of one measurement.
const TIME: Duration = Duration::from_secs(2);
/// How long a balancer may take to start.
const START_LIMIT: Duration = Duration::from_secs(10);

/// The component that distributes the requests to the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BalancerKind {
    Farm,
    /// Distributes connections.
    HaproxyTcp,
    /// Distributes requests over persistent connections to the servers.
    HaproxyHttp,
    /// Distributes requests, as `HaproxyHttp` does.
    Nginx,
}

const BALANCER_KINDS: [BalancerKind; 4] =
    [BalancerKind::Farm, BalancerKind::HaproxyTcp, BalancerKind::HaproxyHttp, BalancerKind::Nginx];

impl BalancerKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Farm => "Havre",
            Self::HaproxyTcp => "HAProxy, mode tcp",
            Self::HaproxyHttp => "HAProxy, mode http",
            Self::Nginx => "nginx",
        }
    }

    /// Returns the port on the balancer's machine.
    const fn port(self) -> u16 {
        8080 + self as u16
    }

    fn is_possible(self) -> bool {
        match self {
            Self::Farm => true,
            Self::HaproxyTcp | Self::HaproxyHttp => is_installed("haproxy", "-v"),
            Self::Nginx => is_installed("nginx", "-v"),
        }
    }
}

fn haproxy(servers: &[SocketAddr]) -> String {
    let servers: String =
        (1..).zip(servers).map(|(number, to)| format!("  server node{number} {to}\n")).collect();
    let listen = |kind: BalancerKind, mode| {
        let port = kind.port();
        format!("listen {mode}\n  mode {mode}\n  bind :{port}\n{servers}")
    };
    let [tcp, http] =
        [listen(BalancerKind::HaproxyTcp, "tcp"), listen(BalancerKind::HaproxyHttp, "http")];
    format!(
        "global\n  maxconn 4096\ndefaults\n  timeout connect 5s\n  timeout client 60s\n  \
         timeout server 60s\n  balance roundrobin\n{tcp}{http}  http-reuse always\n"
    )
}

fn nginx(servers: &[SocketAddr]) -> String {
    let servers: String = servers.iter().map(|to| format!("server {to}; ")).collect();
    format!(
        "daemon off; worker_processes auto; pid nginx.pid; error_log nginx.log;\n\
         events {{ worker_connections 4096; }}\n\
         http {{ access_log off; keepalive_requests 100000000;\n\
         upstream servers {{ {servers} keepalive {CLIENTS}; keepalive_requests 100000000; }}\n\
         server {{ listen {}; location / {{ proxy_pass http://servers; proxy_http_version 1.1; \
         proxy_set_header Connection \"\"; }} }} }}\n",
        BalancerKind::Nginx.port()
    )
}

/// A farm, and a machine on which the balancers run.
struct WebBenchmark {
    farm: LaboratoryFarm,
    balancer: usize,
    clients: Vec<IpAddr>,
    _directory: tempfile::TempDir,
}

impl WebBenchmark {
    fn new(interface: &'static str, choice: FilterChoice, program: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let spec = FarmSpec {
            others: vec![BALANCER.to_owned()],
            ..FarmSpec::of(2, Some(interface), &WebServer::choose(program))
        };
        let mut farm = LaboratoryFarm::build(directory.path(), program, spec)?;
        farm.cluster.filter_choice = Some(choice);
        farm.start_all()?;
        let clients = farm.add_clients(CLIENTS)?.into_iter().map(IpAddr::from).collect();
        let balancer = farm.cluster.machine_named(BALANCER).context("built with it")?;
        let site = Self { farm, balancer, clients, _directory: directory };
        site.start_balancers()?;
        Ok(site)
    }

    /// Starts the balancers that are installed. They are killed when their machine is shut down.
    fn start_balancers(&self) -> Result<()> {
        let lab = self.farm.cluster.lab();
        let directory = lab.machine(self.balancer).directory();
        let port = self.farm.address().port();
        let servers = [0, 1].map(|node| SocketAddr::from((lab.machine(node).v4(0), port)));
        let [first, second] = [directory.join("haproxy.cfg"), directory.join("nginx.conf")];
        fs::write(&first, haproxy(&servers))?;
        fs::write(&second, nginx(&servers))?;
        let mut haproxy = Command::new("haproxy");
        haproxy.arg("-db").arg("-f").arg(first);
        let mut nginx = Command::new("nginx");
        nginx.arg("-p").arg(directory).arg("-c").arg(second);
        for (kind, mut command) in
            [(BalancerKind::HaproxyHttp, haproxy), (BalancerKind::Nginx, nginx)]
        {
            if kind.is_possible() {
                command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
                self.farm.cluster.spawn(self.balancer, &mut command)?;
            }
        }
        Ok(())
    }

    fn address(&self, kind: BalancerKind) -> SocketAddr {
        match kind {
            BalancerKind::Farm => self.farm.address(),
            _ => (self.farm.cluster.lab().machine(self.balancer).v4(0), kind.port()).into(),
        }
    }

    /// Waits until both servers have replied to clients through the balancer `kind`.
    fn wait(&self, kind: BalancerKind) -> Result<()> {
        let machine = self.farm.cluster.lab().machine(self.farm.client());
        let begun = Instant::now();
        loop {
            let answers =
                machine.in_network(|| crowd::ask_each(&self.clients, self.address(kind)))?;
            let answers: Vec<String> =
                answers.into_iter().filter_map(|answer| Some(answer.ok()?.0)).collect();
            let served = |node: &str| answers.iter().any(|name| name == node);
            if answers.len() == self.clients.len() && served("node1") && served("node2") {
                return Ok(());
            }
            ensure!(begun.elapsed() < START_LIMIT, "{kind:?} does not serve: {answers:?}");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Measures the requests per second of all clients together. If `keep` is set, each client
    /// reuses its connection.
    fn measure(&self, kind: BalancerKind, keep: bool) -> Result<f64> {
        let machine = self.farm.cluster.lab().machine(self.farm.client());
        let (to, until) = (self.address(kind), Instant::now() + TIME);
        let threads = thread::available_parallelism()?.get();
        let shares = self.clients.chunks(self.clients.len().div_ceil(threads));
        let count = machine.in_network(|| {
            thread::scope(|scope| {
                let threads: Vec<_> =
                    shares.map(|share| scope.spawn(move || ask(share, to, keep, until))).collect();
                let counts = threads.into_iter().map(|t| t.join().expect("it does not panic"));
                counts.sum::<Result<u64>>()
            })
        })?;
        Ok(count as f64 / TIME.as_secs_f64())
    }
}

/// Sends requests from `clients` until the time `until`, and returns the number of replies.
fn ask(clients: &[IpAddr], to: SocketAddr, keep: bool, until: Instant) -> Result<u64> {
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut asking = JoinSet::new();
        for from in clients.iter().copied() {
            asking.spawn(async move {
                let mut count = 0;
                while Instant::now() < until {
                    let (mut stream, _, request) = crowd::connect(from, to).await?;
                    count += 1;
                    while keep && Instant::now() < until {
                        crowd::exchange(&mut stream, request).await?;
                        count += 1;
                    }
                }
                Ok(count)
            });
        }
        asking.join_all().await.into_iter().sum()
    })
}

/// Compares the filter in user mode with the XDP program, and prints the table.
pub(crate) fn print_user_mode(rounds: usize, program: &Path) -> Result<()> {
    println!("| requests per second | XDP | user mode | ratio |\n|---|---|---|---|");
    for interface in ["vmac_directed", "vmac_invisible"] {
        let site = |choice| WebBenchmark::new(interface, choice, program);
        let sites = [site(FilterChoice::Native)?, site(FilterChoice::User)?];
        sites.iter().try_for_each(|site| site.wait(BalancerKind::Farm))?;
        for (keep, connections) in [(true, "connections kept"), (false, "a new one each time")] {
            let mut figures = [const { Vec::new() }; 2];
            for _ in 0..rounds {
                for (site, figures) in sites.iter().zip(&mut figures) {
                    figures.push(site.measure(BalancerKind::Farm, keep)?);
                }
            }
            let [xdp, user] = figures.map(median);
            println!("| {interface}, {connections} | {xdp:.0} | {user:.0} | {:.2} |", user / xdp);
        }
    }
    Ok(())
}

/// Runs the measurement and prints its tables.
pub(crate) fn print(rounds: usize, program: &Path) -> Result<()> {
    for interface in ["vmac_directed", "vmac_invisible"] {
        let site = WebBenchmark::new(interface, FilterChoice::Native, program)?;
        let kinds: Vec<BalancerKind> =
            BALANCER_KINDS.into_iter().filter(|kind| kind.is_possible()).collect();
        for kind in &kinds {
            site.wait(*kind)?;
        }
        let mut figures = vec![[const { Vec::new() }; 2]; kinds.len()];
        for _ in 0..rounds {
            for (kind, figures) in kinds.iter().zip(&mut figures) {
                for (keep, figures) in [true, false].into_iter().zip(figures) {
                    figures.push(site.measure(*kind, keep)?);
                }
            }
        }
        let medians: Vec<[f64; 2]> = figures.into_iter().map(|both| both.map(median)).collect();
        println!("| requests per second, {interface} | connections kept | a new one each time |");
        println!("|---|---|---|");
        for kind in BALANCER_KINDS {
            let Some(place) = kinds.iter().position(|known| *known == kind) else {
                println!("| {} | not installed | |", kind.name());
                continue;
            };
            let ([kept, new], farm) = (medians[place], medians[0]);
            let [first, second] = [kept / farm[0], new / farm[1]];
            println!("| {} | {kept:.0} ({first:.2}) | {new:.0} ({second:.2}) |", kind.name());
        }
    }
    Ok(())
}
