//! The repositories of a cluster: adding, testing and removing them, and their recovery sheets.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::join_all;
use havre_runtime::{api::routes::Caller, packages::check_name, system::tasks};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{api, plan, points::POINT_TAG, restic::Restic};
use crate::{context::Console, exchange};

const PREFIX: &str = "backup/repository/";
/// How long restic's short commands may make no progress.
const STALL_LIMIT: Duration = Duration::from_secs(12);
/// How long the test of one node waits for the tests of the others.
const TURN_WAIT_MAX: Duration = Duration::from_secs(6);
const TEXT_BYTES_MAX: usize = 4_096;

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackupRepository {
    pub name: String,
    /// The repository as restic's option `--repo` names it.
    pub location: String,
    pub password: String,
    /// The variables that restic needs to reach the repository, such as the keys of a bucket.
    pub environment: BTreeMap<String, String>,
    /// Whether the nodes cannot delete in the repository. If so, Havre removes no old points.
    pub append_only: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct NewRepository {
    pub name: String,
    pub location: String,
    /// If this is empty, the repository is created with a random password.
    #[serde(default)]
    pub password: String,
    /// Lines of the form `NAME=VALUE`.
    #[serde(default)]
    pub environment: String,
    #[serde(default)]
    pub append_only: bool,
}

/// Whether one node can use a repository.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RepositoryTest {
    pub node: String,
    pub failure: Option<String>,
}

impl BackupRepository {
    /// Returns the password that is part of a location such as `rest:https://user:password@host/`.
    pub fn password_in(location: &str) -> Option<&str> {
        let (credentials, _) = location.split_once("://")?.1.rsplit_once('@')?;
        Some(credentials.split_once(':')?.1).filter(|password| !password.is_empty())
    }

    pub(super) fn without_secrets(&self, text: &str) -> String {
        // restic prints neither of these, and a short value such as a region would garble the text.
        let keys = self.environment.values().chain([&self.password]).filter(|it| it.len() >= 12);
        let secrets = keys.map(String::as_str).chain(Self::password_in(&self.location));
        secrets.fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
    }

    pub fn shown_location(&self) -> String {
        match Self::password_in(&self.location) {
            Some(password) => self.location.replace(&format!(":{password}@"), ":***@"),
            None => self.location.clone(),
        }
    }

    /// Returns everything that is needed to get the data back after the loss of both nodes.
    pub fn recovery_sheet(&self) -> String {
        let Self { name, location, password, environment, .. } = self;
        let variables =
            environment.iter().map(|(key, value)| format!("Variable:  {key}={value}\n"));
        format!(
            "HAVRE RECOVERY SHEET for the repository \"{name}\"\n\n\
             Print this sheet and keep it away from the servers. Nobody can read the\n\
             restore points without it, and anybody can read them with it.\n\n\
             Location:  {location}\nPassword:  {password}\n{}\n\
             To run an application again on two fresh servers:\n\
             1. Install Havre and restic on both. Write the location into the file\n   \
             `location`, and the password into the file `password`. Export any variables.\n\
             2. Fetch cluster.xml and the module's package:\n   \
             restic --repository-file location -p password restore latest \
             --tag {POINT_TAG},module=MODULE --target .\n\
             3. Follow \"Recover a lost site\" in the manual's page \"Backup and restore\".\n",
            String::from_iter(variables)
        )
    }
}

pub(super) fn all(console: &Console) -> BTreeMap<String, BackupRepository> {
    console.shared.under(PREFIX)
}

pub(super) fn named(console: &Console, name: &str) -> Result<BackupRepository> {
    all(console).remove(name).with_context(|| {
        format!("there is no repository \"{name}\": see `havre backup repository list`")
    })
}

/// Runs short restic commands on a thread that may block.
pub(super) async fn with_restic<T: Send + 'static>(
    console: &Console,
    repository: BackupRepository,
    work: impl FnOnce(&Restic<'_>) -> Result<T> + Send + 'static,
) -> Result<T> {
    let state_dir = console.state_dir().to_owned();
    tasks::spawn_blocking(move || work(&Restic::new(&repository, &state_dir, STALL_LIMIT))).await?
}

fn checked(new: NewRepository) -> Result<BackupRepository> {
    let NewRepository { name, location, password, environment, append_only } = new;
    check_name(&name).ok().context("a repository's name has only letters, digits, - and _")?;
    let trimmed = |text: &str| text.trim_start_matches('\u{feff}').trim().to_owned();
    let (location, password, lines) =
        (trimmed(&location), trimmed(&password), trimmed(&environment));
    ensure!(
        location.len() + password.len() + lines.len() <= TEXT_BYTES_MAX,
        "location, password and variables may have at most {TEXT_BYTES_MAX} bytes together"
    );
    ensure!(
        (location.starts_with('/') || location.contains(':')) && !location.contains('\n'),
        "the location must be an absolute path, or begin with a kind such as rest: or sftp:"
    );
    // restic would misread such a password, and print parts of it.
    let in_location = BackupRepository::password_in(&location).unwrap_or_default();
    let is_code = |rest: &str| rest.get(..2).is_some_and(|it| u8::from_str_radix(it, 16).is_ok());
    ensure!(
        !in_location.contains(['/', '?', '#', ' ']) && in_location.split('%').skip(1).all(is_code),
        "the password in the location must be percent-encoded: write %2F for /, %3F for ?, %23 for \
         #, %20 for a space and %25 for %"
    );
    let mut environment = BTreeMap::new();
    for (number, line) in (1..).zip(lines.lines().map(str::trim)) {
        match line.trim_start_matches("export ").split_once('=') {
            _ if line.is_empty() || line.starts_with('#') => {}
            Some((key, _))
                if key.starts_with("RESTIC_PASSWORD") || key.starts_with("RESTIC_REPO") =>
            {
                bail!("line {number} of the variables: give password and location separately");
            }
            Some((key, value)) if !key.trim().is_empty() => {
                let value = value.trim().trim_matches(['"', '\'']);
                environment.insert(key.trim().to_owned(), value.to_owned());
            }
            _ => bail!("line {number} of the variables: write NAME=VALUE"),
        }
    }
    Ok(BackupRepository { name, location, password, environment, append_only })
}

/// Opens the repository, or creates it, and stores it in the shared settings.
pub(super) async fn add(
    console: &Console,
    caller: &Caller,
    new: NewRepository,
) -> Result<BackupRepository> {
    let mut repository = checked(new)?;
    let (name, is_new) = (repository.name.clone(), repository.password.is_empty());
    ensure!(!all(console).contains_key(&name), "the repository \"{name}\" exists already");
    if is_new {
        let random = havre_runtime::network::cluster::random::<15>()?;
        let groups = random.chunks(3).map(|it| format!("{:02x}{:02x}{:02x}", it[0], it[1], it[2]));
        repository.password = Vec::from_iter(groups).join("-");
    }
    let opened = with_restic(console, repository.clone(), move |restic| match is_new {
        true => restic.run(&["init"]).context("if the repository exists, give its password"),
        false => restic.run(&["cat", "config", "--no-lock"]).or_else(|unopened| {
            restic.run(&["init"]).map_err(|_| unopened.context("check location and password"))
        }),
    });
    opened.await?;
    console.shared.set(&format!("{PREFIX}{name}"), &repository).await?;
    console.note(caller, &format!("backup repository add {name}"), "accepted");
    Ok(repository)
}

/// Forgets a repository. Its points stay where they are.
pub(super) async fn remove(console: &Console, caller: &Caller, name: &str) -> Result<()> {
    named(console, name)?;
    if let Some((module, _)) = plan::all(console).iter().find(|(_, it)| it.repository == name) {
        bail!("the restore points of {module} go there: change its schedule first");
    }
    console.shared.remove(&format!("{PREFIX}{name}")).await?;
    console.note(caller, &format!("backup repository remove {name}"), "accepted");
    Ok(())
}

/// Opens a repository from this node, and returns the repository's id. restic takes a lock for
/// that, which proves that the node can write.
pub(super) async fn probe(console: &Console, name: &str) -> Result<String> {
    let read = |restic: &Restic<'_>| restic.run(&["cat", "config"]);
    let config = with_restic(console, named(console, name)?, read).await?;
    let config: serde_json::Value = serde_json::from_slice(&config)?;
    config["id"].as_str().map(str::to_owned).context("restic has not printed the repository's id")
}

/// Tests that every node reaches the same repository.
pub(super) async fn test(console: &Console, name: &str) -> Result<Vec<RepositoryTest>> {
    named(console, name)?;
    // The nodes take turns, because restic 0.14 retries for minutes to read a lock that another
    // restic has just released.
    let turns = tokio::sync::Mutex::new(());
    let probe_on = async |node: &String| -> Result<String> {
        let _turn = tokio::time::timeout(TURN_WAIT_MAX, turns.lock()).await;
        if node == console.own_name() {
            return probe(console, name).await;
        }
        exchange::with(console, node).await?;
        Ok(console.client(node).post(&format!("{}/{name}/probe", api::REPOSITORIES), &()).await?)
    };
    let mut probes = Vec::new();
    for node in console.nodes() {
        probes.push(probe_on(node));
    }
    let ids = join_all(probes).await;
    let first = ids.iter().find_map(|id| id.as_ref().ok());
    let results = console.nodes().iter().zip(&ids).map(|(node, id)| RepositoryTest {
        node: node.clone(),
        failure: match id {
            Ok(id) if Some(id) == first => None,
            Ok(_) => Some("the location leads to a different repository on this node".to_owned()),
            Err(error) => Some(format!("{error:#}")),
        },
    });
    Ok(results.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_an_editor_are_read_and_no_secret_is_quoted() {
        let repository = checked(NewRepository {
            name: "office".into(),
            location: "\u{feff}rest:https://shop:open@door@example.org/shop\r\n".into(),
            password: "open-sesame-7\r\n".into(),
            environment: "# keys\r\nexport KEY=\"0123456789abcdef\"\r\n\r\nZONE=eu\r\n".into(),
            append_only: false,
        });
        let repository = repository.expect("it is valid");
        assert_eq!(repository.shown_location(), "rest:https://shop:***@example.org/shop");
        let quoted = repository.without_secrets("open@door open-sesame-7 0123456789abcdef eu");
        assert_eq!(quoted, "*** *** *** eu");
    }
}
