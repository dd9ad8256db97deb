//! Tests how Havre fits the machine on which it is installed: the kernel's features, and
//! needrestart.

use std::fs;

use havre_lab::machines::Lab;

use super::{DATA, SHOP, connect, pid};
use crate::{
    need,
    package_support::{PackageSite, packaging},
    site::until,
};

const WITHOUT_DIRECTORIES: &str = r#"<safe><service mode="mirror">
    <heart><heartbeat name="default"/></heart>
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="ADDRESS" where="one_side_alias"/>
    </real_interface></interface></interface_list></vip>
  </service></safe>"#;

#[test]
fn a_missing_kernel_feature_is_named_and_stops_only_the_modules_that_need_it() {
    need::programs(&["strace"]);
    let mut site = PackageSite::boot_like_host(DATA);
    site.servers.form_cluster().expect("a cluster");
    let report = site.on(0, "havre selftest");
    assert!(report.contains("passed   mount_setattr\n") && report.contains(" 0 failed"));
    assert!(site.on(0, "! havre selftest --sleep").contains("are for Windows"));

    // strace makes a system call fail as it does on a kernel that lacks the call.
    let without =
        |call| format!("strace -o /dev/null -e inject={call}:error=ENOSYS havre selftest");
    let report = site.on(0, &format!("! {}", without("mount_setattr")));
    assert!(report.contains("FAILED   mount_setattr") && report.contains("install Linux 5.12"));
    let report = site.on(0, &without("io_uring_setup"));
    assert!(report.contains("limited  io_uring") && report.contains(" 0 failed"));
    let report = site.on(0, "! setpriv --reuid 65534 havre selftest");
    assert!(report.contains("run Havre as root"));

    site.on(0, "rm /dev/fuse; systemctl restart havre");
    let said = |command: &str| {
        let has_it = |text: &String| text.contains("FUSE is not") && text.contains("modprobe fuse");
        site.servers.shell(0, command).ok().filter(has_it)
    };
    until(|| said("journalctl -u havre"), || "the daemon does not name FUSE".to_owned());
    let address = Lab::virtual_v4(0).to_string();
    let plain = WITHOUT_DIRECTORIES.replace("ADDRESS", &address);
    let rfs = format!("<rfs><replicated dir=\"{DATA}\"/></rfs></service>");
    let replicated = plain.replace(&address, "10.77.0.101").replace("</service>", &rfs);
    for (name, text) in [("plain", plain), ("replicated", replicated)] {
        site.write(0, &format!("{name}/conf/userconfig.xml"), &text);
        let package = format!("havre module package --from {name} {name}.safe");
        site.on(0, &format!("{package}; havre module install {name}.safe"));
        site.on(0, &format!("havre module config -m {name}"));
    }
    site.write(0, "/etc/systemd/system/shop.service", SHOP);
    site.on(0, "systemctl start shop; havre prim -m plain; havre waitstate -m plain ALONE");
    connect(&site).append("served").expect("the virtual IP address works");
    let log = |name: &str| site.servers.shell(0, &format!("havre log -m {name}")).ok();
    let is_warned = || log("replicated").filter(|text| text.contains("modprobe fuse"));
    until(is_warned, || format!("{:?}", log("replicated")));
    assert!(!log("plain").expect("a log").contains("FUSE"));
}

#[test]
#[ignore = "soak: needs needrestart, whose package would hook into apt on every test machine"]
fn needrestart_restarts_other_services_but_not_havre() {
    const UNITS: [&str; 3] = ["havre", "havre-witness", "havre-like"];
    need::programs(&["needrestart"]);
    let mut site = PackageSite::boot_like_host(DATA);
    let exception = fs::read_to_string(packaging().join("needrestart.conf")).expect("a file");
    site.write(0, "/etc/needrestart/conf.d/havre.conf", &exception);
    for unit in UNITS {
        let file = format!("/etc/systemd/system/{unit}.service");
        site.write(0, &file, "[Service]\nExecStart=/usr/bin/updated infinity\n");
    }
    let update = "install /usr/bin/sleep /usr/bin/updated";
    site.on(0, &format!("{update}; systemctl start {}; {update}", UNITS.join(" ")));
    let before = UNITS.map(|unit| pid(&mut site, 0, unit));
    let mut restarted_by = |command: &str| {
        site.on(0, command);
        [0, 1, 2].map(|unit| pid(&mut site, 0, UNITS[unit]) != before[unit])
    };
    assert_eq!(restarted_by("needrestart -l -r a"), [false, false, true]);
    let without = "rm /etc/needrestart/conf.d/havre.conf; needrestart -l -r a";
    assert_eq!(restarted_by(without), [true; 3]);
}
