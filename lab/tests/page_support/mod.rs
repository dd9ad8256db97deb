//! Gives the commands of a page of the documentation, word by word, on whole servers.
//!
//! In a block marked `sh`, a line `node1# COMMAND` is a command for that machine, and the lines up
//! to the next command belong to it. A block that does not begin so is only for reading.
//!
//! What differs from a site: the addresses 192.0.2.11, .12, .13 and .100 become those of the
//! laboratory, `scp FILE root@MACHINE:` copies without a network, and `reboot` returns when the
//! server is back.

use std::{fs, path::Path, process::Stdio, time::Duration};

use havre_lab::machines::{output_within, servers::Servers};

/// The machines that pages speak of, by their numbers in the laboratory.
pub(crate) const MACHINES: [&str; 3] = ["node1", "node2", "witness"];
const ADDRESSES: [(&str, &str); 4] = [
    ("192.0.2.100", "10.77.0.100"),
    ("192.0.2.11", "10.77.0.1"),
    ("192.0.2.12", "10.77.0.2"),
    ("192.0.2.13", "10.77.0.3"),
];
/// Where commands are given.
const HOME: &str = "/root";
const COMMAND_LIMIT: Duration = Duration::from_secs(300);

/// A page, or a section of one.
pub(crate) struct ManualPage {
    text: String,
}

impl ManualPage {
    /// `path` is relative to `docs/user`.
    #[track_caller]
    pub(crate) fn read(path: &str) -> Self {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/user").join(path);
        let page = Self { text: fs::read_to_string(file).expect("the page exists") };
        ADDRESSES.iter().fold(page, |page, (shown, here)| page.replacing(shown, here))
    }

    /// The same with another word, for what a reader would replace too.
    pub(crate) fn replacing(&self, shown: &str, here: &str) -> Self {
        Self { text: self.text.replace(shown, here) }
    }

    /// What stands between `## heading` and the next heading of that level.
    #[track_caller]
    pub(crate) fn section(&self, heading: &str) -> Self {
        let found = self.text.split_once(&format!("\n## {heading}\n"));
        let (_, rest) = found.unwrap_or_else(|| panic!("no section \"{heading}\""));
        Self { text: rest.split_once("\n## ").map_or(rest, |(own, _)| own).to_owned() }
    }

    /// The contents of the blocks that are marked with a language.
    pub(crate) fn blocks(&self, language: &str) -> Vec<&str> {
        let inside = self.text.split("```").skip(1).step_by(2);
        inside.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
    }

    /// The commands, each with the number of its machine.
    pub(crate) fn commands(&self) -> Vec<(usize, String)> {
        let mut commands: Vec<(usize, String)> = Vec::new();
        let blocks = self.blocks("sh").into_iter().filter(|block| prompted(block).is_some());
        for line in blocks.flat_map(str::lines) {
            match prompted(line) {
                Some((machine, command)) => commands.push((machine, command.to_owned())),
                None => commands.last_mut().expect("one began the block").1 += &format!("\n{line}"),
            }
        }
        commands
    }

    /// Gives every command; each must succeed. Returns what they printed.
    #[track_caller]
    pub(crate) fn run(&self, site: &mut Servers) -> String {
        let commands = self.commands();
        assert!(!commands.is_empty(), "no command in: {}", self.text);
        commands.iter().map(|(machine, command)| give(site, *machine, command)).collect()
    }
}

fn prompted(line: &str) -> Option<(usize, &str)> {
    let (machine, command) = line.split_once("# ")?;
    Some((MACHINES.iter().position(|name| *name == machine)?, command))
}

/// The file and the machine of `scp FILE root@MACHINE:`.
pub(crate) fn copied(command: &str) -> Option<(&str, usize)> {
    let (file, to) = command.strip_prefix("scp ")?.strip_suffix(':')?.split_once(" root@")?;
    Some((file, MACHINES.iter().position(|name| *name == to)?))
}

/// Gives one command, which must succeed. Returns what it printed.
pub(crate) fn give(site: &mut Servers, machine: usize, command: &str) -> String {
    eprintln!("{}# {command}", MACHINES[machine]);
    if command == "reboot" {
        site.reboot(machine).expect("the server comes back");
        return String::new();
    }
    if let Some((file, to)) = copied(command) {
        let at_home = format!("{HOME}/{file}");
        fs::copy(site.path(machine, &at_home), site.path(to, &at_home)).expect("copies");
        return String::new();
    }
    let mut shell = site.command(machine, "sh");
    shell.args(["-ec", &format!("exec 2>&1; cd {HOME}\n{command}")]);
    let child = shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("a shell starts");
    let done = output_within(child, COMMAND_LIMIT).expect("the command ends");
    let said = String::from_utf8_lossy(&done.stdout).into_owned();
    eprint!("{said}");
    assert!(done.status.success(), "{}# {command}: {}\n{said}", MACHINES[machine], done.status);
    said
}
