//! The integration tests of the simulator. They form one test program, with one module per file.

mod cluster;
mod detects;
mod determinism;
mod exhaustive;
mod farm;
mod files;
mod handover;
mod incident;
mod layouts;
mod modules;
mod pair;
mod reports;
mod restored;
mod restores;
mod scenarios;
mod scripts;
mod verdict;
mod whatif;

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
