//! Tests of modules that must not be installed. Each is refused with a helpful message and leaves
//! no files behind.

use std::{assert_matches, fs::File, io::Write};

use zip::{ZipWriter, write::SimpleFileOptions};

use super::*;

/// Writes a package that contains `files`.
fn package(dir: &Path, files: &[(&str, &[u8])]) -> PathBuf {
    let path = dir.join("m.safe");
    let mut writer = ZipWriter::new(File::create(&path).expect("creates"));
    for (name, bytes) in files {
        writer.start_file(*name, SimpleFileOptions::default()).expect("starts");
        writer.write_all(bytes).expect("writes");
    }
    writer.finish().expect("finishes");
    path
}

/// Lists all files below a folder.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return vec![dir.to_owned()] };
    entries.flat_map(|entry| files_in(&entry.expect("an entry").path())).collect()
}

/// Tries to install a module and returns the error. Asserts that the state directory stays empty.
#[track_caller]
fn refusal(from: &Path) -> String {
    let state = tempfile::tempdir().expect("a temporary directory");
    let error = ModuleFolders::of(state.path()).install("db", from, None, &cluster());
    let error = error.expect_err("no module").to_string();
    assert_eq!(files_in(state.path()), Vec::<PathBuf>::new(), "{error}");
    error
}

#[track_caller]
fn refusal_of(files: &[(&str, &[u8])]) -> String {
    let dir = tempfile::tempdir().expect("a temporary directory");
    refusal(&package(dir.path(), files))
}

const XML: (&str, &[u8]) = ("conf/userconfig.xml", GOOD.as_bytes());

#[test]
fn packages_that_lead_out_of_their_folder_are_refused() {
    for name in ["../evil", "/etc/cron.d/evil", "bin/../../evil", "..\\evil", "C:\\evil"] {
        let error = refusal_of(&[XML, (name, b"")]);
        assert!(error.starts_with("file name ") && error.contains("evil"), "{error}");
    }
    let error = refusal_of(&[XML, ("bin", b""), ("bin/start_prim", b"")]);
    assert!(error.contains("both a file and a folder"), "{error}");
}

#[test]
fn zip_bombs_and_packages_without_a_module_are_refused() {
    let zeros = vec![0; crate::packages::archive::UNPACKED_BYTES_MAX + 1];
    let error = refusal_of(&[XML, ("bin/zeros", &zeros)]);
    assert!(error.contains("larger than 128 MiB"), "{error}");
    let error = refusal_of(&[("readme.txt", b"")]);
    assert!(error.contains("no conf/userconfig.xml in the package"), "{error}");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("m.safe");
    // A sparse file of 1 TiB.
    File::create(&path).expect("creates").set_len(1 << 40).expect("a sparse file");
    let error = refusal(&path);
    assert!(error.contains("larger than 64 MiB"), "{error}");
}

#[test]
fn configurations_that_are_huge_deep_or_no_text_are_refused_with_their_place() {
    let huge = folder(GOOD);
    let file = File::options().write(true).open(huge.path().join("conf/userconfig.xml"));
    file.expect("opens").set_len(100 << 20).expect("a sparse file");
    let error = refusal(huge.path());
    assert!(error.contains("1:1: error: the file has more than 1048576 bytes"), "{error}");

    let deep = "<safe>\n".repeat(100_000);
    let error = refusal_of(&[("conf/userconfig.xml", deep.as_bytes())]);
    assert!(error.contains("33:1: error: elements are nested more than 32 deep"), "{error}");

    let latin = [&GOOD.as_bytes()[..GOOD.len() - 7], b"<!-- caf\xe9 --></safe>"].concat();
    let error = refusal_of(&[("conf/userconfig.xml", &latin)]);
    assert!(error.contains("iconv -f ISO-8859-1 -t UTF-8"), "{error}");

    let entities = GOOD.replace("<safe>", "<!DOCTYPE s [<!ENTITY a \"&a;&a;\">]><safe>");
    let error = refusal_of(&[("conf/userconfig.xml", entities.as_bytes())]);
    assert!(error.contains("1:1: error: entity declarations are not supported"), "{error}");
}

#[test]
fn what_cannot_be_written_leaves_nothing_behind() {
    let state = tempfile::tempdir().expect("a temporary directory");
    let modules = ModuleFolders::of(state.path());
    let mut package = Package::of_folder(folder(GOOD).path()).expect("reads");
    let file = package.files["bin/start_prim"].clone();
    // No Linux file system accepts this name. Inserting it directly bypasses the checks of
    // `Package::read`.
    package.files.insert(format!("bin/{}", "x".repeat(300)), file);
    let error = modules.stage("db", 1, &package, &cluster()).expect_err("too long a name");
    assert_matches!(error, ModuleError::Io { .. }, "{error}");
    assert_eq!(files_in(state.path()), Vec::<PathBuf>::new());
    assert!(modules.apply_staged("db", &cluster()).is_err(), "nothing is staged");
}

#[test]
fn a_module_for_a_later_release_is_refused_with_the_remedy() {
    let with = |words: &str| GOOD.replacen("<service", &format!("{words}<service"), 1);
    let needing = |version| with(&format!(r#"<macro name="NEEDS_HAVRE" value="{version}"/>"#));
    let error = refusal_of(&[(XML.0, needing("99.1").as_bytes())]);
    assert!(error.contains("needs Havre 99.1") && error.contains("m.safe"), "{error}");
    assert!(refusal_of(&[(XML.0, needing("new").as_bytes())]).contains("is not a version"));
    let error = refusal_of(&[(XML.0, with("<teleport/>").as_bytes())]);
    assert!(error.contains("update Havre on all nodes"), "{error}");

    let dir = tempfile::tempdir().expect("a temporary directory");
    let fitting = package(dir.path(), &[(XML.0, needing(env!("CARGO_PKG_VERSION")).as_bytes())]);
    ModuleFolders::of(dir.path()).install("db", &fitting, None, &cluster()).expect("installs");
}

#[cfg(unix)]
#[test]
fn a_dangling_link_is_reported_with_the_remedy() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir(dir.path().join("conf")).expect("creates");
    fs::write(dir.path().join(XML.0), XML.1).expect("writes");
    std::os::unix::fs::symlink("common/gone.sh", dir.path().join("link")).expect("links");
    let packing = package_at(dir.path(), &[]).expect_err("incomplete").to_string();
    for error in [refusal(dir.path()), packing] {
        assert!(error.contains("common/gone.sh") && error.contains("cp -rL"), "{error}");
    }
}
