//! Measures how long `havre` commands take from start to exit.
//!
//! Run it with `cargo bench --bench commands [-- RUNS]`.
//!
//! The commands are `config check` on a `userconfig.xml` of 500 lines, and `state` on a daemon with
//! 32 modules. The baseline is `havre --version`, which only starts the program. The commands run
//! in turn, so that other load on the machine affects them equally.

use std::{
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use havre_core::status::State;
use havre_lab::machines::cluster::{Cluster, ClusterSpec, ModuleSpec};

const MODULES: usize = 32;
const LINES: usize = 500;
const LIMIT: Duration = Duration::from_secs(60);

fn main() -> Result<()> {
    let arguments = std::env::args().skip(1);
    let runs = arguments.filter_map(|word| word.parse().ok()).next().unwrap_or(100).max(1);
    let program = PathBuf::from(env!("CARGO_BIN_EXE_havre"));
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("userconfig.xml");
    let text = userconfig();
    ensure!(text.lines().count() == LINES, "the file has {LINES} lines");
    fs::write(&file, text)?;
    let file = file.display().to_string();
    let mut commands = vec![vec!["--version"], vec!["config", "check", &file]];

    let state_dir;
    let mut cluster = None;
    if rustix::process::geteuid().is_root() {
        let cluster = cluster.insert(cluster_of_many(directory.path(), &program)?);
        state_dir = cluster.state_dir(0).display().to_string();
        commands.push(vec!["--state-dir", &state_dir, "state"]);
        commands.push(vec!["--state-dir", &state_dir, "state", "-m", "light0", "-lq"]);
    } else {
        println!("havre state: skipped, a daemon in a laboratory needs root");
    }
    let mut times = vec![Vec::with_capacity(runs); commands.len()];
    for _ in 0..runs {
        for (arguments, times) in commands.iter().zip(&mut times) {
            times.push(measure(&program, arguments)?);
        }
    }
    println!("{runs} runs each, in ms: minimum, median, p95, maximum");
    for (arguments, mut times) in commands.iter().zip(times) {
        times.sort();
        let at = |share: usize| times[(runs - 1) * share / 100].as_secs_f64() * 1e3;
        let shown = arguments.iter().filter(|word| !word.contains('/') && **word != "--state-dir");
        let name = shown.copied().collect::<Vec<_>>().join(" ");
        println!("{name:24} {:6.1} {:6.1} {:6.1} {:6.1}", at(0), at(50), at(95), at(100));
    }
    Ok(())
}

fn measure(program: &Path, arguments: &[&str]) -> Result<Duration> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let begun = Instant::now();
    let done = command.output()?;
    let took = begun.elapsed();
    // `state -lq` reports the state in its exit code, so any exit code counts as success. The
    // command has failed only if a signal killed it.
    let answered = arguments.contains(&"-lq") && done.status.code().is_some();
    let output = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
    ensure!(
        done.status.success() || answered,
        "{}: {}: {output}",
        arguments.join(" "),
        done.status
    );
    Ok(took)
}

/// Returns a `userconfig.xml` of [`LINES`] lines. The file has many copies of the elements that are
/// slow to check.
fn userconfig() -> String {
    let mut text = "<!DOCTYPE safe>\n<safe>\n<service mode=\"mirror\">\n\
        <heart><heartbeat name=\"default\"/></heart>\n<rfs>\n"
        .to_owned();
    let lines = |count: usize, line: &dyn Fn(usize) -> String| {
        (0..count).fold(String::new(), |mut all, number| {
            // Writing to a `String` cannot fail.
            let _ = writeln!(all, "{}", line(number));
            all
        })
    };
    text += &lines(120, &|n| format!("<replicated dir=\"/data/directory{n}\"/>"));
    text += "</rfs>\n<errd>\n";
    text += &lines(120, &|n| {
        format!("<proc name=\"program{n}\" argregex=\".*--number={n}( .*)?\" class=\"prim\"/>")
    });
    text += "</errd>\n<check>\n";
    text += &lines(120, &|n| {
        format!(
            "<tcp ident=\"port{n}\" when=\"prim\"><to addr=\"127.0.0.1\" port=\"{}\"/></tcp>",
            5000 + n
        )
    });
    text += "</check>\n<failover><![CDATA[\n";
    text += &lines(120, &|n| format!("rule{n}: if (tcp.port{n} == down) then stopstart();"));
    text += "]]></failover>\n";
    let missing = LINES - text.lines().count() - 3;
    text += &"<!-- a comment -->\n".repeat(missing);
    text + "<user/>\n</service>\n</safe>\n"
}

/// Builds a cluster whose first node runs [`MODULES`] light modules.
fn cluster_of_many(directory: &Path, program: &Path) -> Result<Cluster> {
    let module = |number: usize| ModuleSpec {
        name: format!("light{number}"),
        userconfig: "<safe><service mode=\"light\" boot=\"on\"><user/></service></safe>".to_owned(),
        scripts: Vec::new(),
    };
    let spec = ClusterSpec {
        nodes: vec!["a".to_owned(), "b".to_owned()],
        networks: 1,
        modules: (0..MODULES).map(module).collect(),
        ..ClusterSpec::default()
    };
    let lab = directory.join("lab");
    fs::create_dir(&lab)?;
    let mut cluster = Cluster::build(&lab, program, spec)?;
    cluster.start(0)?;
    for number in 0..MODULES {
        let name = format!("light{number}");
        cluster.wait_for(0, &name, &[State::Up], LIMIT).with_context(|| name.clone())?;
    }
    Ok(cluster)
}
