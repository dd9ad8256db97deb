//! Tests `havre lab try` with these faults: a disk that fails, a disk that hangs, a start that
//! fails, and a power cut of both nodes. Each fault is tried with a replicated directory and with a
//! block volume. Needs root, systemd, busybox, curl and qemu-io.

use std::fs;

use havre_runtime::packages::archive::{CONFIGURATION, Package};

use crate::{
    need,
    site_trying::{Tried, lab_try, shipped},
};

const FAULTS: &str = "--faults failed-disk,hanging-disk,failed-start,power-cut-both";
/// A script that replaces the test service's CGI program. The new program stores the number N in
/// the Nth 4 KiB block of the block volume.
const ON_DISK: &str = r#"
cat >/opt/numbers/cgi-bin/numbers <<'END'
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
exec 3>/run/numbers.lock && flock 3 && url=$(havre volume url -m sick) || exit
case $QUERY_STRING in
    '') qemu-img convert -f raw "$url" /run/numbers && tr -d '\0' </run/numbers | uniq ;;
    *)
        printf '%015d\n' "$QUERY_STRING" >/run/number
        qemu-io -f raw -c "write -q -s /run/number $((QUERY_STRING * 4))k 4k" -c flush "$url" &&
            echo ok
        ;;
esac
END
"#;

/// Runs `havre lab try` on the generic mirror module after applying `edits`. Each edit has the form
/// `(file, old text, new text)`.
fn tried(edits: &[(&str, &str, &str)], options: &str) -> Tried {
    need::servers();
    need::programs(&["busybox", "curl"]);
    let mut package = Package::of_folder(&shipped("mirror")).expect("a module");
    // Shorten the disk timeout, because the default of 30 s would only make the tests slower.
    for (path, old, new) in edits.iter().chain(&[(CONFIGURATION, "<rfs", "<rfs disktimeout=\"8\"")])
    {
        let file = package.files.get_mut(*path).expect("the module has that file");
        let text = String::from_utf8_lossy(&file.bytes).into_owned();
        assert!(text.contains(old), "{path} has no {old}");
        file.bytes = text.replace(old, new).into_bytes();
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("sick.safe");
    fs::write(&path, package.to_zip().expect("it is small")).expect("a package");
    lab_try(&path, options)
}

#[track_caller]
fn passes_every_fault(edits: &[(&str, &str, &str)]) {
    let tried = tried(edits, FAULTS);
    println!("{}", tried.output);
    tried.ends(0, "| pass |");
    assert_eq!(tried.output.matches(" 0  pass").count(), 6, "{}", tried.output);
}

#[test]
fn a_directory_survives_a_sick_node() {
    passes_every_fault(&[]);
}

#[test]
#[ignore = "soak: repeats the faults of a directory on a block volume"]
fn a_block_volume_survives_a_sick_node() {
    need::qemu_iscsi();
    passes_every_fault(&[
        (CONFIGURATION, "<rfs", "<rfs type=\"block\""),
        (CONFIGURATION, "onstartfailure=\"stop\"", "onstartfailure=\"failover\""),
        ("try/try.toml", "processes", "volume = \"64M\"\nprocesses"),
        ("try/prepare", "chmod +x", &format!("{ON_DISK}chmod +x")),
    ]);
}

#[test]
#[ignore = "soak: waits until havre lab try gives up"]
fn a_checker_whose_class_is_never_enabled_is_named() {
    let errd = r#"<errd><proc name="busybox" class="primary" action="restart"/></errd></service>"#;
    let edits = [
        (CONFIGURATION, "</service>", errd),
        ("try/try.toml", "processes", "patience = 15\nprocesses"), // Stored name.
    ];
    let tried = tried(&edits, "--faults none");
    tried.ends(1, "proc.busybox (its class \"primary\" was never enabled)");
}
