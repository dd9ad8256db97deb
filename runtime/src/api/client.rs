//! The client of the daemon's interface that the command line uses.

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
    ErrorReply, ExplainReply, InstalledEntry, LogReply, ModuleVerdict, NodeDescription, NodeNames,
    NodeSnapshot, RemovedModule, StagedConfiguration,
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
/// Longest time for a request that runs no scripts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Error)]
pub enum ClientError {
    #[error(
        "the havre daemon is not running ({}): start it with `{START_DAEMON}`, or give \
         the right --state-dir", .0.display()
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
    #[error("the havre daemon answers something else ({0}): update it, if its release is older")]
    Unusable(String),
}

impl ClientError {
    /// The code, if the daemon has refused the request.
    pub const fn code(&self) -> Option<RefusalCode> {
        if let Self::Refused(refusal) = self { Some(refusal.code) } else { None }
    }
}

/// Why a node is sent a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StagePurpose {
    Apply,
    /// To learn whether it would take it if the module were stopped.
    Trial,
}

/// Talks to the daemon of one state directory.
#[derive(Debug, Clone)]
pub struct AdminClient {
    state_dir: PathBuf,
    socket: PathBuf,
    /// The node to which the daemon passes requests on; `None`: the daemon answers itself.
    node: Option<String>,
    /// For whom it asks, as the command log shall say; `None`: for root.
    person: Option<String>,
}

impl AdminClient {
    /// The client of a state directory's daemon.
    pub fn of(state_dir: &Path) -> Self {
        Self {
            state_dir: state_dir.to_owned(),
            socket: local::socket(state_dir),
            node: None,
            person: None,
        }
    }

    /// The client of another node, by way of this one's daemon.
    #[must_use]
    pub fn on_node(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }

    /// The same client, whose orders the command log ascribes to that person.
    #[must_use]
    pub fn on_behalf(self, person: &str) -> Self {
        Self { person: Some(person.to_owned()), ..self }
    }

    /// Asks any route that answers JSON.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        read(&self.request(Method::GET, path).await?)
    }

    /// Sends JSON to any route that answers JSON.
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

    /// The verdicts that the daemon holds ready; it asks no other node for them.
    pub async fn verdicts(&self) -> Result<Vec<ModuleVerdict>, ClientError> {
        #[derive(serde::Deserialize)]
        struct Cluster {
            modules: Vec<ModuleVerdict>,
        }
        Ok(read::<Cluster>(&self.request(Method::GET, "/api/v1/cluster").await?)?.modules)
    }

    /// Gives an order; `by` names the detector that gives it, so that the loop guard counts it
    /// (`None`: an administrator).
    pub async fn give(
        &self,
        module: &str,
        command: ModuleCommand,
        by: Option<&str>,
    ) -> Result<(), ClientError> {
        let (word, (full, force), by) = (word_of(command), flags_of(command), named("&by=", by));
        let path = format!("/api/v1/modules/{module}/{word}?full={full}&force={force}{by}");
        self.request(Method::POST, &path).await.map(drop)
    }

    /// The last entries of a module's log, or of the node's.
    pub async fn log(
        &self,
        module: Option<&str>,
        count: usize,
        all: bool,
    ) -> Result<LogReply, ClientError> {
        self.some_of_log(module, &format!("count={count}&all={all}")).await
    }

    /// As [`log`](Self::log), without what scripts and people wrote.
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

    /// The last entries of the command log.
    pub async fn commands(&self, count: usize) -> Result<LogReply, ClientError> {
        read(&self.request(Method::GET, &format!("/api/v1/commands?count={count}")).await?)
    }

    /// Writes a text into a module's log; `level` is `I`, `E` or `W`.
    pub async fn print(&self, module: &str, level: char, text: &str) -> Result<(), ClientError> {
        let path = format!("/api/v1/modules/{module}/log?level={level}");
        self.send(Method::POST, &path, Bytes::from(text.to_owned())).await.map(drop)
    }

    /// Which node of a farm takes a client's new connections.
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

    /// Makes the daemon read the active modules again.
    pub async fn reload(&self) -> Result<(), ClientError> {
        self.request(Method::POST, "/api/v1/reload").await.map(drop)
    }

    /// Sends a configuration to the node as a package. Nothing changes there before
    /// [`apply_staged`](Self::apply_staged); a package that could not be applied is refused now.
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

    /// Applies the staged configuration; returns the output of the module's configuration scripts.
    pub async fn apply_staged(&self, module: &str) -> Result<SetupReport, ClientError> {
        let path = format!("/api/v1/configurations/{module}/apply");
        let answer = self.request(Method::POST, &path).await?;
        // A daemon of an earlier release answers with an empty body.
        if answer.is_empty() { Ok(SetupReport::default()) } else { read(&answer) }
    }

    /// Makes the node run a stopped module no longer; returns the output of its `deconfig` script.
    pub async fn deconfigure(&self, module: &str) -> Result<SetupReport, ClientError> {
        let path = format!("/api/v1/configurations/{module}/deconfig");
        read(&self.request(Method::POST, &path).await?)
    }

    /// Removes an installed module that the node does not run.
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

    /// Discards the staged configuration.
    pub async fn unstage(&self, module: &str) -> Result<(), ClientError> {
        let path = format!("/api/v1/configurations/{module}/unstage");
        self.request(Method::POST, &path).await.map(drop)
    }

    pub(super) async fn request(&self, method: Method, path: &str) -> Result<Bytes, ClientError> {
        self.send(method, path, Bytes::new()).await
    }

    /// Any request; returns the body of the answer.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        match timeout(grace_period(path, REQUEST_TIMEOUT), self.ask(method, path, body)).await {
            Ok(answer) => answer,
            Err(_) => Err(ClientError::Silent),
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
            // Routes that take something else do not look at it.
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
            Err(_) => Err(unusable(&answer.status)),
        }
    }
}

fn read<T: DeserializeOwned>(body: &Bytes) -> Result<T, ClientError> {
    serde_json::from_slice(body).map_err(|error| ClientError::Unusable(error.to_string()))
}
