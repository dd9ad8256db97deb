//! `havre snapshot` fetches the daemon's state and packs it into an archive, together with the
//! node's files. [`havre_runtime::api::snapshot`] does the packing.

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, bail};
use clap::Args;
use havre_runtime::{
    api::snapshot::{self, SnapshotOptions},
    packages::check_name,
    terminal::{self, print},
};

use super::{DaemonTarget, about, complain, with_client};

#[derive(Debug, Clone, Args)]
pub(super) struct SnapshotArgs {
    /// Include only this module.
    #[arg(short = 'm', long = "module", value_name = "NAME", env = "SAFEMODULE")]
    module: Option<String>,
    /// Replace node names, IP addresses and e-mail addresses. This also omits the input journal.
    #[arg(long)]
    anonymize: bool,
    /// Omit the input journal, the daemon's recording of its inputs. It can be up to 64 MiB before
    /// compression.
    #[arg(long)]
    no_journal: bool,
    /// Also include the modules' working files (SAFEUSERVAR). Check them for secrets before you
    /// share the archive.
    #[arg(long)]
    working_files: bool,
    /// The archive to create.
    #[arg(value_name = "FILE.zip")]
    file: PathBuf,
}

pub(super) fn run(target: &DaemonTarget, args: &SnapshotArgs) -> Result<ExitCode> {
    if let Some(name) = &args.module {
        check_name(name)?;
    }
    if !target.state_dir.is_dir() {
        bail!("{}: no such state directory; see --state-dir", target.state_dir.display());
    }
    let mut more = vec![("about.txt".to_owned(), about::text(target).into_bytes())];
    match with_client(target, async |client| Ok(client.status().await?)) {
        Ok(snapshot) => {
            more.push(("state.json".to_owned(), serde_json::to_vec_pretty(&snapshot)?));
        }
        Err(error) => complain(&format!(
            "the archive will not contain the daemon's state: {}",
            terminal::describe(&error)
        )),
    }
    let (journal, anonymous) = (!args.no_journal, args.anonymize);
    let working_files = args.working_files;
    let wanted = SnapshotOptions { module: args.module.clone(), working_files, journal, anonymous };
    let files = snapshot::collect(&target.state_dir, &wanted, more);
    let shown = args.file.display();
    snapshot::write(&args.file, &files).with_context(|| format!("cannot write {shown}"))?;
    let bytes = std::fs::metadata(&args.file).map_or(0, |file| file.len());
    print(&format!("{shown}: {} files, {} KiB\n", files.len(), bytes.div_ceil(1024)))?;
    if !anonymous {
        print("the archive contains names and addresses: --anonymize replaces them\n")?;
    }
    Ok(ExitCode::SUCCESS)
}
