//! `havre console directory` configures sign-in with company accounts from LDAP or Active
//! Directory.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use havre_console::{
    access::{
        changes::AccessChange,
        directory::{DirectorySettings, DirectoryTrial, TEST_PATH, words},
    },
    visit::AccountRole,
    words::Language,
};
use havre_runtime::{api::client::AdminClient, terminal::print};

use crate::console::{ask_secret, make, read};

#[derive(Debug, Subcommand)]
pub(crate) enum DirectoryCommand {
    /// Set the directory service on all nodes, replacing any earlier setting.
    #[command(after_help = "Example: havre console directory set ldaps://dc1.example.org \
        --base dc=example,dc=org --domain example.org --admin cn=havre,dc=example,dc=org")]
    Set(Box<DirectoryArguments>),
    /// Show which role a user gets, or why the user is refused.
    ///
    /// The user's password is read from standard input.
    #[command(after_help = "Example: havre console directory test alice")]
    Test {
        /// The user name, as it would be typed on the sign-in page.
        name: String,
    },
    /// Stop accepting company accounts.
    #[command(after_help = "Example: havre console directory remove")]
    Remove,
}

#[derive(Debug, Args)]
pub(crate) struct DirectoryArguments {
    /// The servers, in the order in which they are tried. Use `ldaps://HOST`, or `ldap://HOST` for
    /// StartTLS.
    #[arg(required = true)]
    servers: Vec<String>,
    /// The base DN under which users and groups are searched, such as `dc=example,dc=org`.
    #[arg(long, value_name = "DN")]
    base: String,
    /// A PEM file with the CA that issued the servers' certificates. It is needed only if the
    /// system does not already trust that CA.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// The Active Directory domain, such as `example.org`.
    #[arg(long)]
    domain: Option<String>,
    /// An account that may search the directory. Its password is read from standard input.
    #[arg(long, value_name = "DN")]
    reader: Option<String>,
    /// The group whose members get the role admin.
    #[arg(long, value_name = "DN")]
    admin: Option<String>,
    /// The group whose members get the role control.
    #[arg(long, value_name = "DN")]
    control: Option<String>,
    /// The group whose members get the role monitor.
    #[arg(long, value_name = "DN")]
    monitor: Option<String>,
}

impl DirectoryCommand {
    pub(crate) async fn run(self, client: &AdminClient) -> Result<()> {
        let (settings, done) = match self {
            Self::Set(arguments) => {
                (Some(Box::new(arguments.settings()?)), "try it: havre console directory test NAME")
            }
            Self::Remove => (None, "company accounts are no longer accepted"),
            Self::Test { name } => {
                let password = ask_secret(&format!("Password of {name}"))?;
                let trial = DirectoryTrial { name, password };
                let role: AccountRole = client.post(TEST_PATH, &trial).await?;
                return print(&(words::works(Language::En, trial.name, role.word()) + "\n"));
            }
        };
        make(client, &AccessChange::Directory { settings, seen: None }).await?;
        print(&format!("{done}\n"))
    }
}

impl DirectoryArguments {
    fn settings(self) -> Result<DirectorySettings> {
        let ask = |reader| ask_secret(&format!("Password of {reader}"));
        Ok(DirectorySettings {
            servers: self.servers.join(" "),
            authority: self.authority.as_deref().map(read).transpose()?.unwrap_or_default(),
            base: self.base,
            domain: self.domain.unwrap_or_default(),
            reader_password: self.reader.as_ref().map(ask).transpose()?.unwrap_or_default(),
            reader: self.reader.unwrap_or_default(),
            admin_group: self.admin.unwrap_or_default(),
            control_group: self.control.unwrap_or_default(),
            monitor_group: self.monitor.unwrap_or_default(),
        })
    }
}
