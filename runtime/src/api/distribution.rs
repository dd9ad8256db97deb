//! Distributes a configuration to all nodes of a module, or to none of them.
//!
//! Distribution has two phases. First, every node checks the package and stores it durably
//! (staging). Once all nodes have accepted the package, each node applies it by renaming a
//! directory.
//!
//! A node that crashes between the two phases keeps its old configuration. Its signature (a digest
//! of the shared settings) then differs from that of the other nodes. The node reports the mismatch
//! and does not join the module until the configuration is distributed again.

pub(crate) mod same;

use havre_core::{ids::ModuleId, status::RefusalCode};
use thiserror::Error;

use super::{
    StagedConfiguration,
    client::{AdminClient, ClientError, StagePurpose},
};
use crate::{packages::setup::SetupReport, system::host::HostSystem};

/// A configuration package and the nodes that are to run it.
#[derive(Clone, Copy)]
pub struct PackageDistribution<'a> {
    pub module: &'a str,
    pub id: ModuleId,
    /// The package, as encoded by [`Package::to_zip`](crate::packages::archive::Package::to_zip).
    pub package: &'a [u8],
    /// The name and API client of each node, in the order in which the nodes are contacted.
    pub nodes: &'a [(String, AdminClient)],
}

/// The result of a distribution in which at least one node applied the configuration.
#[derive(Debug, Default)]
pub struct DistributionReport {
    pub configured: Vec<ConfiguredNode>,
    /// The nodes that accepted the package but then failed to apply it.
    pub left_behind: Vec<NodeObjection>,
}

#[derive(Debug)]
pub struct ConfiguredNode {
    pub node: String,
    pub staged: StagedConfiguration,
    /// The output of the `config` and `postconfig` scripts. If they fail, the configuration still
    /// stays applied.
    pub scripts: SetupReport,
}

/// The reason why a node does not accept a configuration.
#[derive(Debug, Error)]
#[error("{node}: {cause}")]
pub struct NodeObjection {
    pub node: String,
    pub cause: ObjectionCause,
}

#[derive(Debug, Error)]
pub enum ObjectionCause {
    /// The node refused the request or did not reply.
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(
        "interprets the configuration differently (revision {revision:016x}): is cluster.xml \
        the same on that node?"
    )]
    OtherReading { revision: u64 },
    #[error(
        "runs {here}, but {other} runs {there}: all nodes of a module need the same system; only \
         the witness may run a different one"
    )]
    OtherSystem { here: HostSystem, other: String, there: HostSystem },
    /// A `same:` line in the output of the module's `confcheck` script differs between nodes.
    #[error(
        "{what} is \"{here}\" on this node but \"{there}\" on {other}: make it the same on all \
         nodes"
    )]
    NotTheSame { what: String, here: String, other: String, there: String },
}

#[derive(Debug, Error)]
#[error("nothing was changed on any node:{}", NodeObjection::list(.0))]
pub struct DistributionRefused(pub Vec<NodeObjection>);

impl NodeObjection {
    fn of(node: &str, cause: impl Into<ObjectionCause>) -> Self {
        Self { node: node.to_owned(), cause: cause.into() }
    }

    fn is_resolved_by_a_stop(&self) -> bool {
        matches!(&self.cause, ObjectionCause::Request(error)
            if matches!(error.code(), Some(RefusalCode::NeedsStop | RefusalCode::NotReady)))
    }

    /// Formats the objections, each on a new, indented line.
    pub fn list(all: &[Self]) -> String {
        all.iter().map(|one| format!("\n  {one}")).collect()
    }
}

impl<'a> PackageDistribution<'a> {
    /// Stages the package on every node, then applies it. If the future is dropped halfway, some
    /// nodes may keep the old configuration. A request handler must therefore run this future in a
    /// separate task.
    ///
    /// # Errors
    /// Fails if a node refuses or does not reply. After the first node has applied the package,
    /// such failures are only listed in the report.
    pub async fn run(self) -> Result<DistributionReport, DistributionRefused> {
        let done = match self.stage(StagePurpose::Apply).await {
            Ok(staged) => self.apply(staged).await,
            // A node requires the module to be stopped. Look for other objections first, so that
            // the user does not stop the application for a package that would be refused anyway.
            Err(refused) if refused.0.iter().any(NodeObjection::is_resolved_by_a_stop) => {
                return self.check().await.and(Err(refused));
            }
            Err(refused) => Err(refused),
        };
        if done.is_err() {
            self.unstage().await;
        }
        done
    }

    /// Checks that every node would accept the package once the module is stopped. Changes nothing.
    ///
    /// # Errors
    /// Fails if a node does not reply, or refuses for a reason other than the module's state.
    pub async fn check(self) -> Result<(), DistributionRefused> {
        let tried = self.stage(StagePurpose::Trial).await;
        // Daemons of earlier releases treat a trial as a real staging. They may keep the package,
        // so remove it. They may also ask for the module to be stopped, so ignore that objection.
        self.unstage().await;
        let mut objections = tried.err().map_or(Vec::new(), |refused| refused.0);
        objections.retain(|objection| !objection.is_resolved_by_a_stop());
        if objections.is_empty() { Ok(()) } else { Err(DistributionRefused(objections)) }
    }

    async fn stage(
        self,
        purpose: StagePurpose,
    ) -> Result<Vec<StagedConfiguration>, DistributionRefused> {
        let mut staged: Vec<(&str, StagedConfiguration)> = Vec::new();
        let (mut objections, mut other_reading) = (Vec::new(), None);
        for (node, client) in self.nodes_with_same_system(&mut objections).await {
            match client.stage(self.module, self.id.0, self.package.to_vec(), purpose).await {
                Ok(answer) if staged.iter().any(|(_, other)| other.revision != answer.revision) => {
                    let cause = ObjectionCause::OtherReading { revision: answer.revision };
                    other_reading.get_or_insert(NodeObjection::of(node, cause));
                }
                Ok(answer) => staged.push((node, answer)),
                Err(error) => objections.push(NodeObjection::of(node, error)),
            }
        }
        objections.extend(other_reading);
        let findings = staged.iter().map(|(node, answer)| (*node, &answer.findings[..]));
        objections.extend(same::differences(findings));
        if !objections.is_empty() {
            return Err(DistributionRefused(objections));
        }
        Ok(staged.into_iter().map(|(_, answer)| answer).collect())
    }

    /// Returns the nodes that run the same operating system as the first node. Adds an objection
    /// for every other node.
    async fn nodes_with_same_system(
        self,
        objections: &mut Vec<NodeObjection>,
    ) -> Vec<(&'a str, &'a AdminClient)> {
        let (mut first, mut alike) = (None, Vec::new());
        for (node, client) in self.nodes {
            let here = match client.about().await {
                Ok(about) => about.host_system(),
                Err(error) => {
                    objections.push(NodeObjection::of(node, error));
                    continue;
                }
            };
            let (other, there) = *first.get_or_insert((node, here));
            if here == there {
                alike.push((node.as_str(), client));
            } else {
                let cause = ObjectionCause::OtherSystem { here, other: other.clone(), there };
                objections.push(NodeObjection::of(node, cause));
            }
        }
        alike
    }

    async fn unstage(self) {
        for (_, client) in self.nodes {
            // An unreachable node keeps the staged package, which is harmless because it is never
            // applied.
            let _ = client.unstage(self.module).await;
        }
    }

    async fn apply(
        self,
        staged: Vec<StagedConfiguration>,
    ) -> Result<DistributionReport, DistributionRefused> {
        let mut report = DistributionReport::default();
        for ((node, client), staged) in self.nodes.iter().zip(staged) {
            match client.apply_staged(self.module).await {
                Ok(scripts) => {
                    report.configured.push(ConfiguredNode { node: node.clone(), staged, scripts });
                }
                Err(error) => report.left_behind.push(NodeObjection::of(node, error)),
            }
            if report.configured.is_empty() {
                break;
            }
        }
        if report.configured.is_empty() {
            return Err(DistributionRefused(report.left_behind));
        }
        Ok(report)
    }
}
