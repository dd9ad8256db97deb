//! Runs the commands of docs/user/operations and docs/user/own-modules.md verbatim, on full servers
//! that run a mirror and a farm. The application's data is checked after each section. Needs root,
//! Redis and nftables.

mod new_module;
mod refusals;
mod restore_points;

use std::{collections::BTreeSet, fs, path::Path};

use havre_core::status::State;
use havre_lab::machines::{
    Lab,
    servers::{SHARED, ServerSpec, Servers},
};
use havre_runtime::packages::archive::Package;
use tempfile::TempDir;

use crate::{
    need,
    page_support::{MACHINES, ManualPage, give},
    support::program,
};

const SHOP: &str = "timeout 20 redis-cli -e -h 10.77.0.100";
const WEB: &str = "timeout 20 redis-cli -e -h 10.77.0.101 -p 80";
/// The machine on which the clients run.
const CLIENT: usize = 2;

fn need_shop() {
    need::servers();
    need::programs(&["/usr/bin/redis-server", "/usr/sbin/nft"]);
}

fn page(name: &str) -> ManualPage {
    ManualPage::read(&format!("operations/{name}.md"))
}

/// A cluster with the mirror `shop`, which is primary on node1, and the farm `web`.
struct Shop {
    site: Servers,
    /// The values that the application has acknowledged as stored.
    acknowledged: BTreeSet<usize>,
    _directory: TempDir,
}

impl Shop {
    /// Boots the servers and starts both modules. `service` holds extra attributes for the mirror's
    /// `<service>` element.
    fn open(service: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let spec = ServerSpec { data: vec!["/srv/shop".into()], ..ServerSpec::default() };
        let mut site = Servers::boot(directory.path(), program(), &MACHINES, &spec).expect("boots");
        site.lab_mut().carry_whole_frames().expect("the switch carries a farm");
        site.form_cluster().expect("a cluster");
        page("ports").section("nftables").run(&mut site);
        let own = ManualPage::read("own-modules.md");
        own.section("Write it").run(&mut site);
        let heart = r#"s/<heart .*>/<heart pulse="200" timeout="6000">/"#;
        let edit = format!("{heart}; s/<service /&{service} /");
        give(&mut site, 0, &format!("sed -i '{edit}' shop/conf/userconfig.xml"));
        own.section("Install it").run(&mut site);
        let farm = "havre module new web --farm --address 10.77.0.101 --port 80 \
                --start 'redis-server --port $PORT --daemonize yes --protected-mode no' \
                --check 'redis-cli -p $PORT ping'
            havre module install web; havre module config -m web
            havre -H '*' start -m web; havre -H '*' waitstart --all";
        give(&mut site, 0, farm);
        let mut shop = Self { site, acknowledged: BTreeSet::new(), _directory: directory };
        shop.serves();
        shop
    }

    fn give(&mut self, machine: usize, command: &str) -> String {
        give(&mut self.site, machine, command)
    }

    /// Repeats a command until it succeeds.
    fn until(&mut self, machine: usize, command: &str) {
        self.give(machine, &format!("until {command}; do sleep 0.2; done"));
    }

    /// Asserts that a command fails and that its output contains all of `words`. Returns the
    /// output.
    #[track_caller]
    fn refuses(&mut self, machine: usize, command: &str, words: &[&str]) -> String {
        let output = self.give(machine, &format!("! {command}"));
        assert!(words.iter().all(|word| output.contains(word)), "{words:?}: {output}");
        output
    }

    /// Checks that both applications respond, stores one more value in the mirror, and checks that
    /// the mirror holds exactly the acknowledged values.
    #[track_caller]
    fn serves(&mut self) {
        self.until(CLIENT, &format!("{WEB} ping && {SHOP} scard sales"));
        let value = self.acknowledged.len();
        self.acknowledged.insert(value);
        let ask = format!("{SHOP} sadd sales {value} >/dev/null; {SHOP} smembers sales");
        let stored = self.give(CLIENT, &ask);
        let stored = stored.lines().map(|line| line.parse().expect("a number"));
        assert_eq!(stored.collect::<BTreeSet<usize>>(), self.acknowledged);
    }

    #[track_caller]
    fn follow(&mut self, page: &ManualPage) -> String {
        let output = page.run(&mut self.site);
        self.serves();
        output
    }

    /// Returns the states of the mirror and of the farm on a node.
    fn states(&self, node: usize) -> [State; 2] {
        ["shop", "web"].map(|name| self.site.status(node, name).expect("it answers").state)
    }
}

#[test]
fn everyday_commands_backup_and_support_work_behind_the_firewall() {
    need_shop();
    let mut shop = Shop::open("");
    assert!(shop.follow(&page("ports").section("Check")).contains("tcp 5600"));
    let outsider = "timeout 1 bash -c ': </dev/tcp/10.77.0.1/9453'";
    shop.give(CLIENT, &format!("{outsider} && exit 1; [ $? = 124 ]"));

    let everyday = page("everyday");
    assert!(shop.follow(&everyday.section("Look")).contains("the witness runs"));
    everyday.section("Stop all").run(&mut shop.site);
    shop.give(0, "! pgrep redis-server");
    shop.follow(&everyday.section("Start all"));
    shop.follow(&everyday.section("Swap all"));
    shop.follow(&everyday.section("Evacuate a node"));
    assert_eq!(shop.states(1), [State::Stop; 2]);
    shop.refuses(0, "havre evacuate", &["shop: no secondary", "web: no other node"]);
    assert_eq!(shop.states(0), [State::Alone, State::Up]);
    shop.follow(&everyday.section("Take it back into service"));
    shop.give(1, "havre stop -m web; havre start --all; havre waitstart --all");

    let (backup, saved) = (page("backup"), shop.acknowledged.clone());
    shop.follow(&backup.section("Use your own backup program"));
    shop.give(0, "havre config check shop.safe");
    shop.acknowledged = saved;
    shop.follow(&backup.section("Restore your own backup"));
    shop.give(0, "havre swap -m shop; havre waitstate -m shop PRIM");
    shop.serves();

    shop.follow(&page("support"));
    shop.give(1, "grep -q inputs.journal node2.zip");
    shop.give(CLIENT, "grep -q 'witness starts' witness.log");
    shipped_modules_are_found_by_name(&mut shop);
    refusals::of_configurations(&mut shop);
    refusals::of_an_application_that_cannot_move(&mut shop);
}

fn shipped_modules_are_found_by_name(shop: &mut Shop) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../modules/mariadb");
    let packed = Package::of_folder(&folder).and_then(|package| package.to_zip()).expect("packs");
    fs::write(shop.site.shared().join("mariadb.safe"), packed).expect("writes");
    shop.give(0, &format!("install -Dt /usr/share/havre/modules {SHARED}/mariadb.safe"));
    ManualPage::read("own-modules.md").section("Start from another module").run(&mut shop.site);
    shop.give(0, "f=$(grep -l 192.0.2.50 */conf/userconfig.xml); test -x ${f%%/*}/try/client");
    shop.refuses(0, "havre module install maria", &["mariadb"]);
    shop.give(0, "havre module install mariadb; havre module uninstall -m mariadb");
}

#[test]
#[ignore = "soak: reboots and replaces whole servers"]
fn every_machine_is_patched_and_two_are_replaced() {
    need_shop();
    let mut shop = Shop::open("defaultprim=\"node1\"");
    // Skip the system update, because the laboratory cannot reach a package repository.
    let patching = page("patching").replacing("apt-get update && apt-get -y upgrade", "true");
    for section in ["The secondary", "The primary"] {
        for (node, command) in patching.section(section).commands() {
            shop.give(node, &command);
            if command == "reboot" {
                shop.serves();
                assert_eq!(shop.states(node), [State::Stop; 2], "no module starts automatically");
            }
        }
    }
    shop.give(0, "havre waitstate -m shop PRIM --timeout 120");
    shop.follow(&patching.section("The witness"));

    let set_witness = format!("set-witness {}", Lab::machine_v4(0, 2));
    for (machine, change) in [(1, "replace-node node2"), (2, &set_witness)] {
        shop.give(0, "havre waitstate -m shop PRIM --timeout 120");
        shop.until(0, "havre evacuate --check");
        shop.site.replace(machine).expect("a new server");
        shop.site.install_program(machine).expect("installs");
        match machine {
            1 => drop(shop.give(0, "havre waitstate -m shop ALONE --timeout 120")),
            _ => shop.until(1, "havre evacuate --check 2>&1 | grep 'repair the witness'"),
        }
        let printed = shop.give(machine, "systemctl enable --now havre; havre setup");
        let line = printed.lines().find(|line| line.starts_with("Setup code")).expect("a code");
        let code = line.rsplit(' ').next().expect("a word");
        // The old machine counts as running until the farm's heartbeat timeout has passed.
        shop.until(0, &format!("echo {code} | havre cluster {change}"));
        shop.serves();
    }
    // Power off node1, so that only the two replacement machines remain.
    shop.give(0, "havre waitstate -m shop PRIM --timeout 120");
    shop.until(0, "havre state -m shop --json | grep -q '\"protected\"'");
    shop.site.power_off(0).expect("the power is cut");
    shop.give(1, "havre waitstate -m shop ALONE --timeout 120");
    shop.serves();
}
