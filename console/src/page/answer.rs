//! The replies to submitted forms.
//!
//! A reply may name another page to open. Otherwise the page stays as it is and keeps the user's
//! input. The reply is then shown inside the form until the form is submitted again.

use axum::{
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use maud::{Html, ToHtml, html};

use super::{
    Screen,
    parts::{Tone, note},
    whole, words,
};
use crate::visit::Visit;

pub(crate) const ZIP: &str = "application/zip";

pub(crate) enum FormAnswer {
    /// Success: the browser opens this path. Values in the path must be percent-encoded.
    GoTo(String),
    /// A confirmation or a result, which is shown in the form.
    Show(Html),
}

/// The reason why a form was refused. `?` converts a `String` into this type.
#[derive(Debug)]
pub(crate) struct FormRefusal(pub(crate) StatusCode, pub(crate) Html);

pub(crate) type FormResult = Result<FormAnswer, FormRefusal>;

impl FormRefusal {
    pub(crate) fn new(status: StatusCode, sentence: impl ToHtml) -> Self {
        Self(status, note(Tone::Bad, sentence))
    }
}

impl From<String> for FormRefusal {
    fn from(sentence: String) -> Self {
        Self::new(StatusCode::CONFLICT, sentence)
    }
}

impl IntoResponse for FormAnswer {
    fn into_response(self) -> Response {
        match self {
            Self::GoTo(path) => (StatusCode::NO_CONTENT, [("havre-go", path)]).into_response(),
            Self::Show(markup) => markup.into_response(),
        }
    }
}

impl IntoResponse for FormRefusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

/// Returns a zip archive as a download. `name` is not escaped, so it must be a plain file name.
pub(crate) fn archive(name: &str, bytes: Vec<u8>) -> Response {
    let saved = format!("attachment; filename=\"{name}\"");
    ([(CONTENT_TYPE, ZIP), (CONTENT_DISPOSITION, &saved)], bytes).into_response()
}

/// Returns the "not found" page. `name` is the part of the path that does not exist, such as a
/// module name.
pub(crate) fn not_found(visit: &Visit, name: &str) -> Response {
    let title = words::not_found(visit.language, name);
    let content =
        html! { h1 #missing { (title) } a href="/" { (words::overview(visit.language)) } };
    (StatusCode::NOT_FOUND, whole(visit, Screen::Application, &title, content)).into_response()
}
