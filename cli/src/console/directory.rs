//! `havre console directory`.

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
    /// Sets the directory on all nodes, in place of an earlier one.
    Set(Box<DirectoryArguments>),
    /// Tells which role a person gets, or why none; the password is read from standard input.
    Test {
        /// As it would be typed at the sign-in.
        name: String,
    },
    /// Admits company accounts no longer.
    Remove,
}

#[derive(Debug, Args)]
pub(crate) struct DirectoryArguments {
    /// `ldaps://HOST`, or `ldap://HOST` for StartTLS; tried in this order.
    #[arg(required = true)]
    servers: Vec<String>,
    /// Below which people and groups are searched, as `dc=example,dc=org`.
    #[arg(long, value_name = "DN")]
    base: String,
    /// PEM file with the authority of the servers' certificates, if the system lacks it.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// The domain of Active Directory, as `example.org`.
    #[arg(long)]
    domain: Option<String>,
    /// An account that may search; its password is read from standard input.
    #[arg(long, value_name = "DN")]
    reader: Option<String>,
    /// The group with the role admin.
    #[arg(long, value_name = "DN")]
    admin: Option<String>,
    /// The group with the role control.
    #[arg(long, value_name = "DN")]
    control: Option<String>,
    /// The group with the role monitor.
    #[arg(long, value_name = "DN")]
    monitor: Option<String>,
}

impl DirectoryCommand {
    pub(crate) async fn run(self, client: &AdminClient) -> Result<()> {
        let (settings, done) = match self {
            Self::Set(arguments) => {
                (Some(Box::new(arguments.settings()?)), "try it: havre console directory test NAME")
            }
            Self::Remove => (None, "company accounts are no longer admitted"),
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
