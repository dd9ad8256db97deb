//! Looks up a user's role in the LDAP directory: finds the user's entry, verifies the password by
//! binding as that entry, and follows nested group memberships.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, ldap_escape};
use rustls::ClientConfig;
use tokio::{task::JoinSet, time::timeout};

use super::{DirectoryError, DirectorySettings};
use crate::{access::AccessError, visit::AccountRole};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const NAME_BYTES_MAX: usize = 128;
/// The maximum number of groups that a lookup follows. Active Directory has about the same limit
/// for the groups of one user.
const GROUPS_MAX: usize = 1_024;
/// RFC 4511, appendix A.
const INVALID_CREDENTIALS: u32 = 49;
/// The attribute list that requests no attributes (RFC 4511, 4.5.1.8).
const NAMES_ONLY: [&str; 1] = ["1.1"];

impl From<LdapError> for AccessError {
    fn from(error: LdapError) -> Self {
        DirectoryError::Failed(error.to_string()).into()
    }
}

pub(super) async fn role_of(
    settings: &DirectorySettings,
    name: &str,
    password: &str,
) -> Result<AccountRole, AccessError> {
    let tls = settings.checked().await?;
    // Refuse `|` and `,`, because the command log uses `|` between columns and `,` between name and
    // address.
    let is_odd =
        name.len() > NAME_BYTES_MAX || name.contains(|c: char| c.is_control() || "|,".contains(c));
    // Refuse an empty password, because servers treat it as an unauthenticated bind and report
    // success (RFC 4513, 5.1.2).
    if password.is_empty() || password.contains('\0') || name.is_empty() || is_odd {
        return Err(AccessError::WrongPassword);
    }
    let (connection, mut ldap) = connect(settings, &tls).await?;
    // Dropping the set closes the connection.
    let mut driver = JoinSet::new();
    driver.spawn(connection.drive());
    timeout(ANSWER_TIMEOUT, ask(&mut ldap, settings, name, password))
        .await
        .map_err(LdapError::from)?
}

async fn connect(
    settings: &DirectorySettings,
    tls: &Arc<ClientConfig>,
) -> Result<(LdapConnAsync, Ldap), DirectoryError> {
    let mut failures = Vec::new();
    for server in settings.servers.split_whitespace() {
        let how = LdapConnSettings::new().set_starttls(true).set_config(Arc::clone(tls));
        match LdapConnAsync::with_settings(how.set_conn_timeout(CONNECT_TIMEOUT), server).await {
            Ok(connected) => return Ok(connected),
            Err(error) => failures.push(format!("{server}: {error}")),
        }
    }
    Err(DirectoryError::Failed(failures.join("; ")))
}

async fn ask(
    ldap: &mut Ldap,
    settings: &DirectorySettings,
    name: &str,
    password: &str,
) -> Result<AccountRole, AccessError> {
    let DirectorySettings { base, domain, reader, .. } = settings;
    if reader.is_empty() && !domain.is_empty() {
        let is_whole = name.contains(['@', '\\']);
        let whole = if is_whole { name.to_owned() } else { format!("{name}@{domain}") };
        bind(ldap, &whole, password, AccessError::WrongPassword).await?;
    }
    bind_reader(ldap, settings).await?;
    let [person] = &search(ldap, base, &person_filter(name, domain)).await?[..] else {
        return Err(DirectoryError::NotFound.into());
    };
    // Bind as this entry even if the bind above succeeded. That bind may have matched a user who
    // has the same name but belongs to another domain.
    bind(ldap, person, password, AccessError::WrongPassword).await?;
    bind_reader(ldap, settings).await?;
    let groups = groups_of(ldap, base, person).await?;
    let mut roles = settings.groups().into_iter().filter(|(_, group)| !group.trim().is_empty());
    let highest = roles.find(|(_, group)| groups.contains(&comparable(group)));
    Ok(highest.ok_or(DirectoryError::NoRole)?.0)
}

async fn bind_reader(ldap: &mut Ldap, settings: &DirectorySettings) -> Result<(), AccessError> {
    let DirectorySettings { reader, reader_password, .. } = settings;
    if reader.is_empty() {
        return Ok(());
    }
    bind(ldap, reader, reader_password, DirectoryError::ReaderRefused.into()).await
}

async fn bind(
    ldap: &mut Ldap,
    name: &str,
    password: &str,
    if_wrong: AccessError,
) -> Result<(), AccessError> {
    match ldap.simple_bind(name, password).await? {
        answer if answer.rc == INVALID_CREDENTIALS => Err(if_wrong),
        answer => Ok(answer.success().map(drop)?),
    }
}

async fn search(ldap: &mut Ldap, base: &str, filter: &str) -> Result<Vec<String>, LdapError> {
    let (entries, _) = ldap.search(base, Scope::Subtree, filter, NAMES_ONLY).await?.success()?;
    Ok(entries.into_iter().map(|entry| SearchEntry::construct(entry).dn).collect())
}

/// Returns a search filter that accepts the name forms `anna`, `anna@example.org` and
/// `EXAMPLE\anna`. If the filter names an attribute that a server does not have, the server ignores
/// it.
fn person_filter(name: &str, domain: &str) -> String {
    let short = match (name.split_once('\\'), name.rsplit_once('@')) {
        (Some((_, short)), _) => short,
        (_, Some((short, of))) if of.eq_ignore_ascii_case(domain) => short,
        _ => name,
    };
    let (name, short) = (ldap_escape(name), ldap_escape(short));
    format!("(|(uid={short})(sAMAccountName={short})(userPrincipalName={name}))")
}

/// Returns all groups of an entry, including nested groups. It follows both `memberOf` and
/// `member`, and tolerates cycles.
async fn groups_of(
    ldap: &mut Ldap,
    base: &str,
    person: &str,
) -> Result<BTreeSet<String>, LdapError> {
    let (mut groups, mut open) = (BTreeSet::new(), vec![person.to_owned()]);
    while let Some(member) = open.pop().filter(|_| groups.len() < GROUPS_MAX) {
        let filter = format!("(|(member={0})(uniqueMember={0}))", ldap_escape(&member));
        let mut above = search(ldap, base, &filter).await?;
        // A group in another domain cannot be read from this server, which is not an error.
        for entry in ldap.search(&member, Scope::Base, "(objectClass=*)", ["memberOf"]).await?.0 {
            above.extend(SearchEntry::construct(entry).attrs.into_values().flatten());
        }
        open.extend(above.into_iter().filter(|group| groups.insert(comparable(group))));
    }
    Ok(groups)
}

/// Normalises a DN for comparison, because users type `CN=Admins, DC=example` for
/// `cn=admins,dc=example`.
fn comparable(name: &str) -> String {
    let mut whole = String::new();
    for part in name.trim().split_inclusive(',') {
        // After an escaped comma, a space belongs to the value.
        whole += if whole.ends_with("\\,") { part } else { part.trim_start() };
    }
    whole.to_ascii_lowercase()
}
