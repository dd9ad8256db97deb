//! The user who requests a page. [`crate::access`] identifies the user and attaches a `Visit` to
//! the request.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use havre_runtime::api::routes::Caller;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{context::Console, words::Language};

/// What a user may do. Each role includes the rights of the roles before it.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    JsonSchema,
    clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum AccountRole {
    /// View only.
    Monitor,
    /// Start, stop and switch over.
    Control,
    /// Change settings and scripts, which run as root.
    Admin,
}

/// A request from a signed-in user.
#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) language: Language,
    pub(crate) name: String,
    pub(crate) role: AccountRole,
    pub(crate) address: IpAddr,
    /// The session's secret token, which every command must carry. Other sites cannot read it.
    pub(crate) token: String,
    /// Whether the session has been idle for so long that commands need the password.
    pub(crate) is_locked: bool,
    /// The consoles on which the user can continue if this node stops responding.
    pub(crate) other_consoles: Vec<OtherConsole>,
}

/// The console of another node.
#[derive(Clone)]
pub(crate) struct OtherConsole {
    pub(crate) node: String,
    pub(crate) url: String,
    /// A ticket that signs the user in to that console without a password.
    pub(crate) ticket: Option<String>,
}

impl Visit {
    /// Returns the user as named in the command log.
    pub(crate) fn caller(&self) -> Caller {
        Caller(format!("{}, from {}", self.name, self.address.to_canonical()))
    }

    pub(crate) fn may(&self, role: AccountRole) -> bool {
        self.role >= role
    }
}

impl<S: Sync> FromRequestParts<S> for Visit {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, StatusCode> {
        parts.extensions.get().cloned().ok_or(StatusCode::UNAUTHORIZED)
    }
}
