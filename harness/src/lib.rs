//! The test harness. If a test's prerequisite is missing, the harness reports the test as ignored
//! and gives the reason.
//!
//! Rust's test library, libtest, decides at compile time which tests are ignored. But some
//! prerequisites, such as root or an installed tool, can be checked only at run time. A test
//! program therefore calls [`install!`] once, and its tests state their prerequisites with
//! [`need`].
//!
//! The program then acts as a supervisor. It asks libtest which tests the command line selects,
//! starts itself again for each of them, and prints the results in libtest's format. `#[test]`,
//! `#[ignore]`, `#[should_panic]` and `#[tokio::test]` work as usual, because libtest still runs
//! each test. Every test has its own process, so tests share no static variables.
//!
//! See docs/internals/testing.md.

pub mod need;
mod options;
mod report;
mod supervisor;

pub use supervisor::{TestLoad, supervise};

/// This environment variable names a file. A test's process records its missing prerequisites in
/// that file, one per line.
///
/// If the variable is set, the process is a test or was started by a test. Such a process does not
/// act as a supervisor.
const MISSING_FILE: &str = "HAVRE_TEST_MISSING_FILE";
/// If a missing prerequisite stops the test, this becomes the last line of [`MISSING_FILE`]. The
/// line distinguishes such a stop from a failure.
const STOPPED: &str = "(stopped)";

/// Makes this test program supervise its tests. Write it once, in the root file of the program.
///
/// The optional argument is a function from a test's name to its [`TestLoad`].
#[macro_export]
macro_rules! install {
    () => {
        $crate::install!(|_| $crate::TestLoad::Busy);
    };
    ($load:expr) => {
        // libtest generates `main` and has no hook, so the supervisor runs as a constructor.
        #[used]
        #[cfg_attr(target_os = "linux", unsafe(link_section = ".init_array"))]
        #[cfg_attr(windows, unsafe(link_section = ".CRT$XCU"))]
        static SUPERVISOR: extern "C" fn() = {
            extern "C" fn before_main() {
                $crate::supervise($load);
            }
            before_main
        };
    };
}
