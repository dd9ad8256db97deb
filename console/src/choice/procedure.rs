//! The commands that turn a choice of data into a running pair: the other node stops, the chosen
//! node starts as primary, and the other node starts as secondary. If the chosen node already runs
//! the application, it is not interrupted.
//!
//! If the procedure is interrupted or fails, the nodes that it has stopped start again by
//! themselves. Until the chosen node is given `prim`, that undoes the choice. From then on, the
//! other node starts only as secondary.

use std::time::{Duration, Instant};

use havre_core::{
    config::edit,
    effect::ModuleCommand,
    generation::CopyState,
    status::{MirrorSafeguards, ModuleStatus, Phase, State, WaitReason},
};
use havre_runtime::{
    api::{
        client::ClientError,
        distribution::{DistributionRefused, PackageDistribution},
        owed_starts::StartDuty,
        routes::Caller,
    },
    packages::{ModuleFolders, archive::CONFIGURATION},
    system::tasks,
};
use thiserror::Error;
use tokio::time::sleep;

use super::OpenChoice;
use crate::{context::Console, settings::claim::HeldClaims, words::Language};

/// The timeout of one step. With the default timeouts, this covers a script and its forced retry.
const STEP_LIMIT: Duration = Duration::from_mins(11);
/// How long a node may stay in the phase NotReady. A node that stays there for longer than a lease
/// lasts will not continue without help.
const BLOCKED_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(100);

/// Why a choice could not be completed.
#[derive(Debug, Error)]
pub(super) enum ChoiceFailure {
    /// Another user is changing the module, or a node does not confirm the claim.
    #[error("{0}")]
    Unclaimed(String),
    #[error("{0}: {1}")]
    Request(String, ClientError),
    #[error("the module no longer exists on {0}")]
    Removed(String),
    #[error(
        "{0} is running the application and cannot be reached from here: repair the network; if \
         you stop the application on that server instead, its newer data will be missing here"
    )]
    OutOfReach(String),
    #[error("{node} is {state}: {reason}")]
    Stuck { node: String, state: State, reason: String },
    #[error("the quorum cannot be changed in the active settings of this server")]
    Unwritable,
    #[error(transparent)]
    Settings(#[from] DistributionRefused),
}

#[derive(Debug)]
pub(super) struct ChosenData {
    module: String,
    pub(super) keep: String,
    pub(super) other: String,
    other_answers: bool,
    serves: bool,
    /// Whether the start must be forced, because the copy may be inconsistent.
    force: bool,
    witness: Option<WitnessChange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WitnessChange {
    /// The chosen node runs without the witness. The lost node keeps the previous settings, so it
    /// waits when it comes back.
    Drop,
    /// Both nodes use the witness again.
    Restore,
}

impl ChosenData {
    /// Returns `None` unless `keep` is a node of the module and is responding.
    pub(super) fn of(open: &OpenChoice<'_>, keep: &str) -> Option<Self> {
        let place = open.copies.iter().position(|(node, _)| *node == keep)?;
        let (status, (other, other_status)) = (open.copies[place].1?, open.copies[1 - place]);
        Some(Self {
            module: open.module.to_owned(),
            keep: keep.to_owned(),
            other: other.to_owned(),
            other_answers: other_status.is_some(),
            serves: is_primary(status.state),
            force: status.lineage.copy == CopyState::Inconsistent,
            witness: open.drops_witness().then_some(WitnessChange::Drop),
        })
    }

    /// Returns the steps that re-enable the witness, which an operator had disabled as a last
    /// resort. The primary is restarted, because the quorum policy can change only while a module
    /// is stopped.
    pub(super) fn with_witness_again(module: &str, primary: &str, secondary: &str) -> Self {
        Self {
            module: module.to_owned(),
            keep: primary.to_owned(),
            other: secondary.to_owned(),
            other_answers: true,
            serves: false,
            force: false,
            witness: Some(WitnessChange::Restore),
        }
    }

    /// Returns the steps that let `keep` run without its lost peer and without the witness.
    pub(super) fn without_witness(module: &str, keep: &str, lost: &str, force: bool) -> Self {
        let (other_answers, witness) = (false, Some(WitnessChange::Drop));
        Self { other_answers, force, witness, ..Self::with_witness_again(module, keep, lost) }
    }

    /// Returns the equivalent command lines.
    pub(super) fn commands(&self) -> String {
        let on = |node: &str, verb: &str| format!("havre -H {node} {verb} -m {}\n", self.module);
        let stop = |node: &str| on(node, "stop") + &on(node, "waitstop");
        let prim = if self.force { "prim --force" } else { "prim" };
        match self.witness {
            Some(WitnessChange::Restore) => return on(&self.keep, "prim --with-witness"),
            Some(WitnessChange::Drop) => {
                return on(&self.keep, &format!("{prim} --without-witness"));
            }
            None => {}
        }
        let steps = [
            (self.other_answers, stop(&self.other)),
            (!self.serves, stop(&self.keep)),
            (!self.serves, on(&self.keep, prim)),
            (self.other_answers, on(&self.other, "second")),
        ];
        steps.into_iter().filter_map(|(needed, lines)| needed.then_some(lines)).collect()
    }

    pub(super) async fn carry_out(
        &self,
        console: &Console,
        caller: &Caller,
    ) -> Result<(), ChoiceFailure> {
        let mut claims = HeldClaims::new(console, caller, &self.module);
        let done = self.claim_and_run(console, caller, &mut claims).await;
        claims.release().await;
        let outcome = done.as_ref().map_or_else(ToString::to_string, |()| "accepted".to_owned());
        console.note(
            caller,
            &format!("keep the data of {} -m {}", self.keep, self.module),
            &outcome,
        );
        done
    }

    /// Claims (locks) the module on the nodes involved, then runs the steps. If two users choose at
    /// the same time, only one of them gets the claims. That holds even if they use the consoles of
    /// different servers.
    async fn claim_and_run<'a>(
        &self,
        console: &'a Console,
        caller: &Caller,
        claims: &mut HeldClaims<'a>,
    ) -> Result<(), ChoiceFailure> {
        let takes_part =
            |node: &&String| **node == self.keep || **node == self.other && self.other_answers;
        let nodes = Vec::from_iter(console.nodes().iter().filter(takes_part));
        for node in &nodes {
            let taken = claims.take(node).await;
            taken.map_err(|refusal| ChoiceFailure::Unclaimed(refusal.sentence(Language::En)))?;
        }
        let steps = Steps { chosen: self, console, caller, claims };
        tokio::select! {
            done = steps.run() => done?,
            never = claims.renew() => match never {},
        }
        claims.note_start(&Vec::from_iter(nodes.into_iter().cloned()), StartDuty::Done).await;
        Ok(())
    }
}

fn is_primary(state: State) -> bool {
    matches!(state, State::Alone | State::Prim)
}

fn sees_primary(status: &ModuleStatus) -> bool {
    status.peers.iter().filter_map(|peer| peer.state).any(|(state, _)| is_primary(state))
}

fn has_given_way(status: &ModuleStatus) -> bool {
    status.safeguards.as_ref().is_some_and(MirrorSafeguards::has_given_way)
}

struct Steps<'a> {
    chosen: &'a ChosenData,
    console: &'a Console,
    caller: &'a Caller,
    claims: &'a HeldClaims<'a>,
}

impl Steps<'_> {
    async fn run(&self) -> Result<(), ChoiceFailure> {
        let chosen @ ChosenData { keep, other, .. } = self.chosen;
        if chosen.other_answers {
            let duty = if chosen.serves { StartDuty::OwedAsSecondary } else { StartDuty::Owed };
            self.stop(other, duty).await?;
        } else if sees_primary(&self.status(keep).await?) {
            return Err(ChoiceFailure::OutOfReach(other.clone()));
        }
        let restores = chosen.witness == Some(WitnessChange::Restore);
        let mut outcome = Ok(());
        if chosen.witness.is_some() || !is_primary(self.status(keep).await?.state) {
            // Without the witness, only `prim` looks out for a primary that is not heard.
            let drops = chosen.witness == Some(WitnessChange::Drop);
            self.stop(keep, if drops { StartDuty::OwedAsSecondary } else { StartDuty::Owed })
                .await?;
            match chosen.witness {
                // If the new settings are refused, the application restarts with its previous
                // settings.
                Some(WitnessChange::Restore) => {
                    outcome = self.set_quorum(None, &[keep, other]).await
                }
                Some(WitnessChange::Drop) => {
                    if let Err(refusal) = self.set_quorum(Some("none"), &[keep]).await {
                        return self.give(keep, ModuleCommand::Start).await.and(Err(refusal));
                    }
                }
                None => {}
            }
            // The node refuses `prim` while its peer's heartbeats show a primary. They may still do
            // so after the peer's API has reported the stop, so wait until they change.
            self.until(keep, |own| !sees_primary(own)).await?;
            // Both copies are equal if the witness is restored, so either node may then serve.
            if chosen.other_answers && !restores {
                self.owe(other, StartDuty::OwedAsSecondary).await?;
            }
            self.give(keep, ModuleCommand::Prim { full_resync: false, force: chosen.force })
                .await?;
            self.owe(keep, StartDuty::Owed).await?;
        }
        let serves = |own: &ModuleStatus| is_primary(own.state) && own.phase == Phase::Ready;
        match self.until(keep, |own| serves(own) || has_given_way(own)).await {
            Ok(()) if has_given_way(&self.status(keep).await?) => return self.withdraw().await,
            // The node has not obtained a lease from the witness. Start the secondary, whose vote
            // provides the quorum instead.
            Err(ChoiceFailure::Stuck { state: State::Wait, .. }) if restores => {
                self.give(other, ModuleCommand::Second { full_resync: false }).await?;
                return self.until(keep, serves).await.and(outcome);
            }
            started => started?,
        }
        if chosen.other_answers {
            let has_no_heartbeat =
                |own: &ModuleStatus| own.peers.iter().all(|peer| peer.state.is_none());
            self.until(other, |own| sees_primary(own) || has_no_heartbeat(own)).await?;
            // Do not use `start`. If the network is cut, that command would make the node primary
            // again.
            self.give(other, ModuleCommand::Second { full_resync: false }).await?;
        }
        outcome
    }

    /// Handles a `prim` that the node has cancelled. With its former settings, the node becomes
    /// secondary by itself when the network is repaired.
    async fn withdraw(&self) -> Result<(), ChoiceFailure> {
        let ChosenData { keep, other, witness, .. } = self.chosen;
        if *witness == Some(WitnessChange::Drop) {
            self.stop(keep, StartDuty::OwedAsSecondary).await?;
            let restored = self.set_quorum(None, &[keep]).await;
            // Without the witness, the node must not choose its own role beside an unheard primary.
            let command = match restored {
                Ok(()) => ModuleCommand::Start,
                Err(_) => ModuleCommand::Second { full_resync: false },
            };
            self.give(keep, command).await.and(restored)?;
        }
        Err(ChoiceFailure::OutOfReach(other.clone()))
    }

    async fn owe(&self, node: &str, duty: StartDuty) -> Result<(), ChoiceFailure> {
        let objection = self.claims.note_start(&[node.to_owned()], duty).await;
        objection.map_or(Ok(()), |it| Err(ChoiceFailure::Unclaimed(it.to_string())))
    }

    async fn stop(&self, node: &str, duty: StartDuty) -> Result<(), ChoiceFailure> {
        if !self.status(node).await?.stays_stopped() {
            self.owe(node, duty).await?;
            self.give(node, ModuleCommand::Stop).await?;
        }
        self.until(node, |own| own.state == State::Stop).await
    }

    async fn give(&self, node: &str, command: ModuleCommand) -> Result<(), ChoiceFailure> {
        let client = self.console.client(node).on_behalf(&self.caller.0).for_change();
        let given = client.give(&self.chosen.module, command, None).await;
        given.map_err(|error| ChoiceFailure::Request(node.to_owned(), error))
    }

    /// Fetches the status directly from the node, because the cluster status may not yet reflect
    /// the last command.
    async fn status(&self, node: &str) -> Result<ModuleStatus, ChoiceFailure> {
        let reply = self.console.client(node).status().await;
        let reply = reply.map_err(|error| ChoiceFailure::Request(node.to_owned(), error))?;
        let status = reply.node.modules.into_iter().find(|one| one.name == self.chosen.module);
        status.ok_or_else(|| ChoiceFailure::Removed(node.to_owned()))
    }

    async fn until(
        &self,
        node: &str,
        done: impl Fn(&ModuleStatus) -> bool,
    ) -> Result<(), ChoiceFailure> {
        let (begun, mut moved) = (Instant::now(), Instant::now());
        loop {
            let status = self.status(node).await?;
            if done(&status) {
                return Ok(());
            }
            if status.phase != Phase::NotReady {
                moved = Instant::now();
            }
            if moved.elapsed() > BLOCKED_MAX || begun.elapsed() > STEP_LIMIT {
                let waits = status.wait.as_ref().map(WaitReason::to_string);
                let reason = waits.unwrap_or_else(|| status.reason.to_string());
                return Err(ChoiceFailure::Stuck {
                    node: node.to_owned(),
                    state: status.state,
                    reason,
                });
            }
            sleep(POLL).await;
        }
    }

    /// Sets the `quorum` attribute of the module on the given nodes. `None` removes the attribute,
    /// so that the cluster's witness is used.
    async fn set_quorum(
        &self,
        quorum: Option<&'static str>,
        nodes: &[&String],
    ) -> Result<(), ChoiceFailure> {
        let module = &self.chosen.module;
        let (folders, name) = (ModuleFolders::of(self.console.state_dir()), module.clone());
        let packed = tasks::spawn_blocking(move || {
            let (id, mut package) = folders.pack_active(&name).ok()??;
            let file = package.files.get_mut(CONFIGURATION)?;
            let text = str::from_utf8(&file.bytes).ok()?;
            let service =
                edit::elements(text)?.into_iter().find(|one| one.spec.name == "service")?;
            file.bytes = service.with(text, "quorum", quorum)?.into_bytes();
            Some((id, package.to_zip().ok()?))
        });
        let (id, package) = packed.await.ok().flatten().ok_or(ChoiceFailure::Unwritable)?;
        let nodes: Vec<_> =
            nodes.iter().map(|node| ((*node).clone(), self.console.client(node))).collect();
        PackageDistribution { module, id, package: &package, nodes: &nodes }.run().await?;
        let command = match quorum {
            Some(quorum) => format!("module config -m {module} --local (quorum=\"{quorum}\")"),
            None => format!("module config -m {module} (with the witness again)"),
        };
        self.console.note(self.caller, &command, "accepted");
        Ok(())
    }
}
