//! Sends alarms by e-mail. If encryption is configured, a mail is never sent in plain text instead.

use lettre::{
    Address, AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor,
    message::{Mailbox, SinglePart},
    transport::smtp::{
        self,
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
        extension::ClientId,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    channel::{authorities, host_and_port},
    failure::AlarmFailure,
    message::AlarmMessage,
    words,
};
use crate::words::Language;

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum MailSecurity {
    /// Upgrade to TLS after the greeting (port 587).
    #[default]
    Starttls,
    /// Use TLS from the start (port 465).
    Tls,
    /// Do not encrypt (port 25).
    Plain,
}

impl MailSecurity {
    const fn name_and_port(self) -> (&'static str, u16) {
        match self {
            Self::Starttls => ("STARTTLS", 587),
            Self::Tls => ("TLS", 465),
            Self::Plain => ("SMTP", 25),
        }
    }
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct MailTarget {
    /// `HOST` or `HOST:PORT`.
    pub server: String,
    #[serde(default)]
    pub security: MailSecurity,
    pub from: String,
    pub to: Vec<String>,
    #[serde(default)]
    pub user: String,
    #[serde(default)]
    pub password: String,
    /// CA certificates in PEM format, which are trusted in addition to the system's CAs.
    #[serde(default)]
    pub authority: String,
}

impl MailTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        let (security, port) = self.security.name_and_port();
        host_and_port(&self.server, port)?;
        self.letter(&AlarmMessage::default(), &self.to)?;
        self.account()?;
        authorities(&self.authority)?;
        Ok(words::mail_to(l, self.to.join(", "), &self.server, security))
    }

    pub(super) async fn send(&self, message: &AlarmMessage) -> Result<(), AlarmFailure> {
        let (host, port) = host_and_port(&self.server, self.security.name_and_port().1)?;
        let tls = match self.security {
            MailSecurity::Starttls => Tls::Required(self.trust(&host).await?),
            MailSecurity::Tls => Tls::Wrapper(self.trust(&host).await?),
            MailSecurity::Plain => Tls::None,
        };
        // Many servers refuse a greeting without a fully qualified domain name.
        let own = ClientId::Domain(address(&self.from)?.domain().to_owned());
        let server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host);
        let mut server = server.port(port).tls(tls).hello_name(own);
        if let Some(account) = self.account()? {
            server = server.credentials(account);
        }
        let server = server.build::<Tokio1Executor>();
        let mut sent = server.send(self.letter(message, &self.to)?).await;
        // Retry each address separately, so that one closed mailbox does not block the alarm for
        // all recipients. A test is not retried, so that it reveals the bad address.
        let is_refused = sent.as_ref().is_err_and(|error| error.status().is_some());
        if is_refused && message.module.is_some() && self.to.len() > 1 {
            for one in self.to.chunks(1) {
                sent = sent.or(server.send(self.letter(message, one)?).await);
            }
        }
        sent.map(drop).map_err(failure)
    }

    fn account(&self) -> Result<Option<Credentials>, AlarmFailure> {
        match (self.user.is_empty(), self.password.is_empty(), self.security) {
            (true, true, _) => Ok(None),
            (false, false, MailSecurity::Plain) => Err(AlarmFailure::PasswordInClear),
            (false, false, _) => Ok(Some((&self.user, &self.password).into())),
            _ => Err(AlarmFailure::HalfAccount),
        }
    }

    async fn trust(&self, host: &str) -> Result<TlsParameters, AlarmFailure> {
        let mut trust = TlsParameters::builder(host.to_owned());
        for own in authorities(&self.authority)? {
            trust =
                trust.add_root_certificate(Certificate::from_der(own.to_vec()).map_err(failure)?);
        }
        // This blocks, because it reads the system's CAs from disk.
        let built = tokio::task::spawn_blocking(|| trust.build_rustls()).await;
        built.map_err(AlarmFailure::encryption)?.map_err(failure)
    }

    fn letter(&self, message: &AlarmMessage, to: &[String]) -> Result<Message, AlarmFailure> {
        let mut letter = Message::builder()
            .from(Mailbox::new(Some("Havre".to_owned()), address(&self.from)?))
            .subject(&message.title)
            .message_id(None);
        for one in to {
            letter = letter.to(address(one)?.into());
        }
        let body = SinglePart::plain(message.lines.join("\n\n") + "\n");
        letter.singlepart(body).map_err(|_| AlarmFailure::MailAddress(to.join(", ")))
    }
}

fn address(text: &str) -> Result<Address, AlarmFailure> {
    text.parse().map_err(|_| AlarmFailure::MailAddress(text.to_owned()))
}

fn failure(error: smtp::Error) -> AlarmFailure {
    // lettre reports a failed TLS handshake as a connection error, which has an I/O error of the
    // kind `InvalidData` somewhere among its causes.
    let causes = std::iter::successors(std::error::Error::source(&error), |cause| cause.source());
    let mut io_errors = causes.filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    let is_handshake = io_errors.any(|cause| cause.kind() == std::io::ErrorKind::InvalidData);
    if error.is_tls() || is_handshake {
        AlarmFailure::encryption(error)
    } else if error.status().is_some() || error.is_client() {
        AlarmFailure::refused(error)
    } else {
        AlarmFailure::unreachable(error)
    }
}
