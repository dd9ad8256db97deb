//! The reasons why a change of settings is refused.

use std::io;

use axum::http::StatusCode;
use havre_core::config::error::ConfigErrors;
use havre_runtime::{
    api::{distribution::NodeObjection, routes::RefusedRequest},
    packages::ModuleError,
};
use tokio::task::JoinError;

use super::{preflight::PreflightFinding, words};
use crate::{
    page::{self, answer::FormRefusal},
    words::Language,
};

#[derive(Debug)]
pub(crate) enum SettingsRefusal {
    /// This node has no module, earlier version or field with this name.
    Unknown(String),
    NotEditable(String),
    Errors(ConfigErrors),
    /// The draft is based on a version that is no longer active.
    Outdated,
    /// The named caller is currently applying settings.
    Claimed(String),
    /// The named node has different settings from this node.
    Differs(String),
    /// The named node would no longer be a member of the module.
    DropsMember(String),
    Silent(String),
    SplitBrain,
    Copying,
    NeedsStop,
    DoesNotStop(String),
    Objections(Vec<NodeObjection>),
    Preflight(Vec<PreflightFinding>),
    /// An error from the operating system, or from the module's folders.
    Failed(String),
}

impl SettingsRefusal {
    /// Returns the message. It quotes no value from the settings, so it is safe for the command
    /// log.
    pub(crate) fn sentence(&self, l: Language) -> String {
        match self {
            Self::Unknown(name) => page::words::not_found(l, name),
            Self::NotEditable(path) => words::not_editable(l, path),
            Self::Errors(_) => words::correct_first(l),
            Self::Outdated => words::outdated(l),
            Self::Claimed(by) => words::claimed(l, by),
            Self::Differs(node) => words::differs(l, node),
            Self::DropsMember(node) => words::drops_member(l, node),
            Self::Silent(node) => words::silent(l, node),
            Self::SplitBrain => words::split_brain(l),
            Self::Copying => words::copying(l),
            Self::NeedsStop => words::needs_stop(l),
            Self::DoesNotStop(node) => words::does_not_stop(l, node),
            Self::Objections(_) | Self::Preflight(_) => words::objections(l),
            Self::Failed(_) => words::failed(l),
        }
    }

    /// Returns the message, followed by the details from the parser, the nodes or the system.
    pub(crate) fn describe(&self, l: Language) -> String {
        let details = match self {
            Self::Errors(errors) => format!("\n{errors}"),
            Self::Objections(objections) => NodeObjection::list(objections),
            Self::Preflight(all) => all.iter().map(|one| format!("\n{}", one.sentence())).collect(),
            Self::Failed(error) => format!("\n{error}"),
            _ => String::new(),
        };
        self.sentence(l) + &details
    }

    pub(super) fn in_form(&self, l: Language) -> FormRefusal {
        FormRefusal::new(self.status(), self.describe(l))
    }

    pub(super) const fn status(&self) -> StatusCode {
        match self {
            Self::Unknown(_) => StatusCode::NOT_FOUND,
            Self::NotEditable(_) | Self::Errors(_) => StatusCode::UNPROCESSABLE_ENTITY,
            _ => StatusCode::CONFLICT,
        }
    }
}

impl From<SettingsRefusal> for RefusedRequest {
    fn from(refusal: SettingsRefusal) -> Self {
        Self::new(refusal.status(), refusal.describe(Language::En))
    }
}

impl From<ModuleError> for SettingsRefusal {
    fn from(error: ModuleError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<io::Error> for SettingsRefusal {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<JoinError> for SettingsRefusal {
    fn from(error: JoinError) -> Self {
        Self::Failed(error.to_string())
    }
}
