//! The HTTP client with which the command line calls the daemon's API.

mod checks;

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use havre_core::{
    effect::ModuleCommand,
    filter::explain::PacketQuestion,
    status::{ModuleStatus, Refusal, RefusalCode},
};
use http_body_util::Full;
use hyper::{Method, Request, body::Bytes};
use serde::{Serialize, de::DeserializeOwned};
use thiserror::Error;
use tokio::time::timeout;

pub use self::checks::escaped;
use self::checks::named;
use super::{
    CommandReceipt, ErrorReply, ExplainReply, InstalledEntry, LogReply, ModuleVerdict,
    NodeDescription, NodeNames, NodeSnapshot, RemovedModule, StagedConfiguration,
    command::{flags_of, word_of},
    configuration::grace_period,
    local,
    remote::{ExchangeError, exchange},
};
use crate::{
    node::witness::disk::clusters_of_mere_witness,
    packages::setup::SetupReport,
    system::host::{ROOT, SHOW_TRACE, START_DAEMON},
};

const PREFIX: &str = "/api/v1/";
/// The timeout for a request that runs no scripts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits for an API that restarts after a membership change.
const RESTART_LIMIT: Duration = Duration::from_secs(4);
const RESTART_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Error)]
pub enum ClientError {
    #[error(
        "the havre daemon is not running ({}): start it with `{START_DAEMON}`, or give the right \
         --state-dir; on a machine that has no cluster yet, run `havre setup`", .0.display()
    )]
    NotRunning(PathBuf),
    #[error("this machine is a witness and runs no modules: ask a node")]
    Witness,
    #[error("{}: permission denied; run the command as {ROOT}", .0.display())]
    Forbidden(PathBuf),
    #[error("{0}")]
    Refused(Refusal),
    #[error("the havre daemon does not answer: see `{}`", SHOW_TRACE)]
    Silent,
    #[error(
        "unexpected reply from the havre daemon ({0}): update the daemon if its release is older"
    )]
    Unusable(String),
    #[error("the havre daemon does not know this request: update the daemon to this release")]
    UnknownRoute,
}

impl ClientError {
    /// Returns the refusal code, or `None` if this error is not a refusal by the daemon.
    pub const fn code(&self) -> Option<RefusalCode> {
        if let Self::Refused(refusal) = self { Some(refusal.code) } else { None }
    }
}

/// The reason for sending a configuration to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StagePurpose {
    Apply,
    /// The node only checks whether it would accept the configuration for a stopped module.
    Trial,
}

/// An API client for the daemon that uses a given state directory.
#[derive(Debug, Clone)]
pub struct AdminClient {
    state_dir: PathBuf,
    socket: PathBuf,
    /// The node to which the local daemon forwards requests. If `None`, the local daemon handles
    /// them.
    node: Option<String>,
    /// The user to whom the command log attributes the requests. If `None`, that user is root.
    person: Option<String>,
    /// Whether the commands are steps of a change. See [`owed_starts`](super::owed_starts).
    is_change: bool,
}

impl AdminClient {
    /// Creates a client for the daemon that uses `state_dir`.
    pub fn of(state_dir: &Path) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            socket: local::socket(state_dir),
            node: None,
            person: None,
            is_change: false,
        }
    }

    /// Returns a client whose requests the local daemon forwards to `node`.
    #[must_use]
    pub fn on_node(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }

    /// Returns a client whose commands the command log attributes to `person`.
    #[must_use]
    pub fn on_behalf(self, person: &str) -> Self {
        Self { person: Some(person.to_owned()), ..self }
    }

    /// Returns a client whose commands are steps of a change, which an administrator's `stop`
    /// overrules.
    #[must_use]
    pub fn for_change(self) -> Self {
        Self { is_change: true, ..self }
    }

    /// Sends a GET request to `path` and parses the JSON reply.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        read(&self.request(Method::GET, path).await?)
    }

    /// Sends a GET request to `path` and returns the reply as it is.
    pub async fn download(&self, path: &str) -> Result<Bytes, ClientError> {
        self.request(Method::GET, path).await
    }

    /// Posts `body` as JSON to `path` and parses the JSON reply.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).expect("requests are plain values");
        read(&self.send(Method::POST, path, body.into()).await?)
    }

    pub async fn nodes(&self) -> Result<NodeNames, ClientError> {
        read(&self.request(Method::GET, "/api/v1/nodes").await?)
    }

    pub async fn status(&self) -> Result<NodeSnapshot, ClientError> {
        read(&self.request(Method::GET, "/api/v1/status").await?)
    }

    pub async fn module_status(&self, name: &str) -> Result<ModuleStatus, ClientError> {
        let found = self.status().await?.node.modules.into_iter().find(|one| one.name == name);
        found.ok_or_else(|| {
            let text = format!("module \"{name}\" is not configured there");
            ClientError::Refused(Refusal::new(RefusalCode::UnknownModule, text))
        })
    }

    /// Returns the daemon's current verdict on how well each module is protected. The daemon
    /// replies without querying other nodes.
    pub async fn verdicts(&self) -> Result<Vec<ModuleVerdict>, ClientError> {
        #[derive(serde::Deserialize)]
        struct Cluster {
            modules: Vec<ModuleVerdict>,
        }
        Ok(read::<Cluster>(&self.request(Method::GET, "/api/v1/cluster").await?)?.modules)
    }

    /// Sends a command to a module. If a checker issues the command, `by` names the checker, and
    /// the command counts towards the restart limit. For an administrator's command, `by` is
    /// `None`.
    pub async fn give(
        &self,
        module: &str,
        command: ModuleCommand,
        by: Option<&str>,
    ) -> Result<(), ClientError> {
        self.give_for_reply(module, command, by).await.map(drop)
    }

    /// Like [`give`](Self::give), but returns the daemon's reply.
    pub async fn give_for_reply(
        &self,
        module: &str,
        command: ModuleCommand,
        by: Option<&str>,
    ) -> Result<CommandReceipt, ClientError> {
        let (word, (full, force), by) = (word_of(command), flags_of(command), named("&by=", by));
        let change = if self.is_change { "&change=true" } else { "" };
        let path = format!("/api/v1/modules/{module}/{word}?full={full}&force={force}{by}{change}");
        self.request_receipt(&path).await
    }

    async fn request_receipt(&self, path: &str) -> Result<CommandReceipt, ClientError> {
        // A daemon of an earlier release replies without a body.
        Ok(serde_json::from_slice(&self.request(Method::POST, path).await?).unwrap_or_default())
    }

    /// Returns the last entries of a module's log, or of the node's log if `module` is `None`.
    pub async fn log(
        &self,
        module: Option<&str>,
        count: usize,
        all: bool,
    ) -> Result<LogReply, ClientError> {
        self.some_of_log(module, &format!("count={count}&all={all}")).await
    }

    /// Like [`log`](Self::log), but omits the entries that scripts and users wrote.
    pub async fn events(
        &self,
        module: Option<&str>,
        count: usize,
        all: bool,
    ) -> Result<LogReply, ClientError> {
        self.some_of_log(module, &format!("count={count}&all={all}&events=true")).await
    }

    async fn some_of_log(
        &self,
        module: Option<&str>,
        query: &str,
    ) -> Result<LogReply, ClientError> {
        let log = module.map_or("log".to_owned(), |module| format!("modules/{module}/log"));
        read(&self.request(Method::GET, &format!("/api/v1/{log}?{query}")).await?)
    }

    /// Returns the last entries of the command log.
    pub async fn commands(&self, count: usize) -> Result<LogReply, ClientError> {
        read(&self.request(Method::GET, &format!("/api/v1/commands?count={count}")).await?)
    }

    /// Writes `text` to a module's log. `level` is `I`, `E` or `W`.
    pub async fn print(&self, module: &str, level: char, text: &str) -> Result<(), ClientError> {
        let path = format!("/api/v1/modules/{module}/log?level={level}");
        self.send(Method::POST, &path, Bytes::from(text.to_owned())).await.map(drop)
    }

    /// Asks which node of a farm accepts new connections from a given client.
    pub async fn explain(
        &self,
        module: &str,
        question: PacketQuestion,
    ) -> Result<ExplainReply, ClientError> {
        let PacketQuestion { client, addr, protocol, port } = question;
        let protocol = format!("{protocol:?}").to_lowercase();
        let path = format!(
            "/api/v1/modules/{module}/explain?client={}&client_port={}&to={addr}&\
             protocol={protocol}&port={port}",
            client.addr, client.port
        );
        read(&self.request(Method::GET, &path).await?)
    }

    /// Makes the daemon reload the active modules.
    pub async fn reload(&self) -> Result<(), ClientError> {
        self.request(Method::POST, "/api/v1/reload").await.map(drop)
    }

    /// Keeps `defaultprim` from fetching applications to the node for the next 15 s.
    pub async fn postpone_failback(&self) -> Result<(), ClientError> {
        self.request(Method::POST, "/api/v1/failback/postpone").await.map(drop)
    }

    /// Sends a configuration package to the node, which checks and stores it. The configuration
    /// takes effect only with [`apply_staged`](Self::apply_staged). If the node would be unable to
    /// apply the package, staging fails too.
    pub async fn stage(
        &self,
        module: &str,
        id: u16,
        package: Vec<u8>,
        purpose: StagePurpose,
    ) -> Result<StagedConfiguration, ClientError> {
        let trial = if purpose == StagePurpose::Trial { "&trial=true" } else { "" };
        let path = format!("/api/v1/configurations/{module}/stage?id={id}{trial}");
        read(&self.send(Method::POST, &path, package.into()).await?)
    }

    /// Applies the staged configuration and returns the output of the module's configuration
    /// scripts.
    pub async fn apply_staged(&self, module: &str) -> Result<SetupReport, ClientError> {
        let path = format!("/api/v1/configurations/{module}/apply");
        let answer = self.request(Method::POST, &path).await?;
        // Daemons of earlier releases reply with an empty body.
        if answer.is_empty() { Ok(SetupReport::default()) } else { read(&answer) }
    }

    /// Deactivates a stopped module on the node and returns the output of its `deconfig` script.
    pub async fn deconfigure(&self, module: &str) -> Result<SetupReport, ClientError> {
        let path = format!("/api/v1/configurations/{module}/deconfig");
        read(&self.request(Method::POST, &path).await?)
    }

    /// Removes an installed module that is not active on the node.
    pub async fn uninstall(&self, module: &str) -> Result<RemovedModule, ClientError> {
        let path = format!("/api/v1/configurations/{module}/uninstall");
        read(&self.request(Method::POST, &path).await?)
    }

    pub async fn installed(&self) -> Result<Vec<InstalledEntry>, ClientError> {
        read(&self.request(Method::GET, "/api/v1/configurations").await?)
    }

    pub async fn about(&self) -> Result<NodeDescription, ClientError> {
        read(&self.request(Method::GET, "/api/v1/about").await?)
    }

    /// Returns the `same:` lines of the module's repeated `confcheck`.
    pub(crate) async fn same_values(&self, module: &str) -> Result<Vec<String>, ClientError> {
        read(&self.request(Method::GET, &format!("/api/v1/configurations/{module}/same")).await?)
    }

    /// Discards the staged configuration.
    pub async fn unstage(&self, module: &str) -> Result<(), ClientError> {
        let path = format!("/api/v1/configurations/{module}/unstage");
        self.request(Method::POST, &path).await.map(drop)
    }

    pub(super) async fn request(&self, method: Method, path: &str) -> Result<Bytes, ClientError> {
        self.send(method, path, Bytes::new()).await
    }

    /// Sends an arbitrary request and returns the body of the reply.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        let answer = self.ask_patiently(method, path, body);
        let answer = timeout(grace_period(path, REQUEST_TIMEOUT), answer).await;
        answer.unwrap_or(Err(ClientError::Silent))
    }

    /// Repeats a request while the API restarts, unless the daemon may have carried it out.
    async fn ask_patiently(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        let (mut rest, mut is_last) = (RESTART_LIMIT, false);
        loop {
            let answer = self.ask(method.clone(), path, body.clone()).await;
            let may_repeat = match answer {
                Err(ClientError::NotRunning(_)) => true,
                Err(ClientError::Silent) => method == Method::GET,
                _ => false,
            };
            if !may_repeat || is_last {
                return answer;
            }
            // Without the marker, one more attempt is due, because a restart may just have ended.
            is_last = rest.is_zero() || !local::restart_marker(&self.state_dir).exists();
            if !is_last {
                tokio::time::sleep(RESTART_POLL).await;
                rest = rest.saturating_sub(RESTART_POLL);
            }
        }
    }

    async fn ask(&self, method: Method, path: &str, body: Bytes) -> Result<Bytes, ClientError> {
        let unusable = |error: &dyn std::fmt::Display| ClientError::Unusable(error.to_string());
        let path = match (&self.node, path.strip_prefix(PREFIX)) {
            (Some(node), Some(rest)) => format!("{PREFIX}nodes/{node}/{rest}"),
            _ => path.to_owned(),
        };
        let key = if path.contains('?') { "&person=" } else { "?person=" };
        let request = Request::builder()
            .method(method)
            .uri(path + &named(key, self.person.as_deref()))
            .header("host", "havre")
            // Routes that expect a body other than JSON ignore this header.
            .header("content-type", "application/json")
            .body(Full::new(body))
            .map_err(|e| unusable(&e))?;
        let stream = local::connect(&self.socket).await.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => ClientError::Forbidden(self.socket.clone()),
            _ if clusters_of_mere_witness(&self.state_dir).is_some() => ClientError::Witness,
            _ => ClientError::NotRunning(self.socket.clone()),
        })?;
        let answer = exchange(stream, request).await.map_err(|error| match error {
            ExchangeError::Unanswered(_) => ClientError::Silent,
            ExchangeError::Unreadable(error) => unusable(&error),
        })?;
        if answer.status.is_success() {
            return Ok(answer.body);
        }
        match serde_json::from_slice::<ErrorReply>(&answer.body) {
            Ok(problem) => Err(ClientError::Refused(problem.into())),
            Err(_) if answer.status == hyper::StatusCode::NOT_FOUND => {
                Err(ClientError::UnknownRoute)
            }
            Err(_) => Err(unusable(&answer.status)),
        }
    }
}

fn read<T: DeserializeOwned>(body: &Bytes) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|error| ClientError::Unusable(error.to_string()))
}
