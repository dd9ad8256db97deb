//! The style sheet, the script, the icon and the manual. They are compiled into the program, and
//! each is served in one request.

use std::sync::LazyLock;

use axum::{
    http::header::{CACHE_CONTROL, CONTENT_TYPE},
    routing::{MethodRouter, get},
};
use maud::{Html, html};

use crate::routes::RouteTable;

macro_rules! joined {
    ($($file:literal,)*) => { concat!($(include_str!(concat!("../../assets/", $file))),*) };
}

const STYLES: &str = joined! {
    "console.css",
    "settings.css",
    "history.css",
    "setup.css",
};
const SCRIPT: &str = joined! {
    "console.js",
    "live.js",
    "settings.js",
    "access.js",
};
pub(crate) const CSS: &str = "text/css; charset=utf-8";
pub(crate) const JAVASCRIPT: &str = "text/javascript; charset=utf-8";
const ICON: &str = include_str!("../../assets/icon.svg");

static VERSION: LazyLock<String> = LazyLock::new(|| version(&[STYLES, SCRIPT, ICON]));

/// Returns a hash of some assets. It is part of their URLs, so that browsers can cache the files
/// until an update changes them.
pub(crate) fn version(assets: &[&str]) -> String {
    blake3::hash(assets.concat().as_bytes()).to_hex()[..8].to_owned()
}

pub(super) fn links() -> Html {
    html! {
        link rel="stylesheet" href={ "/console.css?" (*VERSION) };
        link rel="icon" href={ "/icon.svg?" (*VERSION) };
        script src={ "/console.js?" (*VERSION) } {}
    }
}

/// Returns the handler that serves a constant text, which browsers may cache.
pub(crate) fn file<S>(kind: &'static str, text: &'static str) -> MethodRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "max-age=31536000, immutable")];
    get(move || std::future::ready((headers, text)))
}

/// Returns the path and the handler of each asset.
pub(crate) fn all<S: Clone + Send + Sync + 'static>() -> [(&'static str, MethodRouter<S>); 4] {
    [
        ("/console.css", file(CSS, STYLES)),
        ("/console.js", file(JAVASCRIPT, SCRIPT)),
        ("/icon.svg", file("image/svg+xml", ICON)),
        ("/help/{*page}", get(super::help::show)),
    ]
}

pub(crate) fn routes(table: &mut RouteTable) {
    all().into_iter().for_each(|(path, handler)| table.open(path, handler));
}
