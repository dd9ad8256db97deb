//! Tests a virtual disk on two Windows nodes under wine. The disk must keep every acknowledged
//! write through power cuts.

use std::{sync::Arc, thread};

use havre_core::status::State;
use havre_runtime::{iscsi::IscsiInitiator, volume::block::DiskAccess};

use crate::{
    block_support::BlockLedger,
    support::rounds,
    wine_support::{HEART, WineCluster},
};

fn connect(wine: &WineCluster, node: usize) -> IscsiInitiator {
    let access = DiskAccess::read(&wine.on_c(node, "ProgramData/Havre/volume/disk"));
    let access = access.expect("it can be read").expect("the primary serves the disk");
    let machine = wine.site.cluster.lab().machine(node);
    machine.in_network(|| IscsiInitiator::connect(&access, 0)).expect("the login is accepted")
}

#[test]
#[ignore = "needs the Windows program: run cargo xtask windows"]
fn no_acknowledged_write_is_lost_when_the_primary_loses_power() {
    let mut wine = WineCluster::start(&[0, 1]);
    let xml = format!(
        r#"<safe><service mode="mirror" boot="on">{HEART}
        <rfs type="block"><replicated dir="c:\my disk"/></rfs></service></safe>"#
    );
    let folder = wine.module("disk", &[("conf/userconfig.xml", &xml)]);
    wine.does(0, &format!("module install {folder}"));
    wine.does(0, "module config -m disk");
    wine.does(0, "volume create --size 8M");
    wine.begin_mirror();

    let ledger = Arc::new(BlockLedger::default());
    let write = |disk| {
        let ledger = Arc::clone(&ledger);
        thread::spawn(move || ledger.write(disk))
    };
    let mut writer = write(connect(&wine, 0));
    // At least two power cuts are needed. After the first cut, the first node resyncs. Only the
    // second cut makes that node primary again, so that its resynced data is checked.
    let cuts = rounds().max(2);
    for cut in 0..cuts {
        let (lost, survivor) = (cut % 2, 1 - cut % 2);
        ledger.wait_for_more(200);
        wine.site.cluster.power_off(lost).expect("the power is cut");
        writer.join().expect("no panic").expect_err("its disk is gone");
        wine.reaches(survivor, State::Alone);
        let mut disk = connect(&wine, survivor);
        ledger.check(&mut disk);
        eprintln!(
            "power cut {}: {} writes acknowledged, none lost",
            cut + 1,
            ledger.acknowledged()
        );
        writer = write(disk);
        wine.revive(lost);
        wine.whole(survivor);
    }
    wine.says(cuts % 2, "swap", "");
    wine.whole(1 - cuts % 2);
    writer.join().expect("no panic").expect_err("its disk has moved");
    ledger.check(&mut connect(&wine, 1 - cuts % 2));
}
