//! `havre console` lets root manage the accounts, addresses and certificates of the web console.

pub(super) mod directory;
mod oidc;
mod token;

use std::{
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
use havre_runtime::{api::client::AdminClient, system::plain, terminal::print};

use crate::console::{directory::DirectoryCommand, oidc::OidcCommand, token::TokenCommand};

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Show the accounts and the console's addresses.
    #[command(after_help = "Example: havre console list")]
    List,
    /// Create an account on all nodes. The password is read from standard input.
    #[command(after_help = "Example: havre console add alice --role admin --generate")]
    Add {
        /// The account's name, made of letters, digits, dots, hyphens and underscores.
        name: String,
        /// The role, which determines what the account may do.
        #[arg(long)]
        role: AccountRole,
        /// Generate a password and print it.
        #[arg(long)]
        generate: bool,
    },
    /// Set an account's password from standard input, and end its sessions.
    #[command(after_help = "Example: havre console password alice")]
    Password {
        /// The account's name.
        name: String,
        /// Generate a password and print it.
        #[arg(long)]
        generate: bool,
    },
    /// Change the role of an account.
    #[command(after_help = "Example: havre console role alice monitor")]
    Role {
        /// The account's name.
        name: String,
        /// The role, which determines what the account may do.
        role: AccountRole,
    },
    /// Remove an account and end its sessions.
    #[command(after_help = "Example: havre console remove alice")]
    Remove {
        /// The account's name.
        name: String,
    },
    /// Configure sign-in with company accounts from LDAP or Active Directory.
    #[command(subcommand)]
    Directory(DirectoryCommand),
    /// Configure single sign-on through an OpenID Connect provider.
    #[command(subcommand)]
    Oidc(OidcCommand),
    /// Manage the tokens with which programs use the API.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Set the URL at which browsers reach a node.
    ///
    /// The default is the node's first address in cluster.xml.
    #[command(after_help = "Example: havre console address node1 https://srv-a.example.org:9452")]
    Address {
        /// The node's name.
        node: String,
        /// The URL, such as `https://srv-a.example.org:9452`.
        #[arg(required_unless_present = "reset")]
        url: Option<String>,
        /// Use the address in cluster.xml again.
        #[arg(long, conflicts_with = "url")]
        reset: bool,
    },
    /// Set when idle sessions are locked and when they end.
    #[command(arg_required_else_help = true)]
    #[command(after_help = "Example: havre console sessions --lock-after 600")]
    Sessions {
        /// After this much idle time, the console's buttons ask for the password again. The initial
        /// value is 900.
        #[arg(long, value_name = "SECONDS")]
        #[arg(value_parser = crate::arguments::seconds::<u32>)]
        lock_after: Option<u32>,
        /// A session ends if no page of the console has been open for this long. The initial value
        /// is 604800 (one week).
        #[arg(long, value_name = "SECONDS")]
        #[arg(value_parser = crate::arguments::seconds::<u32>)]
        end_after: Option<u32>,
    },
    /// Make this node present your own certificate to browsers.
    #[command(after_help = "Example: havre console certificate chain.pem key.pem")]
    Certificate {
        /// A PEM file with the certificate, followed by the certificates of any intermediate CAs.
        #[arg(required_unless_present = "remove", requires = "key")]
        chain: Option<PathBuf>,
        /// A PEM file with the certificate's unencrypted private key.
        key: Option<PathBuf>,
        /// Use a certificate from the console's own CA again.
        #[arg(long, conflicts_with = "chain")]
        remove: bool,
    },
    /// Print the console's CA certificate and fingerprint, for browsers to trust.
    #[command(after_help = "Example: havre console authority")]
    Authority {
        /// Create a new CA for the current host names and addresses. The new CA must then be
        /// installed in the browsers.
        #[arg(long)]
        renew: bool,
    },
}

impl AccessCommand {
    pub(crate) async fn run(self, state_dir: &Path) -> Result<ExitCode> {
        self.run_at(&AdminClient::of(state_dir)).await.map(|()| ExitCode::SUCCESS)
    }

    async fn run_at(self, client: &AdminClient) -> Result<()> {
        // Contact the daemon first, so that the user is not asked for a password if the daemon is
        // not running.
        let summary: AccessSummary = client.get(PATH).await?;
        let (change, done) = match self {
            Self::List => return print(&listed(&summary)),
            Self::Directory(command) => return command.run(client).await,
            Self::Oidc(command) => return command.run(client, &summary).await,
            Self::Token(command) => return command.run(client).await,
            Self::Authority { renew: false } => {
                let pem = summary.authority.context("no node serves the console yet")?;
                return print(&(certificate::fingerprints(&pem) + &pem));
            }
            Self::Authority { renew: true } => {
                (AccessChange::RenewAuthority, "browsers must now trust the new CA".to_owned())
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
                (
                    AccessChange::Sessions { times },
                    "the new time limits apply immediately, including to open sessions".to_owned(),
                )
            }
            Self::Certificate { chain, key, .. } => {
                let [chain, key] = [chain, key].map(|file| file.as_deref().map(read).transpose());
                let files = chain?.zip(key?).map(|(chain, key)| CertificateFiles { chain, key });
                let used = files
                    .as_ref()
                    .map_or("a certificate from the console's CA", |_| "the certificate");
                (AccessChange::Certificate { files }, format!("this node now uses {used}"))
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
    plain::read_text(file, 1).with_context(|| format!("cannot read {}", file.display()))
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
    if let Some(issuer) = &summary.oidc {
        text += &format!("single sign-on: {issuer}\n");
    }
    let (lock, end) = (summary.sessions.lock_seconds, summary.sessions.end_seconds);
    text + &format!(
        "sessions lock after {lock} s of inactivity, and end when no page has been open for {end} \
         s\n"
    )
}

/// Generates a password or asks the user for one. Returns the password, and the message to print
/// after the password has been set.
fn new_password(name: &str, generate: bool) -> Result<(String, String)> {
    if generate {
        let password = accounts::generate_password();
        return Ok((password.clone(), format!("{name} signs in with the password {password}")));
    }
    let password = ask_secret(&format!("New password of {name}"))?;
    let is_confirmed = !io::stdin().is_terminal() || ask_secret("Repeat the password")? == password;
    ensure!(is_confirmed, "the two passwords differ; nothing was changed");
    Ok((password, format!("{name} signs in with that password")))
}

/// Reads one line from standard input. On a terminal, it shows a prompt and does not echo the
/// input.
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
