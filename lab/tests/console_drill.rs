//! Tests the console's pages for drills and predictions, in a real browser against real daemons.

use havre_lab::machines::pair::PairSetup;

use crate::console_support::{ConsoleSite, comes_true};

#[test]
#[ignore = "soak: ordinary tests run drills and whatif on the command line"]
fn a_drill_is_begun_scheduled_and_reported_and_faults_are_predicted() {
    // A mirror without data has fewer faults, and is quicker to simulate.
    let site = ConsoleSite::start_with(PairSetup::default(), |spec| spec.replicated = None);
    let page = site.open(0, "/modules/demo");
    page.wait_for_verdict("protected");
    page.click("a[href$='/drill']");
    page.wait_for_text("No drill has run yet");
    page.click("#begin [name=agreed]");
    page.click("#begin button");
    page.wait_for_text("The drill has passed");
    page.fill("#schedule [name=weeks]", "4");
    page.click("#schedule button");
    page.wait_for_text("The next scheduled drill");
    page.inspect("drill");
    let report = String::from_utf8(page.download("#drill a.btn")).expect("text");
    assert!(report.contains("Switch back to node1") && report.contains("no data is replicated"));
    site.open(1, "/modules/demo/drill").wait_for_text("The drill has passed");

    page.go(&site.url(0, "/modules/demo/whatif"));
    // The simulation has the lowest priority, so on a busy machine the console allows ten minutes.
    let has_result = || comes_true(|| page.text().contains("node1 loses power"));
    assert!((0..10).any(|_| has_result()), "{}", page.text());
    page.inspect("whatif");
}
