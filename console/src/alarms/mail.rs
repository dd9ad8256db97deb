//! Sends alarms by e-mail. If encryption is configured, a mail is never sent in plain text instead.

use havre_runtime::system::tasks;
use lettre::{
    Address, Message,
    message::{
        Mailbox, SinglePart,
        header::{HeaderName, HeaderValue},
    },
    transport::smtp::{
        self,
        authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism},
        client::{AsyncSmtpConnection, Certificate, TlsParameters},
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
use crate::{access::secrets, outgoing_tls, words::Language};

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

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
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

/// How the mail server proves its identity.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ServerTrust {
    /// A trusted CA has signed its certificate.
    Certified,
    /// Its certificate is one of those in `authority`, or the verifier of Windows trusts it. The
    /// TLS handshake accepts any certificate, so the certificate is checked before a password or a
    /// mail is sent.
    CheckedLater,
}

/// The recipients that did not get a mail, although other recipients did.
pub(super) struct RefusedRecipients {
    /// Those recipients for which another attempt may succeed.
    pub(super) deferred: Vec<String>,
    /// Whether the server has refused any recipient permanently.
    pub(super) has_rejections: bool,
    pub(super) failure: AlarmFailure,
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

    /// Sends the mail. Returns the recipients that the server has refused, if it has accepted
    /// others.
    pub(super) async fn send(
        &self,
        message: &AlarmMessage,
    ) -> Result<Option<RefusedRecipients>, AlarmFailure> {
        self.send_with(message, None).await
    }

    /// Like [`Self::send`]. If an OAuth access token is given, it replaces the password.
    pub(super) async fn send_with(
        &self,
        message: &AlarmMessage,
        token: Option<&str>,
    ) -> Result<Option<RefusedRecipients>, AlarmFailure> {
        let Err(error) = self.send_to(message, &self.to, token).await? else { return Ok(None) };
        // Retry each address separately, so that one closed mailbox does not block the alarm for
        // all recipients. A test is not retried, so that it reveals the bad address.
        if error.status().is_none() || message.module.is_none() {
            return Err(failure(error));
        }
        let (mut deferred, mut refusals) = (Vec::new(), Vec::new());
        for one in self.to.chunks(1).filter(|_| self.to.len() > 1) {
            let (is_final, why) = match self.send_to(message, one, token).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => (error.is_permanent(), error.to_string()),
                Err(failure) => (false, failure.describe(Language::En)),
            };
            deferred.extend(one.iter().filter(|_| !is_final).cloned());
            refusals.push(format!("{}: {why}", one[0]));
        }
        if self.to.len() == 1 || refusals.len() == self.to.len() {
            return Err(failure(error));
        }
        let failure = AlarmFailure::refused(refusals.join("; "));
        let has_rejections = deferred.len() < refusals.len();
        Ok((!refusals.is_empty()).then_some(RefusedRecipients {
            deferred,
            has_rejections,
            failure,
        }))
    }

    /// Sends one mail on a new connection. The inner result is the server's reply to that mail.
    async fn send_to(
        &self,
        message: &AlarmMessage,
        to: &[String],
        token: Option<&str>,
    ) -> Result<Result<(), smtp::Error>, AlarmFailure> {
        let letter = self.letter(message, to)?;
        let trusts_more = cfg!(windows) || !self.authority.trim().is_empty();
        let mut server = match self.connect(ServerTrust::Certified).await {
            Err(refusal @ AlarmFailure::Encryption(_)) if trusts_more => {
                self.connect(ServerTrust::CheckedLater).await.map_err(|_| refusal)?
            }
            connected => connected?,
        };
        if let Some(token) = token {
            let mailbox = if self.user.is_empty() { &self.from } else { &self.user };
            server.auth(&[Mechanism::Xoauth2], &(mailbox, token).into()).await.map_err(failure)?;
        } else if let Some(account) = self.account()? {
            server.auth(DEFAULT_MECHANISMS, &account).await.map_err(failure)?;
        }
        let sent = server.send(letter.envelope(), &letter.formatted()).await;
        server.abort().await;
        Ok(sent.map(drop))
    }

    async fn connect(&self, trust: ServerTrust) -> Result<AsyncSmtpConnection, AlarmFailure> {
        let (host, port) = host_and_port(&self.server, self.security.name_and_port().1)?;
        let (at_once, later) = match self.security {
            MailSecurity::Tls => (Some(self.parameters(&host, trust).await?), None),
            MailSecurity::Starttls => (None, Some(self.parameters(&host, trust).await?)),
            MailSecurity::Plain => (None, None),
        };
        // Many servers refuse a greeting without a fully qualified domain name.
        let own = ClientId::Domain(address(&self.from)?.domain().to_owned());
        let connected =
            AsyncSmtpConnection::connect_tokio1((&*host, port), None, &own, at_once, None);
        let mut server = connected.await.map_err(failure)?;
        if let Some(parameters) = later {
            server.starttls(parameters, &own).await.map_err(failure)?;
        }
        if trust == ServerTrust::CheckedLater {
            let shown = server.certificate_chain().map_err(failure)?;
            let verified = outgoing_tls::verify(authorities(&self.authority)?, &host, shown).await;
            verified.map_err(AlarmFailure::encryption)?;
        }
        Ok(server)
    }

    fn account(&self) -> Result<Option<Credentials>, AlarmFailure> {
        match (self.user.is_empty(), self.password.is_empty(), self.security) {
            (true, true, _) => Ok(None),
            (false, false, MailSecurity::Plain) => Err(AlarmFailure::PasswordInClear),
            (false, false, _) => Ok(Some((&self.user, &self.password).into())),
            _ => Err(AlarmFailure::HalfAccount),
        }
    }

    async fn parameters(
        &self,
        host: &str,
        how: ServerTrust,
    ) -> Result<TlsParameters, AlarmFailure> {
        let mut trust = TlsParameters::builder(host.to_owned())
            .dangerous_accept_invalid_certs(how == ServerTrust::CheckedLater);
        for own in authorities(&self.authority)? {
            trust =
                trust.add_root_certificate(Certificate::from_der(own.to_vec()).map_err(failure)?);
        }
        // This blocks, because it reads the system's CAs from disk.
        let built = tasks::spawn_blocking(|| trust.build_rustls()).await;
        built.map_err(AlarmFailure::encryption)?.map_err(failure)
    }

    fn letter(&self, message: &AlarmMessage, to: &[String]) -> Result<Message, AlarmFailure> {
        let from = address(&self.from)?;
        let header = |name, text: &str| {
            HeaderValue::new(HeaderName::new_from_ascii_str(name), text.to_owned())
        };
        let mut letter = Message::builder()
            .message_id(Some(format!("<{}@{}>", secrets::random_text(), from.domain())))
            .from(Mailbox::new(Some("Havre".to_owned()), from))
            .subject(message.subject())
            .raw_header(header("X-Havre-Cluster", &message.cluster))
            // This header suppresses out-of-office replies (RFC 3834, 5).
            .raw_header(header("Auto-Submitted", "auto-generated"));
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

#[cfg(test)]
mod tests;
