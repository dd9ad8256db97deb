//! The notice that a module runs without its witness, and the link that switches it on again.

use havre_core::verdict::VerdictAdvice;
use maud::{Markup, html};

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

/// The link to the page that switches the witness on again, while the witness is switched off.
pub(crate) fn offer(l: Language, module: &ModuleOverview) -> Markup {
    html! {
        @if is_switched_off(module) {
            a.btn.main href=(path_of(module)) { (words::use_witness(l)) }
        }
    }
}

/// The same with its reason, for a page that does not show the verdict's advice.
pub(crate) fn notice(l: Language, module: &ModuleOverview) -> Markup {
    html! {
        @if is_switched_off(module) {
            (note(Tone::Warn, sentences::advice(l, &VerdictAdvice::WitnessSwitchedOff)))
            div.acts { (offer(l, module)) }
        }
    }
}
