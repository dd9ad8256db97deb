//! Tests that packages survive packing and unpacking, and that unsafe packages are rejected.

use std::assert_matches;

use proptest::prelude::*;

use super::*;

const XML: &[u8] = b"<safe/>";

/// Builds an archive from entries that are given as name, content and Unix mode.
fn archive(entries: &[(&str, &[u8], u32)]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, bytes, mode) in entries {
        let options = SimpleFileOptions::default().unix_permissions(*mode);
        writer.start_file(*name, options).expect("starts");
        writer.write_all(bytes).expect("writes");
    }
    writer.finish().expect("finishes").into_inner()
}

fn read(entries: &[(&str, &[u8], u32)]) -> Result<Package, PackageError> {
    Package::read(&archive(entries))
}

#[test]
fn a_folder_survives_packing_and_unpacking_and_packs_to_the_same_bytes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut package =
        read(&[(CONFIGURATION, XML, 0o644), ("bin/start_prim", b"#!/bin/sh\n", 0o644)])
            .expect("a package");
    assert!(package.files["bin/start_prim"].executable, "programs are executable");
    let text = PackedFile { bytes: b"x".to_vec(), executable: false };
    package.files.insert("bin/sub/readme.txt".to_owned(), text);
    package.write_into(&dir.path().join("m")).expect("writes");
    let again = Package::of_folder(&dir.path().join("m")).expect("reads");
    assert_eq!(again, package);
    assert_eq!(again.to_zip().expect("packs"), package.to_zip().expect("packs"));
    let unpacked = Package::read(&again.to_zip().expect("packs")).expect("a package");
    assert_eq!(unpacked.files.len(), 3);
}

#[test]
fn layouts_of_other_products_are_understood() {
    let package = read(&[
        ("web/index.html", b"", 0o644),
        ("manifest.xml", b"", 0o644),
        ("conf/modulekey.p12", b"secret", 0o600),
        ("conf\\userconfig.xml", XML, 0),
        ("bin\\prestart.cmd", b"rem\r\n", 0),
    ])
    .expect("a package");
    let names: Vec<&str> = package.files.keys().map(String::as_str).collect();
    assert_eq!(names, ["bin/prestart.cmd", "conf/userconfig.xml"]);
    assert_eq!(package.notices.len(), 3, "{:?}", package.notices);

    let around = read(&[("m/conf/userconfig.xml", XML, 0o644), ("m/bin/x", b"", 0o644)]);
    assert!(around.expect("a package").files.contains_key("bin/x"));
    let template = read(&[("conf/userconfig.xml.template", XML, 0o644)]).expect("a package");
    assert!(template.files.contains_key(CONFIGURATION));
}

#[test]
fn enclosing_folders_and_files_outside_the_module_are_dropped() {
    let package = read(&[
        ("my modules/db/conf/userconfig.xml", XML, 0o644),
        ("my modules/db/bin/start_prim", b"#!/bin/sh\n", 0o644),
        ("my modules/readme.txt", b"", 0o644),
        ("my modules/db/.DS_Store", b"", 0o644),
        ("__MACOSX/my modules/db/._conf", b"", 0o644),
    ]);
    let package = package.expect("a package");
    let names: Vec<&str> = package.files.keys().map(String::as_str).collect();
    assert_eq!(names, ["bin/start_prim", "conf/userconfig.xml"]);
    assert!(package.notices[0].starts_with("my modules/readme.txt left out"));
    let two = read(&[("a/conf/userconfig.xml", XML, 0), ("b/conf/userconfig.xml", XML, 0)]);
    assert_matches!(
        two,
        Err(PackageError::NotAModule(_)),
        "two modules in one package are ambiguous"
    );
}

#[test]
fn texts_saved_on_windows_are_repaired() {
    let wide: Vec<u8> = "\u{feff}<safe/>".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let package = read(&[
        (CONFIGURATION, &wide, 0),
        ("bin/start_prim", b"#!/bin/sh\r\necho a\r\r\n", 0),
        ("bin/stop_prim", b"\xef\xbb\xbf#!/bin/sh\necho a\r\n", 0),
        ("bin/data", b"a\r\n", 0),
    ]);
    let mut package = package.expect("a package");
    let text = |name: &str| package.files[name].bytes.as_slice();
    assert_eq!(text(CONFIGURATION), b"<safe/>");
    assert_eq!(text("bin/start_prim"), b"#!/bin/sh\necho a\r\n");
    assert_eq!(text("bin/stop_prim"), b"#!/bin/sh\necho a\r\n");
    assert_eq!(text("bin/data"), b"a\r\n", "no script");
    assert_eq!(package.notices.len(), 3, "{:?}", package.notices);
    package.make_readable();
    assert_eq!(package.notices.len(), 3, "nothing is left to be repaired");
}

#[test]
fn an_archive_of_a_million_entries_is_refused_by_its_end_record() {
    // The archive declares many entries but contains none. If the entries were read before the
    // count is checked, the error would say that the archive is damaged.
    let end = |count: u16| {
        let mut record = b"PK\x05\x06\0\0\0\0".to_vec();
        record.extend([count.to_le_bytes(); 2].concat());
        record.resize(22, 0);
        record
    };
    assert_matches!(Package::read(&end(20_000)), Err(PackageError::TooMany));
    let mut large = b"PK\x06\x06".to_vec();
    large.resize(24, 0);
    large.extend([1_200_000u64.to_le_bytes(); 2].concat());
    large.resize(56 + 20, 0);
    large.extend(end(u16::MAX));
    assert_eq!(claimed(&large), Some(1_200_000));
    assert_matches!(Package::read(&large), Err(PackageError::TooMany));
}

#[test]
fn names_that_lead_elsewhere_are_refused() {
    let absurd = "a/".repeat(20);
    let long = "x".repeat(300);
    for name in [
        "../evil",
        "conf/../../evil",
        "/etc/passwd",
        "..\\evil",
        "C:\\evil",
        "a//b",
        "./a",
        "a\u{7}b",
        "a/./b",
        "con:stream",
        &absurd,
        &long,
    ] {
        let error = read(&[(CONFIGURATION, XML, 0o644), (name, b"", 0o644)]);
        let error = error.expect_err(name);
        let folder = name.ends_with('/');
        assert!(matches!(error, PackageError::Name(..)) || folder, "{name}: {error}");
    }
    let case = [(CONFIGURATION, XML, 0o644), ("bin/A", b"" as &[u8], 0o644), ("bin/a", b"", 0o644)];
    assert!(read(&case).expect_err("twice").to_string().contains("occurs twice"));
}

#[test]
fn links_are_refused() {
    let mut writer = ZipWriter::new(Cursor::new(archive(&[(CONFIGURATION, XML, 0o644)])));
    writer.add_symlink("bin", "/etc", SimpleFileOptions::default()).expect("adds");
    let bytes = writer.finish().expect("finishes").into_inner();
    assert_matches!(Package::read(&bytes), Err(PackageError::Link(name)) if name == "bin");
}

#[test]
fn a_zip_bomb_is_refused_by_its_unpacked_size() {
    let zeros = vec![0; 1 << 20];
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for number in 0..=(UNPACKED_BYTES_MAX >> 20) {
        writer.start_file(format!("{number}"), SimpleFileOptions::default()).expect("starts");
        writer.write_all(&zeros).expect("writes");
    }
    let bytes = writer.finish().expect("finishes").into_inner();
    assert!(bytes.len() < 1 << 20, "{}", bytes.len());
    assert_matches!(Package::read(&bytes), Err(PackageError::TooLarge(_)));
    let many: Vec<String> = (0..=FILES_MAX).map(|n| n.to_string()).collect();
    let many: Vec<(&str, &[u8], u32)> =
        many.iter().map(|n| (n.as_str(), b"" as &[u8], 0)).collect();
    assert_matches!(read(&many), Err(PackageError::TooMany));
}

#[test]
fn a_file_that_is_not_a_package_is_reported() {
    assert_matches!(Package::read(b"MZ not a zip"), Err(PackageError::Damaged(_)));
    let error = read(&[("readme", b"", 0o644)]).expect_err("no configuration").to_string();
    assert!(error.contains("no conf/userconfig.xml") && error.contains("readme"), "{error}");
    let mut cut = archive(&[(CONFIGURATION, &[7; 5_000], 0o644)]);
    cut[60] ^= 0xff;
    assert_matches!(Package::read(&cut), Err(PackageError::Damaged(_)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn a_corrupted_package_causes_no_panic(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
        cut in any::<prop::sample::Index>(),
    ) {
        let start = ("bin/start_prim", b"#!/bin/sh\n" as &[u8], 0o755);
        let good = archive(&[(CONFIGURATION, XML, 0o644), start]);
        let mut bytes = good.clone();
        for (place, value) in changes {
            let place = place.index(bytes.len());
            bytes[place] = value;
        }
        if let Ok(package) = Package::read(&bytes) {
            prop_assert!(package.files.keys().all(|path| fault_of_path(path).is_none()));
        }
        let _ = Package::read(&good[..cut.index(good.len())]);
    }
}

/// Builds an archive with an extra file named `from`, overwrites that name with the raw bytes `to`,
/// and reads the archive. If `flagged` is true, the archive declares that the name is UTF-8.
fn renamed(from: &str, to: &[u8], flagged: bool) -> Result<Package, PackageError> {
    assert_eq!(from.len(), to.len(), "the names must have the same length");
    let mut bytes = archive(&[(CONFIGURATION, XML, 0o644), (from, b"", 0o644)]);
    let places: Vec<usize> = (0..bytes.len() - to.len())
        .filter(|at| bytes[*at..].starts_with(from.as_bytes()))
        .collect();
    assert_eq!(places.len(), 2, "once in front of the file and once in the directory");
    for (place, flags) in places.into_iter().zip([30 - 6, 46 - 8]) {
        bytes[place..place + to.len()].copy_from_slice(to);
        // Set bit 11 of the flags (APPNOTE.TXT 4.4.4). The flags have different offsets in the two
        // headers.
        bytes[place - flags + 1] |= if flagged { 0b1000 } else { 0 };
    }
    Package::read(&bytes)
}

#[test]
fn names_that_are_not_utf_8_are_read_as_those_of_code_page_437() {
    let package = renamed("bin/XX", b"bin/\x82t", false).expect("a name of code page 437");
    assert!(package.files.contains_key("bin/\u{e9}t"), "{:?}", package.files.keys());
    let package = renamed("bin/XX", b"bin/\xff\xfe", true).expect("wrongly said to be UTF-8");
    assert!(package.files.contains_key("bin/\u{a0}\u{25a0}"), "{:?}", package.files.keys());
    let error = renamed("bin/XX", b"bin/\0X", false).expect_err("a zero in a name");
    assert_matches!(error, PackageError::Name(..), "{error}");
}

#[test]
fn one_name_for_two_files_or_for_a_file_and_a_folder_is_refused() {
    let twice = renamed("conf/userconfig.two", CONFIGURATION.as_bytes(), false);
    let error = twice.expect_err("twice").to_string();
    assert!(error.contains("two files with the same name"), "{error}");
    let both = [(CONFIGURATION, XML, 0o644), ("bin", b"" as &[u8], 0o644), ("bin/a", b"", 0o755)];
    let error = read(&both).expect_err("both").to_string();
    assert_eq!(error, "file name \"bin\" in the package: is both a file and a folder");
}

#[test]
fn an_archive_that_lies_about_its_numbers_is_damaged() {
    let good = archive(&[(CONFIGURATION, XML, 0o644)]);
    let end = good.len() - 22;
    assert!(good[end..].starts_with(b"PK\x05\x06"), "the end record has no comment");
    // The fields are: entries on this disk, total entries, directory size and directory offset
    // (APPNOTE.TXT 4.3.16).
    for (field, length) in [(8, 2), (10, 2), (12, 4), (16, 4)] {
        for value in [0xff, 0x7f] {
            let mut bytes = good.clone();
            bytes[end + field..end + field + length].fill(value);
            match Package::read(&bytes) {
                Err(PackageError::Damaged(_) | PackageError::TooMany) => {}
                Ok(package) => assert_eq!(package.files.len(), 1, "the lie had no effect"),
                Err(error) => panic!("{field}: {error}"),
            }
        }
    }
}

#[cfg(unix)]
#[test]
fn a_folder_with_a_device_or_a_link_cycle_is_refused_without_blocking() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir(dir.path().join("conf")).expect("creates");
    let link = dir.path().join("conf/endless");
    std::os::unix::fs::symlink("/dev/zero", &link).expect("links");
    let error = Package::of_folder(dir.path()).expect_err("a device").to_string();
    assert!(error.contains("conf/endless: not a plain file"), "{error}");
    fs::remove_file(&link).expect("removes");
    std::os::unix::fs::symlink(dir.path(), &link).expect("links");
    let error = Package::of_folder(dir.path()).expect_err("a circle").to_string();
    assert!(error.contains("too deep"), "{error}");
}

#[cfg(unix)]
#[test]
fn a_link_is_packed_as_its_file_and_one_that_leads_nowhere_is_explained() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let module = dir.path().join("db");
    fs::create_dir(&module).expect("a new directory");
    std::os::unix::fs::symlink("../shared", module.join("link")).expect("a new link");
    let error = Package::of_folder(&module).expect_err("it leads nowhere");
    assert!(error.to_string().contains("cp -rL"), "{error}");
    fs::write(dir.path().join("shared"), "text").expect("writes");
    assert_eq!(Package::of_folder(&module).expect("packs").files["link"].bytes, b"text");
}

#[test]
fn batch_files_saved_by_notepad_are_converted_for_cmd() {
    for saved in [&b"\xef\xbb\xbf@\r\n"[..], b"\xff\xfe@\0\r\0\n\0"] {
        assert_eq!(readable("bin/a.CMD", saved).expect("it is repaired").0, b"@\r\n");
        assert_eq!(readable("bin/a.ps1", saved), None, "PowerShell needs the byte order mark");
    }
}
