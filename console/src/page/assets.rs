//! The style sheet, the script and the icon. They are compiled into the program, and each is served
//! in one request.

use std::sync::LazyLock;

use axum::{
    http::header::{CACHE_CONTROL, CONTENT_TYPE},
    routing::{MethodRouter, get},
};
use maud::{Markup, html};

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
const ICON: &str = include_str!("../../assets/icon.svg");

/// A hash of the assets. It is part of their URLs, so that browsers can cache the files until an
/// update changes them.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    blake3::hash([STYLES, SCRIPT, ICON].concat().as_bytes()).to_hex()[..8].to_owned()
});

pub(super) fn links() -> Markup {
    html! {
        link rel="stylesheet" href={ "/console.css?" (*VERSION) };
        link rel="icon" href={ "/icon.svg?" (*VERSION) };
        script src={ "/console.js?" (*VERSION) } {}
    }
}

/// Returns the path and the handler of each asset.
pub(crate) fn all<S: Clone + Send + Sync + 'static>() -> [(&'static str, MethodRouter<S>); 3] {
    let file = |kind: &'static str, text: &'static str| {
        let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "max-age=31536000, immutable")];
        get(move || std::future::ready((headers, text)))
    };
    [
        ("/console.css", file("text/css; charset=utf-8", STYLES)),
        ("/console.js", file("text/javascript; charset=utf-8", SCRIPT)),
        ("/icon.svg", file("image/svg+xml", ICON)),
    ]
}

pub(crate) fn routes(table: &mut RouteTable) {
    all().into_iter().for_each(|(path, handler)| table.open(path, handler));
}
