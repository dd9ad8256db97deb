//! What a form is answered. The page stays as it is, with all that was typed, unless it is told to
//! go on; anything else appears in the form and stays until the form is sent again.

use axum::{
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use maud::{Markup, Render, html};

use super::{
    Screen,
    parts::{Tone, note},
    whole, words,
};
use crate::visit::Visit;

pub(crate) const ZIP: &str = "application/zip";

pub(crate) enum FormAnswer {
    /// Done: the browser opens this path, whose values are percent-encoded.
    GoTo(String),
    /// Done, or a finding.
    Show(Markup),
}

/// Nothing was done, and why; `?` makes one of a sentence.
#[derive(Debug)]
pub(crate) struct FormRefusal(pub(crate) StatusCode, pub(crate) Markup);

pub(crate) type FormResult = Result<FormAnswer, FormRefusal>;

impl FormRefusal {
    pub(crate) fn new(status: StatusCode, sentence: impl Render) -> Self {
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

/// A zip archive that browsers save under a plain name.
pub(crate) fn archive(name: &str, bytes: Vec<u8>) -> Response {
    let saved = format!("attachment; filename=\"{name}\"");
    ([(CONTENT_TYPE, ZIP), (CONTENT_DISPOSITION, &saved)], bytes).into_response()
}

/// The page for a module, or something else in a path, that does not exist.
pub(crate) fn not_found(visit: &Visit, name: &str) -> Response {
    let title = words::not_found(visit.language, name);
    let content = html! { h1 { (title) } a href="/" { (words::overview(visit.language)) } };
    (StatusCode::NOT_FOUND, whole(visit, Screen::Application, &title, content)).into_response()
}
