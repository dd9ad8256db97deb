//! Stops an application's services and moves its folders, by running the commands that a user would
//! type: `havre application stop` and `havre volume adopt`.
//!
//! They run as separate processes, because the copy takes privileges that the daemon should not
//! keep. If the daemon ends meanwhile, the copy continues, and a lock keeps a second copy out.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, bail};
use havre_runtime::{
    packages::{ConfiguredDisk, InstalledModule},
    system::script::output_text,
    volume::block::size,
};

use super::AdoptionFailure;
use crate::context::Console;

/// The number of lines of output that explain a failure, if the command printed no error.
const LINES_MAX: usize = 8;

pub(super) struct FolderMover<'a> {
    /// Returns the command that runs `havre`, without arguments.
    havre: Box<dyn Fn() -> io::Result<Command> + 'a>,
    name: &'a str,
    disks: Vec<ConfiguredDisk>,
    /// The module's services that must be stopped, in the order in which they start.
    services: Vec<String>,
    report: &'a dyn Fn(String),
}

impl<'a> FolderMover<'a> {
    pub(super) fn of(
        console: &'a Console,
        module: &'a InstalledModule,
        services: &[String],
        report: &'a dyn Fn(String),
    ) -> Self {
        let variables = || module.config.user.iter().flat_map(|user| &user.variables);
        let services = services.to_vec();
        let havre = Box::new(move || {
            let mut command = Command::new(std::env::current_exe()?);
            // The variables may set the time limit of the services.
            command.envs(variables().cloned()).env("HAVRE_STATE_DIR", console.state_dir());
            Ok(command)
        });
        Self { havre, name: &module.name, disks: ConfiguredDisk::all_of(module), services, report }
    }

    /// After a failure, starts the services again if they would find all their files.
    pub(super) fn run(&self, sizes: &[u64]) -> Result<(), AdoptionFailure> {
        let Err(error) = self.control_services("stop").and_then(|()| self.adopt(sizes)) else {
            return Ok(());
        };
        let mut failure = self.failure(&error);
        if failure.is_unchanged {
            match self.control_services("start") {
                Ok(()) => failure.restarted.clone_from(&self.services),
                Err(error) => failure.error += &format!("; the application stays down: {error:#}"),
            }
        }
        Err(failure)
    }

    pub(super) fn failure(&self, error: &anyhow::Error) -> AdoptionFailure {
        // A copy that has outlived an earlier daemon holds its lock, and will move the folders.
        let is_busy = |disk: &ConfiguredDisk| {
            File::open(disk.image.with_file_name("lock")).is_ok_and(|lock| lock.try_lock().is_err())
        };
        let is_unchanged = self.disks.iter().all(|disk| disk.is_plain_folder() && !is_busy(disk));
        AdoptionFailure { error: format!("{error:#}"), is_unchanged, restarted: Vec::new() }
    }

    fn control_services(&self, step: &str) -> Result<()> {
        if self.services.is_empty() {
            return Ok(());
        }
        (self.report)(format!("{step} {}", self.services.join(", ")));
        self.havre(["application", step, &format!("--services={}", self.services.join(","))], [])
    }

    fn adopt(&self, sizes: &[u64]) -> Result<()> {
        if self.disks.iter().all(ConfiguredDisk::is_adopted) {
            return Ok(());
        }
        let sizes = sizes.iter().map(|bytes| format!("--size={}", size::text(*bytes)));
        self.havre(["volume", "adopt", &format!("-m={}", self.name)], sizes)
    }

    /// Runs a command, and reports each line that it prints.
    fn havre(&self, words: [&str; 3], more: impl IntoIterator<Item = String>) -> Result<()> {
        let (output, input) = io::pipe()?;
        let mut command = (self.havre)()?;
        command.args(words).args(more).stdin(Stdio::null()).stdout(input).stderr(Stdio::piped());
        let child = command.spawn().context("cannot run havre")?;
        // Close this process's end of the pipe, so that the output ends with the command.
        drop(command);
        let (mut last, ended) = (Vec::new(), std::thread::spawn(|| child.wait_with_output()));
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line = output_text(&line).trim().to_owned();
            (self.report)(line.clone());
            last.drain(..last.len().saturating_sub(LINES_MAX - 1));
            last.push(line);
        }
        let ended = ended.join().ok().context("cannot wait for havre")??;
        match output_text(&ended.stderr).trim() {
            _ if ended.status.success() => Ok(()),
            "" => bail!("havre {} {} ({}): {}", words[0], words[1], ended.status, last.join("; ")),
            error => bail!("{}", error.trim_start_matches("havre: ")),
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::{cell::RefCell, collections::BTreeMap, fs, path::Path};

    use havre_core::{
        config::{cluster, module},
        ids::ModuleId,
    };

    use super::*;

    /// Moves the folders `a` and `b`. `adopt` is the shell code that stands in for `volume adopt`,
    /// and `before` prepares the folders. Returns the result and the commands that were run.
    fn moved(before: &str, adopt: &str) -> (Result<(), AdoptionFailure>, Vec<String>) {
        let top = tempfile::tempdir().expect("a temporary directory");
        let shell = |code: String| {
            let mut command = Command::new("sh");
            command.current_dir(top.path()).args(["-c", &code, "havre"]);
            command
        };
        assert!(shell(format!("mkdir a b; {before}")).status().expect("it runs").success());
        let text = "<safe><service mode='light'/></safe>";
        let cluster = "<cluster><lans><lan name='l'><node name='n' addr='192.0.2.1'/>\
            <node name='o' addr='192.0.2.2'/></lan></lans></cluster>";
        let cluster = cluster::parse(Path::new("c"), cluster).expect("good").value;
        let config = module::parse(Path::new("u"), text, &cluster, &BTreeMap::new()).expect("good");
        let (id, name, dir, notices) = (ModuleId(1), "db".into(), top.path().into(), Vec::new());
        let module = InstalledModule {
            id,
            name,
            dir,
            config: config.value,
            signature: 0,
            revision: 0,
            notices,
        };
        let disk = |name: &str| ConfiguredDisk {
            module: module.clone(),
            kind: module::ReplicatedKind::Directory,
            number: 0,
            dir: top.path().join(name),
            image: top.path().join(format!("{name}.img")),
        };
        let code = format!("echo \"$*\" >>calls; [ $1 = application ] || {{ {adopt}; }}");
        let lines = RefCell::new(Vec::new());
        let mover = FolderMover {
            havre: Box::new(|| Ok(shell(code.clone()))),
            name: "db",
            disks: vec![disk("a"), disk("b")],
            services: vec!["SQL$A".into(), "Web Shop".into()],
            report: &|line| lines.borrow_mut().push(line),
        };
        let result = mover.run(&[1 << 30, 512 << 20]);
        assert_eq!(lines.borrow().contains(&"copied".into()), adopt.contains("echo copied"));
        let calls = fs::read_to_string(top.path().join("calls")).expect("a command has run");
        (result, calls.lines().map(str::to_owned).collect())
    }

    const STOP: &str = "application stop --services=SQL$A,Web Shop";
    const ADOPT: &str = "volume adopt -m=db --size=1G --size=512M";
    const IMAGES: &str = "truncate -s 1G a.img b.img";

    #[test]
    fn the_services_are_stopped_and_then_the_folders_are_moved() {
        assert_eq!(moved("", "echo copied"), (Ok(()), vec![STOP.into(), ADOPT.into()]));
    }

    #[test]
    fn after_a_failure_the_services_start_again_only_if_no_folder_has_changed() {
        let (result, calls) = moved("", "echo 'havre: no room' >&2; exit 1");
        let failure = result.expect_err("it fails");
        assert_eq!((&*failure.error, failure.restarted.len()), ("no room", 2));
        assert_eq!(calls, [STOP, ADOPT, &STOP.replace("stop", "start")]);

        let (result, calls) = moved("", "rmdir a; ln -s nowhere a; echo copied; kill -9 $$");
        let failure = result.expect_err("it fails");
        assert!(!failure.is_unchanged && failure.error.ends_with("copied"), "{failure:?}");
        assert_eq!(calls, [STOP, ADOPT]);
    }

    #[test]
    fn a_finished_move_is_not_repeated_but_a_leftover_image_is_not_taken_for_one() {
        assert_eq!(moved(&format!("{IMAGES}; rmdir a b"), "exit 1"), (Ok(()), vec![STOP.into()]));
        assert!(moved(IMAGES, "exit 1").0.is_err());
    }
}
