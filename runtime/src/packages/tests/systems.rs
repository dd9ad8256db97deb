//! Tests of the configuration checks that differ between Linux and Windows.

use std::{collections::BTreeMap, path::Path};

use havre_core::{
    config::{
        cluster,
        module::{self, OtherModule},
    },
    ids::ModuleId,
};

use crate::{
    packages::ModuleSurroundings,
    system::host::HostSystem::{self, Linux, Windows},
    volume::block::DISKS_MAX,
};

const CLUSTER: &str = r#"<cluster><lans><lan name="default"><node name="a" addr="10.0.0.1"/>
    <node name="b" addr="10.0.0.2"/></lan></lans><witness addr="10.0.0.3"/></cluster>"#;

fn mirror(inner: &str) -> String {
    let heart = "<heart><heartbeat name='default'/></heart>";
    format!("<safe><service mode='mirror'>{heart}\n{inner}<user/></service></safe>")
}

fn replicating(attributes: &str, dir: &str) -> String {
    mirror(&format!("<rfs {attributes}><replicated dir='{dir}'/></rfs>"))
}

/// Checks the configuration `text` on a node where another module has a virtual disk. Asserts that
/// the diagnostics contain `wanted`. If `wanted` is empty, asserts that there are no diagnostics.
#[track_caller]
fn assert_finds(system: HostSystem, text: &str, wanted: &str) {
    let file = Path::new("u.xml");
    let cluster = cluster::parse(file, CLUSTER).expect("it is correct").value;
    let parse = |text: &str| module::parse(file, text, &cluster, &BTreeMap::new()).expect("good");
    let other = parse(&replicating("type='block' port='7000' iscsiport='7001'", "/other")).value;
    let mut around = ModuleSurroundings::without_neighbours(system, None);
    around.neighbours.others.push(OtherModule { name: "other", id: ModuleId(2), config: &other });
    let parsed = parse(text);
    let found = around.check(file, text, &parsed.value, parsed.notices);
    let diagnostics: String = found.iter().map(ToString::to_string).collect();
    assert!(
        diagnostics.contains(wanted) && diagnostics.is_empty() == wanted.is_empty(),
        "{diagnostics}"
    );
}

#[test]
fn a_path_of_the_other_system_is_an_error_at_its_place() {
    let (windows, linux) = (replicating("", r"c:\my data\"), replicating("", "/srv/data"));
    assert_finds(Windows, &windows, "");
    assert_finds(Linux, &linux, "");
    assert_finds(
        Linux,
        &windows,
        r#"u.xml:2:24: error: <replicated dir="c:\my data"> is a Windows path"#,
    );
    assert_finds(Windows, &linux, "is a Linux path");
    assert_finds(Windows, &replicating("", r"c:\data:stream"), "is not a valid directory name");
}

#[test]
fn a_farm_on_windows_shares_only_a_directed_address() {
    let farm = include_str!("../../../../modules/farm/conf/userconfig.xml")
        .replace("VIRTUAL_IP_TO_BE_DEFINED", "10.0.0.9")
        .replace("_TO_BE_DEFINED", "");
    assert_finds(Linux, &farm, "");
    assert_finds(Windows, &farm, "");
    let invisible =
        farm.replace("vmac_directed", "vmac_invisible").replace(" arpreroute=\"on\"", "");
    assert_finds(Linux, &invisible, "");
    assert_finds(Windows, &invisible, "error: a farm on Windows cannot use a virtual MAC address");
}

#[test]
fn only_linux_cuts_the_names_of_processes() {
    let text =
        mirror("<errd><proc name='Video.Server.Service.exe' class='prim' action='stop'/></errd>");
    assert_finds(Linux, &text, "15 bytes");
    assert_finds(Windows, &text, "");
}

#[test]
fn the_port_of_virtual_disks_is_shared_with_nothing() {
    for (attributes, wanted) in [
        ("iscsiport='7002'", ""),
        ("iscsiport='7001'", "virtual disks of module other"),
        ("iscsiport='7000'", "replication of module other"),
        ("iscsiport='5600'", "replication of this module"),
        ("iscsiport='9010'", "health check"),
        ("iscsiport='9452'", "console"),
    ] {
        assert_finds(Windows, &replicating(attributes, r"c:\data"), wanted);
        assert_finds(Linux, &replicating(&format!("type='block' {attributes}"), "/data"), wanted);
        assert_finds(Linux, &replicating(attributes, "/data"), "notice: iscsiport has no effect");
    }
    assert_finds(
        Linux,
        &replicating("port='7001'", "/data"),
        "error: port 7001 of <rfs> is already used",
    );
}

#[test]
fn virtual_disks_are_limited_in_number_and_take_writes_in_parallel() {
    let disks = |count: usize| {
        let all: String = (0..count).map(|n| format!("<replicated dir='c:/{n}'/>")).collect();
        mirror(&format!("<rfs>{all}</rfs>"))
    };
    assert_finds(Windows, &disks(DISKS_MAX), "");
    assert_finds(Windows, &disks(DISKS_MAX + 1), "error: each <replicated> is a virtual disk");
    let parallel = mirror("<rfs><replicated dir='c:/a' directwrites='parallel'/></rfs>");
    assert_finds(Windows, &parallel, "notice: directwrites has no effect");
    assert_finds(Linux, &parallel.replace("c:", ""), "");
}
