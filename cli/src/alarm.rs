//! `havre alarm` manages the receivers of alarms. Secrets are read from files, because every user
//! of a machine can see the arguments of a command.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use havre_console::{
    alarms::{
        api,
        api::{AlarmTestResult, AlarmsReply, ReceiverName},
        channel::{AlarmChannel, AlarmTarget, NewAlarmChannel},
        mail::{MailSecurity, MailTarget},
        message::utc,
        page::outcome,
        trap::{OID_DEFAULT, TrapTarget},
        webhook::{WebhookFormat, WebhookTarget},
    },
    words::Language,
};
use havre_runtime::{api::client::AdminClient, terminal::print};

const FILE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug, Subcommand)]
pub(crate) enum AlarmCommand {
    /// Show the receivers and the most recent alarms.
    #[command(after_help = "Example: havre alarm list")]
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    #[command(flatten)]
    Add(ReceiverCommand),
    /// Send a test alarm from every node, and fail if any node cannot send it.
    #[command(after_help = "Example: havre alarm test oncall")]
    Test {
        /// The name of the receiver.
        name: String,
    },
    /// Remove a receiver.
    #[command(after_help = "Example: havre alarm remove oncall")]
    Remove {
        /// The name of the receiver.
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReceiverCommand {
    /// Add a receiver that gets alarms by e-mail.
    #[command(after_help = "Example: havre alarm mail oncall --server mail.example.org \
        --from havre@example.org --to ops@example.org")]
    Mail {
        #[command(flatten)]
        common: ReceiverArguments,
        /// The mail server.
        #[arg(long, value_name = "HOST[:PORT]")]
        server: String,
        /// How the connection is encrypted.
        #[arg(long, value_enum, default_value_t)]
        security: MailSecurity,
        /// The sender's address.
        #[arg(long, value_name = "ADDRESS")]
        from: String,
        /// The recipients' addresses, separated by commas.
        #[arg(long, value_name = "ADDRESS", required = true, value_delimiter = ',')]
        to: Vec<String>,
        /// The user name for the mail server.
        #[arg(long, requires = "password_file")]
        user: Option<String>,
        /// A file that contains the user's password, or `-` for standard input.
        #[arg(long, value_name = "FILE", requires = "user")]
        password_file: Option<PathBuf>,
        /// A CA certificate (PEM) to trust in addition to the system's CAs.
        #[arg(long, value_name = "FILE")]
        authority: Option<PathBuf>,
    },
    /// Add a receiver that gets alarms as JSON over HTTP or HTTPS.
    #[command(after_help = "Example: havre alarm webhook chat --url-file chat.url")]
    Webhook {
        #[command(flatten)]
        common: ReceiverArguments,
        /// A file that contains the URL, or `-` for standard input. The URL often contains a secret
        /// key, so it cannot be given on the command line.
        #[arg(long, value_name = "FILE")]
        url_file: PathBuf,
        /// The format of the JSON.
        #[arg(long, value_enum, default_value_t)]
        format: WebhookFormat,
        /// A CA certificate (PEM) to trust in addition to the system's CAs.
        #[arg(long, value_name = "FILE")]
        authority: Option<PathBuf>,
    },
    /// Add a receiver that gets alarms as SNMPv2c traps.
    #[command(after_help = "Example: havre alarm trap monitor --server 192.0.2.50")]
    Trap {
        #[command(flatten)]
        common: ReceiverArguments,
        /// The host that receives the traps. The default port is 162.
        #[arg(long, value_name = "HOST[:PORT]")]
        server: String,
        /// A file that contains the community, or `-` for standard input. The default community is
        /// `public`.
        #[arg(long, value_name = "FILE")]
        community_file: Option<PathBuf>,
        /// The root of the trap's object identifiers (OIDs).
        #[arg(long, default_value = OID_DEFAULT)]
        oid: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ReceiverArguments {
    /// A name for the receiver.
    name: String,
    /// The language of the alarms that this receiver gets.
    #[arg(long, value_enum, default_value_t)]
    language: Language,
    /// Replace an existing receiver with the same name.
    #[arg(long)]
    replace: bool,
}

impl AlarmCommand {
    pub(crate) async fn run(self, state_dir: &Path) -> Result<ExitCode> {
        let client = AdminClient::of(state_dir);
        match self {
            Self::List { json } => {
                let all: AlarmsReply = client.get(api::ALARMS).await?;
                print(&if json {
                    serde_json::to_string_pretty(&all)? + "\n"
                } else {
                    listed(&all)
                })?;
            }
            Self::Add(command) => {
                let new = command.receiver()?;
                client.post::<()>(api::ADD, &new).await?;
                print(&format!("Saved. Try it: havre alarm test {}\n", new.name))?;
            }
            Self::Remove { name } => {
                client.post::<()>(api::REMOVE, &ReceiverName { name }).await?;
                print("Removed.\n")?;
            }
            Self::Test { name } => {
                let all: Vec<AlarmTestResult> =
                    client.post(api::TEST, &ReceiverName { name }).await?;
                print(
                    &all.iter().map(|one| one.describe(Language::En) + "\n").collect::<String>(),
                )?;
                if all.iter().any(|one| one.failure.is_some()) {
                    return Ok(ExitCode::FAILURE);
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl ReceiverCommand {
    fn receiver(self) -> Result<NewAlarmChannel> {
        let (ReceiverArguments { name, language, replace }, target) = match self {
            Self::Mail { common, server, security, from, to, user, password_file, authority } => {
                let (password, authority) = (text_of(password_file)?, text_of(authority)?);
                let user = user.unwrap_or_default();
                let mail = MailTarget { server, security, from, to, user, password, authority };
                (common, AlarmTarget::Mail(mail))
            }
            Self::Webhook { common, url_file, format, authority } => {
                let (url, authority) = (text_of(Some(url_file))?, text_of(authority)?);
                (common, AlarmTarget::Webhook(WebhookTarget { url, format, authority }))
            }
            Self::Trap { common, server, community_file, oid } => {
                let community = text_of(community_file)?;
                (common, AlarmTarget::Trap(TrapTarget { receiver: server, community, oid }))
            }
        };
        Ok(NewAlarmChannel { name, replace, channel: AlarmChannel { language, target } })
    }
}

/// Reads a file, or standard input for `-`, and removes trailing newlines. Returns an empty string
/// if no file is given.
fn text_of(file: Option<PathBuf>) -> Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let limit = FILE_BYTES_MAX as u64 + 1;
    let text = if file == Path::new("-") {
        io::read_to_string(io::stdin().take(limit))
    } else {
        File::open(&file).and_then(|file| io::read_to_string(file.take(limit)))
    };
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    ensure!(
        text.len() <= FILE_BYTES_MAX,
        "{} is larger than {FILE_BYTES_MAX} bytes",
        file.display()
    );
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

fn listed(all: &AlarmsReply) -> String {
    if all.receivers.is_empty() {
        return "No alarm receiver is configured. Add one: havre alarm --help\n".to_owned();
    }
    let receivers = all.receivers.iter();
    let receivers =
        receivers.map(|one| format!("{} ({}): {}\n", one.name, one.language.code(), one.target));
    let deliveries = all.deliveries.iter().rev().map(|one| {
        format!("| {} | {} | {}\n", utc(one.raised_ms), one.title, outcome(Language::En, one).1)
    });
    receivers.chain(deliveries).collect()
}
