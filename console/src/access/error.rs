//! The reasons for refusing a request, each with its HTTP status and its message.

use std::fmt;

use axum::http::StatusCode;
use havre_runtime::{api::routes::RefusedRequest, system::store::StoreError};
use thiserror::Error;
use tokio::task::JoinError;

use super::{
    accounts, directory::DirectoryError, provider::ProviderError, tokens::ApiTokenError, words,
};
use crate::{page::answer::FormRefusal, shared::SharedError, visit::AccountRole, words::Language};

/// Why a request was refused. The request has had no effect.
#[derive(Debug, Error)]
pub(crate) enum AccessError {
    BadName,
    BadPassword,
    NameTaken(String),
    NoAccount(String),
    LastAdmin,
    NoNode(String),
    BadAddress,
    BadTimes,
    WrongPassword,
    TooManyAttempts,
    NoSession,
    Locked,
    NeedsRole(AccountRole),
    OtherOrigin,
    WrongToken,
    Repeated,
    TooLarge,
    Directory(#[from] DirectoryError),
    Provider(#[from] ProviderError),
    Token(#[from] ApiTokenError),
    Certificate(#[from] rcgen::Error),
    Tls(#[from] rustls::Error),
    Pem(#[from] rustls::pki_types::pem::Error),
    Shared(#[from] SharedError),
    Store(#[from] StoreError),
    Stopping(#[from] JoinError),
}

impl AccessError {
    pub(crate) fn sentence(&self, l: Language) -> String {
        match self {
            Self::BadName => words::bad_name(l, accounts::NAME_CHARS_MAX),
            Self::BadPassword => {
                words::bad_password(l, accounts::PASSWORD_CHARS_MIN, accounts::PASSWORD_CHARS_MAX)
            }
            Self::NameTaken(name) => words::name_taken(l, name),
            Self::NoAccount(name) => words::no_account(l, name),
            Self::LastAdmin => words::last_admin(l),
            Self::NoNode(name) => words::no_node(l, name),
            Self::BadAddress => words::bad_address(l),
            Self::BadTimes => words::bad_times(l),
            Self::WrongPassword => words::wrong_password(l),
            Self::TooManyAttempts => words::too_many_attempts(l),
            Self::NoSession => words::no_session(l),
            Self::Locked => words::locked(l),
            Self::NeedsRole(role) => words::needs_role(l, role.word()),
            Self::OtherOrigin => words::other_origin(l),
            Self::WrongToken => words::wrong_token(l),
            Self::Repeated => words::repeated(l),
            Self::TooLarge => words::too_large(l, super::UPLOAD_BYTES_MAX >> 20),
            Self::Directory(error) => error.sentence(l),
            Self::Provider(error) => error.sentence(l),
            Self::Token(error) => error.sentence(l),
            Self::Certificate(error) => words::failed(l, error),
            Self::Tls(error) => words::bad_certificate(l, error),
            Self::Pem(error) => words::bad_certificate(l, error),
            Self::Shared(error) => words::failed(l, error),
            Self::Store(error) => words::failed(l, error),
            Self::Stopping(error) => words::failed(l, error),
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::WrongPassword | Self::NoSession => StatusCode::UNAUTHORIZED,
            Self::NeedsRole(_) | Self::OtherOrigin | Self::WrongToken => StatusCode::FORBIDDEN,
            Self::Token(ApiTokenError::Unknown | ApiTokenError::Expired(_)) => {
                StatusCode::UNAUTHORIZED
            }
            Self::Token(ApiTokenError::BadName | ApiTokenError::BadLifetime) => {
                StatusCode::BAD_REQUEST
            }
            Self::Token(ApiTokenError::NoSuchName(_)) => StatusCode::NOT_FOUND,
            Self::Provider(ProviderError::NoRole(_)) => StatusCode::FORBIDDEN,
            Self::TooManyAttempts => StatusCode::TOO_MANY_REQUESTS,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Locked => StatusCode::LOCKED,
            Self::Shared(_) | Self::Store(_) => StatusCode::INSUFFICIENT_STORAGE,
            _ => StatusCode::CONFLICT,
        }
    }

    pub(crate) fn in_form(&self, language: Language) -> FormRefusal {
        FormRefusal::new(self.status(), self.sentence(language))
    }
}

impl fmt::Display for AccessError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.sentence(Language::En))
    }
}

impl From<AccessError> for RefusedRequest {
    fn from(error: AccessError) -> Self {
        Self::new(error.status(), error.to_string())
    }
}
