//! What the tests of the console share: a pair with an account, and a real browser at a desk in its
//! network, from which nothing else can be reached.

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

/// Longest wait for anything.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// Where browsers find a node's console; `path` begins with a slash.
pub(crate) fn url(cluster: &Cluster, node: usize, path: &str) -> String {
    format!("https://{}:{CONSOLE_PORT_DEFAULT}{path}", cluster.lab().machine(node).v4(0))
}

/// Makes an account by the command on the first node; returns its password.
pub(crate) fn add_account(cluster: &Cluster, name: &str, role: &str) -> String {
    cluster.add_account(name, role).expect("an account")
}

/// Whether the condition came true within the limit.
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

/// The module `demo`, primary on `node1` (0) and secondary on `node2` (1), and the admin `anna`.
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
        // The browser takes the processors for seconds.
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

    /// A file of this test; `data` is the replicated directory, as the nodes see it.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A page in a window with cookies of its own, in which `anna` has signed in.
    #[track_caller]
    pub(crate) fn open(&self, node: usize, path: &str) -> Tab {
        let page = self.browser.window(&self.url(node, path));
        page.sign_in("anna", &self.password);
        page
    }
}
