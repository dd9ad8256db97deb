//! The errors of alarms. Either a receiver's settings were refused, or a message did not reach the
//! receiver.

use std::fmt::Display;

use axum::http::StatusCode;
use havre_runtime::api::routes::RefusedRequest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{channel::CHANNELS_MAX, heartbeat, message::one_line, site, words};
use crate::{outgoing_tls::http::OutgoingError, words::Language};

/// An alarm error. The detail holds the invalid input, or an error text from the system or from the
/// receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", content = "detail", rename_all = "snake_case")]
pub enum AlarmFailure {
    Name,
    NameTaken(String),
    NoSuchName(String),
    TooMany,
    Host(String),
    MailAddress(String),
    HalfAccount,
    PasswordInClear,
    Url,
    Oid(String),
    Authority,
    NotStored(String),
    Unreachable(String),
    Encryption(String),
    Refused(String),
    Late,
    /// This node was asked to send a test alarm, but did not respond.
    NotAsked(String),
    // Nodes of release 0.2.0 cannot read the following variants, so a delivery never has one.
    ClusterName,
    SecretNeeded,
    ChangedMeanwhile,
    Interval,
    Application,
    SnmpUser,
}

impl AlarmFailure {
    pub(super) fn unreachable(error: impl Display) -> Self {
        Self::Unreachable(one_line(&error.to_string()))
    }

    pub(super) fn encryption(error: impl Display) -> Self {
        Self::Encryption(one_line(&error.to_string()))
    }

    pub(super) fn refused(error: impl Display) -> Self {
        Self::Refused(one_line(&error.to_string()))
    }

    pub(super) fn describe(&self, l: Language) -> String {
        match self {
            Self::Name => words::bad_name(l),
            Self::NameTaken(name) => words::name_taken(l, name),
            Self::NoSuchName(name) => words::no_such_name(l, one_line(name)),
            Self::TooMany => words::too_many(l, CHANNELS_MAX),
            Self::Host(text) => words::bad_host(l, one_line(text)),
            Self::MailAddress(text) => words::bad_address(l, one_line(text)),
            Self::HalfAccount => words::half_account(l),
            Self::PasswordInClear => words::password_in_clear(l),
            Self::Url => words::bad_url(l),
            Self::Oid(text) => words::bad_oid(l, one_line(text)),
            Self::Authority => words::bad_authority(l),
            Self::NotStored(detail) => words::not_stored(l, detail),
            Self::Unreachable(detail) => words::unreachable(l, detail),
            Self::Encryption(detail) => words::no_encryption(l, detail),
            Self::Refused(detail) => words::refused(l, detail),
            Self::Late => words::late(l),
            Self::NotAsked(detail) => words::not_asked(l, detail),
            Self::ClusterName => words::bad_cluster_name(l, site::CHARS_MAX),
            Self::SecretNeeded => words::secret_needed(l),
            Self::ChangedMeanwhile => words::changed_meanwhile(l),
            Self::Interval => {
                words::bad_interval(l, heartbeat::SECONDS.start(), heartbeat::SECONDS.end())
            }
            Self::Application => words::bad_application(l),
            Self::SnmpUser => words::bad_snmp_user(l),
        }
    }
}

impl From<OutgoingError> for AlarmFailure {
    fn from(error: OutgoingError) -> Self {
        match error {
            OutgoingError::Url => Self::Url,
            OutgoingError::Unreachable(detail) => Self::unreachable(detail),
            OutgoingError::Encryption(detail) => Self::encryption(detail),
            OutgoingError::Refused(detail) => Self::refused(detail),
        }
    }
}

impl From<AlarmFailure> for RefusedRequest {
    fn from(failure: AlarmFailure) -> Self {
        let status = match failure {
            AlarmFailure::NoSuchName(_) => StatusCode::NOT_FOUND,
            AlarmFailure::NameTaken(_) | AlarmFailure::TooMany => StatusCode::CONFLICT,
            AlarmFailure::NotStored(_) => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, failure.describe(Language::En))
    }
}
