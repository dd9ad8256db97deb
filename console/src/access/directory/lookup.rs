//! Looks up a user's role in the LDAP directory: finds the user's entry, verifies the password by
//! binding as that entry, and follows nested group memberships.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ldap3::{Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, ldap_escape};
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
/// The attributes that hold a user's name, in the order of preference.
const NAME_ATTRIBUTES: [&str; 3] = ["sAMAccountName", "uid", "userPrincipalName"];
/// The capability by which Active Directory identifies itself ([MS-ADTS], 3.1.1.3.4.3).
const ACTIVE_DIRECTORY: &str = "1.2.840.113556.1.4.800";

pub(super) struct DirectoryPerson {
    /// The name in the user's entry, which may differ from the name that the user typed.
    pub(super) name: String,
    pub(super) role: AccountRole,
}

/// Active Directory has no index on `uid` and `uniqueMember`, so a filter that names one of them
/// makes it read every entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectoryKind {
    Active,
    Other,
}

impl From<LdapError> for AccessError {
    fn from(error: LdapError) -> Self {
        DirectoryError::Failed(error.to_string()).into()
    }
}

pub(super) async fn person(
    settings: &DirectorySettings,
    name: &str,
    password: &str,
) -> Result<DirectoryPerson, AccessError> {
    let tls = settings.checked().await?;
    // Refuse `|` and `,`, because the command log uses `|` between columns and `,` between name and
    // address.
    let is_odd = name.len() > NAME_BYTES_MAX || name.contains(is_separator);
    // Refuse an empty password, because servers treat it as an unauthenticated bind and report
    // success (RFC 4513, 5.1.2).
    if password.is_empty() || password.contains('\0') || name.is_empty() || is_odd {
        return Err(AccessError::WrongPassword);
    }
    let mut failures = Vec::new();
    for server in settings.servers.split_whitespace() {
        let asked = async {
            let how = LdapConnSettings::new().set_starttls(true).set_config(Arc::clone(&tls));
            let how = how.set_conn_timeout(CONNECT_TIMEOUT);
            let (connection, mut ldap) = LdapConnAsync::with_settings(how, server).await?;
            // Dropping the set closes the connection.
            let mut driver = JoinSet::new();
            driver.spawn(connection.drive());
            let answer = timeout(ANSWER_TIMEOUT, ask(&mut ldap, settings, name, password));
            answer.await.map_err(LdapError::from)?
        };
        // A wrong password is final, because asking again would count twice towards a lock-out.
        match asked.await {
            Err(AccessError::Directory(DirectoryError::Failed(error))) => {
                failures.push(format!("{server}: {error}"));
            }
            answer => return answer,
        }
    }
    Err(DirectoryError::Failed(failures.join("; ")).into())
}

async fn ask(
    ldap: &mut Ldap,
    settings: &DirectorySettings,
    name: &str,
    password: &str,
) -> Result<DirectoryPerson, AccessError> {
    let DirectorySettings { base, domain, reader, .. } = settings;
    if reader.is_empty() && !domain.is_empty() {
        let is_whole = name.contains(['@', '\\']);
        let whole = if is_whole { name.to_owned() } else { format!("{name}@{domain}") };
        bind(ldap, &whole, password, AccessError::WrongPassword).await?;
    }
    bind_reader(ldap, settings).await?;
    let kind = kind_of(ldap).await?;
    let filter = person_filter(kind, name, domain);
    let (entries, _) =
        ldap.search(base, Scope::Subtree, &filter, NAME_ATTRIBUTES).await?.success()?;
    let entries = Vec::from_iter(entries.into_iter().map(SearchEntry::construct));
    let [entry @ SearchEntry { dn: person, .. }] = &entries[..] else {
        return Err(DirectoryError::NotFound.into());
    };
    // Bind as this entry even if the bind above succeeded. That bind may have matched a user who
    // has the same name but belongs to another domain.
    bind(ldap, person, password, AccessError::WrongPassword).await?;
    bind_reader(ldap, settings).await?;
    let groups = groups_of(ldap, kind, base, person).await?;
    let mut roles = settings.groups().into_iter().filter(|(_, group)| !group.trim().is_empty());
    let highest = roles.find(|(_, group)| groups.contains(&comparable(group)));
    Ok(DirectoryPerson { name: name_in(entry), role: highest.ok_or(DirectoryError::NoRole)?.0 })
}

async fn kind_of(ldap: &mut Ldap) -> Result<DirectoryKind, LdapError> {
    let root = ldap.search("", Scope::Base, "(objectClass=*)", ["supportedCapabilities"]).await?;
    let attributes = root.0.into_iter().flat_map(|entry| SearchEntry::construct(entry).attrs);
    let is_active = attributes.flat_map(|(_, values)| values).any(|it| it == ACTIVE_DIRECTORY);
    Ok(if is_active { DirectoryKind::Active } else { DirectoryKind::Other })
}

/// Returns the user's name, or the entry's DN if the name may be searched but not read. Characters
/// that separate the columns of the command log are replaced.
fn name_in(entry: &SearchEntry) -> String {
    let name = NAME_ATTRIBUTES.iter().find_map(|wanted| {
        entry.attrs.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1.iter().min()
    });
    name.unwrap_or(&entry.dn).to_lowercase().replace(is_separator, " ")
}

fn is_separator(character: char) -> bool {
    character.is_control() || "|,".contains(character)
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
fn person_filter(kind: DirectoryKind, name: &str, domain: &str) -> String {
    let short = match (name.split_once('\\'), name.rsplit_once('@')) {
        (Some((_, short)), _) => short,
        (_, Some((short, of))) if of.eq_ignore_ascii_case(domain) => short,
        _ => name,
    };
    let (name, short) = (ldap_escape(name), ldap_escape(short));
    let uid = if kind == DirectoryKind::Active { String::new() } else { format!("(uid={short})") };
    format!("(|{uid}(sAMAccountName={short})(userPrincipalName={name}))")
}

/// Returns all groups of an entry, including nested groups. It follows both `memberOf` and
/// `member`, and tolerates cycles.
async fn groups_of(
    ldap: &mut Ldap,
    kind: DirectoryKind,
    base: &str,
    person: &str,
) -> Result<BTreeSet<Vec<String>>, LdapError> {
    let (mut groups, mut open) = (BTreeSet::new(), vec![person.to_owned()]);
    while let Some(member) = open.pop().filter(|_| groups.len() < GROUPS_MAX) {
        let filter = match (kind, ldap_escape(&member)) {
            (DirectoryKind::Active, member) => format!("(member={member})"),
            (DirectoryKind::Other, member) => {
                format!("(|(member={member})(uniqueMember={member}))")
            }
        };
        let mut above = search(ldap, base, &filter).await?;
        // A group in another domain cannot be read from this server, which is not an error.
        for entry in ldap.search(&member, Scope::Base, "(objectClass=*)", ["memberOf"]).await?.0 {
            above.extend(SearchEntry::construct(entry).attrs.into_values().flatten());
        }
        open.extend(above.into_iter().filter(|group| groups.insert(comparable(group))));
    }
    Ok(groups)
}

/// Splits a DN into its normalised parts, because one DN has many spellings. Users type
/// `CN=Admins\, Servers, DC=example` for `cn=admins\2C servers,dc=example` (RFC 4514, 2.4).
fn comparable(name: &str) -> Vec<String> {
    let (mut parts, mut part, mut rest) = (Vec::new(), Vec::new(), name.as_bytes());
    let digit = |byte: &u8| char::from(*byte).to_digit(16).and_then(|it| u8::try_from(it).ok());
    loop {
        rest = match rest {
            [b'\\', high, low, rest @ ..]
                if let Some((high, low)) = digit(high).zip(digit(low)) =>
            {
                part.push(high << 4 | low);
                rest
            }
            [b',', rest @ ..] => {
                parts.push(std::mem::take(&mut part));
                rest
            }
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                part.push(*byte);
                rest
            }
            [] => break,
        };
    }
    let normal = |part: Vec<u8>| {
        let part = String::from_utf8_lossy(&part).to_ascii_lowercase();
        part.splitn(2, '=').map(str::trim).collect::<Vec<_>>().join("=")
    };
    parts.into_iter().chain([part]).map(normal).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_dn_are_equal_but_an_escaped_comma_separates_nothing() {
        assert_eq!(
            comparable(r"CN = Admins\, Zoé, DC=x"),
            comparable(r"cn=admins\2C zo\C3\A9,dc=x")
        );
        assert_ne!(comparable(r"cn=admins\,dc=x"), comparable("cn=admins,dc=x"));
    }

    #[test]
    fn active_directory_is_searched_only_by_indexed_attributes() {
        let filter = person_filter(DirectoryKind::Active, "a*@x.org", "x.org");
        assert_eq!(filter, r"(|(sAMAccountName=a\2a)(userPrincipalName=a\2a@x.org))");
    }
}
