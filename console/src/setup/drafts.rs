//! Stores a set-up plan in `STATE/setup/drafts` while the user moves from one page to the next. The
//! plan therefore survives a reload and a restart. Its values may be passwords, and this way they
//! never appear in a URL.
//!
//! A stored plan is called a draft. It is identified by a random number and never changes, so a
//! page's button applies exactly what the page showed. Every function here blocks.

use std::{fs, path::PathBuf};

use havre_runtime::{
    network::cluster,
    system::store::{create_private_dir, write_new_private},
};
use serde::{Deserialize, Serialize};

use super::{
    SetupRefusal, SetupResult, applications::KnownApplication, plan::SetupPlan,
    question::SetupValues, site::SetupSite, words,
};

/// The maximum number of drafts. The oldest drafts are deleted first.
const DRAFTS_MAX: usize = 12;

/// The first line of a draft file. The package follows it.
#[derive(Serialize, Deserialize)]
struct DraftHead {
    application: Option<String>,
    name: String,
    values: SetupValues,
}

fn folder(site: &SetupSite) -> PathBuf {
    site.state_dir.join("setup").join("drafts")
}

pub(super) fn save(site: &SetupSite, plan: SetupPlan) -> SetupResult<u64> {
    let folder = folder(site);
    let write = || {
        create_private_dir(&folder)?;
        let mut earlier: Vec<_> = fs::read_dir(&folder)?.flatten().collect();
        earlier.sort_by_cached_key(|file| file.metadata().and_then(|m| m.modified()).ok());
        for file in earlier.iter().rev().skip(DRAFTS_MAX - 1) {
            fs::remove_file(file.path())?;
        }
        let application = plan.application.map(|known| known.key.to_owned());
        let head = DraftHead { application, name: plan.name, values: plan.values };
        let bytes = [serde_json::to_vec(&head)?, plan.package.to_zip()?].join(&b'\n');
        let number = u64::from_be_bytes(cluster::random()?);
        write_new_private(&folder.join(number.to_string()), &bytes)?;
        anyhow::Ok(number)
    };
    write().map_err(|error| SetupRefusal::quoting(error.context(folder.display().to_string())))
}

/// Deletes the drafts of a module that has been set up.
pub(super) fn discard(site: &SetupSite, name: &str) {
    for file in fs::read_dir(folder(site)).into_iter().flatten().flatten() {
        let number = file.file_name().to_string_lossy().parse().ok();
        if number.is_some_and(|number| load(site, number).is_ok_and(|plan| plan.name == name))
            && let Err(error) = fs::remove_file(file.path())
        {
            tracing::warn!(%error, "cannot delete a draft of the set-up");
        }
    }
}

pub(super) fn load(site: &SetupSite, number: u64) -> SetupResult<SetupPlan> {
    let read = || {
        let bytes = fs::read(folder(site).join(number.to_string())).ok()?;
        let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
        let head: DraftHead = serde_json::from_slice(parts.next()?).ok()?;
        let application = head.application.as_deref().and_then(KnownApplication::named);
        let plan = SetupPlan::of_package(parts.next()?, head.name).ok()?;
        Some(SetupPlan { application, values: head.values, ..plan })
    };
    read().ok_or_else(|| words::draft_gone(site.language).into())
}
