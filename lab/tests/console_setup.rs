//! Tests the guided set-up, which leads from fresh machines to protected applications, in the
//! browser and in a terminal. All machines have the same host name. The tests need root, systemd,
//! PostgreSQL and nginx.

use std::{fs, path::Path, time::Instant};

use havre_core::status::State;
use havre_runtime::packages::archive::{CONFIGURATION, Package, PackedFile};

use crate::{
    console_support::{self, Browser, Tab},
    need,
    site::{OperatedCluster, until},
    site_support::virtual_address,
};

const WRONG_CODE: &str = "AAAA-BBBB-CCCC-DDDD";
const SUBMIT: &str = "#content button.main";
const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=lab.target\n";

/// Returns fresh machines, two of which run PostgreSQL as Debian installs it. Only the database on
/// the second machine has user data.
fn with_postgresql() -> OperatedCluster {
    need::browser();
    need::programs(&["openssl", "ip"]);
    let server = need::postgresql();
    let version = server.bin().parent().and_then(|it| it.file_name()).expect("a version").display();
    let unit =
        |name| (name, fs::read_to_string(format!("/lib/systemd/system/{name}")).expect(name));
    let own = ["/etc/postgresql", "/var/lib/postgresql", "/var/log/postgresql", "/srv"];
    let units = ["postgresql.service", "postgresql@.service"].map(unit);
    let site = OperatedCluster::fresh(&own, &units);
    for node in 0..2 {
        site.shell(node, &format!("cd / && pg_createcluster {version} main -- --no-sync"));
        site.shell(node, "systemctl enable postgresql && systemctl start postgresql");
    }
    let fill = "CREATE TABLE t AS SELECT 'of the second'; ALTER USER postgres PASSWORD 'secret'";
    site.shell(
        1,
        &format!("cd / && runuser -u postgres -- psql -c \"{fill}\" -c 'CREATE DATABASE d'"),
    );
    let rule = "local all \"<b>anna</b>\" peer";
    site.shell(1, &format!("echo '{rule}' >>/etc/postgresql/{version}/main/pg_hba.conf"));
    site
}

#[track_caller]
pub(crate) fn submit(page: &Tab, fields: &[(&str, &str)], expected: &str) {
    fields.iter().for_each(|(name, text)| page.fill(&format!("[name='{name}']"), text));
    page.click(SUBMIT);
    page.wait_for_text(expected);
}

/// Clicks the button of a suggested fix, and waits until the page no longer offers that fix.
#[track_caller]
fn repair(page: &Tab, label: &str) {
    let button = format!("all('[name=offer]').find(it => it.textContent.includes('{label}'))");
    page.click(&format!("text={label}"));
    page.wait_until(&format!("!!one('#next') && !{button}"));
}

/// The whole set-up must be possible in the browser. If a setup code is wrong, no machine may join
/// the cluster.
#[test]
fn two_fresh_servers_become_a_protected_postgresql_by_browser_alone() {
    let mut site = with_postgresql();
    let browser = Browser::start(&mut site.cluster);
    let begun = Instant::now();
    let page = browser.window(&site.printed(0).0);
    connect_the_servers(&site, &page);
    let [first, second] = [0, 1].map(|node| site.node_name(node).expect("it has joined"));
    page.wait_for_text(&format!("Found on {first}, {second}"));
    page.inspect("5-setup-application");
    page.click("[value=postgresql]");
    answer_questions_and_apply_fixes(&site, &page, &second);

    page.click("#next");
    page.wait_for("[name=typed]");
    assert_eq!(page.eval("all('[name=keep]:checked').length"), 0);
    page.wait_for_text("User databases: 1");
    page.inspect("5-setup-data");
    page.click(&format!("[name=keep][value='{second}']"));
    submit(&page, &[("typed", &first)], "and type its name");
    assert!(site.cluster.status(0, "postgresql").is_none());
    submit(&page, &[("typed", &second)], "postgresql is ");
    page.inspect("5-setup-progress");
    page.wait_for_text("Test a failover");
    eprintln!("from two fresh servers to a protected PostgreSQL: {:.1?}", begun.elapsed());
    page.inspect("5-setup-protected");
    assert_eq!(site.whole("postgresql"), 1);
    assert_eq!(site.cluster.snapshot(0).expect("it answers").node.witness, Some(true));
    site.says(1, "cmdlog", &["systemctl disable postgresql | anna", "prim -m postgresql | anna"]);

    page.click("a[href$='/actions/move']");
    page.click("form[action*='/actions/move'] button");
    site.reaches(0, "postgresql", &[State::Prim]);
    let read = format!("psql postgres://postgres:secret@{} -c 'TABLE t'", virtual_address(0));
    assert!(site.shell(2, &read).contains("of the second"));
    import_a_package(&site, &page);
}

fn connect_the_servers(site: &OperatedCluster, page: &Tab) {
    let [own, second, witness] = [0, 1, 2].map(|node| site.printed(node));
    submit(page, &[("code", &second.1)], "not the code of this server");
    assert_eq!(page.eval("post('/setup/servers', new URLSearchParams()).then(a => a.status)"), 403);
    page.inspect("5-setup-code");
    submit(page, &[("code", &own.1.to_lowercase().replace('-', " "))], "Connect the servers");
    page.go(&own.0);
    let fields = [
        ("address-2", second.0.as_str()),
        ("code-2", &second.1),
        ("address-witness", &witness.0),
        ("code-witness", WRONG_CODE),
        ("name", "anna"),
        ("password", "a long password"),
        ("again", "a long password"),
    ];
    submit(page, &fields, "No machine has joined. That is not the code of");
    assert_eq!([0, 1, 2].map(|node| site.printed(node).1), [own.1, second.1, witness.1.clone()]);
    page.inspect("5-setup-servers");
    // The certificate must not change, because that would invalidate the security exception that
    // the user has added in the browser.
    let certificate = "openssl s_client 127.0.0.1:9452 2>&1 | openssl x509 -noout -fingerprint";
    let before = site.shell(0, certificate);
    submit(page, &[("code-witness", &witness.1)], "What do you want to protect?");
    assert_eq!(site.shell(0, certificate), before);
}

fn answer_questions_and_apply_fixes(site: &OperatedCluster, page: &Tab, second: &str) {
    const ADDRESS: &str = "value-VIRTUAL_IP";
    submit(page, &[(ADDRESS, "\"/><b>$(id)")], "“\"/><b>$(id)” cannot be used");
    page.inspect("5-setup-settings");
    let witness = site.cluster.lab().machine(2).v4(0).to_string();
    submit(page, &[(ADDRESS, &witness)], "is the address of the witness");
    let taken = virtual_address(2).to_string();
    site.shell(2, &format!("ip address add {taken}/32 dev lo"));
    submit(page, &[(ADDRESS, &taken)], &format!("{taken} is already in use"));
    page.click("a[href^='/setup/settings']");
    submit(page, &[(ADDRESS, &virtual_address(0).to_string())], "Checks that passed");
    page.go(page.eval("location.href").as_str().expect("an address"));
    page.wait_for_text("<b>anna</b>");
    page.wait_until("one('#next').disabled");
    page.inspect("5-setup-check");
    for label in ["Turn off automatic start", &format!("the file from {second}"), "Allow the local"]
    {
        repair(page, label);
    }
    site.shell(1, "! systemctl is-enabled postgresql && pg_isready");
    site.shell(0, "cd /etc/postgresql/*/main && grep anna pg_hba.conf && ls *.before-havre-*");
}

pub(crate) fn upload(page: &Tab, bytes: &[u8]) {
    page.wait_for("[type=file]");
    page.eval(&format!(
        "{{ const chosen = new DataTransfer(); \
         chosen.items.add(new File([new Uint8Array({bytes:?})], 'own.safe')); \
         one('[type=file]').files = chosen.files; 0 }}"
    ));
    page.click("[data-upload] button");
}

fn import_a_package(site: &OperatedCluster, page: &Tab) {
    page.go(&console_support::url(&site.cluster, 0, "/setup"));
    let package = fs::read(site.package("mirror", &[])).expect("a package");
    for (bytes, expected) in [(&package[..99], ".answer .bad"), (&package, "[name=value-SERVICES]")]
    {
        upload(page, bytes);
        page.wait_for(expected);
    }
    let fields = [
        ("value-SERVICES", "own"),
        ("value-VIRTUAL_IP", &virtual_address(1).to_string()),
        ("value-DIRECTORY", "/srv/a & b"),
        ("name", "postgresql"),
    ];
    submit(page, &fields, "already has an application named “postgresql”");
    submit(page, &[("name", "own")], "There is no folder /srv/a & b");
}

/// A package in the style of SafeKit's, which watches a process under its former name.
const OLD_PACKAGE: &str = r#"<safe><service mode="mirror">
    <heart><heartbeat name="default" ident="flow"/></heart>
    <!-- The address at which the tills reach the database. -->
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="VIRTUAL_TO_BE_DEFINED" where="one_side_alias"/>
    </real_interface></interface></interface_list></vip>
    <errd><proc name="oldsqld" class="prim" action="restart"/></errd>
    <user/></service></safe>"#;

fn old_package(script: &str, text: &str) -> Vec<u8> {
    let file = |text: &str| PackedFile { bytes: text.into(), executable: true };
    let files = [(CONFIGURATION.into(), file(OLD_PACKAGE)), (format!("bin/{script}"), file(text))];
    Package { files: files.into(), notices: Vec::new() }.to_zip().expect("a package")
}

#[test]
#[ignore = "soak: sets up two more applications"]
fn the_check_step_finds_what_the_last_step_would_refuse_and_offers_repairs() {
    need::browser();
    need::programs(&["redis-server", "redis-cli"]);
    let unit =
        |command| format!("[Service]\nExecStart={command}\n[Install]\nWantedBy=lab.target\n");
    let units = [
        ("redis-server.service", unit("/usr/bin/redis-server /srv/redis.conf")),
        ("newsql.service", unit("/usr/local/sbin/newsqld infinity")),
    ];
    let mut site = OperatedCluster::fresh(&["/srv", "/usr/local/sbin"], &units);
    let browser = Browser::start(&mut site.cluster);
    for node in 0..2 {
        site.shell(
            node,
            "mkdir /srv/redis && printf 'dir /srv/redis\\nprotected-mode no\\n' >/srv/redis.conf",
        );
        site.shell(node, "cd /usr/local/sbin && cp /bin/sleep newsqld && ln -s newsqld oldsqld");
        site.shell(node, "systemctl enable --now redis-server && systemctl start newsql");
    }
    let (address, code) = site.printed(1);
    site.does(0, &format!("setup --server {address}={code}"));
    site.shell(0, "redis-cli set kept yes");
    let page = browser.window(&console_support::url(&site.cluster, 0, "/setup"));
    page.sign_in("anna", &console_support::add_account(&site.cluster, "anna", "admin"));
    redis_is_made_durable(&site, &page);

    let import = |script, text| {
        page.go(&console_support::url(&site.cluster, 0, "/setup"));
        upload(&page, &old_package(script, text));
    };
    import("start_prim.cmd", "net start sql");
    page.wait_for_text("This package is written for Windows");
    import("start_prim", "#!/bin/sh\ntouch /srv/ran\nfi\n");
    page.wait_for("text=Virtual IP address");
    page.wait_for_text("The address at which the tills reach the database.");
    page.inspect("5-setup-package");
    let fields = [("value-virtual_addr.addr.5", &*virtual_address(1).to_string()), ("name", "old")];
    submit(&page, &fields, "bin/start_prim has a syntax error in line 3");
    page.wait_for_text("oldsqld is not running, and seems to be called newsqld");
    page.inspect("5-setup-check-package");
    repair(&page, "Monitor newsqld instead");
    assert!(!page.text().contains("oldsqld") && page.eval("one('#next').disabled") == true);
    site.shell(0, "! test -e /srv/ran");
}

fn redis_is_made_durable(site: &OperatedCluster, page: &Tab) {
    page.click("[value=redis]");
    let address = virtual_address(0).to_string();
    let fields = [("value-VIRTUAL_IP", &*address), ("value-DIRECTORY", "/srv/redis")];
    submit(page, &fields, "appendfsync is everysec");
    let text = page.text();
    assert!(!text.contains("same:") && text.matches("systemctl disable").count() == 1, "{text}");
    page.inspect("5-setup-check-redis");
    let strict = page.eval("location.href");
    repair(page, "Turn off automatic start");
    repair(page, "Accept that a failover");
    page.wait_for("a#next");
    page.go(strict.as_str().expect("an address"));
    repair(page, "Write every change to disk");
    page.click("a#next");
    let first = site.node_name(0).expect("it has joined");
    page.click(&format!("[name=keep][value='{first}']"));
    submit(page, &[("typed", &first)], "Test a failover");
    assert_eq!(site.shell(1, &format!("redis-cli -h {address} get kept")).trim(), "yes");
    site.shell(1, "grep -x 'appendfsync always' /srv/redis.conf");
}

/// As in the browser, no machine may join the cluster if a setup code is wrong.
#[test]
#[ignore = "soak: an ordinary test does this in the browser"]
fn the_terminal_offers_the_same_steps_and_a_failed_step_can_be_repeated() {
    need::root();
    need::programs(&["nginx"]);
    let nginx = "[Service]\nExecStart=/usr/sbin/nginx -g 'daemon off;'\n";
    let units = [("app.service", SLEEPER), ("web.service", SLEEPER), ("nginx.service", nginx)];
    let units = units.map(|(name, text)| (name, text.to_owned()));
    let site = OperatedCluster::fresh(&["/srv", "/var/log/nginx"], &units);
    site.shell(0, "systemctl enable --now app && systemctl start nginx");
    site.shell(0, "cd /srv && mkdir a b www && echo kept | tee b/file www/index.html");
    site.shell(0, "truncate -s 2M /srv/b/table");
    let [own, second, witness] = [0, 1, 2].map(|node| site.printed(node));
    let refused = |line: String, why: &str| assert!(site.refused(0, &line).contains(why), "{why}");
    refused(format!("setup --server {}={WRONG_CODE}", second.0), "not the code of");
    refused(format!("setup --server {}={}", own.0, own.1), "this server itself");

    // Each joining machine stores a bundle with its credentials. Make this step fail on the
    // witness, after it has succeeded on the second server.
    let obstacle = site.cluster.state_dir(2).join("setup/joining/offer");
    fs::create_dir(&obstacle).expect("a directory");
    let servers = [second.0.as_str(), &second.1, &witness.0, &witness.1, ""];
    assert!(site.typing(&servers).text.contains("No machine has joined. This step failed on"));
    assert_eq!([0, 1].map(|node| site.node_name(node)), [None, None]);
    fs::remove_dir(obstacle).expect("an empty directory");
    assert!(site.typing(&[&servers[..], &[""]].concat()).ok);

    let [full, empty] = [0, 1].map(|node| site.node_name(node).expect("it has joined"));
    let [one, two, three] = [0, 1, 2].map(virtual_address);
    let answers = ["service", &one.to_string(), "app", "/etc", "/srv/a, /srv/b", ""];
    let session = site.typing(&[&answers[..], &["y", "y", "y", &empty, &full]].concat());
    for part in ["“/etc” cannot be used", "is much smaller", "service is protected"] {
        assert!(session.ok && session.text.contains(part), "{part}");
    }
    site.shell(1, "grep kept /srv/b/file");

    let web = format!("setup --application nginx --set VIRTUAL_IP={two} --set SITE=/srv/www");
    refused(format!("{web} --keep {full}"), "Correct this first");
    refused(format!("{web} --repair"), "--keep");
    site.does(1, &format!("{web} --keep {full}"));
    assert_eq!(site.fetch((two, 80).into(), "/").expect("it is served"), "kept\n");
    refused(format!("{web} --keep {empty}"), "already");
    site.does(0, &format!("setup --application farm --set VIRTUAL_IP={three} --set SERVICES=web"));
    site.shell(1, "systemctl is-active web");
}

#[test]
#[ignore = "soak: sets up one more kind of cluster"]
fn three_servers_join_for_a_farm_and_each_knows_the_first_admin() {
    let site = OperatedCluster::fresh(&[], &[("web.service", SLEEPER.to_owned())]);
    let [_, b, c] = [0, 1, 2].map(|node| site.printed(node)).map(|(at, code)| at + "=" + &code);
    assert!(site.refused(0, &format!("setup --server {b} --witness {b}")).contains("twice"));
    site.does(0, &format!("setup --server {b} --server {c} --admin anna"));
    site.says(2, "console list", &["anna"]);
    let mirror = format!("setup --application nginx --set VIRTUAL_IP={}", virtual_address(0));
    assert!(site.refused(0, &mirror).contains("exactly two servers"));
    let members: serde_json::Value =
        serde_json::from_str(&site.does(0, "cluster members --json")).expect("JSON");
    let name = |node: usize| members["nodes"][node]["name"].as_str().expect("a name");
    site.does(0, &format!("cluster place farm {} {}", name(0), name(1)));
    let address = virtual_address(1);
    site.does(
        0,
        &format!("setup --application farm --set VIRTUAL_IP={address} --set SERVICES=web"),
    );
    site.shell(1, "systemctl is-active web");
    assert!(!site.does(2, "module list").contains("farm"));
}

#[test]
fn waiting_daemons_notice_bundle_files_and_a_confirmation_that_was_lost() {
    let mut site = OperatedCluster::fresh(&[], &[]);
    let codes = [0, 1, 2].map(|node| site.printed(node).1);
    site.stop(1);
    assert!(site.refused(1, "setup").contains("systemctl enable --now havre"));
    assert!(site.refused(1, "daemon --console-port off").contains("belongs to no cluster yet"));
    site.cluster.start(1).expect("the daemon starts");
    assert_ne!(site.printed(1).1, codes[1]);

    let [a, b, c] = [0, 1, 2].map(|node| site.cluster.lab().machine(node).v4(0));
    let lan = format!("<lan name='n'><node name='a' addr='{a}'/><node name='b' addr='{b}'/></lan>");
    let xml = format!("<cluster><lans>{lan}</lans><witness addr='{c}'/></cluster>");
    fs::write(site.path("cluster.xml"), xml).expect("writes");
    let dir = site.directory.path().display().to_string();
    site.does(0, &format!("cluster init --config {dir}/cluster.xml --node a --out {dir}"));
    site.does(1, &format!("cluster join {dir}/havre-b.bundle"));
    (0..2).for_each(|node| site.answers(node));
    let offer = site.cluster.state_dir(2).join("setup/joining/offer");
    fs::copy(Path::new(&dir).join("havre-witness.bundle"), offer).expect("copies");
    for starts in [1, 2] {
        let is_witness = || site.trace(2).matches("witness starts").count() == starts;
        until(|| is_witness().then_some(()), || site.trace(2));
        site.stop(2);
        site.cluster.start(2).expect("the daemon starts");
    }
}
