//! The user's description of an application for `havre module new`. It comes from options or from
//! answers to questions.

use std::{
    net::IpAddr,
    num::NonZeroU16,
    path::{Path, is_separator},
};

use anyhow::{Result, ensure};
use clap::Args;
use havre_core::config::module::ServiceMode;
use havre_runtime::{system::host::either, terminal::say};

use crate::dialogue::Dialogue;

#[derive(Debug, Clone, Args)]
pub(super) struct OwnApplication {
    /// Create a farm, in which all nodes run the application and share the clients. The default is
    /// a mirror, in which one node runs it.
    #[arg(long, conflicts_with_all = ["directories", "write", "read"])]
    pub(super) farm: bool,
    /// A systemd or Windows service of the application. May be repeated. The services start in the
    /// order given.
    #[arg(long = "service", value_name = "NAME", value_delimiter = ',', value_parser = service)]
    #[arg(conflicts_with_all = ["start", "stop"])]
    pub(super) services: Vec<String>,
    /// The command that starts the application, in the foreground or as a daemon. Use it instead of
    /// --service.
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    pub(super) start: Option<String>,
    /// The command that stops the application. By default its processes get SIGTERM.
    #[arg(long, value_name = "COMMAND", value_parser = command, requires = "start")]
    pub(super) stop: Option<String>,
    /// A directory to replicate. May be repeated.
    #[arg(long = "directory", value_name = "DIR", value_parser = directory)]
    pub(super) directories: Vec<String>,
    /// The virtual IP address. If it is omitted, it must be set when the module is installed.
    #[arg(long, value_name = "IP", value_parser = address)]
    pub(super) address: Option<IpAddr>,
    /// A TCP port to monitor. In a farm, connections to this port are also load-balanced. May be
    /// repeated.
    #[arg(long = "port", value_name = "PORT", value_delimiter = ',', value_parser = port)]
    pub(super) ports: Vec<NonZeroU16>,
    /// A process that must be running, named as in `ps -e`. May be repeated.
    #[arg(long = "process", value_name = "NAME", value_parser = process)]
    pub(super) processes: Vec<String>,
    /// A command that succeeds as long as the application responds. Havre runs it to detect a hang.
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    pub(super) check: Option<String>,
    /// A command that stores the number $N in the application, for `havre lab try`. It must succeed
    /// only after the number is durable.
    #[arg(long, value_name = "COMMAND", value_parser = command, requires = "read")]
    pub(super) write: Option<String>,
    /// A command that prints all stored numbers, one on each line, for `havre lab try`.
    #[arg(long, value_name = "COMMAND", value_parser = command, requires = "write")]
    pub(super) read: Option<String>,
}

type Answer<T> = Result<T, &'static str>;
type Reader<T> = fn(&str) -> Answer<T>;

impl OwnApplication {
    pub(super) const fn mode(&self) -> ServiceMode {
        if self.farm { ServiceMode::Farm } else { ServiceMode::Mirror }
    }

    /// Returns whether the module has a virtual IP address. A farm on Windows has one only on
    /// request, because it needs a driver for it.
    pub(super) const fn has_address(&self) -> bool {
        !self.farm || cfg!(unix) || self.address.is_some()
    }

    pub(super) const fn can_start(&self) -> bool {
        !self.services.is_empty() || self.start.is_some()
    }

    /// Asks for the values that the options did not supply. Fails if the values are not enough to
    /// create a module.
    pub(super) fn complete(&mut self, dialogue: Dialogue) -> Result<()> {
        if dialogue == Dialogue::Asking {
            self.ask_how_it_runs()?;
            self.ask_how_it_is_checked()?;
        }
        ensure!(
            self.can_start(),
            "specify how to start the application, with --service or --start"
        );
        if self.farm {
            ensure!(!self.ports.is_empty(), "name the ports that the farm shares, with --port");
        } else {
            ensure!(!self.directories.is_empty(), "name the data to replicate, with --directory");
        }
        Ok(())
    }

    fn ask_how_it_runs(&mut self) -> Result<()> {
        if !self.farm && self.directories.is_empty() && self.write.is_none() {
            say("A mirror runs on one node and replicates its files. A farm runs on all nodes.")?;
            let is_farm = |answer: &str| match answer.to_lowercase().as_str() {
                "mirror" => Ok(false),
                "farm" => Ok(true),
                _ => Err("answer mirror or farm"),
            };
            self.farm = Dialogue::Asking.until("Mirror or farm", "--farm", "mirror", is_farm)?;
        }
        while cfg!(windows) && self.services.is_empty() {
            several(&mut self.services, "Windows service", service)?;
        }
        several(&mut self.services, "systemd service (Enter: use a command instead)", service)?;
        if self.services.is_empty() {
            self.start = Some(needed("Command that starts the application", command)?);
            optional(
                &mut self.stop,
                "Command that stops the application (Enter: SIGTERM)",
                command,
            )?;
        }
        while !self.farm && self.directories.is_empty() {
            several(&mut self.directories, "Directory to replicate", directory)?;
        }
        while self.farm && self.ports.is_empty() {
            several(&mut self.ports, "TCP port that the nodes share", port)?;
        }
        let question = match self.has_address() {
            true => "Virtual IP address (Enter: set it at installation)",
            false => "Virtual IP address, which needs XDP for Windows (Enter: use a load balancer)",
        };
        optional(&mut self.address, question, address)
    }

    fn ask_how_it_is_checked(&mut self) -> Result<()> {
        several(&mut self.ports, "TCP port to watch (Enter: none)", port)?;
        several(&mut self.processes, "Process to watch (Enter: none)", process)?;
        optional(
            &mut self.check,
            "Command that succeeds while the application responds (Enter: none)",
            command,
        )?;
        if self.farm || self.write.is_some() || cfg!(windows) {
            return Ok(());
        }
        say("`havre lab try` checks for lost data with a client that connects to $VIRTUAL_IP.")?;
        optional(&mut self.write, "Command that stores the number $N (Enter: later)", command)?;
        if self.write.is_some() {
            self.read = Some(needed("Command that prints all stored numbers", command)?);
        }
        Ok(())
    }
}

fn needed<T>(question: &str, read: impl Fn(&str) -> Answer<T>) -> Result<T> {
    Dialogue::Asking.until(question, "", "", read)
}

fn perhaps<T>(question: &str, read: Reader<T>) -> Result<Option<T>> {
    needed(question, |answer| (!answer.is_empty()).then(|| read(answer)).transpose())
}

fn optional<T>(value: &mut Option<T>, question: &str, read: Reader<T>) -> Result<()> {
    if value.is_none() {
        *value = perhaps(question, read)?;
    }
    Ok(())
}

fn several<T>(values: &mut Vec<T>, mut question: &str, read: Reader<T>) -> Result<()> {
    if values.is_empty() {
        while let Some(value) = perhaps(question, read)? {
            values.push(value);
            question = "  Another one (Enter: no more)";
        }
    }
    Ok(())
}

fn service(text: &str) -> Answer<String> {
    let name = text.trim();
    let signs = either(":-_.@\\", "-_.$ ()");
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c));
    let fits = plain && !name.is_empty() && !name.starts_with('-');
    fits.then(|| name.to_owned()).ok_or(either(
        "give the name of one service, as shown by `systemctl list-unit-files`",
        "give the name of one service, as shown by `Get-Service` under Name",
    ))
}

fn command(text: &str) -> Answer<String> {
    let text = text.trim().replace("\r\n", "\n");
    (!text.is_empty()).then_some(text).ok_or("the command is empty")
}

fn directory(text: &str) -> Answer<String> {
    let path = text.trim_end_matches(is_separator);
    let fits = Path::new(path).is_absolute() && !path.contains(char::is_control);
    fits.then(|| path.to_owned()).ok_or(either(
        "write the whole path, like /srv/data",
        r"write the whole path, like D:\data",
    ))
}

fn address(text: &str) -> Answer<IpAddr> {
    text.parse().map_err(|_| "write an address without a mask, like 192.0.2.100")
}

fn port(text: &str) -> Answer<NonZeroU16> {
    text.trim().parse().map_err(|_| "a port is a number from 1 to 65535")
}

fn process(text: &str) -> Answer<String> {
    // Linux stores only the first 15 bytes of a process name (proc_pid_comm(5)).
    let fits = (1..=either(15, 63)).contains(&text.len())
        && !text.contains(|c: char| is_separator(c) || c.is_control());
    fits.then(|| text.to_owned()).ok_or(either(
        "give the name as `ps -e` shows it: without a path, and only the first 15 characters",
        "give the name as `tasklist` shows it: without a path",
    ))
}
