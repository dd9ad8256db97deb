//! Tests the MSI package under wine. The firewall and the service of the iSCSI initiator are stand-
//! ins. In any rollback, wine deletes the package's files and restores none. So the steps that
//! refuse or undo an update are run without Windows Installer. After an update, wine also no longer
//! finds the package by its upgrade code, so each test makes only one update.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use havre_core::status::State;
use havre_lab::machines::servers::output_of;

use crate::{
    need,
    package_support::packaging,
    support::program,
    wine_support::{HEART, WineCluster},
};

const FOLDER: &str = "Program Files/Havre";
const ENVIRONMENT: &str = r"HKLM\SYSTEM\CurrentControlSet\Control\Session Manager\Environment";
const SERVICES: &str = r"HKLM\SYSTEM\CurrentControlSet\Services";
const WINDOWS: &str = r"HKLM\SOFTWARE\Microsoft\Windows NT\CurrentVersion";

/// The first node of a cluster. It has keys and a copy of the program, but runs no daemon.
struct InstallerSite(WineCluster);

impl InstallerSite {
    fn start() -> Self {
        let mut site = Self(WineCluster::start(&[0]));
        need::programs(&["wixl", "msibuild"]);
        site.0.site.cluster.kill_daemon(0).expect("it runs");
        // The folder of Windows is a link to the template. Replace it, because the test changes it.
        let windows = site.c("").join("windows");
        let template = fs::read_link(&windows).expect("a link");
        fs::remove_file(&windows).expect("a link");
        output_of(Command::new("cp").arg("-as").arg(template).arg(&windows)).expect("it is copied");
        let netsh = windows.join("system32/netsh.exe");
        fs::remove_file(&netsh).expect("wine has one");
        let source =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../lab/tests/wine_support/netsh.c");
        output_of(Command::new("x86_64-w64-mingw32-gcc").arg(source).arg("-o").arg(netsh))
            .expect("it compiles");
        site.set(r"HKCU\Software\Wine\DllOverrides", "netsh.exe", "native");
        let any_service = r"C:\windows\system32\spoolsv.exe";
        site.0.windows(0, &["sc", "create", "MSiSCSI", "binpath=", any_service]);
        site
    }

    fn c(&self, path: &str) -> PathBuf {
        self.0.on_c(0, path)
    }

    fn pack(&self) -> PathBuf {
        let out = self.0.site.path("package");
        fs::create_dir(&out).expect("a new folder");
        symlink(program(), out.join("havre")).expect("a new link");
        let exe = env::var_os("HAVRE_WINDOWS_EXE").expect("the cluster has started");
        symlink(exe, out.join("havre.exe")).expect("a new link");
        let mut pack = Command::new(packaging().join("pack.sh"));
        output_of(pack.args(["msi", "--fast", "--programs"]).arg(&out).arg("--out").arg(&out))
            .expect("it is packed");
        out.join(format!("havre-{}-1-windows-x86_64.msi", env!("CARGO_PKG_VERSION")))
    }

    /// Returns a copy of `package` that has a higher version. Packing again would take seconds.
    fn successor(package: &Path) -> PathBuf {
        let copy = package.with_file_name("next.msi");
        fs::copy(package, &copy).expect("there is room");
        let code = |number| format!("{{0000000{number}-0000-4000-8000-000000000000}}");
        let set =
            |name, value| format!("UPDATE Property SET Value='{value}' WHERE Property='{name}'");
        let edit = |words: &[&str]| output_of(Command::new("msibuild").arg(&copy).args(words));
        edit(&["-s", "Havre", "Havre", "x64;1033", &code(1)]).expect("a new package code");
        edit(&["-q", &set("ProductCode", code(2)), &set("ProductVersion", "100.0.0".to_owned())])
            .expect("a new product");
        copy
    }

    /// Runs a silent installation or removal, and returns whether it has succeeded.
    fn msiexec(&self, verb: &str, package: &Path, options: &[&str]) -> bool {
        let package = format!("Z:{}", package.display()).replace('/', "\\");
        let mut command = Command::new(self.0.script(0));
        self.0.site.run(0, command.args(["msiexec", verb, &package, "/qn"]).args(options)).ok
    }

    /// Runs a step of the installers. Returns its output as `Err` if it has failed.
    fn step(&self, words: &[&str]) -> Result<(), String> {
        let mut command = Command::new(self.0.script(0));
        command.args(env::var_os("HAVRE_WINDOWS_EXE"));
        command.args(["installer-step", r"C:\Program Files\Havre\havre.exe"]).args(words);
        let output = self.0.site.run(0, &mut command);
        if output.ok { Ok(()) } else { Err(output.text) }
    }

    /// Returns the values of a registry key, or nothing if there is no such key.
    fn registry(&self, key: &str) -> String {
        let output = self.0.site.run(0, Command::new(self.0.script(0)).args(["reg", "query", key]));
        if output.ok { output.text } else { String::new() }
    }

    fn set(&self, key: &str, name: &str, value: &str) {
        self.0.windows(0, &["reg", "add", key, "/v", name, "/d", value, "/f"]);
    }

    fn entries_in_path(&self) -> usize {
        self.registry(ENVIRONMENT).matches(r"C:\Program Files\Havre").count()
    }

    fn rule(&self) -> String {
        fs::read_to_string(self.c("rule")).unwrap_or_default()
    }

    fn configure(&self, name: &str, service: &str) {
        let xml = format!("<safe>{service}</safe>");
        let module = self.0.module(name, &[("conf/userconfig.xml", &xml)]);
        self.0.does(0, &format!("module install {module}"));
        self.0.says(0, &format!("module config -m {name} --local"), "");
    }

    #[track_caller]
    fn assert_absent(&self) {
        assert!(!self.c(FOLDER).exists(), "{:?}", fs::read_dir(self.c(FOLDER)).map(Vec::from_iter));
        assert_eq!(self.registry(&format!(r"{SERVICES}\Havre")), "");
        assert_eq!(self.registry(&format!(r"{SERVICES}\EventLog\Application\Havre")), "");
        assert_eq!((self.entries_in_path(), self.rule()), (0, String::new()));
    }
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn the_package_is_installed_updated_and_removed_and_keeps_the_state() {
    let site = InstallerSite::start();
    let first = site.pack();
    let second = InstallerSite::successor(&first);
    fs::remove_dir_all(site.c(FOLDER)).expect("the program has ended");

    assert!(site.msiexec("/i", &first, &["ALLOWFROM=192.0.2.0/24"]));
    let rule = r#"program="C:\Program Files\Havre\havre.exe" remoteip=192.0.2.0/24"#;
    assert!(site.rule().ends_with(rule), "{}", site.rule());
    assert!(site.registry(&format!(r"{SERVICES}\MSiSCSI")).contains("Start    REG_DWORD    0x2"));
    assert_ne!(site.registry(&format!(r"{SERVICES}\EventLog\Application\Havre")), "");
    site.0.says(0, "-H * state", "node2");

    let module = site.c(FOLDER).join("modules/mirror.safe");
    fs::write(&module, "modified").expect("it is installed");
    assert!(site.msiexec("/i", &second, &[]));
    assert_ne!(fs::read(&module).expect("it is installed"), b"modified");
    assert!(site.rule().ends_with(rule), "{}", site.rule());
    assert_eq!(site.entries_in_path(), 1);
    site.0.says(0, "-H * state", "node2");

    assert!(site.msiexec("/x", &second, &[]));
    site.assert_absent();
    assert_ne!(fs::read_dir(site.c("ProgramData/Havre")).expect("the state is kept").count(), 0);
}

#[test]
#[ignore = "needs the Windows program: run HAVRE_ROUNDS=2 cargo xtask windows"]
fn thoroughly_a_failed_installation_leaves_nothing_and_a_witness_can_be_downgraded() {
    let site = InstallerSite::start();
    let package = site.pack();
    fs::remove_dir_all(site.c(FOLDER)).expect("the program has ended");
    fs::write(site.c("no.bundle"), "no bundle").expect("writes");
    for option in [r"WITNESS=C:\no.bundle", "ALLOWFROM=nowhere"] {
        assert!(!site.msiexec("/i", &package, &[option]), "{option}");
        site.assert_absent();
    }
    site.set(WINDOWS, "CurrentBuildNumber", "9600");
    assert!(!site.msiexec("/i", &package, &[]), "Windows Server 2012 R2 is too old");
    site.set(WINDOWS, "CurrentBuildNumber", "14393");

    fs::remove_dir_all(site.c("ProgramData/Havre")).expect("no daemon runs");
    fs::copy(site.0.site.path("havre-witness.bundle"), site.c("witness.bundle"))
        .expect("it exists");
    let newer = InstallerSite::successor(&package);
    assert!(site.msiexec("/i", &newer, &[r"WITNESS=C:\witness.bundle"]));
    assert!(!site.msiexec("/i", &package, &[]), "a downgrade is refused");
    let listed = || site.registry(r"HKLM\SOFTWARE\Microsoft\Windows\CurrentVersion\Uninstall");
    assert!(listed().contains("{00000002-"));
    assert!(site.msiexec("/i", &package, &["DOWNGRADE=1"]));
    assert!(!listed().contains("{00000002-"), "the newer package has been replaced");
    assert!(site.registry(&format!(r"{SERVICES}\Havre")).contains("Havre witness"));
}

#[test]
#[ignore = "needs the Windows program: run HAVRE_ROUNDS=2 cargo xtask windows"]
fn thoroughly_the_package_takes_over_from_the_scripts_and_refuses_to_do_harm() {
    let site = InstallerSite::start();
    let package = site.pack();
    // Leave the machine as install.ps1 does.
    let script = site.c(FOLDER).join("uninstall.ps1");
    fs::write(&script, "").expect("writes");
    fs::write(site.c("rule"), "the old rule").expect("writes");
    site.set(ENVIRONMENT, "PATH", r"C:\windows\system32;C:\Program Files\Havre;C:\other");
    site.0.does(0, "service install -- --console-port 8443");
    site.configure("shop", r#"<service mode="light" boot="on"/>"#);
    site.0.says(0, "start", "");
    site.0.reaches(0, State::Up);

    let refusal = site.step(&["prepare"]).expect_err("the application would stop");
    assert!(refusal.contains("shop") && refusal.contains("FORCE=1"), "{refusal}");
    site.0.reaches(0, State::Up);

    site.step(&["prepare", "--force=1"]).expect("it is forced");
    site.0.refuses(0, "state", "not running");
    site.step(&["halt"]).and_then(|()| site.step(&["undo"])).expect("a rollback");
    site.0.reaches(0, State::Up);

    assert!(site.msiexec("/i", &package, &["FORCE=1"]));
    site.0.reaches(0, State::Up);
    assert!(site.registry(&format!(r"{SERVICES}\Havre")).contains("--console-port 8443"));
    assert_eq!(
        (site.entries_in_path(), &*site.rule(), script.exists()),
        (1, "the old rule", false)
    );

    let rfs = r#"<rfs><replicated dir="C:\data"/></rfs>"#;
    site.configure("files", &format!(r#"<service mode="mirror">{HEART}{rfs}</service>"#));
    let refusal = site.step(&["prepare-removal"]).expect_err("there is a disk");
    assert!(refusal.contains(r"C:\data"), "{refusal}");
    assert!(site.msiexec("/x", &package, &["FORCE=1"]));
    site.assert_absent();
}
