//! `havre alarm` manages the receivers of alarms. Secrets are read from files, because every user
//! of a machine can see the arguments of a command.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use havre_console::{
    alarms::{
        api,
        api::{AlarmClusterName, AlarmTestResult, AlarmsReply, ReceiverName, ShownReceiver},
        channel::{AlarmChannel, AlarmTarget, NewAlarmChannel},
        heartbeat::{self, HeartbeatTarget},
        mail::{MailSecurity, MailTarget},
        message::utc,
        microsoft::{self, MicrosoftTarget},
        page::outcome,
        trap::{MIB, OID_DEFAULT, SecureTrapTarget, TrapAuthentication, TrapPrivacy, TrapTarget},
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
    /// Set the name of the cluster, which every alarm carries.
    ///
    /// By default, alarms name the cluster by its nodes.
    #[command(after_help = "Example: havre alarm name 'Lyon plant'")]
    Name {
        /// The new name.
        #[arg(required_unless_present = "reset")]
        name: Option<String>,
        /// Use the names of the nodes again.
        #[arg(long, conflicts_with = "name")]
        reset: bool,
    },
    /// Print the MIB that describes the SNMP traps.
    #[command(after_help = "Example: havre alarm mib >HAVRE-MIB.txt")]
    Mib,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReceiverCommand {
    /// Add a receiver that gets alarms by e-mail.
    #[command(after_help = "Example: havre alarm mail oncall --server mail.example.org \
        --from havre@example.org --to ops@example.org")]
    #[command(group = ArgGroup::new("password")
        .args(["password_file", "keep_secrets"]).multiple(true))]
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
        #[arg(long, requires = "password")]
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
        #[arg(long, value_name = "FILE", required_unless_present = "keep_secrets")]
        url_file: Option<PathBuf>,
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
    /// Add a receiver that gets alarms as authenticated and encrypted SNMPv3 traps.
    #[command(after_help = "Example: havre alarm trap3 monitor --server 192.0.2.50 --user havre \
        --auth-password-file auth.txt --privacy-password-file privacy.txt")]
    Trap3(SecureTrapArguments),
    /// Add a receiver that gets alarms by e-mail through Microsoft 365, with OAuth.
    #[command(after_help = "Example: havre alarm microsoft365 oncall --tenant example.org \
        --client-id ID --secret-file secret.txt --from havre@example.org --to ops@example.org")]
    Microsoft365(Box<MicrosoftArguments>),
    /// Make every node request a URL regularly, so that an outside service notices a dead site.
    #[command(after_help = "Example: havre alarm heartbeat outside --url-file ping.url")]
    Heartbeat {
        #[command(flatten)]
        common: ReceiverArguments,
        /// A file that contains the URL, or `-` for standard input.
        #[arg(long, value_name = "FILE", required_unless_present = "keep_secrets")]
        url_file: Option<PathBuf>,
        /// The interval between two requests of a node.
        #[arg(long, value_name = "SECONDS", default_value_t = heartbeat::SECONDS_DEFAULT)]
        #[arg(value_parser = crate::arguments::seconds::<u32>)]
        every: u32,
        /// A CA certificate (PEM) to trust in addition to the system's CAs.
        #[arg(long, value_name = "FILE")]
        authority: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SecureTrapArguments {
    #[command(flatten)]
    common: ReceiverArguments,
    /// The host that receives the traps. The default port is 162.
    #[arg(long, value_name = "HOST[:PORT]")]
    server: String,
    /// The SNMPv3 user.
    #[arg(long)]
    user: String,
    /// The authentication protocol.
    #[arg(long, value_enum, default_value_t)]
    auth: TrapAuthentication,
    /// A file that contains the authentication password, or `-` for standard input.
    #[arg(long, value_name = "FILE", required_unless_present = "keep_secrets")]
    auth_password_file: Option<PathBuf>,
    /// The encryption (privacy) protocol.
    #[arg(long, value_enum, default_value_t)]
    privacy: TrapPrivacy,
    /// A file that contains the encryption password, or `-` for standard input.
    #[arg(long, value_name = "FILE", required_unless_present = "keep_secrets")]
    privacy_password_file: Option<PathBuf>,
    /// The root of the trap's object identifiers (OIDs).
    #[arg(long, default_value = OID_DEFAULT)]
    oid: String,
}

#[derive(Debug, Args)]
pub(crate) struct MicrosoftArguments {
    #[command(flatten)]
    common: ReceiverArguments,
    /// The directory (tenant) ID, or a domain of the tenant.
    #[arg(long, value_name = "ID")]
    tenant: String,
    /// The application (client) ID.
    #[arg(long, value_name = "ID")]
    client_id: String,
    /// A file that contains the client secret, or `-` for standard input.
    #[arg(long, value_name = "FILE", required_unless_present = "keep_secrets")]
    secret_file: Option<PathBuf>,
    /// The sender's address.
    #[arg(long, value_name = "ADDRESS")]
    from: String,
    /// The recipients' addresses, separated by commas.
    #[arg(long, value_name = "ADDRESS", required = true, value_delimiter = ',')]
    to: Vec<String>,
    /// The mailbox that the application may use. The default is the sender's address.
    #[arg(long, value_name = "ADDRESS")]
    mailbox: Option<String>,
    /// The mail server, which must offer STARTTLS.
    #[arg(long, value_name = "HOST[:PORT]", default_value = microsoft::SERVER_DEFAULT)]
    server: String,
    /// The sign-in service that issues the access token.
    #[arg(long, value_name = "URL", default_value = microsoft::LOGIN_URL_DEFAULT)]
    login_url: String,
    /// The scope of the access token.
    #[arg(long, default_value = microsoft::SCOPE_DEFAULT)]
    scope: String,
    /// A CA certificate (PEM) to trust in addition to the system's CAs.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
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
    /// Keep the secrets of the replaced receiver, unless you give new ones. This is refused if a
    /// secret would go to another server.
    #[arg(long, requires = "replace")]
    keep_secrets: bool,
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
                if matches!(new.channel.target, AlarmTarget::Trap3(_)) {
                    let all: AlarmsReply = client.get(api::ALARMS).await?;
                    let saved = all.receivers.iter().filter(|one| one.name == new.name);
                    print(&saved.map(described).collect::<String>())?;
                }
                print(&format!("Saved. Try it: havre alarm test {}\n", new.name))?;
            }
            Self::Name { name, .. } => {
                let name = name.unwrap_or_default();
                client.post::<()>(api::NAME, &AlarmClusterName { name }).await?;
                let all: AlarmsReply = client.get(api::ALARMS).await?;
                print(&format!("Alarms now begin with [{}].\n", all.cluster))?;
            }
            Self::Mib => print(MIB)?,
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
        let (ReceiverArguments { name, language, replace, keep_secrets }, target) = match self {
            Self::Mail { common, server, security, from, to, user, password_file, authority } => {
                let (password, authority) = (text_of(password_file)?, text_of(authority)?);
                let user = user.unwrap_or_default();
                let mail = MailTarget { server, security, from, to, user, password, authority };
                (common, AlarmTarget::Mail(mail))
            }
            Self::Webhook { common, url_file, format, authority } => {
                let (url, authority) = (text_of(url_file)?, text_of(authority)?);
                (common, AlarmTarget::Webhook(WebhookTarget { url, format, authority }))
            }
            Self::Trap { common, server, community_file, oid } => {
                let community = text_of(community_file)?;
                (common, AlarmTarget::Trap(TrapTarget { receiver: server, community, oid }))
            }
            Self::Trap3(given) => {
                let trap = SecureTrapTarget {
                    receiver: given.server,
                    user: given.user,
                    auth: given.auth,
                    auth_password: text_of(given.auth_password_file)?,
                    privacy: given.privacy,
                    privacy_password: text_of(given.privacy_password_file)?,
                    oid: given.oid,
                };
                (given.common, AlarmTarget::Trap3(trap))
            }
            Self::Microsoft365(given) => {
                let MicrosoftArguments { common, tenant, client_id, login_url, scope, .. } = *given;
                let mail = MailTarget {
                    server: given.server,
                    from: given.from,
                    to: given.to,
                    user: given.mailbox.unwrap_or_default(),
                    authority: text_of(given.authority)?,
                    ..MailTarget::default()
                };
                let client_secret = text_of(given.secret_file)?;
                let target =
                    MicrosoftTarget { mail, tenant, client_id, client_secret, login_url, scope };
                (common, AlarmTarget::Microsoft365(target))
            }
            Self::Heartbeat { common, url_file, every: seconds, authority } => {
                let (url, authority) = (text_of(url_file)?, text_of(authority)?);
                (common, AlarmTarget::Heartbeat(HeartbeatTarget { url, seconds, authority }))
            }
        };
        let channel = AlarmChannel { language, target };
        Ok(NewAlarmChannel { name, replace, keep_secrets, channel })
    }
}

/// Reads a file, or standard input for `-`, and removes trailing newlines. Returns an empty string
/// if no file is given.
pub(crate) fn text_of(file: Option<PathBuf>) -> Result<String> {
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

fn described(one: &ShownReceiver) -> String {
    let ids = one.engine_ids.iter().map(|(node, id)| format!("  engine ID of {node}: {id}\n"));
    format!("{} ({}): {}\n{}", one.name, one.language.code(), one.target, String::from_iter(ids))
}

fn listed(all: &AlarmsReply) -> String {
    if all.receivers.is_empty() {
        return "No alarm receiver is configured. Add one: havre alarm --help\n".to_owned();
    }
    let receivers = all.receivers.iter().map(described);
    let deliveries = all.deliveries.iter().rev().map(|one| {
        format!("| {} | {} | {}\n", utc(one.raised_ms), one.title, outcome(Language::En, one).1)
    });
    receivers.chain(deliveries).collect()
}
