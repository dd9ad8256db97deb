//! `havre console token` manages the API tokens, with which programs authenticate.

use anyhow::Result;
use clap::Subcommand;
use havre_console::{
    access::{
        changes::AccessChanged,
        tokens::{self, ApiToken, ApiTokenName, IssuedApiToken, NewApiToken},
        words,
    },
    alarms::message::utc,
    visit::AccountRole,
    words::Language,
};
use havre_runtime::{api::client::AdminClient, terminal::print};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Show the tokens, without their secrets.
    #[command(after_help = "Example: havre console token list")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Create a token for all nodes, and print it. It cannot be shown again.
    #[command(after_help = "Example: havre console token add prometheus --role monitor >token")]
    Add {
        /// The token's name, made of letters, digits, dots, hyphens and underscores.
        name: String,
        /// The role, which determines what the token may do.
        #[arg(long)]
        role: AccountRole,
        /// Let the token expire after this many days.
        #[arg(long)]
        days: Option<u32>,
    },
    /// Revoke a token on all nodes.
    #[command(after_help = "Example: havre console token revoke prometheus")]
    Revoke {
        /// The token's name.
        name: String,
    },
}

impl TokenCommand {
    pub(crate) async fn run(self, client: &AdminClient) -> Result<()> {
        let (unreached, done) = match self {
            Self::List { json } => {
                let all: Vec<ApiToken> = client.get(tokens::PATH).await?;
                let text = if json { serde_json::to_string_pretty(&all)? } else { listed(&all) };
                (Vec::new(), text)
            }
            Self::Add { name, role, days } => {
                let lifetime_seconds = days.map(|days| u64::from(days) * tokens::DAY_SECONDS);
                let new = NewApiToken { name, role, lifetime_seconds };
                let issued: IssuedApiToken = client.post(tokens::ADD_PATH, &new).await?;
                (issued.unreached, issued.token)
            }
            Self::Revoke { name } => {
                let changed: AccessChanged =
                    client.post(tokens::REVOKE_PATH, &ApiTokenName { name }).await?;
                (changed.unreached, "revoked".to_owned())
            }
        };
        // Standard output has only the token, so that it can be redirected into a file.
        for node in unreached {
            eprintln!("{}", words::unreached(Language::En, node));
        }
        print(&format!("{done}\n"))
    }
}

fn listed(all: &[ApiToken]) -> String {
    if all.is_empty() {
        return "no token yet: havre console token add NAME --role ROLE".to_owned();
    }
    let line = |token: &ApiToken| {
        let end = match token.expires_ms.map(utc) {
            Some(end) if token.has_expired() => format!("expired {end}"),
            Some(end) => format!("expires {end}"),
            None => "never expires".to_owned(),
        };
        let (role, created) = (token.role.word(), utc(token.created_ms));
        format!("{role:8} {}: {end}; created {created} by {}", token.name, token.created_by)
    };
    Vec::from_iter(all.iter().map(line)).join("\n")
}
