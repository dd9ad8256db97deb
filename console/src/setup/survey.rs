//! The survey: collects facts about an application on each server, such as its version, services
//! and folders. It changes nothing, and leaves the evaluation to `checks`.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    net::IpAddr,
    path::Path,
    time::Duration,
};

use anyhow::Context;
use axum::{
    Json,
    extract::State,
    routing::{get, post},
};
use havre_runtime::api::{NodeDescription, routes::RefusedRequest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(super) use self::folder::FolderFacts;
use super::{
    SetupResult,
    applications::{APPLICATIONS, ApplicationNeeds, KnownApplication},
    blocking,
    plan::{PlannedModule, virtual_addresses},
    question::SetupValues,
    site::{SetupSite, retry_for},
};
use crate::{
    context::ConsoleState,
    machine::{AddressUse, ServiceFacts, SetupMachine},
    routes::{ApiOperation, RouteTable},
    settings::preflight::resources::SURVEY,
    words::Language,
};

mod folder;

const FOUND: &str = "/api/v1/setup/applications";
pub(super) const USERS: &str = "/etc/passwd";
pub(super) const GROUPS: &str = "/etc/group";
/// How long to wait for the daemons of servers that have only just joined.
const START_WAIT_LIMIT: Duration = Duration::from_secs(10);
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The time limit for counting the files of all folders.
const COUNTING: Duration = Duration::from_secs(3);

/// The answers that a server suggests, for each application that is installed there.
type InstalledApplications = BTreeMap<String, SetupValues>;

/// The applications that are installed on each server, local server first.
pub struct FoundApplications(Vec<(String, InstalledApplications)>);

#[derive(Serialize, Deserialize, JsonSchema)]
struct SurveyRequest {
    application: Option<String>,
    values: SetupValues,
    folders: Vec<String>,
    addresses: Vec<IpAddr>,
}

/// The facts about one server. Services, folders and files that do not exist have no entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ServerSurvey {
    pub(super) havre: String,
    /// The version of the application's program.
    pub(super) version: Option<String>,
    pub(super) addresses: BTreeMap<String, AddressUse>,
    pub(super) services: BTreeMap<String, ServiceFacts>,
    pub folders: BTreeMap<String, FolderFacts>,
    pub(super) files: BTreeMap<String, String>,
}

pub(super) fn routes(table: &mut RouteTable) {
    let found = ApiOperation::get(FOUND, "The known applications that are installed on this node.");
    table.api(found.answers::<InstalledApplications>(), get(find_here));
    let survey = ApiOperation::post(SURVEY, "Collects facts about an application on this node.");
    table.api(survey.takes::<SurveyRequest>().answers::<ServerSurvey>(), post(survey_here));
}

impl FoundApplications {
    pub async fn on(site: &SetupSite) -> SetupResult<Self> {
        let ask = || site.ask(site.nodes(), |client| async move { client.get(FOUND).await });
        let mut all = retry_for(START_WAIT_LIMIT, ask).await?;
        all.sort_by_key(|(node, _)| node != site.membership.name());
        Ok(Self(all))
    }

    /// Returns the servers on which the application is installed, as a comma-separated list.
    pub fn servers(&self, application: &KnownApplication) -> Option<String> {
        let having = self.0.iter().filter(|(_, all)| all.contains_key(application.key));
        having.map(|(node, _)| node.clone()).reduce(|list, node| format!("{list}, {node}"))
    }

    pub fn values(&self, application: &KnownApplication) -> SetupValues {
        self.0.iter().find_map(|(_, all)| all.get(application.key)).cloned().unwrap_or_default()
    }
}

/// Surveys the module's servers one at a time. If two servers probed an IP address at the same
/// time, each would conclude that the other server already uses that address.
pub(super) async fn of(
    site: &SetupSite,
    module: &PlannedModule,
) -> SetupResult<Vec<(String, ServerSurvey)>> {
    let request = SurveyRequest {
        application: module.application.map(|known| known.key.to_owned()),
        values: module.values.clone(),
        folders: module.folders(),
        addresses: virtual_addresses(&module.config),
    };
    let mut all = Vec::new();
    for node in &module.members {
        let survey = site.client(node).post(SURVEY, &request).await;
        all.push((node.clone(), survey.map_err(|error| site.failed_on(node, error))?));
    }
    Ok(all)
}

async fn find_here() -> Result<Json<InstalledApplications>, RefusedRequest> {
    let find = |known: &KnownApplication| Some((known.key.to_owned(), (known.find)()?));
    Ok(Json(blocking(move || anyhow::Ok(APPLICATIONS.iter().filter_map(find).collect())).await?))
}

async fn survey_here(
    State(console): ConsoleState,
    Json(request): Json<SurveyRequest>,
) -> Result<Json<ServerSurvey>, RefusedRequest> {
    Ok(Json(blocking(move || request.answer(console.machine)).await?))
}

impl SurveyRequest {
    fn needs(&self) -> anyhow::Result<ApplicationNeeds> {
        let Some(key) = &self.application else { return Ok(ApplicationNeeds::default()) };
        let known = KnownApplication::named(key);
        let known = known.with_context(|| {
            format!("this server does not know the application {key}: upgrade havre")
        })?;
        for question in known.questions() {
            question
                .take(Language::En, self.values.get(&question.name).map_or("", String::as_str))?;
        }
        Ok((known.needs)(&self.values))
    }

    fn answer(self, machine: &dyn SetupMachine) -> anyhow::Result<ServerSurvey> {
        let needs = self.needs()?;
        let mut survey = ServerSurvey {
            havre: NodeDescription::own().version,
            version: needs.program.and_then(|(path, option)| machine.version(&path, option).ok()),
            ..ServerSurvey::default()
        };
        for address in self.addresses {
            let found = machine.address_use(address).context(address)?;
            survey.addresses.insert(address.to_string(), found);
        }
        for (name, _) in needs.services {
            survey.services.extend(machine.service(&name)?.map(|facts| (name, facts)));
        }
        let share = COUNTING.div_f64(self.folders.len().max(1) as f64);
        for path in self.folders {
            let facts = if_there(FolderFacts::of(machine, Path::new(&path), share), &path)?;
            let databases = needs.databases.and_then(|count| count(Path::new(&path)));
            survey.folders.extend(facts.map(|facts| (path, FolderFacts { databases, ..facts })));
        }
        let accounts = [USERS, GROUPS].into_iter().filter(|_| cfg!(unix)).map(String::from);
        for path in needs.files.into_iter().chain(accounts) {
            survey.files.extend(if_there(text_of(&path), &path)?.map(|text| (path, text)));
        }
        Ok(survey)
    }
}

fn if_there<T>(read: io::Result<T>, path: &str) -> anyhow::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| path.to_owned()),
    }
}

/// Opens a regular file. A symbolic link is followed only if root owns it, because the
/// application's user could otherwise make the set-up show and copy any file of root's.
#[cfg(unix)]
fn open_trusted(path: &Path) -> io::Result<fs::File> {
    use std::os::unix::fs::MetadataExt as _;
    const LINKS_MAX: usize = 8;
    let identity = |it: fs::Metadata| (it.dev(), it.ino(), it.ctime(), it.ctime_nsec());
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        // Each result is compared with this entry, because the entry may be replaced meanwhile.
        let entry = fs::symlink_metadata(&path)?;
        if entry.is_file() {
            let file = fs::File::open(&path)?;
            if identity(file.metadata()?) == identity(entry) {
                return Ok(file);
            }
        } else if entry.is_symlink() && entry.uid() == 0 {
            let target = fs::read_link(&path)?;
            if identity(fs::symlink_metadata(&path)?) == identity(entry) {
                path = path.with_file_name(target);
            }
        } else {
            break;
        }
    }
    Err(io::Error::other(
        "neither a regular file nor a link that root owns: replace it with a file",
    ))
}

#[cfg(windows)]
fn open_trusted(path: &Path) -> io::Result<fs::File> {
    fs::File::open(path)
}

fn text_of(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    if open_trusted(Path::new(path))?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)? as u64
        == FILE_BYTES_MAX
    {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(all(test, unix))]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, lchown, symlink};

    use super::*;

    #[test]
    fn a_link_is_followed_only_if_root_owns_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let link = dir.path().join("link");
        fs::write(dir.path().join("file"), "text").expect("a file");
        symlink("file", &link).expect("a link");
        let read = || text_of(&link.to_string_lossy()).ok();
        if link.symlink_metadata().expect("it exists").uid() == 0 {
            assert_eq!(read().as_deref(), Some("text"));
            lchown(&link, Some(65_534), None).expect("root may do this");
        }
        assert_eq!(read(), None);
    }
}
