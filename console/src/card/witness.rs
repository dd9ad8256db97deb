//! The notice that a module runs without its witness, and the link that re-enables the witness.

use havre_core::verdict::VerdictAdvice;
use maud::{Html, html};

use super::words;
use crate::{
    cluster_status::{ModuleOverview, sentences},
    page::parts::{Tone, note},
    words::Language,
};

pub(crate) fn path_of(module: &ModuleOverview) -> String {
    format!("/modules/{}/witness", module.name)
}

pub(crate) fn is_switched_off(module: &ModuleOverview) -> bool {
    module.verdict.advice.contains(&VerdictAdvice::WitnessSwitchedOff)
}

/// Renders the link to the page that re-enables the witness. Renders nothing if the witness is in
/// use.
pub(crate) fn offer(l: Language, module: &ModuleOverview) -> Html {
    html! {
        @if is_switched_off(module) {
            a.btn.main href=(path_of(module)) { (words::use_witness(l)) }
        }
    }
}

/// Renders the link of [`offer`] with an explanation, for pages that do not show the verdict's
/// advice.
pub(crate) fn notice(l: Language, module: &ModuleOverview) -> Html {
    html! {
        @if is_switched_off(module) {
            (note(Tone::Warn, sentences::advice(l, &VerdictAdvice::WitnessSwitchedOff)))
            div.acts { (offer(l, module)) }
        }
    }
}
