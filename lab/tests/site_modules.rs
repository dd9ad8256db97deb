//! Tests the shipped PostgreSQL and nginx modules together on two real nodes. Each module has its
//! primary on a different node. Whichever node fails, both applications must continue, and every
//! acknowledged transaction and web page must survive. Needs root, PostgreSQL and nginx.

use std::{
    fs,
    io::{self, BufRead, BufReader},
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Arc, Mutex},
    time::Duration,
};

use havre_core::status::State;
use havre_lab::demo::{
    postgresql::PostgreSql,
    workload::{ApplicationConnection, ApplicationConnector, Workload},
};

use crate::{
    need,
    site::{LIMIT, OperatedCluster},
    site_support::{fetch, virtual_address},
    support::rounds,
};

/// A client that requests the same page repeatedly.
struct PageReader(SocketAddr);

impl ApplicationConnection for PageReader {
    fn append(&mut self, _: &str) -> io::Result<()> {
        fetch(self.0, "/index.html").map(drop)
    }

    fn read(&mut self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }
}

fn reader(server: SocketAddr) -> ApplicationConnector {
    Box::new(move |_| Ok(Box::new(PageReader(server))))
}

/// Writes web pages on the primary of the nginx module. A process writes the pages and reports each
/// one when it is durable. A thread records the reported page numbers.
struct PageWriter {
    process: Child,
    thread: std::thread::JoinHandle<()>,
}

impl PageWriter {
    fn start(site: &OperatedCluster, number: usize, pages: &Arc<Mutex<Vec<u64>>>) -> Self {
        let first = pages.lock().expect("no panic").last().map_or(1, |last| last + 100);
        let www = site.path("www");
        let write = "echo page $n >$n.new && sync $n.new && mv $n.new $n && sync . && echo $n";
        let script = format!(
            "cd {} || exit 1; n={first}; while {write}; do n=$((n + 1)); sleep 0.01; done",
            www.display()
        );
        let mut command = Command::new("sh");
        command.args(["-c", &script]).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = site.cluster.spawn(number, &mut command).expect("a shell starts");
        let lines = BufReader::new(process.stdout.take().expect("a pipe"));
        let pages = Arc::clone(pages);
        let thread = std::thread::spawn(move || {
            for line in lines.lines().map_while(Result::ok) {
                let number = line.parse().expect("a number");
                pages.lock().expect("no panic").push(number);
            }
        });
        Self { process, thread }
    }

    /// Kills the writing process, and waits until the thread has recorded all reported pages.
    fn end(mut self) {
        // The process may already have been killed by a power cut.
        let _ = self.process.kill();
        let _ = self.process.wait();
        self.thread.join().expect("no panic");
    }
}

fn wait_for_more_pages(pages: &Arc<Mutex<Vec<u64>>>, more: usize) {
    let count = || pages.lock().expect("no panic").len();
    let goal = count() + more;
    let begun = std::time::Instant::now();
    while count() < goal {
        assert!(begun.elapsed() < LIMIT, "{} pages of {goal}", count());
        std::thread::sleep(Duration::from_millis(20));
    }
}

const QUICK: (&str, &str) = (r#"pulse="500" timeout="5000""#, r#"pulse="100ms" timeout="3s""#);
const NETWORK: (&str, &str) = ("name=\"default\"", "name=\"net0\"");

fn install_both(site: &OperatedCluster, server: &PostgreSql) {
    let version = server.bin().parent().and_then(Path::file_name).expect("a version");
    let version = format!("name=\"VERSION\" value=\"{}\"", version.to_string_lossy());
    let (data, run) = (site.path("data/database"), site.path("run"));
    let data = data.display();
    let places = format!(
        "<var name=\"PGSOCKETS\" value=\"{0}\"/><var name=\"PGLOG\" value=\"{0}/server.log\"/>",
        run.display()
    );
    let (one, two) = (virtual_address(0).to_string(), virtual_address(1).to_string());
    let configuration =
        "<var name=\"PGCONF\" value=\"/etc/postgresql/%VERSION%/main/postgresql.conf\"/>";
    let database = [
        QUICK,
        NETWORK,
        ("name=\"VERSION\" value=\"15\"", version.as_str()),
        (configuration, places.as_str()),
    ];
    let www = site.path("www").display().to_string();
    let (database, web) = (&database[..], &[QUICK, NETWORK][..]);
    let modules = [
        ("postgresql", database, format!("--set VIRTUAL_IP={one} --set PGDATA={data}")),
        ("nginx", web, format!("--set VIRTUAL_IP={two} --set SITE={www}")),
    ];
    for (module, edits, values) in modules {
        let package = site.package(module, edits);
        site.does(0, &format!("module install {} {values}", package.display()));
        let output = site.does(0, &format!("module config -m {module}"));
        assert!(output.contains("node1: configured (signature"), "{output}");
        assert!(output.contains("node2: configured (signature"), "{output}");
    }
}

#[test]
#[ignore = "soak: fails over two applications in both directions"]
fn a_database_and_a_web_site_on_two_nodes_outlive_the_loss_of_either() {
    let server = need::postgresql();
    need::programs(&["/usr/sbin/nginx", "pkill"]);
    let mut site = both_run(&server);
    let place = || site.cluster.lab().client_namespace().expect("a copy of a descriptor");
    let database = SocketAddr::from((virtual_address(0), 5432));
    let web = SocketAddr::from((virtual_address(1), 80));
    let commits = Workload::start_with(place(), PostgreSql::client(database));
    let pause = Duration::from_millis(5);
    let reads = Workload::start_paced(place(), reader(web), pause, 0);
    let pages = Arc::new(Mutex::new(Vec::new()));
    assert!(commits.wait_for(50, LIMIT) && reads.wait_for(50, LIMIT), "no reply");
    killed_applications_restart_in_place(&site);
    assert!(commits.wait_for(50, LIMIT) && reads.wait_for(50, LIMIT), "no restart");
    let mut writer = Some(PageWriter::start(&site, 1, &pages));
    let mut faults = Vec::new();
    for victim in (0..rounds()).flat_map(|_| [0, 1]) {
        assert!(commits.wait_for(50, LIMIT) && reads.wait_for(50, LIMIT), "no reply");
        wait_for_more_pages(&pages, 20);
        faults.push(std::time::Instant::now());
        site.cluster.power_off(victim).expect("the machine can be killed");
        for module in ["postgresql", "nginx"] {
            site.reaches(1 - victim, module, &[State::Alone]);
        }
        if victim == 1 {
            writer.take().into_iter().for_each(PageWriter::end);
            writer = Some(PageWriter::start(&site, 0, &pages));
        }
        assert!(commits.wait_for(50, LIMIT) && reads.wait_for(50, LIMIT), "no failover");
        wait_for_more_pages(&pages, 20);
        faults.push(std::time::Instant::now());
        site.cluster.revive(victim).expect("the machine starts again");
        let moved = if victim == 0 { "postgresql" } else { "nginx" };
        for module in ["postgresql", "nginx"] {
            let primary = site.whole(module);
            assert_ne!(primary, victim, "{module} stays where it is");
        }
        if victim == 1 {
            writer.take().into_iter().for_each(PageWriter::end);
        }
        site.commands(1 - victim, &format!("swap -m {moved}"));
        site.reaches(victim, moved, &[State::Prim]);
        site.reaches(1 - victim, moved, &[State::Second]);
        if victim == 1 {
            writer = Some(PageWriter::start(&site, 1, &pages));
        }
        assert_eq!((site.whole("postgresql"), site.whole("nginx")), (0, 1));
    }
    wait_for_more_pages(&pages, 20);
    writer.into_iter().for_each(PageWriter::end);
    assert!(commits.wait_for(50, LIMIT) && reads.wait_for(50, LIMIT), "no reply at the end");
    let (commits, reads) = (commits.stop(), reads.stop());
    let connect = PostgreSql::client(database);
    let found = site.cluster.lab().as_client(move || connect(Duration::from_secs(10))?.read());
    let found = found.expect("the database can be read");
    let lost: Vec<u64> = commits.lost(&found).collect();
    assert!(lost.is_empty(), "{} of {} lost", lost.len(), commits.acknowledged.len());
    let pages = pages.lock().expect("no panic");
    are_served(&site, web, &pages);
    eprintln!(
        "{} commits and {} pages acknowledged, 0 lost; longest gaps {:?} and {:?} ms",
        commits.acknowledged.len(),
        pages.len(),
        gaps(&commits, &faults),
        gaps(&reads, &faults)
    );
}

/// Returns the longest pause after each fault, in milliseconds. `faults` holds two times for each
/// fault: when it was injected, and a moment after the failover.
fn gaps(
    seen: &havre_lab::demo::workload::AcknowledgedRecords,
    faults: &[std::time::Instant],
) -> Vec<u128> {
    let rounds = faults.as_chunks().0.iter();
    rounds.map(|&[from, to]| seen.longest_gap_between(from, to).as_millis()).collect()
}

fn are_served(site: &OperatedCluster, web: SocketAddr, pages: &[u64]) {
    for page in pages {
        let text = site.fetch(web, &format!("/{page}")).expect("the page is there");
        assert_eq!(text.trim_end(), format!("page {page}"));
    }
}

/// Starts a site whose database is primary on the first node and whose web server is primary on the
/// second node.
fn both_run(server: &PostgreSql) -> OperatedCluster {
    let site = OperatedCluster::bare(&["data", "www", "run"]);
    server.create(&site.cluster.lab().machine(0).disk(0)).expect("a new database");
    fs::create_dir(site.cluster.lab().machine(1).disk(0).join("database")).expect("a place");
    fs::write(site.cluster.lab().machine(1).disk(1).join("index.html"), "hello").expect("a page");
    install_both(&site, server);
    for (module, preferred) in [("postgresql", 0), ("nginx", 1)] {
        site.does(preferred, &format!("prim -m {module}"));
        site.reaches(preferred, module, &[State::Alone]);
        site.commands(1 - preferred, &format!("second -m {module}"));
        assert_eq!(site.whole(module), preferred);
    }
    site
}

/// Kills the processes of both applications, and checks that each is restarted on the same node.
fn killed_applications_restart_in_place(site: &OperatedCluster) {
    // The brackets keep the pattern from matching the shell that runs `pkill`. `--ns` excludes the
    // processes of other nodes, which are in other network namespaces.
    for (node, module, process) in
        [(0, "postgresql", "[d]ata_directory="), (1, "nginx", "[S]AFEMODULE=nginx;")]
    {
        site.shell(node, &format!("pkill --ns $$ --nslist net -KILL -f '{process}'"));
        let begun = std::time::Instant::now();
        while !site.log(node, module).contains("called by errd") {
            assert!(begun.elapsed() < LIMIT, "{}", site.log(node, module));
            std::thread::sleep(Duration::from_millis(50));
        }
        site.reaches(node, module, &[State::Prim]);
    }
}
