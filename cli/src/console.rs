//! `havre console`: what root does about accounts, addresses and certificates.

pub(super) mod directory;

use std::{
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use havre_console::{
    access::{
        accounts,
        certificate::{self, CertificateFiles},
        changes::{AccessChange, AccessChanged, AccessSummary, PATH},
        words,
    },
    visit::AccountRole,
    words::Language,
};
use havre_runtime::{api::client::AdminClient, terminal::print};

use crate::console::directory::DirectoryCommand;

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Shows the accounts, and where browsers find the console.
    List,
    /// Makes an account on all nodes; its password is read from standard input.
    Add {
        /// Letters, digits, dots, hyphens and underscores.
        name: String,
        /// What the person may do.
        #[arg(long)]
        role: AccountRole,
        /// Makes up the password and prints it.
        #[arg(long)]
        generate: bool,
    },
    /// Gives an account a new password, read from standard input, and ends its sessions.
    Password {
        /// The account.
        name: String,
        /// Makes up the password and prints it.
        #[arg(long)]
        generate: bool,
    },
    /// Changes what an account may do.
    Role {
        /// The account.
        name: String,
        /// What the person may do.
        role: AccountRole,
    },
    /// Removes an account and ends its sessions.
    Remove {
        /// The account.
        name: String,
    },
    /// Company accounts: LDAP and Active Directory.
    #[command(subcommand)]
    Directory(DirectoryCommand),
    /// Sets where browsers reach a node, if not at its first address in cluster.xml.
    Address {
        /// The node.
        node: String,
        /// As `https://srv-a.example.org:9452`.
        #[arg(required_unless_present = "reset")]
        url: Option<String>,
        /// Goes back to the address in cluster.xml.
        #[arg(long, conflicts_with = "url")]
        reset: bool,
    },
    /// Sets when sessions lock their buttons, and when they end.
    #[command(arg_required_else_help = true)]
    Sessions {
        /// Time without activity after which buttons ask for the password; at first 900.
        #[arg(long, value_name = "SECONDS")]
        lock_after: Option<u32>,
        /// Time without an open page after which a session ends; at first 604800, a week.
        #[arg(long, value_name = "SECONDS")]
        end_after: Option<u32>,
    },
    /// Makes this node show browsers a certificate of your own.
    Certificate {
        /// PEM file with the certificate, followed by those of intermediate authorities.
        #[arg(required_unless_present = "remove", requires = "key")]
        chain: Option<PathBuf>,
        /// PEM file with its private key, not encrypted.
        key: Option<PathBuf>,
        /// Goes back to a certificate of the console's authority.
        #[arg(long, conflicts_with = "chain")]
        remove: bool,
    },
    /// Prints fingerprint and certificate of the authority that browsers should trust.
    Authority {
        /// Makes a new one, for today's names and addresses. Browsers must trust it anew.
        #[arg(long)]
        renew: bool,
    },
}

impl AccessCommand {
    pub(crate) async fn run(self, state_dir: &Path) -> Result<ExitCode> {
        self.run_at(&AdminClient::of(state_dir)).await.map(|()| ExitCode::SUCCESS)
    }

    async fn run_at(self, client: &AdminClient) -> Result<()> {
        // Before anybody types a password for a daemon that does not run.
        let summary: AccessSummary = client.get(PATH).await?;
        let (change, done) = match self {
            Self::List => return print(&listed(&summary)),
            Self::Directory(command) => return command.run(client).await,
            Self::Authority { renew: false } => {
                let pem = summary.authority.context("no node serves the console yet")?;
                return print(&(certificate::fingerprints(&pem) + &pem));
            }
            Self::Authority { renew: true } => {
                (AccessChange::RenewAuthority, "browsers must trust the new authority".to_owned())
            }
            Self::Add { name, role, generate } => {
                let (password, done) = new_password(&name, generate)?;
                (AccessChange::Add { name, role, password }, done)
            }
            Self::Password { name, generate } => {
                let (password, done) = new_password(&name, generate)?;
                (AccessChange::Password { name, password }, done)
            }
            Self::Role { name, role } => {
                let done = format!("{name} has the role {}", role.word());
                (AccessChange::Role { name, role }, done)
            }
            Self::Remove { name } => (AccessChange::Remove { name }, "removed".to_owned()),
            Self::Address { node, url, .. } => {
                make(client, &AccessChange::Address { node, url }).await?;
                return print(&addresses(&client.get(PATH).await?));
            }
            Self::Sessions { lock_after, end_after } => {
                let mut times = summary.sessions;
                times.lock_seconds = lock_after.unwrap_or(times.lock_seconds);
                times.end_seconds = end_after.unwrap_or(times.end_seconds);
                (AccessChange::Sessions { times }, "in force, for open sessions too".to_owned())
            }
            Self::Certificate { chain, key, .. } => {
                let [chain, key] = [chain, key].map(|file| file.as_deref().map(read).transpose());
                let files = chain?.zip(key?).map(|(chain, key)| CertificateFiles { chain, key });
                (AccessChange::Certificate { files }, "in force on this node".to_owned())
            }
        };
        make(client, &change).await?;
        print(&format!("{done}\n"))
    }
}

pub(super) async fn make(client: &AdminClient, change: &AccessChange) -> Result<()> {
    let AccessChanged { unreached } = client.post(PATH, change).await?;
    unreached.iter().try_for_each(|node| print(&(words::unreached(Language::En, node) + "\n")))
}

pub(super) fn read(file: &Path) -> Result<String> {
    fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))
}

fn addresses(summary: &AccessSummary) -> String {
    let lines = summary.addresses.iter().map(|(node, url)| format!("{node}: {url}\n"));
    let warning =
        |host| words::uncovered(Language::En, host) + " havre console authority --renew\n";
    lines.chain(summary.uncovered.iter().map(warning)).collect()
}

fn listed(summary: &AccessSummary) -> String {
    let mut text = addresses(summary);
    for (name, role) in &summary.accounts {
        text += &format!("{:8} {name}\n", role.word());
    }
    if summary.accounts.is_empty() {
        text += "no account yet: havre console add NAME --role admin\n";
    }
    if let Some(servers) = &summary.directory {
        text += &format!("company accounts: {servers}\n");
    }
    let (lock, end) = (summary.sessions.lock_seconds, summary.sessions.end_seconds);
    text + &format!("sessions lock after {lock} s idle, and end after {end} s without a page\n")
}

/// The password, and what to say once it is set.
fn new_password(name: &str, generate: bool) -> Result<(String, String)> {
    if generate {
        let password = accounts::generate_password();
        return Ok((password.clone(), format!("{name} signs in with the password {password}")));
    }
    let password = ask_secret(&format!("New password of {name}"))?;
    let is_confirmed = !io::stdin().is_terminal() || ask_secret("Once more")? == password;
    ensure!(is_confirmed, "the two passwords differ; nothing was changed");
    Ok((password, format!("{name} signs in with that password")))
}

/// A line of standard input, which a terminal does not show.
pub(crate) fn ask_secret(question: &str) -> Result<String> {
    let (input, mut line) = (io::stdin(), String::new());
    if input.is_terminal() {
        eprint!("{question}: ");
        without_echo(|| input.read_line(&mut line))??;
    } else {
        input.read_line(&mut line)?;
    }
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(unix)]
fn without_echo<T>(read: impl FnOnce() -> T) -> io::Result<T> {
    use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
    let before = tcgetattr(io::stdin())?;
    let mut quiet = before.clone();
    quiet.local_modes = (quiet.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
    tcsetattr(io::stdin(), OptionalActions::Now, &quiet)?;
    let read = read();
    tcsetattr(io::stdin(), OptionalActions::Now, &before)?;
    Ok(read)
}

#[cfg(windows)]
fn without_echo<T>(read: impl FnOnce() -> T) -> io::Result<T> {
    use havre_windows::win32::terminal::set_echo;
    if set_echo(false).is_err() {
        return Err(io::Error::other("this terminal would show the password: use a pipe"));
    }
    let read = read();
    eprintln!();
    set_echo(true).map(|()| read)
}
