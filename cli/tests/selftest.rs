//! Tests `havre selftest` as a user runs it.

use std::{fs, process::Command};

use anyhow::Result;

/// Runs the self-test, and returns its exit code and all its output. Asserts that it leaves nothing
/// in its working folder.
fn selftest(options: &[&str]) -> Result<(Option<i32>, String)> {
    let folder = tempfile::Builder::new().prefix("R&D 100% ").tempdir()?;
    let state = tempfile::tempdir()?;
    let mut havre = Command::new(env!("CARGO_BIN_EXE_havre"));
    havre.current_dir(&folder).env("HAVRE_STATE_DIR", state.path());
    let output = havre.arg("selftest").args(options).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    assert_eq!(fs::read_dir(&folder)?.count(), 0, "{text}");
    Ok((output.status.code(), text))
}

#[test]
fn all_passes_except_what_needs_a_missing_initiator() -> Result<()> {
    let (code, report) = selftest(&["--dir", "."])?;
    println!("{report}");
    let says = |word, name| report.contains(&format!("\n{word:<9}  {name}  "));
    for name in ["clock", "records", "job objects", "code page", "whole disk", "clearing up"] {
        assert!(says("passed", name), "{name}");
    }
    assert!(says("passed", "inherited sockets") && says("passed", "closed ports"));
    assert!(says("not tried", "virtual address") && says("not tried", "announcement"));
    if !havre_harness::need::for_part(!says("FAILED", "iSCSI initiator"), "an iSCSI initiator") {
        assert!(says("not tried", "growth") && report.contains(" 1 failed") && code == Some(1));
    } else {
        assert!(says("passed", "growth") && code == Some(0));
    }
    Ok(())
}

#[test]
fn a_wrong_directory_is_refused_with_a_reason() -> Result<()> {
    for (option, words) in [("--dir", "name another --dir"), ("--serve", "of a self-test")] {
        let (code, text) = selftest(&[option, "missing"])?;
        assert!(code == Some(1) && text.contains(words), "{text}");
    }
    Ok(())
}
