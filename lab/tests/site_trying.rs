//! Tests `havre lab try`. Module authors use this command to check a module under faults. A correct
//! module must pass every fault. Each kind of defective module must fail with a message that gives
//! the reason. Needs root, systemd, busybox and curl.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use havre_runtime::packages::archive::Package;

use crate::{need, support::program};

/// The result of a run of `havre lab try`.
pub(crate) struct Tried {
    pub(crate) code: Option<i32>,
    pub(crate) output: String,
    pub(crate) junit: String,
}

pub(crate) fn shipped(module: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules").join(module)
}

pub(crate) fn lab_try(module: &Path, options: &str) -> Tried {
    lab_try_with(module, &options.split_whitespace().collect::<Vec<_>>())
}

pub(crate) fn lab_try_with(module: &Path, options: &[&str]) -> Tried {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let junit = folder.path().join("results.xml");
    let mut command = Command::new(program());
    command.args(["lab", "try", "--scale", "1.5"]).arg(module).args(options);
    command.arg("--junit").arg(&junit).arg("--logs").arg(folder.path());
    let done = command.env_remove("GITHUB_ACTIONS").output().expect("the program starts");
    let output = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    Tried { code: done.status.code(), output, junit: fs::read_to_string(junit).unwrap_or_default() }
}

impl Tried {
    #[track_caller]
    pub(crate) fn ends(&self, code: i32, words: &str) {
        let (output, junit) = (&self.output, &self.junit);
        assert!(
            self.code == Some(code) && output.contains(words),
            "{:?}\n{output}{junit}",
            self.code
        );
        assert_eq!(junit.contains("<failure"), code == 1, "{junit}");
    }
}

/// Runs `havre lab try` on the generic mirror module after applying `edits`. Each edit has the form
/// `(file, old text, new text)`.
fn try_edited_mirror(edits: &[(&str, &str, &str)], options: &str) -> Tried {
    let mut package = Package::of_folder(&shipped("mirror")).expect("a module");
    for (path, old, new) in edits {
        let file = package.files.get_mut(*path).expect("the module has that file");
        let text = String::from_utf8_lossy(&file.bytes).into_owned();
        assert!(text.contains(old), "{path} has no {old}");
        file.bytes = text.replace(old, new).into_bytes();
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("planted.safe");
    fs::write(&path, package.to_zip().expect("it is small")).expect("a package");
    lab_try(&path, options)
}

fn need_servers() {
    need::servers();
    need::programs(&["busybox", "curl"]);
}

#[test]
#[ignore = "soak: plays many faults of havre lab try"]
fn a_good_module_saved_on_windows_passes_its_faults() {
    need_servers();
    let files =
        ["try/client", "try/prepare", "try/try.toml", "bin/services.sh", "conf/userconfig.xml"];
    let faults = "--faults swap,stop,power-cut,kill,hang,freeze,cable,full-disk";
    let tried = try_edited_mirror(&files.map(|file| (file, "\n", "\r\n")), faults);
    tried.ends(0, "| pass |");
    assert_eq!(tried.output.matches(" 0  pass").count(), 11, "{}", tried.output);
}

#[test]
fn a_stop_script_that_leaves_the_process_fails_and_two_run() {
    need_servers();
    let tried = try_edited_mirror(&[("bin/stop_prim", "#!/bin/sh\n", "#!/bin/sh\nexit 0\n")], "");
    tried.ends(1, "the stop script ended and left busybox running on node1");
    tried.ends(1, "two ran at once");
}

#[test]
fn data_outside_the_replicated_directory_is_reported_as_lost() {
    need_servers();
    let edit = ("try/prepare", "cd \"$DIRECTORY\"", "cd /opt");
    try_edited_mirror(&[edit], "--faults power-cut").ends(1, "acknowledged writes are lost");
}

#[test]
#[ignore = "soak: waits until havre lab try gives up"]
fn an_application_that_starts_on_one_node_only_does_not_come_back() {
    need_servers();
    let edit = ("bin/start_prim", "#!/bin/sh\n", "#!/bin/sh\n[ $(uname -n) = node1 ] || exit\n");
    let tried = try_edited_mirror(&[edit], "--faults power-cut");
    tried.ends(1, "the service did not come back");
    tried.ends(1, "start_prim");
}

#[test]
#[ignore = "soak: makes havre lab try fail for one more reason"]
fn a_gap_beyond_the_limit_fails_a_random_sequence_and_its_page() {
    need_servers();
    let page = tempfile::NamedTempFile::new().expect("a temporary file");
    let options = "--faults power-cut,none --random 2 --max-gap 1s --html";
    let tried = try_edited_mirror(&[], &format!("{options} {}", page.path().display()));
    tried.ends(1, "the gap exceeds --max-gap 1s");
    tried.ends(1, "skipped: an earlier step failed");
    assert!(fs::read_to_string(page.path()).expect("it was written").contains("exceeds --max-gap"));
}

#[test]
#[ignore = "soak: tries one more defective module"]
fn a_checker_of_a_misspelt_process_fails_without_any_fault() {
    need_servers();
    let errd = r#"<errd><proc name="absent" class="prim" action="restart"/></errd></service>"#;
    let tried = try_edited_mirror(&[("conf/userconfig.xml", "</service>", errd)], "--faults none");
    tried.ends(1, "without any fault (proc.absent)");
}

#[test]
fn what_is_misspelt_is_refused_before_a_server_boots() {
    try_edited_mirror(&[("try/try.toml", "processes", "proceses")], "")
        .ends(2, "unknown field `proceses`");
    let tried = try_edited_mirror(&[], "--case miror");
    tried.ends(2, "no case miror");
    assert!(tried.junit.contains("no case miror"), "{}", tried.junit);
    try_edited_mirror(&[], "--set SERVICE=x").ends(2, "SERVICES");
    lab_try(&shipped("common"), "").ends(2, "give the path of a module");
    need_servers();
    try_edited_mirror(&[("try/try.toml", "\"curl\"", "\"absent\"")], "").ends(3, "needs absent");
}
