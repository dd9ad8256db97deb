//! Checks a caller's rights again while the request is in progress.
//!
//! They are first checked when the head of a request arrives. A client can take minutes to send the
//! body, and a long poll replies late, so an administrator may revoke the rights in between.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use axum::{BoxError, body::Body, extract::Request, middleware::Next, response::Response};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{AccessError, accounts::KnownPerson, sessions, tokens};
use crate::{context::Console, visit::AccountRole};

/// The credential with which a request was admitted.
#[derive(Clone)]
pub(super) enum CallerCredential {
    Token(String),
    Password(KnownPerson),
    /// The id of a browser's session.
    Session(String),
}

impl CallerCredential {
    fn check(&self, console: &Console, granted: AccountRole) -> Result<(), AccessError> {
        let shared = &console.shared;
        let role = match self {
            Self::Token(token) => tokens::identify(shared, token)?.role,
            Self::Password(person) => person.role(shared).ok_or(AccessError::WrongPassword)?,
            Self::Session(id) => sessions::find(console, id).ok_or(AccessError::NoSession)?.role,
        };
        if role >= granted { Ok(()) } else { Err(AccessError::NeedsRole(granted)) }
    }

    /// Runs the handler, unless the caller has lost the role `granted` when the body is complete. A
    /// request that only reads is also refused if the caller loses the role before the reply.
    pub(super) async fn run(
        self,
        console: &Arc<Console>,
        granted: AccountRole,
        request: Request,
        next: Next,
    ) -> Result<Response, AccessError> {
        let (is_read, was_cut) = (request.method().is_safe(), Arc::new(AtomicBool::new(false)));
        let (credential, own, cut) = (self.clone(), Arc::clone(console), Arc::clone(&was_cut));
        let at_end = stream::once(async move {
            let checked = credential.check(&own, granted);
            cut.store(checked.is_err(), Ordering::Relaxed);
            checked.map(|()| Default::default()).map_err(|error| BoxError::from(error.to_string()))
        });
        let checked = |body: Body| body.into_data_stream().err_into().chain(at_end);
        let response = next.run(request.map(checked).map(Body::from_stream)).await;
        // A command that has run keeps its reply, because it may itself have ended the rights.
        if is_read || was_cut.load(Ordering::Relaxed) {
            self.check(console, granted)?;
        }
        Ok(response)
    }
}
