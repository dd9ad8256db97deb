//! Builds installation packages of the program under test. Also boots servers with a clean
//! operating system, so that tests can install the packages there.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use havre_lab::machines::servers::{SHARED, ServerSpec, Servers, output_of};
use tempfile::TempDir;

use crate::{
    need,
    page_support::{MACHINES, ManualPage, give},
    support::program,
};

const ROOTS: &str = include_str!("roots.sh");
const INSTALLATION: &str = include_str!("../../../docs/user/install.md");

/// A package format. The variants are in the same order as the columns of the command table in
/// docs/user/install.md.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PackageFormat {
    Deb,
    Rpm,
    Tar,
}

impl PackageFormat {
    const fn word(self) -> &'static str {
        match self {
            Self::Deb => "deb",
            Self::Rpm => "rpm",
            Self::Tar => "tar",
        }
    }

    fn root(self) -> PathBuf {
        let (variable, made) = match self {
            Self::Deb | Self::Tar => ("HAVRE_DEB_ROOT", "deb"),
            Self::Rpm => ("HAVRE_RPM_ROOT", "rpm"),
        };
        env::var_os(variable).map_or_else(|| clean_roots().join(made), PathBuf::from)
    }
}

/// Returns the directory with the clean root file systems, and builds them if needed. They are
/// cached in the build directory until `roots.sh` changes.
fn clean_roots() -> PathBuf {
    need::programs(&["mmdebstrap"]);
    let name = format!("roots-{}", &blake3::hash(ROOTS.as_bytes()).to_hex()[..8]);
    let place = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // Each test is a separate process. The lock ensures that only the first one builds the root
    // file systems.
    let lock = fs::File::create(place.with_extension("lock")).expect("a lock file");
    lock.lock().expect("the file can be locked");
    if !place.exists() {
        output_of(Command::new("sh").args(["-c", ROOTS, "roots.sh"]).arg(&place))
            .expect("this machine's package sources answer");
    }
    place
}

pub(crate) fn packaging() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../runtime-linux/packaging")
}

/// Two nodes and a witness on which Havre is installed from packages of one format.
pub(crate) struct PackageSite {
    pub(crate) servers: Servers,
    format: PackageFormat,
    _directory: TempDir,
}

impl PackageSite {
    pub(crate) fn boot(format: PackageFormat, data: &str) -> Self {
        need::servers();
        need::programs(&["dpkg-deb", "rpmbuild"]);
        let simulator = program().with_file_name("havre-sim");
        need::that(simulator.exists(), "havre-sim, which cargo test --workspace builds");
        Self::boot_from(format.root(), format, data)
    }

    /// Boots servers that have the programs of this machine, for tests that install no package.
    pub(crate) fn boot_like_host(data: &str) -> Self {
        need::servers();
        Self::boot_from("/".into(), PackageFormat::Deb, data)
    }

    fn boot_from(root: PathBuf, format: PackageFormat, data: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let spec = ServerSpec { root, data: vec![data.into()], ..ServerSpec::default() };
        let servers = Servers::boot(directory.path(), program(), &MACHINES, &spec).expect("boots");
        Self { servers, format, _directory: directory }
    }

    /// Builds the package with this revision number, and puts it in the administrator's home folder
    /// on each machine. Any other revision is removed from that folder.
    pub(crate) fn bring(&mut self, revision: u8) {
        let out = self.servers.shared().join(revision.to_string());
        if !out.exists() {
            let mut pack = Command::new(packaging().join("pack.sh"));
            pack.args([self.format.word(), "--fast", "--revision", &revision.to_string()]);
            // To test the programs of a release, set HAVRE_PROGRAMS=$PWD/target/dist.
            let own = || program().with_file_name("").into();
            pack.arg("--programs").arg(std::env::var_os("HAVRE_PROGRAMS").unwrap_or_else(own));
            output_of(pack.arg("--out").arg(out)).expect("it is packed");
        }
        self.on_all(&format!("rm -rf havre[-_][0-9]*; ln -sf {SHARED}/{revision}/* ."));
    }

    /// Runs the commands in a section of a manual page. The Debian commands are replaced with their
    /// equivalents for this package format.
    pub(crate) fn follow(&mut self, page: &str, section: &str) -> String {
        let mut text = ManualPage::read(page).section(section);
        for row in INSTALLATION.lines().filter(|line| line.contains("| `apt-get ")) {
            let commands: Vec<&str> = row.split('`').skip(1).step_by(2).collect();
            text = text.replacing(commands[0], commands[self.format as usize]);
        }
        text.run(&mut self.servers)
    }

    pub(crate) fn on(&mut self, machine: usize, script: &str) -> String {
        give(&mut self.servers, machine, script).trim().to_owned()
    }

    pub(crate) fn on_all(&mut self, script: &str) -> [String; 3] {
        [0, 1, 2].map(|machine| self.on(machine, script))
    }

    /// Writes a file on a machine. `path` may be relative to the administrator's home folder.
    pub(crate) fn write(&mut self, machine: usize, path: &str, text: &str) {
        fs::write(self.servers.shared().join("text"), text).expect("writes");
        self.on(machine, &format!("install -D -m 644 {SHARED}/text {path}"));
    }
}
