//! Tests `havre module new` on a machine that is not in a cluster.

use std::{fs, path::Path, process::Command};

use havre_lab::machines::servers::output_of;

use super::need_shop;
use crate::{page_support::ManualPage, support::program};

/// Runs a shell script in `home`. Returns its output as `Ok` if the script succeeded, and as `Err`
/// otherwise.
fn shell(home: &Path, script: &str) -> Result<String, String> {
    let folder = program().parent().expect("a program is in a folder").display();
    let path = format!("{folder}:{}", std::env::var("PATH").unwrap_or_default());
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("exec </dev/null\n{script}")]).current_dir(home);
    shell.env("PATH", path).env("HAVRE_STATE_DIR", home.join("state"));
    output_of(&mut shell).map_err(|error| error.to_string())
}

#[test]
#[ignore = "soak: tries one more module under faults"]
fn the_module_of_the_page_passes_the_laboratory() {
    need_shop();
    let home = tempfile::tempdir().expect("a temporary directory");
    for (_, command) in ManualPage::read("own-modules.md").section("Write it").commands() {
        shell(home.path(), &command).expect("the page is right");
    }
    let tried = shell(home.path(), "havre lab try shop --faults swap --scale 3");
    assert!(tried.unwrap_or_else(|output| panic!("{output}")).contains("swap"));
}

#[test]
fn answers_on_a_terminal_give_the_same_files_as_options() {
    let home = tempfile::tempdir().expect("a temporary directory");
    let script = r#"mkdir asked; odd='/srv/a, <b> & "$c"'
        havre module new db --service a,b --directory "$odd" --directory /srv/2 \
            --address 192.0.2.9 --port 81 --process 'a"&' --check 'echo "$1" 100%s% #'
        printf '%s\n' neither '' a b '' relative "$odd" /srv/2 '' 192.0.2.9 0 81 '' 'a"&' '' \
            'echo "$1" 100%s% #' '' | script -qec 'havre module new asked/db' /dev/null
        diff -r db asked/db
        havre config check db
        grep -x 'client = "ask"' db/try/try.toml
        [ "$(db/bin/check_command is)" = 'is 100%s%' ]
        [ "$(sh -c '. "$0"; replicated_directories' db/bin/confcheck.sh | head -n 1)" = "$odd" ]"#;
    shell(home.path(), script).unwrap_or_else(|output| panic!("{output}"));
}

#[test]
fn bad_input_writes_and_overwrites_nothing() {
    let home = tempfile::tempdir().expect("a temporary directory");
    fs::create_dir(home.path().join("mine")).expect("a new directory");
    for (arguments, remedy) in [
        ("mine --service a --directory /srv/a", "already exists"),
        ("db", "--service or --start"),
        ("db --service a", "--directory"),
        ("db --service a --farm", "--port"),
        ("db --service 'a b' --directory /srv/a", "give the name of one service"),
        ("db --service a --directory /srv/a --directory /srv/a/b", "nothing was written"),
        ("db --from mine", "no conf/userconfig.xml"),
        ("db --from mine --port 80", "cannot be used with"),
        ("'d b' --service a --directory /srv/a", "use letters"),
    ] {
        let output =
            shell(home.path(), &format!("havre module new {arguments}")).expect_err(arguments);
        assert!(output.contains(remedy), "{arguments}: {output}");
    }
    assert_eq!(shell(home.path(), "find .").as_deref(), Ok(".\n./mine\n"));
}
