//! Tests two things that SafeKit's scripts rely on, on a real pair: the virtual host name and the
//! bandwidth resources. Needs root.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    time::{Duration, Instant},
};

use havre_core::status::State;

use crate::{
    need,
    site::{OperatedCluster, until},
};

/// Records the host name before and after the `envfile`, the latter in a child of another user.
const SCRIPT: &str = r#"#!/bin/sh
before=$(uname -n)
. "$SAFEUSERBIN/vhostenv"
echo "$before $(setpriv --reuid 65534 uname -n)" >"$SAFEUSERVAR/${0##*/}"
"#;

#[test]
fn scripts_get_the_virtual_host_name_and_the_bandwidth_is_measured() {
    need::root();
    need::programs(&["hostname", "setpriv"]);
    let site = OperatedCluster::bare(&["data"]);
    let (folder, data) = (site.path("shop"), site.path("data").display().to_string());
    let text = format!(
        "<safe><service mode='mirror'><heart pulse='100ms' timeout='4s'><heartbeat name='net0'/>\
         </heart><rfs reiallowedbw='1024'><replicated dir='{data}'/></rfs><user/><vhost>\
         <virtualhostname name='shop.example' envfile='vhostenv'/></vhost></service></safe>"
    );
    let files = [("conf/userconfig.xml", &*text), ("bin/start_prim", SCRIPT)];
    for (name, text) in files.into_iter().chain([("bin/start_second", SCRIPT)]) {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a new directory");
        fs::write(&path, text).expect("writes");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("the test owns it");
    }
    let real = site.shell(0, "uname -n").trim().to_owned();
    let write = |mib: u32| {
        site.shell(0, &format!("head -c {mib}M /dev/urandom >{data}/file && sync {data}/file"));
    };
    // At the allowed rate, the resync lasts until its figures have been seen.
    write(64);
    site.does(0, &format!("module install {}", folder.display()));
    site.does(0, "module config -m shop");
    site.does(0, "prim -m shop");
    site.reaches(0, "shop", &[State::Alone]);
    site.commands(1, "second -m shop");

    let kib = |node, name: &str| -> u64 {
        let printed = site.does(node, &format!("get -m shop -r rfs.{name}_bandwidth"));
        printed.trim().parse().expect(&printed)
    };
    let state = || site.does(0, "-H * state -v");
    for (node, name) in [(0, "rei"), (0, "netout"), (1, "netin")] {
        until(|| (700..2200).contains(&kib(node, name)).then_some(()), state);
    }
    assert_eq!((kib(0, "rep"), kib(1, "rei")), (0, 0));
    write(0);
    site.whole("shop");
    // 3 MiB within the window of 3 s are 1024 KiB/s. A reading may come too late to see them.
    let mut written: Option<Instant> = None;
    let shows_write = || {
        if written.is_none_or(|at| at.elapsed() > Duration::from_secs(4)) {
            write(3);
            written = Some(Instant::now());
        }
        (700..2200).contains(&kib(0, "rep")).then_some(())
    };
    until(shows_write, state);
    assert!(site.does(0, "state -v").contains("rfs.rep_bandwidth is "));

    let seen = |node, script: &str| {
        let file = site.cluster.state_dir(node).join("var/shop").join(script);
        fs::read_to_string(file).expect("the script has run")
    };
    assert_eq!(seen(0, "start_prim"), format!("{real} shop.example\n"));
    assert_eq!(seen(1, "start_second"), format!("{real} {real}\n"));
    // The shell has a namespace of its own only so that a failure cannot rename this machine.
    let envfile = site.cluster.state_dir(0).join("active/shop/bin/vhostenv");
    let by_hand = format!("unshare --uts sh -c '. {} 2>/dev/null; uname -n'", envfile.display());
    assert_eq!(site.shell(0, &by_hand).trim(), real);
}
