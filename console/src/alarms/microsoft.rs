//! Sends alarms by e-mail through Microsoft 365, which requires OAuth instead of a password.
//!
//! Havre gets an access token with the credentials of a registered application (RFC 6749, 4.4), and
//! presents the token to the mail server by the SASL mechanism XOAUTH2. Alarms are rare, so each
//! alarm gets a new token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    channel::authorities,
    failure::AlarmFailure,
    mail::{MailSecurity, MailTarget, RefusedRecipients},
    message::AlarmMessage,
};
use crate::{
    outgoing_tls::http::{OutgoingError, OutgoingRequest},
    words::Language,
};

pub const SERVER_DEFAULT: &str = "smtp.office365.com";
pub const LOGIN_URL_DEFAULT: &str = "https://login.microsoftonline.com";
pub const SCOPE_DEFAULT: &str = "https://outlook.office365.com/.default";

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct MicrosoftTarget {
    /// The mail settings. `user` is the mailbox, and defaults to `from`. `password` is not used.
    #[serde(flatten)]
    pub mail: MailTarget,
    /// The directory (tenant) ID, or a domain of the tenant.
    pub tenant: String,
    /// The application (client) ID.
    pub client_id: String,
    #[serde(default)]
    pub client_secret: String,
    /// The URL of the sign-in service. If empty, the one of Microsoft's global cloud is used.
    #[serde(default)]
    pub login_url: String,
    /// The scope of the token. If empty, the one of Microsoft's global cloud is used.
    #[serde(default)]
    pub scope: String,
}

impl MicrosoftTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        self.token_request()?;
        if self.mail.security == MailSecurity::Plain {
            return Err(AlarmFailure::PasswordInClear);
        }
        let mail = MailTarget { user: String::new(), password: String::new(), ..self.mail.clone() };
        Ok(format!("{}, OAuth", mail.shown(l)?))
    }

    pub(super) async fn send(
        &self,
        message: &AlarmMessage,
    ) -> Result<Option<RefusedRecipients>, AlarmFailure> {
        self.shown(Language::En)?;
        let request = self.token_request()?;
        let service = request.origin();
        // Name the sign-in service, so that its errors are not taken for errors of the mail server.
        let named = |error: &OutgoingError| format!("OAuth, {service}: {error}");
        let reply = request.json(authorities(&self.mail.authority)?).await;
        let reply = reply.map_err(|error| match error {
            OutgoingError::Refused(_) => AlarmFailure::refused(named(&error)),
            OutgoingError::Encryption(_) => AlarmFailure::encryption(named(&error)),
            _ => AlarmFailure::unreachable(named(&error)),
        })?;
        let missing = || AlarmFailure::refused(format!("OAuth, {service}: no access token"));
        let token = reply["access_token"].as_str().ok_or_else(missing)?;
        self.mail.send_with(message, Some(token)).await
    }

    /// Returns the URL of the token endpoint.
    pub(super) fn token_url(&self) -> String {
        let service = if self.login_url.is_empty() { LOGIN_URL_DEFAULT } else { &self.login_url };
        format!("{}/{}/oauth2/v2.0/token", service.trim_end_matches('/'), self.tenant)
    }

    fn token_request(&self) -> Result<OutgoingRequest, AlarmFailure> {
        let is_tenant = self.tenant.starts_with(|c: char| c.is_ascii_alphanumeric())
            && self.tenant.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
        if !is_tenant || self.client_id.is_empty() || self.client_secret.is_empty() {
            return Err(AlarmFailure::Application);
        }
        Ok(OutgoingRequest::to_https(&self.token_url())?.post_form(&[
            ("grant_type", "client_credentials"),
            ("client_id", &self.client_id),
            ("client_secret", &self.client_secret),
            ("scope", if self.scope.is_empty() { SCOPE_DEFAULT } else { &self.scope }),
        ]))
    }
}
