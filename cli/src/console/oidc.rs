//! `havre console oidc` configures single sign-on through an OpenID Connect provider.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use havre_console::access::{
    changes::{AccessChange, AccessSummary},
    provider::{GROUPS_CLAIM_DEFAULT, ProviderSettings, SCOPES_DEFAULT},
};
use havre_runtime::{api::client::AdminClient, terminal::print};

use crate::{alarm::text_of, console::make};

#[derive(Debug, Subcommand)]
pub(crate) enum OidcCommand {
    /// Set the provider on all nodes, replacing any earlier setting.
    #[command(after_help = "Example: havre console oidc set https://id.example.org/realms/office \
        --client-id havre --secret-file secret.txt --admin havre-admins")]
    Set(Box<OidcArguments>),
    /// Show the provider, and the redirect URIs that must be registered there.
    #[command(after_help = "Example: havre console oidc show")]
    Show,
    /// Turn off single sign-on, and end the sessions of its users.
    #[command(after_help = "Example: havre console oidc remove")]
    Remove,
}

#[derive(Debug, Args)]
pub(crate) struct OidcArguments {
    /// The provider's issuer URL.
    issuer: String,
    /// The ID under which Havre is registered at the provider.
    #[arg(long, value_name = "ID")]
    client_id: String,
    /// A file that contains the client secret, or `-` for standard input. A public client has no
    /// secret.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// A CA certificate (PEM) to trust in addition to the system's CAs.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// The scopes to request besides `openid`, separated by spaces.
    #[arg(long, default_value = SCOPES_DEFAULT)]
    scopes: String,
    /// The claim that lists the user's groups. Dots select a nested claim.
    #[arg(long, value_name = "CLAIM", default_value = GROUPS_CLAIM_DEFAULT)]
    groups_claim: String,
    /// The group whose members get the role admin.
    #[arg(long, value_name = "GROUP")]
    admin: Option<String>,
    /// The group whose members get the role control.
    #[arg(long, value_name = "GROUP")]
    control: Option<String>,
    /// The group whose members get the role monitor.
    #[arg(long, value_name = "GROUP")]
    monitor: Option<String>,
    /// Accept a sign-in at the provider however long ago it was. A locked session can then be
    /// unlocked without a password.
    #[arg(long)]
    accept_old_sign_in: bool,
}

impl OidcCommand {
    pub(crate) async fn run(self, client: &AdminClient, summary: &AccessSummary) -> Result<()> {
        let uris = summary.redirect_uris.iter().map(|uri| format!("  {uri}\n"));
        let uris =
            format!("register these redirect URIs at the provider:\n{}", String::from_iter(uris));
        let (settings, done) = match self {
            Self::Set(arguments) => (Some(Box::new(arguments.settings()?)), uris),
            Self::Remove => (None, "single sign-on is turned off\n".to_owned()),
            Self::Show => {
                let issuer = summary.oidc.as_deref().unwrap_or("turned off");
                return print(&format!("single sign-on: {issuer}\n{uris}"));
            }
        };
        make(client, &AccessChange::Oidc { settings, seen: None }).await?;
        print(&done)
    }
}

impl OidcArguments {
    fn settings(self) -> Result<ProviderSettings> {
        Ok(ProviderSettings {
            issuer: self.issuer,
            client_id: self.client_id,
            client_secret: text_of(self.secret_file)?,
            authority: text_of(self.authority)?,
            scopes: self.scopes,
            groups_claim: self.groups_claim,
            admin_group: self.admin.unwrap_or_default(),
            control_group: self.control.unwrap_or_default(),
            monitor_group: self.monitor.unwrap_or_default(),
            accept_old_sign_in: self.accept_old_sign_in,
        })
    }
}
