//! Tests the predictions of `havre whatif` for modules whose behaviour is known.

use std::{collections::BTreeMap, path::Path, time::Duration};

use havre_core::config::{cluster, module};
use havre_sim::whatif::{
    DataLoss, Forecast, ForecastRow, OutageCause, PersonNeeded, ScriptTime, SiteModule, TimeSource,
    output, single_rows,
};

const WITNESS: &str = r#"<witness addr="10.0.0.3"/>"#;
const HEART: &str = r#"<heart pulse="500" timeout="2000"><heartbeat name="lan"/></heart>"#;
const ADDRESS: &str = r#"<vip><interface_list><interface check="off"><real_interface>
    <virtual_addr addr="10.0.0.9"/></real_interface></interface></interface_list></vip>"#;
const PROCESS: &str = r#"<errd><proc name="shop" class="prim" action="restart"/></errd>"#;

fn site(witness: &str, mode: &str, inner: &str) -> SiteModule {
    let xml = format!(
        r#"<cluster><lans><lan name="lan"><node name="one" addr="10.0.0.1"/>
        <node name="two" addr="10.0.0.2"/></lan></lans>{witness}</cluster>"#
    );
    let cluster = cluster::parse(Path::new("cluster.xml"), &xml).expect("it is valid").value;
    let xml = format!(r#"<safe><service mode="{mode}" boot="on">{inner}<user/></service></safe>"#);
    let config = module::parse(Path::new("userconfig.xml"), &xml, &cluster, &BTreeMap::new());
    SiteModule::new("<shop>", &cluster, config.expect("it is valid").value)
}

fn row<'a>(rows: &'a [ForecastRow], faults: &[&str]) -> &'a ForecastRow {
    rows.iter().find(|row| row.faults == faults).expect("the faults were simulated")
}

#[test]
fn the_outage_follows_from_the_timeouts_and_the_start_time() {
    let data = r#"<rfs disktimeout="5"><replicated dir="/d"/></rfs>"#;
    let mut module = site(WITNESS, "mirror", &[HEART, ADDRESS, PROCESS, data].concat());
    module.start = ScriptTime::exactly(Duration::from_secs(3), TimeSource::Given);
    let rows = single_rows(&module, 1).expect("it is a mirror");
    for (fault, node, outage_ms) in [
        ("power-cut-primary", "two", 4_400..5_500),
        ("hanging-disk-primary", "two", 8_000..11_000),
        ("hanging-disk-secondary", "one", 2_800..4_500),
        ("kill", "one", 4_000..4_500),
        ("power-cut-witness", "one", 0..1),
    ] {
        let row = row(&rows, &[fault]);
        let outage = row.outage.expect("the service returns");
        assert!(
            outage_ms.contains(&outage.min_ms) && outage_ms.contains(&outage.max_ms),
            "{row:?}"
        );
        assert_eq!((&row.runs_on[..], row.person), (&[node.to_owned()][..], PersonNeeded::No));
    }
    assert!(rows.iter().all(|row| row.loss == DataLoss::Nothing), "{rows:?}");
    assert_eq!(row(&rows, &["hang"]).outage, None, "no checker notices a hang");
    assert_eq!(row(&rows, &["hang"]).cause, Some(OutageCause::Avoidable));

    let custom = r#"<check><custom ident="c" when="prim" exec="c" action="restart" interval="1"/>
        </check>"#;
    let rows = single_rows(&site(WITNESS, "mirror", &[HEART, custom].concat()), 1).expect("rows");
    let outage = |fault| row(&rows, &[fault]).outage.expect("the checker notices").min_ms;
    assert!(outage("hang") > outage("kill") + 8_000, "the checker waits for a hung application");
}

#[test]
fn without_a_witness_the_split_brain_is_named_and_a_witness_is_advised() {
    let forecast = Forecast::of(&site("", "mirror", &[HEART, ADDRESS].concat())).expect("a mirror");
    assert_eq!(row(&forecast.single_faults, &["partition"]).loss, DataLoss::SplitBrain);
    let both = row(&forecast.pairs, &["power-cut-primary", "power-cut-secondary"]);
    assert_eq!((both.outage, both.person), (None, PersonNeeded::ToRepair));
    let crash = row(&forecast.single_faults, &["daemon-crash-primary"]);
    assert!(crash.is_safe(), "an application without data outlives the daemon: {crash:?}");
    let codes = Vec::from_iter(forecast.advice.iter().map(|advice| advice.code));
    assert_eq!(codes, ["witness", "start-failure", "kill", "hang"]);
    assert!(forecast.advice[0].become_safe.contains(&"partition".to_owned()));
    let page = output::page(&[forecast]);
    assert!(page.contains("A person is needed for") && !page.contains("needed for 0"), "{page}");
    assert!(page.contains("split brain") && page.contains("&lt;shop&gt;"), "{page}");
}

#[test]
fn the_clients_of_a_dead_farm_node_move_to_the_other_node() {
    let module = site("", "farm", r#"<farm pulse="200ms"><lan name="lan"/></farm>"#);
    let rows = single_rows(&module, 1).expect("it is a farm");
    let row = row(&rows, &["power-cut-second"]);
    assert_eq!(row.runs_on, ["one"]);
    assert!(row.outage.is_some_and(|it| (1_500..5_000).contains(&it.max_ms)), "{row:?}");
}
