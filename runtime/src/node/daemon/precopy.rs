//! The daemon's part in a *pre-copy*, which fills a mirror's next secondary while the present one
//! stays in sync. The next secondary opens only the module's data path for it. The node's state
//! machines do not have the module yet, so that copy can never take over.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use havre_core::{
    effect::{Outcome, OverwriteRight, PrecopyProgress, PrecopyRequest, VolumeRequest},
    generation::Generation,
    ids::{ModuleId, NodeId},
    replication::source::PRECOPY_LEASE,
};
use tokio::time::{Instant, timeout};

use super::live::RunningModules;
use crate::{node::os::Os, packages::InstalledModule};

/// The time limit for a data path's reply. It is below the timeout of the API's client.
const REPLY_LIMIT: Duration = Duration::from_secs(15);
/// The directories are released if a running copy has not been renewed for this long.
const RENEWAL_LIMIT: Duration = Duration::from_secs(45);

#[derive(Debug)]
pub enum PrecopyCommand {
    /// On the primary: begin or continue to send to this node.
    Send(NodeId),
    /// On the next secondary: receive this module from the primary.
    Receive {
        module: Box<InstalledModule>,
        source: NodeId,
        generation: Generation,
    },
    /// On the next secondary: keep receiving.
    Renew,
    /// On the next secondary: close the data path, and expect the module to be installed.
    Finish,
    Cancel,
}

/// A module whose data this node is receiving, or has received.
pub(super) struct IncomingModule {
    name: String,
    is_finished: bool,
    until: Instant,
}

impl<O: Os> RunningModules<O> {
    /// Carries out a command. Only the primary reports the progress.
    pub(super) async fn precopy(
        &mut self,
        id: ModuleId,
        command: PrecopyCommand,
    ) -> Result<Option<PrecopyProgress>> {
        match command {
            PrecopyCommand::Send(node) => {
                let name = self.membership.stream_security()?.name_of(node);
                let certificate_name = name.context("the node is unknown")?.to_str().into_owned();
                let request = PrecopyRequest::Continue { node, certificate_name };
                if let Outcome::Precopy(it) =
                    self.volume(id, VolumeRequest::Precopy(request)).await?
                {
                    return Ok(Some(it));
                }
            }
            PrecopyCommand::Receive { module, source, generation } => {
                self.receive(*module, source, generation).await?
            }
            PrecopyCommand::Renew | PrecopyCommand::Finish => {
                let incoming = self.incoming.get_mut(&id).filter(|it| !it.is_finished);
                let incoming = incoming.context("the node has stopped receiving the copy")?;
                incoming.until = Instant::now() + RENEWAL_LIMIT;
                incoming.is_finished = matches!(command, PrecopyCommand::Finish);
                if incoming.is_finished {
                    incoming.until = Instant::now() + PRECOPY_LEASE;
                    self.close(id).await.inspect_err(|_| drop(self.incoming.remove(&id)))?;
                }
            }
            PrecopyCommand::Cancel if self.modules.contains_key(&id) => {
                self.volume(id, VolumeRequest::Precopy(PrecopyRequest::Cancel)).await?;
            }
            PrecopyCommand::Cancel => drop(self.end_incoming(id).await),
        }
        Ok(None)
    }

    async fn receive(
        &mut self,
        mut module: InstalledModule,
        source: NodeId,
        generation: Generation,
    ) -> Result<()> {
        let id = module.id;
        ensure!(!self.modules.contains_key(&id), "the node already has a module with the same id");
        self.end_incoming(id).await;
        // No script may run before the module is installed.
        module.config.user = None;
        self.os.install(&module).await?;
        let until = Instant::now() + RENEWAL_LIMIT;
        self.incoming.insert(id, IncomingModule { name: module.name, is_finished: false, until });
        self.volume(id, VolumeRequest::Prepare).await?;
        let (quarantine_as, full) = (Some(generation), true);
        self.volume(
            id,
            VolumeRequest::Follow {
                source,
                generation,
                quarantine_as,
                full,
                overwrites: OverwriteRight::Always,
            },
        )
        .await
        .map(drop)
    }

    async fn volume(&self, id: ModuleId, request: VolumeRequest) -> Result<Outcome> {
        let outcome = timeout(REPLY_LIMIT, self.os.volume(id, request)).await.ok();
        match outcome.context("the data path does not respond: check the node's disks")? {
            Outcome::Failed(reason) => bail!(reason),
            outcome => Ok(outcome),
        }
    }

    async fn close(&self, id: ModuleId) -> Result<()> {
        let closed = self.volume(id, VolumeRequest::Close { clean: true }).await;
        let removed = timeout(REPLY_LIMIT, self.os.remove(id)).await;
        closed.and(removed.context("the data path does not end: check the node's disks"))
    }

    /// Forgets the pre-copy with this id. Returns the module's name if that copy was finished.
    pub(super) async fn end_incoming(&mut self, id: ModuleId) -> Option<String> {
        let IncomingModule { name, is_finished, .. } = self.incoming.remove(&id)?;
        if !is_finished && let Err(error) = self.close(id).await {
            tracing::warn!(module = name, %error, "cannot end the copy for a move");
        }
        is_finished.then_some(name)
    }

    /// Allocates a module's resources, and tells its data path of a finished pre-copy.
    pub(super) async fn install_resources(&mut self, module: &InstalledModule) -> Result<()> {
        let received = self.end_incoming(module.id).await;
        self.os.install(module).await?;
        if received.as_ref() == Some(&module.name) {
            // A failure costs only a full comparison.
            let _ = self.volume(module.id, VolumeRequest::Precopy(PrecopyRequest::Trust)).await;
        }
        Ok(())
    }

    /// Waits until a pre-copy has expired, and returns its module.
    pub(super) async fn next_abandoned(&self) -> ModuleId {
        let Some((id, first)) = self.incoming.iter().min_by_key(|(_, it)| it.until) else {
            return std::future::pending().await;
        };
        tokio::time::sleep_until(first.until).await;
        *id
    }

    pub(super) async fn end_all_incoming(&mut self) {
        while let Some(id) = self.incoming.keys().next().copied() {
            self.end_incoming(id).await;
        }
    }
}
