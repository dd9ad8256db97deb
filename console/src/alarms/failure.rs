//! The errors of alarms. Either a receiver's settings were refused, or a message did not reach the
//! receiver.

use std::fmt::Display;

use axum::http::StatusCode;
use havre_runtime::api::routes::RefusedRequest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{channel::CHANNELS_MAX, message::one_line, words};
use crate::words::Language;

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
