//! The process behind `havre lab up`. It owns the servers, and answers the other commands on a Unix
//! socket, one at a time. A request and its reply are one JSON value each.

use std::{
    fs,
    io::{ErrorKind, Read as _},
    net::IpAddr,
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use havre_core::{
    status::{Phase, State},
    verdict::Protection,
};
use serde::{Deserialize, Serialize};

use super::{
    client::ReadBack,
    description::ClientKind,
    driving::{InjectedFaults, LastingFault, ServerFault},
    fitting::FittedModule,
    site::{MACHINES_AND_CLIENT, NODES, TriedSite},
};
use crate::machines::{Lab, directory::LaboratoryDirectory};

const POLL: Duration = Duration::from_millis(10);
/// How long a command may take to send its request, or to read the reply.
const TRANSFER_LIMIT: Duration = Duration::from_secs(5);
/// Havre notices any fault within this time plus a heartbeat timeout. A lost witness takes longest.
const VERDICT_LAG_MAX: Duration = Duration::from_secs(15);
const REQUEST_BYTES_MAX: u64 = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum SessionRequest {
    Status,
    /// Reads all data back, and reports the status.
    Check,
    Fault(ServerFault),
    Down,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SessionReply {
    Status(Box<SessionStatus>),
    Failed(String),
    Down,
}

/// The output of `havre lab status`, as docs/user/test-code.md describes it.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SessionStatus {
    pub(super) module: String,
    pub(super) address: IpAddr,
    pub(super) protection: Protection,
    /// Whether a lasting fault is so recent that `protection` may not reflect it yet.
    #[serde(default)]
    pub(super) verdict_may_lag: bool,
    pub(super) primary: Option<String>,
    pub(super) servers: Vec<ServerStatus>,
    pub(super) client: Option<ClientStatus>,
    pub(super) data: Option<ReadBack>,
    pub(super) ran_twice: Option<String>,
    /// The folder with one script for each server, which runs its arguments there.
    pub(super) commands: PathBuf,
    /// The host's path of the folder that all servers share.
    pub(super) shared: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ServerStatus {
    pub(super) name: String,
    pub(super) address: IpAddr,
    pub(super) faults: Vec<LastingFault>,
    pub(super) state: Option<State>,
    pub(super) phase: Option<Phase>,
    pub(super) runs_application: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ClientStatus {
    /// The number of calls that have begun.
    pub(super) calls: u64,
    pub(super) acknowledged: usize,
    /// The highest number of a call that has succeeded.
    pub(super) last_acknowledged: u64,
    /// The longest time without a successful call since the last `repair`, including a gap that has
    /// not ended.
    pub(super) longest_gap_ms: u64,
    pub(super) last_error: String,
}

struct Session<'m> {
    faults: InjectedFaults,
    site: TriedSite<'m>,
    repaired_at: Instant,
    injected_at: Instant,
}

/// Boots the servers, and then listens on `socket` until it is told to stop or has been idle for
/// `idle_limit`.
pub(super) fn serve(
    module: &FittedModule,
    program: &Path,
    socket: &Path,
    idle_limit: Duration,
) -> Result<()> {
    let directory = LaboratoryDirectory::create("up", false)?.with_sweeper()?;
    let mut site = TriedSite::boot(directory.path(), program, &MACHINES_AND_CLIENT, module, true)?;
    site.install()?;
    let (faults, repaired_at) = (InjectedFaults::default(), Instant::now());
    let mut session = Session { faults, site, repaired_at, injected_at: repaired_at };
    let listener = UnixListener::bind(socket).with_context(|| socket.display().to_string())?;
    listener.set_nonblocking(true)?;
    let ended = session.answer_requests(&listener, idle_limit);
    fs::remove_file(socket)?;
    drop((listener, session, directory));
    ended?.iter().for_each(|stream| reply(stream, &SessionReply::Down));
    Ok(())
}

fn reply(stream: &UnixStream, reply: &SessionReply) {
    // The command may have been interrupted, which must not end the laboratory.
    let _ = serde_json::to_writer(stream, reply);
}

fn request_of(stream: &UnixStream) -> Result<SessionRequest> {
    stream.set_read_timeout(Some(TRANSFER_LIMIT))?;
    stream.set_write_timeout(Some(TRANSFER_LIMIT))?;
    Ok(serde_json::from_reader(stream.take(REQUEST_BYTES_MAX))?)
}

impl Session<'_> {
    /// Returns the connection of the command that ends the session, if a command does.
    fn answer_requests(
        &mut self,
        listener: &UnixListener,
        idle_limit: Duration,
    ) -> Result<Option<UnixStream>> {
        let mut used_at = Instant::now();
        while used_at.elapsed() < idle_limit {
            let stream = match listener.accept() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(POLL);
                    continue;
                }
                accepted => accepted?.0,
            };
            let answer = match request_of(&stream) {
                Ok(SessionRequest::Down) => return Ok(Some(stream)),
                request => request.and_then(|request| self.answer(request)),
            };
            let failed = |error| SessionReply::Failed(format!("{error:#}"));
            reply(&stream, &answer.map(Box::new).map_or_else(failed, SessionReply::Status));
            used_at = Instant::now();
        }
        Ok(None)
    }

    fn answer(&mut self, request: SessionRequest) -> Result<SessionStatus> {
        let mut data = None;
        match request {
            SessionRequest::Fault(fault) => {
                self.site.remarks.clear();
                self.faults.inject(&mut self.site, fault)?;
                self.injected_at = Instant::now();
                if fault == ServerFault::Repair {
                    self.repaired_at = Instant::now();
                }
            }
            SessionRequest::Check => {
                let writes = self.site.has_client() && self.site.module.client == ClientKind::Write;
                ensure!(writes, "the data cannot be checked, because no try/client writes any");
                data = Some(self.site.read_back()?);
            }
            SessionRequest::Status | SessionRequest::Down => {}
        }
        let site = &self.site;
        Ok(SessionStatus {
            module: site.module.name.clone(),
            address: site.module.addresses()[0],
            verdict_may_lag: self.faults.has_any()
                && self.injected_at.elapsed() < VERDICT_LAG_MAX + site.module.timeout,
            protection: self.protection(),
            primary: self.faults.primary(site).map(|node| site.servers.name(node).to_owned()),
            servers: (0..MACHINES_AND_CLIENT.len()).map(|server| self.server(server)).collect(),
            client: site.has_client().then(|| self.client()),
            data,
            ran_twice: site.watch.two_ran(),
            commands: site.servers.doors(),
            shared: site.servers.shared(),
        })
    }

    /// Returns Havre's own verdict, preferably from the primary.
    fn protection(&self) -> Protection {
        let command = format!("timeout 5 havre state --json -m {} || true", self.site.module.name);
        let nodes = self.faults.primary(&self.site).into_iter().chain(NODES);
        let verdict = |node| {
            let printed = self.site.servers.shell(node, &command).ok()?;
            let state: serde_json::Value = serde_json::from_str(&printed).ok()?;
            Protection::deserialize(&state["verdicts"][0]["verdict"]["protection"]).ok()
        };
        let mut live = nodes.filter(|node| self.faults.is_live(*node));
        live.find_map(verdict).unwrap_or(Protection::Unknown)
    }

    fn server(&self, server: usize) -> ServerStatus {
        let is_live_node = NODES.contains(&server) && self.faults.is_live(server);
        let status = is_live_node.then(|| self.site.servers.status(server, &self.site.module.name));
        let status = status.flatten();
        ServerStatus {
            name: self.site.servers.name(server).to_owned(),
            address: Lab::machine_v4(0, server).into(),
            faults: self.faults.of(server),
            state: status.as_ref().map(|it| it.state),
            phase: status.as_ref().map(|it| it.phase),
            runs_application: is_live_node && !self.site.processes(server).is_empty(),
        }
    }

    fn client(&self) -> ClientStatus {
        let record = self.site.record();
        let acknowledged = &record.calls.acknowledged;
        let silence = acknowledged.last().map(|(_, at)| at.elapsed()).unwrap_or_default();
        let gap = record.calls.longest_gap(self.repaired_at).max(silence);
        ClientStatus {
            calls: record.calls.last,
            acknowledged: acknowledged.len(),
            last_acknowledged: acknowledged.iter().map(|(number, _)| *number).max().unwrap_or(0),
            longest_gap_ms: u64::try_from(gap.as_millis()).unwrap_or(u64::MAX),
            last_error: record.complaint,
        }
    }
}
