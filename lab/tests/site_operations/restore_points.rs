//! Follows the manual's page about backups through an attack by ransomware and the loss of both
//! nodes. The repository is append-only, and is served by rclone on the witness's machine.

use havre_lab::machines::servers::{ServerSpec, Servers};

use super::{CLIENT, SHOP, need_shop, page};
use crate::{
    need,
    page_support::{MACHINES, ManualPage, give},
    support::program,
};

const LOCATION: &str = "echo rest:http://shop:door-key-9@10.77.0.3:8000/ >location";
const RESTIC: &str = "restic --repository-file location -p password";

#[track_caller]
fn has_the_sale(site: &mut Servers) {
    let ask =
        format!("until {SHOP} scard sales >/dev/null; do sleep 0.2; done; {SHOP} smembers sales");
    assert!(give(site, CLIENT, &ask).ends_with("first\n"));
}

#[test]
#[ignore = "soak: boots five servers"]
fn the_points_survive_ransomware_and_the_loss_of_both_nodes() {
    need_shop();
    need::programs(&["restic", "rclone"]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let spec = ServerSpec { data: vec!["/srv/shop".into()], ..ServerSpec::default() };
    let site = &mut Servers::boot(directory.path(), program(), &MACHINES, &spec).expect("boots");
    site.form_cluster().expect("a cluster");
    let (own, backup) = (ManualPage::read("own-modules.md"), page("backup"));
    own.section("Write it").run(site);
    let heart = r#"s/<heart .*>/<heart pulse="200" timeout="6000">/"#;
    give(site, 0, &format!("sed -i '{heart}' shop/conf/userconfig.xml"));
    own.section("Install it").run(site);
    let serve =
        "mkdir /srv/points; systemd-run rclone serve restic --append-only --addr 10.77.0.3:8000 \
            --user shop --pass door-key-9 /srv/points
        until bash -c ': </dev/tcp/10.77.0.3/8000' 2>/dev/null; do sleep 0.2; done";
    give(site, CLIENT, &format!("{serve}; {SHOP} sadd sales first"));
    give(site, 0, LOCATION);
    backup.section("Set up restore points").run(site);
    let sheet = give(site, 0, "cat sheet.txt");
    let password = sheet.lines().find_map(|line| line.strip_prefix("Password:")).expect("a line");
    let from_sheet = format!("{LOCATION}; echo {password} >password");

    give(site, 0, "find /srv/shop -name .havre -prune -o -type f -exec shred -n1 {} +");
    let delete = format!("{RESTIC} forget --prune $({RESTIC} list -q snapshots)");
    let attack = give(site, 0, &format!("{from_sheet}; timeout 3 {delete} || true"));
    assert!(attack.contains("403"), "{attack}");
    give(site, 0, &format!("{RESTIC} unlock --remove-all"));
    backup.section("Restore a module").run(site);
    has_the_sale(site);

    (0..2).try_for_each(|node| site.replace(node)).expect("fresh servers");
    (0..2).try_for_each(|node| site.install_program(node)).expect("the package");
    give(site, 0, &from_sheet);
    backup.section("Recover a lost site").run(site);
    has_the_sale(site);
    // The check needs an exclusive lock. `backup now` waits for a scheduled point that has begun.
    give(site, 0, "havre backup schedule -m shop --off; havre backup now -m shop");
    give(site, 0, &format!("{RESTIC} check"));
}
