//! Carries the secrets of a receiver over to its edited settings. Secrets are never displayed, so
//! an empty secret means "keep it". A secret is kept only while it goes to the same server under
//! the same conditions, so that editing a receiver cannot reveal its secret.

use super::{channel::AlarmTarget, failure::AlarmFailure, mail::MailTarget};

impl AlarmTarget {
    /// Fills each empty secret from `stored`. Fails if a stored secret must be entered again.
    pub(super) fn keep_secrets_of(&mut self, stored: Self) -> Result<(), AlarmFailure> {
        match (self, stored) {
            (Self::Mail(new), Self::Mail(_)) if new.user.is_empty() => Ok(()),
            (Self::Mail(new), Self::Mail(old)) => {
                let is_same = is_same_server(new, &old) && new.user == old.user;
                keep(&mut new.password, old.password, is_same)
            }
            (Self::Microsoft365(new), Self::Microsoft365(old)) => {
                // The mail server counts too, because it gets the access token.
                let is_same = is_same_server(&new.mail, &old.mail)
                    && (new.token_url(), &new.client_id) == (old.token_url(), &old.client_id);
                keep(&mut new.client_secret, old.client_secret, is_same)
            }
            (Self::Webhook(new), Self::Webhook(old)) => {
                keep(&mut new.url, old.url, is_same_pem(&new.authority, &old.authority))
            }
            (Self::Heartbeat(new), Self::Heartbeat(old)) => {
                keep(&mut new.url, old.url, is_same_pem(&new.authority, &old.authority))
            }
            (Self::Trap(new), Self::Trap(old)) => {
                keep(&mut new.community, old.community, new.receiver == old.receiver)
            }
            (Self::Trap3(new), Self::Trap3(old)) => {
                let is_same = (&new.receiver, &new.user) == (&old.receiver, &old.user);
                keep(&mut new.auth_password, old.auth_password, is_same)?;
                keep(&mut new.privacy_password, old.privacy_password, is_same)
            }
            _ => Err(AlarmFailure::SecretNeeded),
        }
    }
}

fn keep(new: &mut String, stored: String, is_same_server: bool) -> Result<(), AlarmFailure> {
    if new.is_empty() && !stored.is_empty() {
        *new = is_same_server.then_some(stored).ok_or(AlarmFailure::SecretNeeded)?;
    }
    Ok(())
}

fn is_same_server(new: &MailTarget, old: &MailTarget) -> bool {
    (&new.server, new.security) == (&old.server, old.security)
        && is_same_pem(&new.authority, &old.authority)
}

/// Ignores white space, because browsers change the line ends.
fn is_same_pem(new: &str, old: &str) -> bool {
    new.split_whitespace().eq(old.split_whitespace())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_secret_is_kept_only_while_it_goes_to_the_same_server() {
        let settings = json!({
            "server": "a", "receiver": "a", "from": "a", "to": [], "user": "a", "tenant": "a",
            "client_id": "a", "authority": "a\nb",
        });
        for (kind, secret, guarded) in [
            ("mail", "password", "server user authority"),
            ("microsoft365", "client_secret", "server authority tenant client_id login_url"),
            ("webhook", "url", "authority"),
            ("heartbeat", "url", "authority"),
            ("trap", "community", "receiver"),
            ("trap3", "auth_password", "receiver user"),
            ("trap3", "privacy_password", "receiver user"),
        ] {
            let with = |field: &str, value: &str| {
                let mut all = settings.clone();
                (all["kind"], all[field]) = (kind.into(), value.into());
                serde_json::from_value::<AlarmTarget>(all).expect("settings")
            };
            let edited = |field, value| {
                let mut new = with(field, value);
                new.keep_secrets_of(with(secret, "old")).map(|()| json!(new)[secret].take())
            };
            for (field, value) in [("from", "b"), ("authority", "a\r\nb\r\n")] {
                assert_eq!(edited(field, value), Ok(Value::from("old")), "{kind} {field}");
            }
            assert_eq!(edited(secret, "new"), Ok(Value::from("new")), "{kind}");
            for field in guarded.split(' ') {
                assert_eq!(edited(field, "b"), Err(AlarmFailure::SecretNeeded), "{kind} {field}");
            }
        }
    }
}
