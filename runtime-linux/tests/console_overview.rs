//! The overview and the screen of an application, in a real browser against real daemons.

use crate::{console_support::ConsoleSite, turn};

#[test]
fn a_pair_is_shown_as_protected() {
    let _turn = turn::take();
    let Some(site) = ConsoleSite::start() else { return };
    let page = site.open(0, "/");
    page.wait_for_verdict("protected");
    page.inspect("1-overview-protected");
}
