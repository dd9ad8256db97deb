//! Repairs, which are the changes that the set-up makes to a server outside Havre's own files. Only
//! root and the other nodes can request a repair. Each repair is written to the command log of the
//! affected server.

mod redis;

use std::{
    fmt, fs,
    io::{self, Write},
    path::Path,
};

use axum::{Extension, Json, extract::State, routing::post};
use havre_runtime::{
    api::routes::{Caller, RefusedRequest},
    events::time::now_ms,
    system::host::quoted,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{SetupResult, blocking, site::SetupSite};
use crate::{
    context::ConsoleState,
    machine::SetupMachine,
    routes::{ApiOperation, RouteTable},
    settings::preflight::resources::REPAIR,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SetupRepair {
    DisableService(String),
    StopService(String),
    MakeFolder(String),
    /// Makes the Redis or Valkey server of this service write every change to disk.
    PersistRedis(String),
    /// Replaces a file, and keeps the old version next to it.
    ReplaceFile {
        path: String,
        text: String,
    },
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::post(REPAIR, "Prepares this node for an application.");
    table.api(operation.takes::<SetupRepair>().answers::<()>(), post(repair_here));
}

/// Makes each repair on its node, and stops at the first failure.
pub async fn make(site: &SetupSite, repairs: &[(String, SetupRepair)]) -> SetupResult<()> {
    for (node, repair) in repairs {
        let done = site.client(node).post::<()>(REPAIR, repair).await;
        done.map_err(|error| site.failed_on(node, format!("{repair}: {error}")))?;
    }
    Ok(())
}

async fn repair_here(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(repair): Json<SetupRepair>,
) -> Result<Json<()>, RefusedRequest> {
    let work = move || {
        let done = repair.make(console.machine);
        let outcome = done.as_ref().map_or_else(io::Error::to_string, |()| "accepted".to_owned());
        console.note(&caller, &format!("setup: {repair}"), &outcome);
        done
    };
    Ok(Json(blocking(work).await?))
}

impl SetupRepair {
    fn make(&self, machine: &dyn SetupMachine) -> io::Result<()> {
        match self {
            Self::DisableService(name) => machine.disable(name),
            Self::StopService(name) => machine.stop(name),
            Self::MakeFolder(path) => fs::create_dir_all(path),
            Self::PersistRedis(service) => redis::persist(machine, service),
            Self::ReplaceFile { path, text } => replace(Path::new(path), text),
        }
    }
}

/// Replaces a file atomically, and keeps its owner and mode. After a crash, the file has either the
/// old or the new content.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    // Do not follow a symbolic link, because this runs as root in a folder that the application's
    // user owns.
    let old = fs::symlink_metadata(path)?;
    if !old.is_file() {
        return Err(io::Error::other("not a regular file: change it by hand"));
    }
    let beside = |word: &str| path.with_added_extension(format!("{word}-{}", now_ms()));
    let new = beside("havre");
    let mut file = fs::File::create_new(&new)?;
    let mut write = || {
        file.set_permissions(old.permissions())?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};
            fchown(&file, Some(old.uid()), Some(old.gid()))?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::hard_link(path, beside("before-havre"))?;
        fs::rename(&new, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&new)))
}

impl fmt::Display for SetupRepair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DisableService(name) if cfg!(windows) => {
                write!(f, "Set-Service {} -StartupType Manual", quoted(name))
            }
            Self::StopService(name) if cfg!(windows) => write!(f, "Stop-Service {}", quoted(name)),
            Self::MakeFolder(path) if cfg!(windows) => write!(f, "mkdir {}", quoted(path)),
            Self::DisableService(name) => write!(f, "systemctl disable {name}"),
            Self::StopService(name) => write!(f, "systemctl stop {name}"),
            Self::MakeFolder(path) => write!(f, "mkdir -p '{}'", path.replace('\'', r"'\''")),
            Self::PersistRedis(_) => {
                write!(
                    f,
                    "redis-cli config set {}; ",
                    redis::SETTINGS.join("; redis-cli config set ")
                )?;
                f.write_str("redis-cli config rewrite")
            }
            Self::ReplaceFile { path, .. } => write!(f, "replace {path}"),
        }
    }
}
