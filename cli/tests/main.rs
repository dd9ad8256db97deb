//! Tests of whole daemons and of the command line. Each file is a module of this single test
//! program.

mod command_line;
mod pair;
#[cfg(windows)]
mod selftest;
mod toy;

havre_harness::install!();

#[test]
fn no_file_is_forgotten() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
    for entry in std::fs::read_dir(folder).expect("the tests' folder").flatten() {
        let name = entry.file_name().display().to_string();
        let Some(name) = name.strip_suffix(".rs").filter(|name| *name != "main") else { continue };
        let declared = include_str!("main.rs").lines().any(|line| line == format!("mod {name};"));
        assert!(declared, "tests/{name}.rs never runs: write `mod {name};` into tests/main.rs");
    }
}
