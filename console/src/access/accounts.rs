//! The cluster's local accounts. They are stored in the shared settings, so every node has a copy.
//!
//! Two nodes that are cut off from each other may change the same account. A removal then wins over
//! a change of role, and a lower role wins over a higher one. A change of password never decides
//! the role, and never brings an account back.

use std::{collections::BTreeMap, num::NonZeroU32};

use base64::{Engine, engine::general_purpose::STANDARD};
use havre_runtime::{events::time::now_ms, system::tasks};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA512};
use serde::{Deserialize, Serialize};

use super::{AccessError, directory, provider, secrets};
use crate::{shared::SharedSettings, visit::AccountRole};

const PREFIX: &str = "people/";
const PASSWORD_PREFIX: &str = "passwords/";
/// The weights of the changes of an account. See [`SharedSettings::amend`].
const PASSWORD_WEIGHT: u64 = 1;
const ROLE_WEIGHT: u64 = 10_000;
const REMOVAL_WEIGHT: u64 = 100_000_000;
const REPLACED_MAX: usize = 8;
pub(super) const NAME_CHARS_MAX: usize = 40;
pub(crate) const PASSWORD_CHARS_MIN: usize = 10;
pub(super) const PASSWORD_CHARS_MAX: usize = 200;
/// The number of hash iterations. Source: OWASP, Password Storage Cheat Sheet (2023), for PBKDF2
/// with SHA-512.
const ROUNDS: NonZeroU32 = NonZeroU32::new(210_000).expect("not zero");

#[derive(Serialize, Deserialize)]
pub(super) struct LocalAccount {
    pub(super) role: AccountRole,
    pub(super) password: PasswordHash,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PasswordHash {
    rounds: NonZeroU32,
    salt: String,
    hash: String,
}

/// An account's latest password. It is stored apart from the account too, because a concurrent
/// change of role would otherwise bring an earlier password back.
#[derive(Serialize, Deserialize)]
struct LatestPassword {
    password: PasswordHash,
    /// The salts of the earlier passwords, newest first.
    replaced: Vec<String>,
}

/// A user who has authenticated.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KnownPerson {
    pub(super) name: String,
    pub(super) proof: PersonProof,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum PersonProof {
    /// A local account. The sign-in stays valid as long as the account's password has this salt. A
    /// new password gets a new salt, and so ends the sign-in.
    Local { salt: String },
    /// An LDAP account. The sign-in stays valid as long as the LDAP settings have this version.
    Directory {
        role: AccountRole,
        version: u64,
        /// The name as the user typed it. Sessions of release 0.2.0 have none.
        #[serde(default)]
        login: Option<String>,
    },
    /// A user of the OpenID Connect provider. The sign-in stays valid as long as the provider's
    /// settings have this version.
    Provider { role: AccountRole, version: u64 },
}

impl AccountRole {
    /// Returns the role's name on the command line. It is not translated.
    pub const fn word(self) -> &'static str {
        ["monitor", "control", "admin"][self as usize]
    }
}

impl KnownPerson {
    pub(super) const fn is_from_provider(&self) -> bool {
        matches!(self.proof, PersonProof::Provider { .. })
    }

    /// Returns the name under which the user's password is checked.
    pub(super) fn login(&self) -> &str {
        match &self.proof {
            PersonProof::Directory { login: Some(login), .. } => login,
            _ => &self.name,
        }
    }

    /// Returns the user's current role, or `None` if the authentication is no longer valid.
    pub(super) fn role(&self, shared: &SharedSettings) -> Option<AccountRole> {
        match &self.proof {
            PersonProof::Local { salt } => {
                let account = named(shared, &self.name).ok()?;
                (account.password.salt == *salt).then_some(account.role)
            }
            PersonProof::Directory { role, version, .. } => {
                (shared.version(directory::KEY) == *version).then_some(*role)
            }
            PersonProof::Provider { role, version } => {
                (shared.version(provider::KEY) == *version).then_some(*role)
            }
        }
    }
}

impl LocalAccount {
    pub(super) fn person(&self, name: &str) -> KnownPerson {
        let proof = PersonProof::Local { salt: self.password.salt.clone() };
        KnownPerson { name: normal(name), proof }
    }
}

impl PasswordHash {
    /// Returns a hash that matches no password. Checking it takes as long as checking a real hash.
    pub(super) fn of_nobody() -> Self {
        Self { rounds: ROUNDS, salt: String::new(), hash: STANDARD.encode([0; 32]) }
    }

    async fn of(password: &str) -> Result<Self, AccessError> {
        let (salt, text) = (secrets::random_text(), password.to_owned());
        let derive = move || {
            let mut hash = [0; 32];
            pbkdf2::derive(PBKDF2_HMAC_SHA512, ROUNDS, salt.as_bytes(), text.as_bytes(), &mut hash);
            Self { rounds: ROUNDS, salt, hash: STANDARD.encode(hash) }
        };
        Ok(tasks::spawn_blocking(derive).await?)
    }

    pub(super) async fn matches(self, password: &str) -> bool {
        let (text, hash) = (password.to_owned(), STANDARD.decode(&self.hash).unwrap_or_default());
        let verify = move || {
            let salt = self.salt.as_bytes();
            pbkdf2::verify(PBKDF2_HMAC_SHA512, self.rounds, salt, text.as_bytes(), &hash).is_ok()
        };
        tasks::spawn_blocking(verify).await.unwrap_or(false)
    }
}

/// Normalises a user name, because phones capitalise input and append a space.
pub(super) fn normal(name: &str) -> String {
    name.trim().to_lowercase()
}

fn key(name: &str) -> String {
    format!("{PREFIX}{}", normal(name))
}

pub(super) fn all(shared: &SharedSettings) -> BTreeMap<String, LocalAccount> {
    shared.under(PREFIX)
}

pub(super) fn named(shared: &SharedSettings, name: &str) -> Result<LocalAccount, AccessError> {
    let account: LocalAccount =
        shared.get(&key(name)).ok_or_else(|| AccessError::NoAccount(name.to_owned()))?;
    Ok(match shared.get(&password_key(name)) {
        Some(LatestPassword { password, replaced })
            if replaced.contains(&account.password.salt) =>
        {
            LocalAccount { password, ..account }
        }
        _ => account,
    })
}

fn password_key(name: &str) -> String {
    format!("{PASSWORD_PREFIX}{}", normal(name))
}

/// Returns whether a normalised name is acceptable for an account or an API token.
pub(super) fn is_plain_name(name: &str) -> bool {
    name.starts_with(char::is_alphanumeric)
        && name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c))
        && name.chars().count() <= NAME_CHARS_MAX
}

/// Checks that the name and the password are acceptable for an account.
pub(crate) fn check(name: &str, password: &str) -> Result<(), AccessError> {
    let name = normal(name);
    // The name `root` is reserved, because the command log uses it for the command line.
    if !is_plain_name(&name) || name == "root" {
        return Err(AccessError::BadName);
    }
    let fits = (PASSWORD_CHARS_MIN..=PASSWORD_CHARS_MAX).contains(&password.chars().count());
    if fits && normal(password) != name { Ok(()) } else { Err(AccessError::BadPassword) }
}

pub(crate) async fn create(
    shared: &SharedSettings,
    name: &str,
    role: AccountRole,
    password: &str,
) -> Result<(), AccessError> {
    if named(shared, name).is_ok() {
        return Err(AccessError::NameTaken(normal(name)));
    }
    check(name, password)?;
    let password = PasswordHash::of(password).await?;
    Ok(shared.set(&key(name), &LocalAccount { role, password }).await?)
}

pub(super) async fn set_password(
    shared: &SharedSettings,
    name: &str,
    password: &str,
) -> Result<(), AccessError> {
    check(name, password)?;
    let password = PasswordHash::of(password).await?;
    let LocalAccount { role, password: old } = named(shared, name)?;
    let earlier = shared.get(&password_key(name)).map(|it: LatestPassword| it.replaced);
    let replaced = [old.salt].into_iter().chain(earlier.into_iter().flatten());
    let latest = LatestPassword { password, replaced: replaced.take(REPLACED_MAX).collect() };
    shared.set(&password_key(name), &latest).await?;
    let account = LocalAccount { role, password: latest.password };
    Ok(shared.amend(&key(name), &account, PASSWORD_WEIGHT).await?)
}

pub(super) async fn set_role(
    shared: &SharedSettings,
    name: &str,
    role: AccountRole,
) -> Result<(), AccessError> {
    if role != AccountRole::Admin {
        check_not_last_admin(shared, name)?;
    }
    let account = LocalAccount { role, ..named(shared, name)? };
    let weight = ROLE_WEIGHT * (1 + AccountRole::Admin as u64 - role as u64);
    Ok(shared.amend(&key(name), &account, weight).await?)
}

pub(super) async fn remove(shared: &SharedSettings, name: &str) -> Result<(), AccessError> {
    check_not_last_admin(shared, name)?;
    // Release 0.2.0 uses the time as the version of every change, so exceed the time too.
    let age_ms = now_ms().saturating_sub(shared.version(&key(name)));
    shared.amend(&key(name), &(), REMOVAL_WEIGHT.max(age_ms)).await?;
    Ok(shared.remove(&password_key(name)).await?)
}

fn check_not_last_admin(shared: &SharedSettings, name: &str) -> Result<(), AccessError> {
    let is_admin = |account: &LocalAccount| account.role == AccountRole::Admin;
    let admins = all(shared).into_values().filter(is_admin).count();
    if is_admin(&named(shared, name)?) && admins == 1 {
        Err(AccessError::LastAdmin)
    } else {
        Ok(())
    }
}

/// Generates a password with 80 random bits, such as `k3vq-8mzp-w2hd-r7ta`. It avoids characters
/// that look alike.
pub fn generate_password() -> String {
    const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
    let character = |byte: u8| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]);
    [(); 4].map(|()| String::from_iter(secrets::random::<4>().map(character))).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_is_cut_off_cannot_undo_a_removal_a_lower_role_or_a_new_password() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let open = |at: usize| SharedSettings::open_as(dirs[at].path(), 1, ["a", "b"][at]);
        let [a, b] = [0, 1].map(|at| open(at).expect("opens"));
        let meet = async || {
            a.merge(b.all()).await.expect("merges");
            b.merge(a.all()).await.expect("merges");
        };
        for name in ["anna", "eve"] {
            create(&a, name, AccountRole::Admin, "the first one").await.expect("creates");
        }
        meet().await;
        set_role(&a, "eve", AccountRole::Monitor).await.expect("changes");
        set_role(&b, "eve", AccountRole::Admin).await.expect("changes");
        set_password(&b, "eve", "the second one").await.expect("changes");
        meet().await;
        let eve = named(&a, "eve").expect("she exists");
        assert!(eve.role == AccountRole::Monitor && eve.password.matches("the second one").await);
        remove(&a, "eve").await.expect("removes");
        set_password(&b, "eve", "the third one").await.expect("changes");
        set_role(&b, "eve", AccountRole::Control).await.expect("changes");
        meet().await;
        assert!(named(&a, "eve").is_err() && named(&b, "eve").is_err());
        create(&b, "eve", AccountRole::Control, "the fourth one").await.expect("creates");
        meet().await;
        assert!(named(&a, "eve").expect("she exists").password.matches("the fourth one").await);
    }
}
