//! The fixture of the console tests: a mirror pair with an admin account, and a real browser. The
//! browser runs on a separate machine in the pair's network and can reach nothing outside that
//! network.

mod browser;
mod firewall;
mod tab;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use havre_lab::{
    demo,
    machines::{
        cluster::Cluster,
        pair::{LaboratoryPair, PairSetup, PairSpec},
    },
};
use havre_runtime::node::daemon::CONSOLE_PORT_DEFAULT;

pub(crate) use self::{browser::Browser, tab::Tab};
use crate::{need, support::program};

/// The timeout of every wait.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Returns the URL of a page on a node's console. `path` begins with a slash.
pub(crate) fn url(cluster: &Cluster, node: usize, path: &str) -> String {
    format!("https://{}:{CONSOLE_PORT_DEFAULT}{path}", cluster.lab().machine(node).v4(0))
}

/// Creates an account with `havre console` on the first node, and returns its password.
pub(crate) fn add_account(cluster: &Cluster, name: &str, role: &str) -> String {
    cluster.add_account(name, role).expect("an account")
}

/// Polls `condition`. Returns whether it became true within [`LIMIT`].
pub(crate) fn comes_true(mut condition: impl FnMut() -> bool) -> bool {
    let begun = Instant::now();
    while !condition() {
        if begun.elapsed() > LIMIT {
            return false;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    true
}

/// A pair that runs the module `demo`, with `node1` (index 0) as primary and `node2` (index 1) as
/// secondary. The console has the admin account `anna`.
pub(crate) struct ConsoleSite {
    pub(crate) browser: Browser,
    pub(crate) pair: LaboratoryPair,
    pub(crate) password: String,
    directory: tempfile::TempDir,
}

impl ConsoleSite {
    pub(crate) fn start() -> Self {
        Self::start_with(PairSetup::default(), |_| {})
    }

    pub(crate) fn start_with(setup: PairSetup, change: impl FnOnce(&mut PairSpec)) -> Self {
        need::browser();
        let directory = tempfile::tempdir().expect("a directory");
        let mut spec = demo::spec(directory.path(), program()).expect("a module");
        // The timeout is long, because the browser can occupy all CPUs for seconds.
        spec.timeout = Duration::from_secs(3);
        change(&mut spec);
        let pair = LaboratoryPair::build_on(setup, directory.path(), program(), spec);
        let mut pair = pair.expect("a laboratory");
        let browser = Browser::start(&mut pair.cluster);
        pair.start_all().expect("the pair starts");
        let password = add_account(&pair.cluster, "anna", "admin");
        Self { browser, pair, password, directory }
    }

    pub(crate) fn url(&self, node: usize, path: &str) -> String {
        url(&self.pair.cluster, node, path)
    }

    /// Returns the path of `name` in the test's temporary directory. The name `data` gives the path
    /// of the nodes' replicated directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Opens a page in a new window with separate cookies, and signs in as `anna`.
    #[track_caller]
    pub(crate) fn open(&self, node: usize, path: &str) -> Tab {
        let page = self.browser.window(&self.url(node, path));
        page.sign_in("anna", &self.password);
        page
    }
}
