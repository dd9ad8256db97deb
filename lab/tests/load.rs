//! Classifies the tests by how much load they put on the machine. The test harness uses the classes
//! to decide how many tests run in parallel.

use havre_harness::TestLoad;

/// Prefixes of test names, each with its load. The first matching prefix applies. A test that
/// matches none is [`TestLoad::Moderate`].
const LOADS: [(&str, TestLoad); 21] = [
    ("console_access::a_browser_that_trusts", TestLoad::Exclusive),
    ("farm_filter::a_table_is_switched_in_less_than", TestLoad::Exclusive),
    ("farm_share::each_client_is_answered", TestLoad::Exclusive),
    ("block_iscsi::the_suite_of_libiscsi", TestLoad::Busy),
    ("filter_kernel::", TestLoad::Busy),
    ("lab_scenarios::acceptance_tests_of_checkers", TestLoad::Busy),
    ("lab_scenarios::checkers_of", TestLoad::Busy),
    ("lab_scenarios::every_file_about_checkers", TestLoad::Exclusive),
    ("site_applications::a_guest", TestLoad::Busy),
    ("site_many::", TestLoad::Busy),
    ("windows_modules::the_powershell", TestLoad::Busy),
    ("block_pair::", TestLoad::Waiting),
    ("farm_filter::", TestLoad::Waiting),
    ("faults_", TestLoad::Waiting),
    ("health", TestLoad::Waiting),
    ("lab::", TestLoad::Waiting),
    ("lab_", TestLoad::Waiting),
    ("pair_restart::", TestLoad::Waiting),
    ("site_changes::", TestLoad::Waiting),
    ("site_trying::", TestLoad::Waiting),
    ("wine_", TestLoad::Exclusive),
];

pub(crate) fn of_test(name: &str) -> TestLoad {
    let found = LOADS.iter().find(|(prefix, _)| name.starts_with(prefix));
    found.map_or(TestLoad::Moderate, |(_, load)| *load)
}
