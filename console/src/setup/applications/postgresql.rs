//! The set-up of PostgreSQL as Debian packages it. It protects the database cluster `main` of one
//! PostgreSQL version.

use std::{fs, path::Path};

use super::{ApplicationNeeds, ServicePart};
use crate::setup::{
    checks::{RepairOffer, SetupChecks, meaningful_lines, words},
    question::SetupValues,
    repair::SetupRepair,
};

const SETTINGS: &str = "/etc/postgresql";
/// The `pg_hba.conf` rule that admits clients from the server's own networks, with a password.
const NEIGHBOURS: &str = "host all all samenet scram-sha-256";

fn file(version: &str, name: &str) -> String {
    format!("{SETTINGS}/{version}/main/{name}")
}

/// Finds the installation with the lowest port. After an upgrade, the unused version has a higher
/// port.
pub(super) fn find() -> Option<SetupValues> {
    let found = fs::read_dir(SETTINGS).ok()?.flatten().filter_map(|entry| {
        let version = entry.file_name().into_string().ok()?;
        let text = fs::read_to_string(file(&version, "postgresql.conf")).ok()?;
        let port: u16 = setting(&text, "port").map_or(Ok(5432), |port| port.parse()).ok()?;
        Some((port, version, setting(&text, "data_directory")?))
    });
    let (port, version, data) = found.min()?;
    let values = [("PGPORT", port.to_string()), ("VERSION", version), ("PGDATA", data)];
    Some(values.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Returns the value of a setting. If it appears several times, the last line wins.
fn setting(text: &str, name: &str) -> Option<String> {
    meaningful_lines(text).iter().rev().find_map(|line| {
        let (key, value) = line.split_once([' ', '='])?;
        (key == name).then(|| value.trim_matches([' ', '=', '\'']).to_owned())
    })
}

pub(super) fn needs(values: &SetupValues) -> ApplicationNeeds {
    let version = &values["VERSION"];
    let services = ["postgresql".to_owned(), format!("postgresql@{version}-main")];
    ApplicationNeeds {
        program: Some((format!("/usr/lib/postgresql/{version}/bin/postgres"), "--version")),
        services: services.map(|name| (name, ServicePart::Replaced)).into(),
        databases: Some(databases),
        files: ["pg_hba.conf", "postgresql.conf"].map(|name| file(version, name)).into(),
    }
}

/// Counts the user-created databases. Each database is a folder that is named after its OID. The
/// databases of a fresh installation have OIDs below `FirstNormalObjectId`.
fn databases(data: &Path) -> Option<usize> {
    const FIRST_OWN: u32 = 16_384;
    let folders = fs::read_dir(data.join("base")).ok()?.flatten();
    let numbers = folders.filter_map(|folder| folder.file_name().to_str()?.parse::<u32>().ok());
    Some(numbers.filter(|number| *number >= FIRST_OWN).count())
}

/// Warns if no remote client could connect. The module makes PostgreSQL listen on every address,
/// but a fresh installation admits only local clients.
pub(super) fn check(checks: &mut SetupChecks<'_>) {
    let (l, path) = (checks.language, file(&checks.module.values["VERSION"], "pg_hba.conf"));
    let texts = checks.texts_of(&path);
    // Warn only if no server admits remote clients. If just some do, the servers' `pg_hba.conf`
    // files differ, and another check reports the difference.
    if texts.is_empty() || texts.iter().any(|(_, text)| admits_others(text)) {
        return;
    }
    let repairs = texts.iter().map(|&(node, text)| {
        let text = format!("{}\n{NEIGHBOURS}\n", text.trim_end());
        (node.to_owned(), SetupRepair::ReplaceFile { path: path.clone(), text })
    });
    checks.warn(words::admits_nobody(l));
    checks.offer(RepairOffer {
        label: words::admit_neighbours(l),
        command: format!("echo '{NEIGHBOURS}' >>{path}"),
        repairs: repairs.collect(),
        answer: None,
    });
}

fn admits_others(rules: &str) -> bool {
    let is_own = |from: &str| {
        ["127.", "::1", "localhost", "samehost"].iter().any(|own| from.starts_with(own))
    };
    meaningful_lines(rules).iter().any(|line| match line.split(' ').collect::<Vec<_>>()[..] {
        [kind, _, _, from, .., way] if kind.starts_with("host") => !is_own(from) && way != "reject",
        _ => line.starts_with("include"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_of_a_setting_counts() {
        let text = "port = 1\nport=2 # why\n#port = 3\nportal = 4\ndata_directory\t= '/a'";
        assert_eq!(setting(text, "port").as_deref(), Some("2"));
        assert_eq!(setting(text, "data_directory").as_deref(), Some("/a"));
    }

    #[test]
    fn local_rules_admit_no_remote_clients() {
        let own = "local all all peer\nhost all all ::1/128 md5\nhost all all all reject\n";
        assert!(!admits_others(own));
        assert!(admits_others(NEIGHBOURS));
    }
}
