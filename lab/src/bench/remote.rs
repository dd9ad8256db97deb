//! `havre bench --remote`: a module on this node and another one of a running cluster, made and
//! removed by the commands that an administrator would give.

use std::{
    fs::File,
    os::unix::{net::UnixStream, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use havre_core::{
    config::cluster::Lan,
    status::{ModuleStatus, Phase, State},
};
use havre_runtime::{
    api::{self, client::AdminClient},
    network::cluster::ClusterMembership,
};

use super::{
    daemons::{MODULE, MeasuredSettings},
    interrupt,
};
use crate::machines::{
    cluster::{ModuleSpec, write_module},
    directory::LaboratoryDirectory,
};

/// Longest wait for the two empty copies to be in sync.
const SYNC_LIMIT: Duration = Duration::from_secs(20);

/// The other node, and the way to it.
#[derive(Debug, Clone)]
pub(super) struct RemoteNode {
    state_dir: PathBuf,
    pub(super) name: String,
    lan: String,
    /// Held for as long as the measurement runs.
    _lock: Arc<File>,
}

impl RemoteNode {
    pub(super) fn find(state_dir: &Path, name: &str, lan: Option<&str>) -> Result<Self> {
        let membership = ClusterMembership::load(state_dir)
            .context("--remote measures with another node of this node's cluster")?;
        let (cluster, own) = (membership.config(), membership.node());
        let Some(node) = cluster.node_named(name).filter(|node| *node != own) else {
            let others = cluster.node_ids().filter(|node| *node != own);
            let others = Vec::from_iter(others.map(|node| cluster.name_of(node))).join(", ");
            bail!("--remote {name}: the other nodes of this cluster are: {others}");
        };
        let joins = |one: &&Lan| {
            let on = |node| one.nodes.iter().any(|known| known.node == node);
            one.nodes.len() == 2 && on(own) && on(node) && lan.is_none_or(|lan| lan == one.name)
        };
        let lan = cluster.lans.iter().find(joins).with_context(|| {
            let which = lan.map_or(String::new(), |lan| format!(" called {lan}"));
            format!(
                "cluster.xml has no <lan>{which} with just this node and {name}, as a mirror needs"
            )
        })?;
        let path = state_dir.join("bench.lock");
        let lock = File::create(&path).with_context(|| path.display().to_string())?;
        ensure!(lock.try_lock().is_ok(), "another measurement runs on this node: wait for its end");
        let (state_dir, _lock) = (state_dir.to_owned(), Arc::new(lock));
        let found = Self { state_dir, name: name.to_owned(), lan: lan.name.clone(), _lock };
        if found.has_module()? {
            bail!(
                "there is a module {MODULE}. Unless {name} is measuring, remove it:\n{}",
                found.removal()
            );
        }
        Ok(found)
    }

    /// Whether either node has the module.
    fn has_module(&self) -> Result<bool> {
        let lists =
            [self.havre(&["module", "list"])?, self.havre(&["-H", &self.name, "module", "list"])?];
        Ok(lists.iter().flat_map(|list| list.split_whitespace()).any(|word| word == MODULE))
    }

    /// Gives a command, and returns what it printed.
    fn havre(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new(std::env::current_exe().context("this program")?);
        command.arg("--state-dir").arg(&self.state_dir).args(words);
        // A group of its own: Ctrl-C must not leave a change half made.
        let done = command.stdin(Stdio::null()).process_group(0).output()?;
        let said = [done.stdout, done.stderr].concat();
        let said = String::from_utf8_lossy(&said).replace("havre: ", "");
        ensure!(done.status.success(), "`havre {}` says: {}", words.join(" "), said.trim());
        Ok(said)
    }

    fn status(&self) -> Option<ModuleStatus> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let snapshot = runtime.block_on(AdminClient::of(&self.state_dir).status()).ok()?;
        snapshot.node.modules.into_iter().find(|status| status.name == MODULE)
    }

    /// The commands that remove the module: the secondary first, so that it does not take over.
    fn removing(&self) -> Vec<Vec<&str>> {
        let steps: [&[&str]; 4] =
            [&["stop"], &["waitstop"], &["module", "deconfig"], &["module", "uninstall"]];
        let nodes: [&[&str]; 2] = [&["-H", &self.name], &[]];
        let on = |node| steps.map(|step| [node, step, &["-m", MODULE]].concat());
        nodes.into_iter().flat_map(on).collect()
    }

    fn removal(&self) -> String {
        let lines = self.removing().into_iter().map(|words| format!("  havre {}", words.join(" ")));
        Vec::from_iter(lines).join("\n")
    }
}

/// The module, in sync. Dropping it removes it from both nodes, with its data.
pub(super) struct RemoteModule(RemoteNode);

impl RemoteModule {
    /// `directory` is made on both nodes; it is the only entry of its parent.
    pub(super) fn start(
        node: &RemoteNode,
        directory: &Path,
        settings: MeasuredSettings,
    ) -> Result<Self> {
        let folder = LaboratoryDirectory::create("bench-module", false)?;
        let userconfig = settings.userconfig(&node.lan, directory)?;
        let module = ModuleSpec { name: MODULE.into(), userconfig, scripts: scripts(directory)? };
        write_module(folder.path(), &module)?;
        let from = folder.path().to_str().context("the temporary directory's name")?;
        node.havre(&["module", "install", "-m", MODULE, from])?;
        let module = Self(node.clone());
        node.havre(&["module", "config", "-m", MODULE])?;
        node.havre(&["prim", "-m", MODULE])?;
        module.wait_for(State::Alone)?;
        node.havre(&["-H", &node.name, "second", "-m", MODULE])?;
        module.wait_for(State::Prim)?;
        Ok(module)
    }

    /// The process of this node's daemon.
    pub(super) fn daemon_pid(&self) -> Option<u32> {
        let socket = UnixStream::connect(api::socket(&self.0.state_dir)).ok()?;
        let peer = rustix::net::sockopt::socket_peercred(socket).ok()?;
        Some(peer.pid.as_raw_nonzero().get().unsigned_abs())
    }

    pub(super) fn is_in_sync(&self) -> bool {
        self.0.status().is_some_and(|status| status.state == State::Prim)
    }

    fn wait_for(&self, state: State) -> Result<()> {
        let begun = Instant::now();
        let is_there = |status: ModuleStatus| status.state == state && status.phase == Phase::Ready;
        while !self.0.status().is_some_and(is_there) {
            interrupt::check()?;
            if begun.elapsed() > SYNC_LIMIT {
                let mut command = Command::new(std::env::current_exe().context("this program")?);
                command.arg("--state-dir").arg(&self.0.state_dir);
                command.args(["-H", "*", "state", "-v", "-m", MODULE]).status()?;
                bail!("{MODULE} is not {state} after {SYNC_LIMIT:?}, for the reason shown above");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

/// Scripts that make the directory on each node, and remove it.
fn scripts(directory: &Path) -> Result<Vec<(String, String)>> {
    let quoted = |path: Option<&Path>| {
        let path = path.and_then(Path::to_str).context("the directory's name is not UTF-8")?;
        anyhow::Ok(format!("'{}'", path.replace('\'', r"'\''")))
    };
    let own = directory.parent();
    let (data, own, given) =
        (quoted(Some(directory))?, quoted(own)?, quoted(own.and_then(Path::parent))?);
    let check = format!(
        "[ -d {given} ] && exit 0\n\
         echo {given} is no directory on this node: make it, on the disk to be measured\n\
         exit 1"
    );
    let texts = [
        ("confcheck", check),
        ("config", format!("mkdir -p {data}")),
        ("deconfig", format!("rm -rf --one-file-system {own}")),
    ];
    Ok(texts.map(|(name, text)| (name.to_owned(), format!("#!/bin/sh\n{text}\n"))).into())
}

impl Drop for RemoteModule {
    fn drop(&mut self) {
        let node = &self.0;
        // A step fails also where the module never came.
        let failures = Vec::from_iter(node.removing().iter().filter_map(|w| node.havre(w).err()));
        if node.has_module().unwrap_or(true) {
            failures.iter().for_each(|error| eprintln!("{error:#}"));
            eprintln!("{MODULE} may be left. Remove it:\n{}", node.removal());
        }
    }
}
