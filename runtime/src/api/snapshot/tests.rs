//! Tests of support snapshots, on a folder that imitates a node's state directory.

use super::*;

const KEY: &str =
    "cert\n-----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END RSA PRIVATE KEY-----\nend\n";

fn node() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let files = [
        ("cluster/cluster.xml", "<cluster/>"),
        ("cluster/membership.json", "{\"private_key\":\"k\"}"),
        (
            "modules/db/conf/userconfig.xml",
            "<macro name=\"IP\" value=\"10.0.0.9\"/><macro value='inner!' name='X'/>\n\
             <var name=\"DB_PASSWORD\" value=\"hunter2\"/><var value='a>b \"c\"' name='ANY'/>\n\
             <var name=\"Y\" value=\"-%X%\"/>",
        ),
        ("modules/db/conf/tls.txt", KEY),
        ("modules/db/conf/store.p12", "binary"),
        ("modules/db/bin/tool", "\u{7f}ELF\0"),
        ("var/db/session", "cookie"),
        ("modules/web/conf/userconfig.xml", "<safe/>"),
        ("active/db/bin/start_prim", "export PGPASSWORD='hunter2' PGUSER=app\n"),
        (
            "log/db.jsonl",
            "{\"text\":\"from 10.1.2.3 with hunter2 to pg://app:x@db\"}\n{\"api_key\": \"k1\"}",
        ),
        ("log/web.jsonl", "{}\n"),
        ("log/node.jsonl", "{}\n"),
        ("inputs.journal", "bytes"),
    ];
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("inside")).expect("a folder");
        fs::write(path, text).expect("a file");
    }
    dir
}

fn text<'a>(files: &'a BTreeMap<String, Vec<u8>>, name: &str) -> &'a str {
    std::str::from_utf8(files.get(name).unwrap_or_else(|| panic!("no {name}"))).expect("text")
}

#[test]
fn secret_files_are_omitted_and_passwords_are_masked() {
    let dir = node();
    let wanted = SnapshotOptions { journal: true, ..SnapshotOptions::default() };
    let files = collect(dir.path(), &wanted, vec![("state.json".to_owned(), b"{}".to_vec())]);
    assert!(!files.contains_key("cluster/membership.json"));
    let config = text(&files, "modules/db/conf/userconfig.xml");
    assert_eq!(
        config,
        "<macro name=\"IP\" value=\"10.0.0.9\"/><macro value=\"***\" name='X'/>\n\
         <var name=\"DB_PASSWORD\" value=\"***\"/><var value=\"***\" name='ANY'/>\n\
         <var name=\"Y\" value=\"***\"/>"
    );
    let key = text(&files, "modules/db/conf/tls.txt");
    assert_eq!(key, "cert\n*** private key left out\nend\n");
    assert_eq!(
        text(&files, "log/db.jsonl"),
        "{\"text\":\"from 10.1.2.3 with *** to pg://app:***@db\"}\n{\"api_key\": \"***\"}"
    );
    let absent = ["modules/db/conf/store.p12", "modules/db/bin/tool", "var/db/session"];
    assert!(absent.iter().all(|name| !files.contains_key(*name)));
    assert!(text(&files, "missing.txt").contains("store.p12: left out"));
    assert_eq!(text(&files, "active/db/bin/start_prim"), "export PGPASSWORD='***' PGUSER=app\n");
    assert_eq!(text(&files, "journal/inputs.journal"), "bytes");
    assert_eq!(text(&files, "state.json"), "{}");
}

#[test]
fn the_usual_forms_of_a_password_are_masked_and_a_journal_with_one_is_omitted() {
    let dir = node();
    let files = [
        (
            "modules/db/conf/userconfig.xml",
            r#"<macro name="M" value="HID1"/><var name="A_PWD" value="%M%&amp;100%&quot;HID2"/>
               <var name="LICENCE" value="HID3-key"/><var name="DATA" value="/srv/data"/>"#,
        ),
        ("log/db.output.jsonl", r#"{"text":"HID1&100%\"HID2 HID3-key /srv/data pwd=\"a HID4\""}"#),
        (
            "modules/db/bin/start_prim",
            "PASSWORD=\"a HID5\" PGPASSWORD='a;HID6'\nmysqladmin -u a -pHID7 ping\n\
             curl -s -u a:HID8 http://a\ntool --password HID9\nmkdir -p kept\n",
        ),
        ("modules/db/conf/other", "requirepass HID10\n<password>HID11</password>\n"),
        ("modules/db/conf/pgpass", "*:*:*:a:HID12"),
        ("inputs.journal", "\0HID1&100%\"HID2\0"),
    ];
    files.iter().for_each(|(name, text)| fs::write(dir.path().join(name), text).expect("a file"));
    let wanted = SnapshotOptions { journal: true, ..SnapshotOptions::default() };
    let files = collect(dir.path(), &wanted, Vec::new());
    for (name, content) in &files {
        let content = String::from_utf8_lossy(content);
        assert!(name.starts_with("system/") || !content.contains("HID"), "{name}: {content}");
    }
    assert_eq!(text(&files, "log/db.output.jsonl"), r#"{"text":"*** *** /srv/data pwd=\"***\""}"#);
    assert!(text(&files, "modules/db/bin/start_prim").contains("mkdir -p kept"));
    assert!(text(&files, "missing.txt").contains("inputs.journal: left out"));
}

#[test]
fn a_snapshot_of_one_module_leaves_the_others_out() {
    let dir = node();
    let wanted = SnapshotOptions { module: Some("db".to_owned()), ..SnapshotOptions::default() };
    let files = collect(dir.path(), &wanted, Vec::new());
    assert!(files.contains_key("log/db.jsonl") && files.contains_key("log/node.jsonl"));
    assert!(!files.contains_key("log/web.jsonl"));
    assert!(!files.contains_key("modules/web/conf/userconfig.xml"));
    assert!(!files.contains_key("journal/inputs.journal"));
}

#[test]
fn an_anonymous_snapshot_has_no_address_and_no_journal() {
    let dir = node();
    let wanted = SnapshotOptions { journal: true, anonymous: true, ..SnapshotOptions::default() };
    let files = collect(dir.path(), &wanted, Vec::new());
    assert_eq!(text(&files, "log/db.jsonl").find("10.1.2.3"), None);
    assert!(!files.keys().any(|name| name.starts_with("journal/")));
}

#[test]
fn the_same_name_or_address_is_replaced_by_the_same_word_everywhere() {
    let names = [("paris", "anon-node1"), ("paris-2", "anon-node2")];
    let names = names.map(|(name, other)| (name.to_owned(), other.to_owned()));
    let mut replacer = Replacer::with_names(names.into());
    let text = replacer.in_text(
        "paris-2 to paris: 10.0.0.1 and fd00::1, again 10.0.0.1; 00:1A:2b:00:00:09 root@site.org \
         2026-11-20 08:40:20.909224 127.0.0.1 version 1.2.3",
    );
    assert_eq!(
        text,
        "anon-node2 to anon-node1: anon-ip1 and anon-ip2, again anon-ip1; anon-mac1 anon-mail1 \
         2026-11-20 08:40:20.909224 127.0.0.1 version 1.2.3"
    );
}

#[cfg(unix)]
#[test]
fn a_command_that_hangs_or_never_stops_printing_does_not_hold_up_a_snapshot() {
    let limit = Duration::from_secs(5);
    assert_eq!(output_of(&["echo", "up"], limit).as_deref(), Some(&b"up\n"[..]));
    assert_eq!(output_of(&["false"], limit), None);
    assert_eq!(output_of(&["sleep", "600"], Duration::from_millis(50)), None);
    let endless = output_of(&["yes"], limit).expect("as much as is kept");
    assert_eq!(endless.len() as u64, TEXT_BYTES_MAX);
}

#[test]
fn an_archive_holds_the_files_and_does_not_replace_another() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("node.zip");
    let files = BTreeMap::from([("a/b.txt".to_owned(), b"hello".to_vec())]);
    write(&path, &files).expect("written");
    let mut archive = zip::ZipArchive::new(fs::File::open(&path).expect("opens")).expect("a zip");
    let mut content = String::new();
    archive.by_name("a/b.txt").expect("is there").read_to_string(&mut content).expect("text");
    assert_eq!(content, "hello");
    #[cfg(unix)]
    {
        let file = fs::metadata(&path).expect("it is there");
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&file) & 0o777, 0o600);
    }
    let error = write(&path, &files).expect_err("is there already");
    assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
}
