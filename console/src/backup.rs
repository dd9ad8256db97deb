//! *Restore points*: backups of a mirror's data and configuration, which the program restic stores
//! in a repository.
//!
//! Repositories, plans and results are in the shared settings, so the points follow the module
//! across failovers. Each job runs in a child process of the daemon (`cli/src/backup/work.rs`). A
//! slow repository therefore never delays the daemon, and closing a terminal does not interrupt a
//! job.
//!
//! | module | job |
//! |---|---|
//! | `repository` | adds, tests and removes repositories, and writes the recovery sheet |
//! | [`restic`] | runs the program |
//! | [`points`] | lists the points, and says which have expired |
//! | `plan` | the schedule of a module, and the age of its newest point |
//! | `jobs` | chooses the node for a job, and supervises the child process |
//! | [`recovery`] | brings the application back after an interrupted restore |
//! | [`api`] | the routes for the command line |
//! | `page`, `browse` | the console's pages |

pub mod api;
mod browse;
mod jobs;
mod page;
mod plan;
pub mod points;
pub mod recovery;
mod repository;
pub mod restic;
pub(crate) mod words;

pub use self::{
    jobs::{BackupJob, BackupJobStatus, BackupRequest, BackupTask, WorkerReport},
    plan::{BackupPlan, BackupSummary, parse_span},
    repository::{BackupRepository, NewRepository, RepositoryTest},
};
pub(crate) use self::{
    jobs::{BackupState, begin, is_busy, restore_failure},
    page::{link, notice},
    plan::{keep, summaries, summary},
};
use crate::routes::RouteTable;

pub(crate) fn routes(table: &mut RouteTable) {
    api::routes(table);
    page::routes(table);
    browse::routes(table);
}
