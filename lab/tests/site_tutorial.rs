//! Runs every command of docs/user/tutorial.md, in order, on real daemons. Needs root and nginx.
//!
//! Four things differ from a real site:
//!
//! - The addresses are those of the laboratory.
//! - `scp` copies files within the host.
//! - Each machine keeps its state under a separate root directory.
//! - The command lines of the packaged units are run directly, without systemd.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use havre_lab::machines::{Lab, SharedPath, output_within};
use havre_runtime::system::host;

use crate::{
    need,
    page_support::{MACHINES, ManualPage, copied},
    support::program,
};

const LIMIT: Duration = Duration::from_secs(60);

struct Tutorial {
    lab: Lab,
    directory: PathBuf,
    daemons: Vec<Child>,
}

impl Tutorial {
    /// Returns `text` with the tutorial's paths replaced by the laboratory's paths.
    fn here(&self, text: &str) -> String {
        let modules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules");
        text.replace("/srv/www", &self.directory.join("www").display().to_string())
            .replace(" modules/", &format!(" {}/", modules.display()))
    }

    fn home(&self, number: usize) -> PathBuf {
        self.lab.machine(number).directory().to_owned()
    }

    /// Translates an absolute path on a real server into the corresponding path for one laboratory
    /// machine.
    fn place(&self, number: usize, path: &str) -> PathBuf {
        self.home(number).join("root").join(path.trim_start_matches('/'))
    }

    /// Returns the arguments that a packaged systemd unit passes to `havre`. Paths in the arguments
    /// are translated for the machine `number`.
    fn arguments_of(&self, number: usize, unit: &str) -> Vec<String> {
        let folder =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../runtime-linux/packaging/systemd");
        let text = fs::read_to_string(folder.join(format!("{unit}.service"))).expect("a unit");
        let start = text.lines().find_map(|line| line.strip_prefix("ExecStart="));
        let words: Vec<&str> = start.expect("it starts something").split_whitespace().collect();
        assert!(words[0].ends_with("/havre"), "{words:?}");
        let here = |word: &&str| match word.starts_with('/') {
            true => self.place(number, word).display().to_string(),
            false => (*word).to_owned(),
        };
        words[1..].iter().map(here).collect()
    }

    fn command(&self, number: usize, name: &str) -> Command {
        let mut command = Command::new(name);
        let binary = program();
        let folder = binary.parent().expect("a program is in a folder");
        let path = std::env::var("PATH").unwrap_or_default();
        command
            .env("PATH", format!("{}:{path}", folder.display()))
            .env("HAVRE_STATE_DIR", self.place(number, &host::state_dir().to_string_lossy()))
            .current_dir(self.home(number))
            .stdin(Stdio::null());
        command
    }

    /// Runs one command of the tutorial on one machine.
    fn give(&mut self, number: usize, line: &str) {
        if let Some(unit) = line.strip_prefix("systemctl enable --now ") {
            let trace = fs::File::create(self.home(number).join("trace.log")).expect("a new file");
            let mut command = self.command(number, "havre");
            command.args(self.arguments_of(number, unit));
            let errors = trace.try_clone().expect("a descriptor");
            let started = self.lab.machine(number).spawn(command.stdout(trace).stderr(errors));
            self.daemons.push(started.expect("the daemon starts"));
            return;
        }
        if let Some((file, to)) = copied(line) {
            let to = self.home(to).join(file);
            fs::copy(self.home(number).join(file), to).expect("copies");
            return;
        }
        // A daemon that has just started needs a moment before it responds. If the command fails
        // for that reason, repeat it as an administrator would.
        let begun = Instant::now();
        loop {
            let mut command = self.command(number, "sh");
            command.args(["-c", &self.here(line)]).stdout(Stdio::piped()).stderr(Stdio::piped());
            let child = self.lab.machine(number).spawn(&mut command).expect("a shell starts");
            let done = output_within(child, LIMIT * 2).expect("it ends");
            let output =
                String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
            eprintln!("{}# {line}\n{output}", MACHINES[number]);
            if done.status.success() {
                return;
            }
            let is_starting = output.contains("not running") || output.contains("not reach");
            assert!(is_starting && begun.elapsed() < LIMIT, "{line}: {output}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Tutorial {
    fn drop(&mut self) {
        for number in 0..MACHINES.len() {
            let _ = self.lab.machine_mut(number).power_off();
        }
        self.daemons.iter_mut().for_each(|daemon| drop(daemon.wait()));
    }
}

#[test]
fn every_command_of_the_tutorial_does_what_it_says() {
    need::root();
    need::programs(&["/usr/sbin/nginx", "curl"]);
    let page = ManualPage::read("tutorial.md");
    let commands = page.commands();
    assert!(commands.len() > 20, "{commands:?}");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
        .expect("the test owns the directory");
    let www = path.join("www");
    fs::create_dir(&www).expect("a new directory");
    let program = program();
    let mut lab = Lab::new(path, program, 1).expect("root may build machines");
    for (number, name) in MACHINES.into_iter().enumerate() {
        let own = [SharedPath { path: www.clone() }];
        let made = lab.add_machine(name, &own[..usize::from(number < 2)]);
        assert_eq!(made.expect("a machine"), number);
    }
    let directory_of_test = path.to_owned();
    let mut tutorial = Tutorial { lab, directory: directory_of_test, daemons: Vec::new() };
    let cluster = page.blocks("xml")[0];
    fs::write(tutorial.home(0).join("cluster.xml"), cluster).expect("writes");
    let begun = Instant::now();
    for (number, line) in commands {
        tutorial.give(number, &line);
        if line.contains("waitstate") {
            let ask = || {
                let server = (Lab::virtual_v4(0), 80).into();
                let limit = Duration::from_secs(5);
                std::net::TcpStream::connect_timeout(&server, limit)
            };
            tutorial.lab.as_client(ask).expect("the site answers at its address");
        }
    }
    eprintln!("the machines needed {} s for it", begun.elapsed().as_secs());
}
