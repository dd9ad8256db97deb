//! Who asks for a page. [`crate::access`] finds that out and adds it to the request.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use havre_runtime::api::routes::Caller;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{context::Console, words::Language};

/// What a person may do; each role includes those before it.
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
    /// Look.
    Monitor,
    /// Start, stop, move.
    Control,
    /// Change settings and scripts, which run as root.
    Admin,
}

/// A request of a person who is signed in.
#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) language: Language,
    pub(crate) name: String,
    pub(crate) role: AccountRole,
    pub(crate) address: IpAddr,
    /// The session's secret that every order must carry; other sites cannot read it.
    pub(crate) token: String,
    /// The session was idle for so long that its buttons ask for the password.
    pub(crate) is_locked: bool,
    /// Where the person can continue if this node stops responding.
    pub(crate) other_consoles: Vec<OtherConsole>,
}

/// The console of another node.
#[derive(Clone)]
pub(crate) struct OtherConsole {
    pub(crate) node: String,
    pub(crate) url: String,
    /// Signs the person in there without a password.
    pub(crate) ticket: Option<String>,
}

impl Visit {
    /// The person, as the command log names them.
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
