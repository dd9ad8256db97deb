//! Elements that many pages use. A state is always shown by shape, colour and text together.

use std::time::{Duration, UNIX_EPOCH};

use havre_core::verdict::Protection;
use havre_runtime::events::time::stamp;
use maud::{Html, ToHtml, html};

use super::words;
use crate::{cluster_status::ModuleOverview, words::Language};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    Ok,
    Warn,
    Bad,
    /// Unknown, or not in use.
    Off,
}

impl Tone {
    pub(crate) const fn of(protection: Protection) -> Self {
        match protection {
            Protection::Protected => Self::Ok,
            Protection::Unprotected => Self::Warn,
            Protection::NotRunning | Protection::RunsTwice => Self::Bad,
            Protection::Unknown => Self::Off,
        }
    }

    /// Returns the tone of a module. A protected application stays amber until its quarantined
    /// files are acknowledged.
    pub(crate) fn of_module(module: &ModuleOverview) -> Self {
        match Self::of(module.verdict.protection) {
            Self::Ok if module.quarantined_files() > 0 => Self::Warn,
            tone => tone,
        }
    }

    pub const fn class(self) -> &'static str {
        ["ok", "warn", "bad", "off"][self as usize]
    }
}

/// Returns the SVG shapes that [`icon`] refers to. Each page includes them once.
pub(super) fn shapes() -> Html {
    Html::from_already_escaped_const(include_str!("../../assets/shapes.svg"))
}

pub(crate) fn icon(tone: Tone) -> Html {
    let class = tone.class();
    html! { svg class={ "icon t-" (class) } aria-hidden="true" { use href={ "#i-" (class) } {} } }
}

/// Renders a line of text with a status icon.
pub(crate) fn fact(tone: Tone, text: impl ToHtml) -> Html {
    html! { div.fact { (icon(tone)) span { (text) } } }
}

/// Renders a message in a coloured box.
pub(crate) fn note(tone: Tone, text: impl ToHtml) -> Html {
    html! { div.note.(tone.class()) { (icon(tone)) div { (text) } } }
}

/// Renders the large box that contains the `h1` of a page.
pub(crate) fn banner(tone: Tone, headline: &str, text: impl ToHtml) -> Html {
    html! { section.verdict.(tone.class()) { (icon(tone)) div { h1 { (headline) } p { (text) } } } }
}

/// Renders the command line that is equivalent to a button.
pub(crate) fn command(language: Language, line: &str) -> Html {
    html! { p.help { (words::same_command(language)) " " code { (line) } } }
}

/// Renders a time, given in milliseconds since 1970, in the reader's time zone: `3 Dec, 02:14:07`.
pub(crate) fn moment(ms: u64) -> Html {
    time(ms, "moment")
}

/// Like [`moment`], but with tenths of a second and no date, for steps in quick succession:
/// `02:14:07.2`.
pub(crate) fn clock(ms: u64) -> Html {
    time(ms, "clock")
}

fn time(ms: u64, form: &str) -> Html {
    let utc = stamp(UNIX_EPOCH + Duration::from_millis(ms));
    html! { time data-ms=(ms) data-form=(form) { (utc[..19]) " UTC" } }
}
