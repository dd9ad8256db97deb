//! From fresh servers to a protected application, in a browser ([`pages`]) or a [`terminal`]. Both
//! take the same steps:
//!
//! 1. [`joining`]: machines without a cluster become one, by their codes.
//! 2. [`applications`]: what can be protected; or a package with its [`blanks`].
//! 3. [`plan`]: the answers to each [`question`], and the module that they make. Between two pages
//!    it lies in [`drafts`].
//! 4. [`checks`] of each server's [`survey`], some with a [`repair`].
//! 5. [`protect`]: with the data of the chosen server.
//!
//! From step 2 on it is a client of the nodes' interfaces ([`site`]). What it needs of the
//! operating system is in [`machine`].

pub mod applications;
mod blanks;
pub mod checks;
mod drafts;
pub mod joining;
mod pages;
pub mod plan;
pub mod protect;
mod question;
pub mod repair;
pub mod site;
pub mod survey;
pub mod words;

use std::fmt::Display;

use axum::http::StatusCode;
use havre_runtime::api::routes::RefusedRequest;
use thiserror::Error;

use crate::{page::answer::FormRefusal, routes::RouteTable};

pub(crate) fn routes(table: &mut RouteTable) {
    pages::routes(table);
    repair::routes(table);
    survey::routes(table);
}

/// Why a step was not taken and what to do, in the reader's language. The step can be repeated.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct SetupRefusal(String);

type SetupResult<T> = Result<T, SetupRefusal>;

impl SetupRefusal {
    /// Of an error that names place and remedy itself.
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

/// Does work that blocks, away from the thread that serves.
async fn blocking<T: Send + 'static, E: Display>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> SetupResult<T> {
    let done = tokio::task::spawn_blocking(|| work().map_err(SetupRefusal::quoting));
    done.await.map_err(SetupRefusal::quoting)?
}
