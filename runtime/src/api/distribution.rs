//! One configuration on all nodes of a module, or on none.
//!
//! First every node checks the package and stores it durably; only when all have accepted it does
//! each node apply it, which is a rename. A node that dies in between keeps the old signature: it
//! reports that, takes no part, and gets the configuration when it is distributed again.

mod same;

use havre_core::{ids::ModuleId, status::RefusalCode};
use thiserror::Error;

use super::{
    StagedConfiguration,
    client::{AdminClient, ClientError, StagePurpose},
};
use crate::{packages::setup::SetupReport, system::host::HostSystem};

/// A package, and the nodes that shall run it.
#[derive(Clone, Copy)]
pub struct PackageDistribution<'a> {
    pub module: &'a str,
    pub id: ModuleId,
    /// As [`Package::to_zip`](crate::packages::archive::Package::to_zip) makes it.
    pub package: &'a [u8],
    /// Name and client of each node, in the order in which they are asked.
    pub nodes: &'a [(String, AdminClient)],
}

/// The configuration is in force on one node at least.
#[derive(Debug, Default)]
pub struct DistributionReport {
    pub configured: Vec<ConfiguredNode>,
    /// Nodes that had accepted the package and then could not apply it.
    pub left_behind: Vec<NodeObjection>,
}

#[derive(Debug)]
pub struct ConfiguredNode {
    pub node: String,
    pub staged: StagedConfiguration,
    /// Of `config` and `postconfig`; their failure does not take the configuration back.
    pub scripts: SetupReport,
}

/// Why one node does not take a configuration.
#[derive(Debug, Error)]
#[error("{node}: {cause}")]
pub struct NodeObjection {
    pub node: String,
    pub cause: ObjectionCause,
}

#[derive(Debug, Error)]
pub enum ObjectionCause {
    /// It refuses, or does not answer.
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("reads it differently (revision {revision:016x}): is cluster.xml the same there?")]
    OtherReading { revision: u64 },
    #[error(
        "runs {here}, but {other} runs {there}: all nodes of a module need the same system; only \
         the witness may have another"
    )]
    OtherSystem { here: HostSystem, other: String, there: HostSystem },
    /// A line `same:` of the module's `confcheck` differs.
    #[error("{what} is \"{here}\", but \"{there}\" on {other}: make it the same on all nodes")]
    NotTheSame { what: String, here: String, other: String, there: String },
}

#[derive(Debug, Error)]
#[error("nothing was changed on any node:{}", NodeObjection::list(.0))]
pub struct DistributionRefused(pub Vec<NodeObjection>);

impl NodeObjection {
    fn of(node: &str, cause: impl Into<ObjectionCause>) -> Self {
        Self { node: node.to_owned(), cause: cause.into() }
    }

    fn ends_with_a_stop(&self) -> bool {
        matches!(&self.cause, ObjectionCause::Request(error)
            if matches!(error.code(), Some(RefusalCode::NeedsStop | RefusalCode::NotReady)))
    }

    /// Each on a new, indented line.
    pub fn list(all: &[Self]) -> String {
        all.iter().map(|one| format!("\n  {one}")).collect()
    }
}

impl<'a> PackageDistribution<'a> {
    /// Stages everywhere, then applies. Dropping the future can leave nodes behind: a request
    /// handler runs it in a task of its own.
    ///
    /// # Errors
    /// A node refuses or is silent before the first has applied it.
    pub async fn run(self) -> Result<DistributionReport, DistributionRefused> {
        let done = match self.stage(StagePurpose::Apply).await {
            Ok(staged) => self.apply(staged).await,
            // Nobody shall stop an application for a package that is refused afterwards.
            Err(refused) if refused.0.iter().any(NodeObjection::ends_with_a_stop) => {
                return self.check().await.and(Err(refused));
            }
            Err(refused) => Err(refused),
        };
        if done.is_err() {
            self.unstage().await;
        }
        done
    }

    /// Asks whether every node would take it once the module is stopped. Changes nothing.
    ///
    /// # Errors
    /// A node refuses for another reason than the module's state, or is silent.
    pub async fn check(self) -> Result<(), DistributionRefused> {
        let tried = self.stage(StagePurpose::Trial).await;
        // A daemon of an earlier release knows no trial: it keeps the package, or asks for a stop.
        self.unstage().await;
        let mut objections = tried.err().map_or(Vec::new(), |refused| refused.0);
        objections.retain(|objection| !objection.ends_with_a_stop());
        if objections.is_empty() { Ok(()) } else { Err(DistributionRefused(objections)) }
    }

    async fn stage(
        self,
        purpose: StagePurpose,
    ) -> Result<Vec<StagedConfiguration>, DistributionRefused> {
        let mut staged: Vec<(&str, StagedConfiguration)> = Vec::new();
        let (mut objections, mut other_reading) = (Vec::new(), None);
        for (node, client) in self.of_one_system(&mut objections).await {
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

    /// The nodes that have the system of the first; each other one objects.
    async fn of_one_system(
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
            // A node that cannot be reached keeps the staged package, which nobody will apply.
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
