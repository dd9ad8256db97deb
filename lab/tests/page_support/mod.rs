//! Runs the commands of a documentation page verbatim on full servers in the laboratory.
//!
//! In a code block marked `sh`, a line `node1# COMMAND` starts a command for that machine. The
//! following lines belong to that command until the next prompt. A block that does not begin with a
//! prompt is not run.
//!
//! Three things differ from a real site:
//!
//! - The addresses 192.0.2.11, .12, .13 and .100 are replaced with the laboratory's addresses.
//! - `scp FILE root@MACHINE:` copies the file without using the network.
//! - `reboot` returns only when the server has booted again.

use std::{fs, path::Path, process::Stdio, time::Duration};

use havre_lab::machines::{output_within, servers::Servers};

/// The machine names that the pages use, indexed by machine number in the laboratory.
pub(crate) const MACHINES: [&str; 3] = ["node1", "node2", "witness"];
const ADDRESSES: [(&str, &str); 4] = [
    ("192.0.2.100", "10.77.0.100"),
    ("192.0.2.11", "10.77.0.1"),
    ("192.0.2.12", "10.77.0.2"),
    ("192.0.2.13", "10.77.0.3"),
];
/// The working directory of all commands.
const HOME: &str = "/root";
const COMMAND_LIMIT: Duration = Duration::from_secs(300);

/// A page of the manual, or one section of a page.
pub(crate) struct ManualPage {
    text: String,
}

impl ManualPage {
    /// Reads a page and substitutes the laboratory's addresses. `path` is relative to `docs/user`.
    #[track_caller]
    pub(crate) fn read(path: &str) -> Self {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/user").join(path);
        let page = Self { text: fs::read_to_string(file).expect("the page exists") };
        ADDRESSES.iter().fold(page, |page, (shown, here)| page.replacing(shown, here))
    }

    /// Returns the page with the text `shown` replaced by `here`. Use this only for values that a
    /// reader of the manual would have to adapt too.
    pub(crate) fn replacing(&self, shown: &str, here: &str) -> Self {
        Self { text: self.text.replace(shown, here) }
    }

    /// Returns the text between `## heading` and the next heading of the same level.
    #[track_caller]
    pub(crate) fn section(&self, heading: &str) -> Self {
        let found = self.text.split_once(&format!("\n## {heading}\n"));
        let (_, rest) = found.unwrap_or_else(|| panic!("no section \"{heading}\""));
        Self { text: rest.split_once("\n## ").map_or(rest, |(own, _)| own).to_owned() }
    }

    /// Returns the contents of the code blocks that are marked with `language`.
    pub(crate) fn blocks(&self, language: &str) -> Vec<&str> {
        let inside = self.text.split("```").skip(1).step_by(2);
        inside.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
    }

    /// Returns the page's commands, each with the number of its machine.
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

    /// Runs every command and asserts that it succeeds. Returns the output of all commands.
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

/// Parses `scp FILE root@MACHINE:` into the file and the machine's number. Returns `None` for any
/// other command.
pub(crate) fn copied(command: &str) -> Option<(&str, usize)> {
    let (file, to) = command.strip_circumfix("scp ", ':')?.split_once(" root@")?;
    Some((file, MACHINES.iter().position(|name| *name == to)?))
}

/// Runs one command on a machine and asserts that it succeeds. Returns its output.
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
    let output = String::from_utf8_lossy(&done.stdout).into_owned();
    eprint!("{output}");
    assert!(done.status.success(), "{}# {command}: {}\n{output}", MACHINES[machine], done.status);
    output
}
