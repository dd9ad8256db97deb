//! The set-up, which leads from fresh servers to a protected application. The browser ([`pages`])
//! and `havre setup` in the crate `cli` take the same steps:
//!
//! 1. [`joining`]: the machines form a cluster, and authenticate each other with setup codes.
//! 2. [`applications`]: the user picks a known application, or imports a package whose [`blanks`]
//!    must be filled in.
//! 3. [`plan`]: the user answers each [`question`], and the answers produce a module. Between two
//!    pages, the plan is stored in [`drafts`].
//! 4. [`checks`]: each server reports a [`survey`], which is checked. Some problems have an
//!    automatic [`repair`].
//! 5. [`protect`]: the module is installed, and started with the data of the chosen server. On
//!    Windows, that data first moves onto virtual [`disks`].
//!
//! From step 2 on, the set-up is a client of the nodes' APIs (see [`site`]). [`crate::machine`]
//! defines what it needs from the operating system.
//!
//! [`evacuation`] is the other procedure that browser and terminal share. It empties a server.

pub mod applications;
mod blanks;
pub mod checks;
pub mod disks;
mod drafts;
pub mod evacuation;
pub mod joining;
mod pages;
pub mod plan;
pub mod protect;
mod question;
pub mod repair;
pub mod site;
mod start;
pub mod survey;
pub mod words;

use std::fmt::Display;

use axum::http::StatusCode;
use havre_runtime::{api::routes::RefusedRequest, system::tasks};
use thiserror::Error;

use crate::{page::answer::FormRefusal, routes::RouteTable};

pub(crate) fn routes(table: &mut RouteTable) {
    disks::job::routes(table);
    evacuation::routes(table);
    pages::routes(table);
    repair::routes(table);
    survey::routes(table);
}

/// Why a step failed and what to do, in the user's language. The user can repeat the step.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct SetupRefusal(String);

type SetupResult<T> = Result<T, SetupRefusal>;

impl SetupRefusal {
    /// Wraps an error whose message already names the location and the remedy.
    fn quoting(error: impl Display) -> Self {
        Self(format!("{error:#}"))
    }
}

impl From<String> for SetupRefusal {
    fn from(sentence: String) -> Self {
        Self(sentence)
    }
}

impl From<SetupRefusal> for FormRefusal {
    fn from(refusal: SetupRefusal) -> Self {
        refusal.0.into()
    }
}

impl From<SetupRefusal> for RefusedRequest {
    fn from(refusal: SetupRefusal) -> Self {
        Self::new(StatusCode::CONFLICT, refusal.0)
    }
}

/// Runs blocking work outside the thread that serves requests.
async fn blocking<T: Send + 'static, E: Display>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> SetupResult<T> {
    let done = tasks::spawn_blocking(|| work().map_err(SetupRefusal::quoting));
    done.await.map_err(SetupRefusal::quoting)?
}
