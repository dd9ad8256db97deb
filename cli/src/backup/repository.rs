//! `havre backup repository` manages the places where restic stores restore points.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use havre_console::backup::{BackupRepository, NewRepository, RepositoryTest, api::REPOSITORIES};
use havre_runtime::{
    api::client::AdminClient,
    packages::check_name,
    terminal::{print, say},
};

use crate::{DaemonTarget, FAILURE, alarm::text_of, with_client};

#[derive(Debug, Subcommand)]
pub(crate) enum RepositoryCommand {
    /// Create or open a repository for all nodes, and print its recovery sheet.
    #[command(after_help = "Examples:\n  havre backup repository add office \
        rest:https://backup.example.org/shop --append-only\n  havre backup repository add old \
        --location-file location --password-file password")]
    Add(NewRepositoryArgs),
    /// List the repositories.
    #[command(after_help = "Example: havre backup repository list")]
    List,
    /// Test that every node can use a repository.
    #[command(after_help = "Example: havre backup repository test office")]
    Test(RepositoryName),
    /// Print the recovery sheet, which contains the password.
    #[command(after_help = "Example: havre backup repository sheet office")]
    Sheet(RepositoryName),
    /// Forget a repository. Its restore points are not deleted.
    #[command(after_help = "Example: havre backup repository remove office")]
    Remove(RepositoryName),
}

#[derive(Debug, Args)]
pub(crate) struct RepositoryName {
    /// The name of the repository.
    #[arg(value_parser = plain_name)]
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct NewRepositoryArgs {
    /// A name for the repository.
    #[arg(value_parser = plain_name)]
    name: String,
    /// Where the repository is, in restic's notation.
    #[arg(required_unless_present = "location_file", conflicts_with = "location_file")]
    location: Option<String>,
    /// Read the location from this file. Use this option if the location contains a password.
    #[arg(long, value_name = "FILE")]
    location_file: Option<PathBuf>,
    /// Read the repository's password from this file, or from standard input for "-". Without this
    /// option, a new repository is created with a random password.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Read variables for restic, such as the keys of a bucket, from lines NAME=VALUE in this file.
    #[arg(long, value_name = "FILE")]
    env_file: Option<PathBuf>,
    /// The nodes cannot delete in the repository, so Havre does not try to remove old points.
    #[arg(long)]
    append_only: bool,
}

fn plain_name(word: &str) -> Result<String> {
    check_name(word).ok().context("use only letters, digits, - and _")?;
    Ok(word.to_owned())
}

pub(super) async fn all(client: &AdminClient) -> Result<BTreeMap<String, BackupRepository>> {
    Ok(client.get(REPOSITORIES).await?)
}

pub(super) fn run(here: &DaemonTarget, command: RepositoryCommand) -> Result<ExitCode> {
    with_client(here, async |client| {
        match command {
            RepositoryCommand::Add(args) => {
                let added: BackupRepository = client.post(REPOSITORIES, &args.read()?).await?;
                print(&(added.recovery_sheet() + "\n"))?;
                return test(&client, &added.name).await;
            }
            RepositoryCommand::Test(RepositoryName { name }) => return test(&client, &name).await,
            RepositoryCommand::List => {
                let all = all(&client).await?;
                if all.is_empty() {
                    say("There is no repository: see `havre backup repository add --help`.")?;
                }
                for (name, one) in all {
                    let kind = if one.append_only { " (append-only)" } else { "" };
                    say(format!("{name}: {}{kind}", one.shown_location()))?;
                }
            }
            RepositoryCommand::Sheet(RepositoryName { name }) => {
                let found = all(&client).await?.remove(&name);
                let missing = || format!("there is no repository \"{name}\"");
                print(&found.with_context(missing)?.recovery_sheet())?;
            }
            RepositoryCommand::Remove(RepositoryName { name }) => {
                client.post::<()>(&format!("{REPOSITORIES}/{name}/remove"), &()).await?;
                say(format!(
                    "{name} is forgotten. Its points can be read with its recovery sheet."
                ))?;
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

impl NewRepositoryArgs {
    fn read(self) -> Result<NewRepository> {
        ensure!(
            self.location.as_deref().and_then(BackupRepository::password_in).is_none(),
            "the location contains a password, which other users can see in the list of \
             processes: write the location into a file, and use --location-file"
        );
        let is_given = self.password_file.is_some();
        let password = text_of(self.password_file)?;
        ensure!(!is_given || !password.trim().is_empty(), "the password is empty");
        Ok(NewRepository {
            name: self.name,
            location: self.location.map_or_else(|| text_of(self.location_file), Ok)?,
            password,
            environment: text_of(self.env_file)?,
            append_only: self.append_only,
        })
    }
}

async fn test(client: &AdminClient, name: &str) -> Result<ExitCode> {
    let results: Vec<RepositoryTest> =
        client.post(&format!("{REPOSITORIES}/{name}/test"), &()).await?;
    for RepositoryTest { node, failure } in &results {
        say(match failure {
            None => format!("{node} can use {name}."),
            Some(why) => format!("{node} CANNOT use {name}: {why}"),
        })?;
    }
    let has_failed = results.iter().any(|result| result.failure.is_some());
    Ok(if has_failed { ExitCode::from(FAILURE) } else { ExitCode::SUCCESS })
}
