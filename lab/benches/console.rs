//! Measures how much CPU and memory the web console uses in a real daemon. Also measures whether
//! clients can delay a failover by flooding the console or by stalling their connections. The
//! clients are `curl` processes.
//!
//! Run it with `cargo bench --bench console [-- ROUNDS]`.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use havre_core::status::State;
use havre_lab::{
    demo,
    machines::{is_installed, pair::LaboratoryPair},
};
use havre_runtime::{node::daemon::CONSOLE_PORT_DEFAULT, system::process_status::ProcessStatus};

const LIMIT: Duration = Duration::from_secs(60);
const PAGES: usize = 50;
/// The number of connections of each hostile kind: flooding and stalled.
const HOSTILE: usize = 100;
const WATCHED: Duration = Duration::from_secs(15);

fn main() -> Result<()> {
    let rounds = std::env::args().find_map(|text| text.parse().ok()).unwrap_or(5_usize).max(1);
    if !rustix::process::geteuid().is_root() || !is_installed("curl") {
        println!("skipped: needs root and curl");
        return Ok(());
    }
    let (directory, program) = (tempfile::tempdir()?, Path::new(env!("CARGO_BIN_EXE_havre")));
    let spec = demo::spec(directory.path(), program)?;
    let mut pair = LaboratoryPair::build(directory.path(), program, spec)?;
    pair.start_all()?;
    let password = pair.cluster.add_account("anna", "monitor")?;
    pair.cluster.lab().client_namespace()?.move_in()?;
    open_pages(&pair, &Session::open(&pair, 0, &password)?)?;
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..2 * rounds {
        let primary = pair.wait_until_whole(LIMIT)?;
        let session = Session::open(&pair, 1 - primary, &password)?;
        let hostile = (round % 2 == 1).then(|| session.flood_and_stall()).transpose()?;
        sleep(Duration::from_secs(2));
        let begun = Instant::now();
        pair.cluster.power_off(primary)?;
        pair.wait_for(1 - primary, State::Alone, LIMIT)?;
        times[round % 2].push(begun.elapsed().as_millis());
        drop(hostile);
        pair.cluster.revive(primary)?;
    }
    times.iter_mut().for_each(|times| times.sort_unstable());
    let [calm, flooded] = &times;
    let ratio = flooded[rounds / 2] as f64 / calm[rounds / 2] as f64;
    println!("takeover, ms: calm {calm:?}; {} hostile connections {flooded:?}", 2 * HOSTILE);
    println!("ratio of the medians: {ratio:.2}");
    Ok(())
}

fn open_pages(pair: &LaboratoryPair, session: &Session) -> Result<()> {
    let begun = Instant::now();
    let first = session.curl("/{,console.css,console.js,icon.svg}").output()?;
    ensure!(first.status.success(), "the first page: {first:?}");
    println!("first page: {} bytes in {:.0?}", first.stdout.len(), begun.elapsed());
    let pid = pair.cluster.daemon_pid(0).context("the daemon")?;
    println!("no page open: {}", cost(pid)?);
    let open = |_| Ok(Client(session.curl("/live").stdout(Stdio::piped()).spawn()?));
    let mut pages = (0..PAGES).map(open).collect::<Result<Vec<_>>>()?;
    sleep(Duration::from_secs(2));
    println!("{PAGES} pages open: {}", cost(pid)?);
    let before = session.curl("/live").args(["--max-time", "0.5"]).output()?.stdout;
    let before = revision(&String::from_utf8_lossy(&before)).context("no event")?;
    let begun = Instant::now();
    pair.cluster.havre(1, &["failover", "off"])?;
    for page in &mut pages {
        let lines = BufReader::new(page.0.stdout.as_mut().context("piped")?).lines();
        ensure!(
            lines.map_while(Result::ok).any(|line| revision(&line) > Some(before)),
            "the event stream ended"
        );
    }
    let again = session.curl(&format!("/?[1-{PAGES}]")).output()?.stdout;
    let changed = String::from_utf8_lossy(&again).matches("protection=\"unprotected\"").count();
    println!("a change on the other node: on {changed} pages after {:.0?}", begun.elapsed());
    pair.cluster.havre(1, &["failover", "on"]).map(drop)
}

fn revision(event: &str) -> Option<u64> {
    event.split_once("\"revision\":")?.1.split(',').next()?.parse().ok()
}

/// Measures the CPU usage and the memory of a process while the cluster is idle.
fn cost(pid: u32) -> Result<String> {
    let ticks = || ProcessStatus::read(pid).map(|it| it.cpu_ticks).context("it is not running");
    let before = ticks()?;
    sleep(WATCHED);
    // A tick is a hundredth of a second.
    let percent = (ticks()? - before) as f64 / WATCHED.as_secs_f64();
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("VmRSS")?;
    Ok(format!("{percent:.1} % of a CPU, {}", memory.trim()))
}

struct Session {
    address: SocketAddr,
    cookies: tempfile::NamedTempFile,
}

impl Session {
    fn open(pair: &LaboratoryPair, node: usize, password: &str) -> Result<Self> {
        let address = (pair.cluster.lab().machine(node).v4(0), CONSOLE_PORT_DEFAULT).into();
        let session = Self { address, cookies: tempfile::NamedTempFile::new()? };
        let mut curl = session.curl("/signin");
        curl.args(["--retry", "5", "--retry-connrefused", "-c"]).arg(session.cookies.path());
        curl.args(["-H", &format!("origin: https://{address}")]);
        curl.args(["-d", "name=anna", "--data-urlencode", &format!("password={password}")]);
        ensure!(curl.status()?.success(), "the sign-in is refused");
        Ok(session)
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-skfN", "--noproxy", "*", "--max-time", "60", "-b"]).arg(self.cookies.path());
        curl.arg(format!("https://{}{path}", self.address));
        curl
    }

    /// Floods the console with page requests, and opens connections that start a TLS handshake but
    /// never finish it.
    fn flood_and_stall(&self) -> Result<(Client, Vec<TcpStream>)> {
        let mut flood = self.curl("/?[1-100000]");
        flood.args(["--parallel", "--parallel-immediate", "--parallel-max", &HOSTILE.to_string()]);
        let flood = Client(flood.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        let stall = |_| {
            let mut stream = TcpStream::connect(self.address)?;
            stream.write_all(&[22, 3, 1])?;
            Ok(stream)
        };
        Ok((flood, (0..HOSTILE).map(stall).collect::<Result<_>>()?))
    }
}

/// A client process, which is killed on drop.
struct Client(Child);

impl Drop for Client {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
