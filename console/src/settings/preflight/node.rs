//! One node's part of the preflight. The node examines only what its active configuration does not
//! already contain, so that an old fault never blocks an unrelated change.

use std::{env, fs, path::Path as FilePath, time::Duration};

use axum::{
    Json,
    body::Bytes,
    extract::{DefaultBodyLimit, Path, Query, State},
    http::Method,
    routing::post,
};
use futures_util::future::join_all;
use havre_core::{
    config::{
        checker::CheckerKind,
        module::{CheckerClass, ChecksConfig, ProcConfig},
        pattern,
        suggest::nearest,
    },
    ids::ModuleId,
};
use havre_runtime::{
    api::{
        client::{AdminClient, ClientError},
        routes::RefusedRequest,
    },
    packages::{
        archive::{PACKAGE_BYTES_MAX, Package},
        setup::SetupReport,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{net::TcpStream, time::timeout};

use super::{
    Preflight,
    syntax::{self, SyntaxFault},
};
use crate::{
    context::ConsoleState,
    machine::SetupMachine,
    routes::{ApiOperation, RouteTable},
    settings::{draft::SCRIPTS, stored::on_disk},
};

/// Requests below `/api/v1/configurations` may take as long as a script.
const PATH: &str = "/api/v1/configurations/{name}/preflight";
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// The length to which Linux truncates a command name (`TASK_COMM_LEN` minus one).
const NAME_BYTES: usize = 15;

#[derive(Deserialize, JsonSchema)]
struct PreflightQuery {
    /// The module's number.
    id: u16,
    /// Also run the package's script `confcheck`.
    #[serde(default)]
    confcheck: bool,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct PreflightReport {
    pub(super) scripts: Vec<SyntaxFault>,
    /// The programs of custom checkers that the package lacks.
    pub(super) missing_checkers: Vec<String>,
    pub(super) confcheck: SetupReport,
    /// What new checkers would look for in vain at present.
    pub(super) absent: Vec<WatchedTarget>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum WatchedTarget {
    Process {
        name: String,
        /// The name that was probably meant.
        actual: Option<String>,
        /// Whether `name` is a link to `actual`, which is running.
        is_certain: bool,
        /// Whether a program of this name is in the search path, and is no link to another name.
        is_installed: bool,
    },
    Service {
        name: String,
    },
    Port {
        name: String,
    },
}

impl WatchedTarget {
    pub(super) fn name(&self) -> &str {
        let (Self::Process { name, .. } | Self::Service { name } | Self::Port { name }) = self;
        name
    }
}

pub(in crate::settings) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::post(PATH, "Tries a package on this node; changes nothing.");
    let operation = operation.query::<PreflightQuery>().takes_media("application/zip");
    let handler = post(examine).layer(DefaultBodyLimit::max(PACKAGE_BYTES_MAX));
    table.api(operation.answers::<PreflightReport>(), handler);
}

pub(super) async fn ask(
    client: &AdminClient,
    preflight: &Preflight<'_>,
) -> Result<PreflightReport, ClientError> {
    let Preflight { module, id, runs_confcheck, zip, .. } = preflight;
    let path = format!("{}?id={}&confcheck={runs_confcheck}", PATH.replace("{name}", module), id.0);
    let answer = client.send(Method::POST, &path, zip.to_vec().into()).await?;
    serde_json::from_slice(&answer).map_err(|error| ClientError::Unusable(error.to_string()))
}

async fn examine(
    State(console): ConsoleState,
    Path(module): Path<String>,
    Query(query): Query<PreflightQuery>,
    body: Bytes,
) -> Result<Json<PreflightReport>, RefusedRequest> {
    let (machine, id) = (console.machine, ModuleId(query.id));
    let work = on_disk(&console, &module, move |folders, module, cluster| {
        let mut package =
            Package::read(&body).map_err(havre_runtime::packages::ModuleError::from)?;
        let mut checks = folders.preview(module, id, &package, cluster)?.module.config.checks;
        if let Some(active) = folders.active_named(module, cluster) {
            keep_new(&mut checks, &active.config.checks);
        }
        let mut report = PreflightReport {
            missing_checkers: missing_checkers(&checks, &package),
            absent: absent_processes(machine, &checks),
            ..PreflightReport::default()
        };
        if query.confcheck {
            report.confcheck = folders.confcheck(module, id, &package, cluster)?;
        }
        let old = folders.pack_active(module)?.map(|(_, old)| old.files).unwrap_or_default();
        package.files.retain(|path, file| path.starts_with(SCRIPTS) && old.get(path) != Some(file));
        Ok((report, package, checks))
    });
    let (mut report, changed, checks) = work.await?;
    report.scripts = syntax::faults(&changed).await;
    report.absent.extend(closed_ports(&checks).await);
    Ok(Json(report))
}

fn keep_new(checks: &mut ChecksConfig, old: &ChecksConfig) {
    checks.checkers.retain(|new| old.checkers.iter().all(|old| old.kind != new.kind));
    if let (Some(new), Some(old)) = (&mut checks.errd, &old.errd) {
        new.procs.retain(|new| old.procs.iter().all(|old| old.name != new.name));
    }
}

fn missing_checkers(checks: &ChecksConfig, package: &Package) -> Vec<String> {
    let is_there = |exec: &str| {
        let path = format!("{SCRIPTS}{exec}");
        // On Windows, the name may omit the extension.
        let is_it = |file: &String| *file == path || cfg!(windows) && file.starts_with(&path);
        FilePath::new(exec).is_absolute() || package.files.keys().any(is_it)
    };
    let missing = checks.checkers.iter().filter_map(|checker| match &checker.kind {
        CheckerKind::Custom(custom) if !is_there(&custom.exec) => Some(custom.exec.clone()),
        _ => None,
    });
    missing.collect()
}

fn watches_application(class: &CheckerClass) -> bool {
    matches!(class, CheckerClass::Prim | CheckerClass::Both)
}

fn absent_processes(machine: &dyn SetupMachine, checks: &ChecksConfig) -> Vec<WatchedTarget> {
    let running = machine.processes().ok();
    let procs = checks.errd.iter().flat_map(|errd| &errd.procs);
    let needed = procs.filter(|one| one.at_least > Some(0) && watches_application(&one.class));
    let absent = |proc: &ProcConfig| match proc.service {
        true => matches!(machine.service(&proc.name), Ok(None))
            .then(|| WatchedTarget::Service { name: proc.name.clone() }),
        false => absent_process(proc, running.as_ref()?, program_behind(&proc.name)),
    };
    needed.filter_map(absent).collect()
}

/// Looks for a program in the search path. Returns its file name after resolving symbolic links.
fn program_behind(name: &str) -> Option<String> {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut folders = env::split_paths(&path).chain(["/usr/local/sbin".into(), "/usr/sbin".into()]);
    let file = folders.find_map(|folder| fs::canonicalize(folder.join(name)).ok())?;
    Some(file.file_name()?.to_string_lossy().into_owned())
}

/// Returns `None` if the process is among `running`. `program` is the result of [`program_behind`].
fn absent_process(
    proc: &ProcConfig,
    running: &[String],
    program: Option<String>,
) -> Option<WatchedTarget> {
    let runs = |name: &str| {
        let kept = &name.as_bytes()[..name.len().min(NAME_BYTES)];
        running.iter().any(|one| one.as_bytes() == kept)
    };
    let (name, is_installed) = (proc.name.clone(), program.as_ref() == Some(&proc.name));
    if let Some(regex) = &proc.name_regex {
        let regex = pattern::compile(regex).ok()?;
        let absent =
            WatchedTarget::Process { name, actual: None, is_certain: false, is_installed: true };
        return running.iter().all(|one| !regex.is_match(one.as_bytes())).then_some(absent);
    }
    if runs(&name) {
        return None;
    }
    // Suggest the target of a symbolic link only if a process of that name runs. A link alone does
    // not prove that the name is wrong: Debian's `redis-server` is a link too.
    let linked = program.filter(|program| runs(program));
    let similar = nearest(&name, running.iter().map(String::as_str)).filter(|_| !is_installed);
    let (is_certain, actual) = (linked.is_some(), linked.or_else(|| similar.map(str::to_owned)));
    Some(WatchedTarget::Process { name, actual, is_certain, is_installed })
}

async fn closed_ports(checks: &ChecksConfig) -> Vec<WatchedTarget> {
    let checkers = checks.checkers.iter().filter(|one| watches_application(&one.when));
    let tried = checkers.map(|checker| async move {
        let CheckerKind::Tcp(tcp) = &checker.kind else { return None };
        let connected = timeout(CONNECT_LIMIT, TcpStream::connect((&*tcp.addr, tcp.port))).await;
        let name = format!("{}:{}", tcp.addr, tcp.port);
        (!matches!(connected, Ok(Ok(_)))).then_some(WatchedTarget::Port { name })
    });
    join_all(tried).await.into_iter().flatten().collect()
}
