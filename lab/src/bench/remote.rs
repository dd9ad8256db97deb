//! `havre bench --remote`: measures a temporary module on this node and another node of a running
//! cluster. The module is installed and removed with the commands that an administrator would use.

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

/// How long the two empty copies may take to get in sync.
const SYNC_LIMIT: Duration = Duration::from_secs(20);

/// The other node, and the network that connects it to this node.
#[derive(Debug, Clone)]
pub(super) struct RemoteNode {
    state_dir: PathBuf,
    pub(super) name: String,
    lan: String,
    /// A lock that keeps a second benchmark from running on this node at the same time.
    _lock: Arc<File>,
}

impl RemoteNode {
    pub(super) fn find(state_dir: &Path, name: &str, lan: Option<&str>) -> Result<Self> {
        let membership = ClusterMembership::load(state_dir)
            .context("--remote needs this node to be a member of a cluster")?;
        let (cluster, own) = (membership.config(), membership.node());
        let Some(node) = cluster.node_named(name).filter(|node| *node != own) else {
            let others = cluster.node_ids().filter(|node| *node != own);
            let others = Vec::from_iter(others.map(|node| cluster.name_of(node))).join(", ");
            bail!(
                "--remote {name}: no other node has this name; the other nodes of this cluster \
                are: {others}"
            );
        };
        let joins = |one: &&Lan| {
            let on = |node| one.nodes.iter().any(|known| known.node == node);
            one.nodes.len() == 2 && on(own) && on(node) && lan.is_none_or(|lan| lan == one.name)
        };
        let lan = cluster.lans.iter().find(joins).with_context(|| {
            let which = lan.map_or(String::new(), |lan| format!(" called {lan}"));
            format!(
                "a mirror needs a <lan>{which} that contains only this node and {name}, but \
                 cluster.xml has none"
            )
        })?;
        let path = state_dir.join("bench.lock");
        let lock = File::create(&path).with_context(|| path.display().to_string())?;
        ensure!(
            lock.try_lock().is_ok(),
            "another benchmark is running on this node: wait until it has finished"
        );
        let (state_dir, _lock) = (state_dir.to_owned(), Arc::new(lock));
        let found = Self { state_dir, name: name.to_owned(), lan: lan.name.clone(), _lock };
        if found.has_module()? {
            bail!(
                "the module {MODULE} already exists. Unless {name} is running a benchmark, remove \
                 the module:\n{}",
                found.removal_text()
            );
        }
        Ok(found)
    }

    /// Returns whether the benchmark's module is installed on either node.
    fn has_module(&self) -> Result<bool> {
        let lists =
            [self.havre(&["module", "list"])?, self.havre(&["-H", &self.name, "module", "list"])?];
        Ok(lists.iter().flat_map(|list| list.split_whitespace()).any(|word| word == MODULE))
    }

    /// Runs a `havre` command and returns its output.
    fn havre(&self, words: &[&str]) -> Result<String> {
        let mut command = Command::new(std::env::current_exe().context("this program")?);
        command.arg("--state-dir").arg(&self.state_dir).args(words);
        // Use a separate process group, so that Ctrl-C cannot interrupt the command in the middle
        // of a change.
        let done = command.stdin(Stdio::null()).process_group(0).output()?;
        let printed = [done.stdout, done.stderr].concat();
        let printed = String::from_utf8_lossy(&printed).replace("havre: ", "");
        ensure!(done.status.success(), "`havre {}` failed: {}", words.join(" "), printed.trim());
        Ok(printed)
    }

    fn status(&self) -> Option<ModuleStatus> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let snapshot = runtime.block_on(AdminClient::of(&self.state_dir).status()).ok()?;
        snapshot.node.modules.into_iter().find(|status| status.name == MODULE)
    }

    /// Returns the commands that remove the module. The secondary comes first, so that it does not
    /// take over.
    fn removal_commands(&self) -> Vec<Vec<&str>> {
        let steps: [&[&str]; 4] =
            [&["stop"], &["waitstop"], &["module", "deconfig"], &["module", "uninstall"]];
        let nodes: [&[&str]; 2] = [&["-H", &self.name], &[]];
        let on = |node| steps.map(|step| [node, step, &["-m", MODULE]].concat());
        nodes.into_iter().flat_map(on).collect()
    }

    fn removal_text(&self) -> String {
        let lines =
            self.removal_commands().into_iter().map(|words| format!("  havre {}", words.join(" ")));
        Vec::from_iter(lines).join("\n")
    }
}

/// The benchmark's module, in sync on both nodes. Dropping this value removes the module and its
/// data from both nodes.
pub(super) struct RemoteModule(RemoteNode);

impl RemoteModule {
    /// Installs and starts the module. `directory` is created on both nodes, and must be the only
    /// entry of its parent.
    pub(super) fn start(
        node: &RemoteNode,
        directory: &Path,
        settings: MeasuredSettings,
    ) -> Result<Self> {
        let folder = LaboratoryDirectory::create("bench-module", false)?;
        let userconfig = settings.userconfig(&node.lan, directory)?;
        let module = ModuleSpec { name: MODULE.into(), userconfig, scripts: scripts(directory)? };
        write_module(folder.path(), &module)?;
        let from = folder.path().to_str().context("the temporary directory's name is not UTF-8")?;
        node.havre(&["module", "install", "-m", MODULE, from])?;
        let module = Self(node.clone());
        node.havre(&["module", "config", "-m", MODULE])?;
        node.havre(&["prim", "-m", MODULE])?;
        module.wait_for(State::Alone)?;
        node.havre(&["-H", &node.name, "second", "-m", MODULE])?;
        module.wait_for(State::Prim)?;
        Ok(module)
    }

    /// Returns the PID of this node's daemon.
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

/// Returns the module's scripts, which create and remove the directory on each node.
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
        // Print the errors only if the module is still installed afterwards. A failed command alone
        // means little, because it also fails on a node that never had the module.
        let failures =
            Vec::from_iter(node.removal_commands().iter().filter_map(|w| node.havre(w).err()));
        if node.has_module().unwrap_or(true) {
            failures.iter().for_each(|error| eprintln!("{error:#}"));
            eprintln!(
                "{MODULE} may still be installed. To remove it, run:\n{}",
                node.removal_text()
            );
        }
    }
}
