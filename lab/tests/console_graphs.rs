//! Tests the graphs of the console, in a real browser against real daemons.

use std::{fs, net::SocketAddr, time::Duration};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{
    demo::{self, workload::Workload},
    machines::cluster::{Cluster, ClusterSpec, ModuleSpec},
};
use havre_runtime::events::time::now_ms;
use serde_json::Value;

use crate::{
    console_support::{self, Browser, ConsoleSite, LIMIT, Tab, comes_true},
    need,
    support::program,
};

/// The limit for a page with everything that it loads.
const LOADED_BYTES_MAX: u64 = 150_000;

/// Waits until the sum of a curve on a node passes a test, and returns the sum.
#[track_caller]
fn wait_for_sum(cluster: &Cluster, node: usize, curve: &str, test: impl Fn(u64) -> bool) -> u64 {
    let (mut graphs, mut sum) = (Value::Null, 0);
    let fits = comes_true(|| {
        let path = "/api/v1/cluster/modules/demo/graphs";
        graphs = cluster.ask(node, async |client| client.get(path).await).unwrap_or_default();
        let values = graphs.pointer(curve).and_then(Value::as_array);
        sum = values.into_iter().flatten().filter_map(Value::as_u64).sum();
        test(sum)
    });
    assert!(fits, "{curve}: {}", graphs.to_string().replace("null,", ""));
    sum
}

/// Returns the bytes of the page and of everything that it needs, each counted once.
fn loaded_bytes(page: &Tab) -> u64 {
    let sum = page.eval(
        "[...new Map(performance.getEntries().filter(e => e.decodedBodySize).map(e => \
         [e.name, e.decodedBodySize])).values()].reduce((sum, bytes) => sum + bytes)",
    );
    sum.as_u64().expect("bytes")
}

#[test]
fn the_graphs_show_the_whole_period_after_a_failover_and_after_a_power_cut_of_all() {
    let mut site = ConsoleSite::start();
    let place = site.pair.cluster.lab().client_namespace().expect("a client");
    let workload = Workload::start(place, SocketAddr::new(site.pair.virtual_address(), demo::PORT));
    let page = site.open(1, "/modules/demo");
    page.wait_for_text(&format!("Replicated folders: {}", site.path("data").display()));
    assert_eq!(page.eval("typeof uPlot"), "undefined", "only the graphs load the library");
    page.click("text=Graphs");

    // Only the primary measures replication, so the secondary must have fetched these figures.
    let positive = |sum| sum > 0;
    let sent = wait_for_sum(&site.pair.cluster, 1, "/bytes_per_second", positive);
    wait_for_sum(&site.pair.cluster, 1, "/added_latency_us", positive);
    wait_for_sum(&site.pair.cluster, 1, "/free_mib/node1", positive);
    site.pair.cluster.power_off(0).expect("it dies");
    site.pair.wait_for(1, State::Alone, LIMIT).expect("node2 takes over");
    drop(workload.stop());
    let (archive, node2) = (site.path("data/archive"), site.pair.cluster.lab().machine(1));
    node2.enter(|| fs::write(archive, vec![7; 64 << 20])).expect("writes");
    let down = wait_for_sum(&site.pair.cluster, 1, "/down_ms", positive);
    wait_for_sum(&site.pair.cluster, 1, "/bytes_per_second", |sum| sum >= sent);

    // The node that was off learns what happened meanwhile.
    site.pair.cluster.revive(0).expect("it returns");
    site.pair.wait_until_whole(LIMIT).expect("it resyncs");
    wait_for_sum(&site.pair.cluster, 0, "/down_ms", |sum| sum >= down);
    wait_for_sum(&site.pair.cluster, 1, "/bytes_per_second", |sum| sum > 3 << 20);
    page.go(&site.url(1, "/modules/demo/graphs"));
    for text in ["It was down for", "Its state is unknown for 5", "Last resync:", "node2 last had"]
    {
        page.wait_for_text(text);
    }
    page.wait_until("all('.plot canvas').length == 5");
    let drawn = "one('.plot').plot.data.slice(1).map(curve => curve.slice(0, 300).some(Boolean))";
    assert_eq!(page.eval(&format!("{drawn}.join()")), "false,false,false", "a gap stays empty");
    assert!(loaded_bytes(&page) < LOADED_BYTES_MAX, "{}", loaded_bytes(&page));
    page.click("text=Values as a table");
    page.inspect("9-graphs");
    page.go(page.eval("one('#help').href").as_str().expect("a link"));
    page.wait_for_text("Where the samples are kept");
    page.inspect("9-help");

    for node in [0, 1] {
        site.pair.cluster.power_off(node).expect("it dies");
    }
    site.pair.cluster.revive(1).expect("it returns alone");
    wait_for_sum(&site.pair.cluster, 1, "/bytes_per_second", |sum| sum >= sent);
    wait_for_sum(&site.pair.cluster, 1, "/down_ms", |sum| sum >= down);
}

/// Returns a file of samples in which every slot is used, apart from a gap in each period. The
/// format is that of `console/src/graphs/sample.rs`.
fn month_of_samples() -> Vec<u8> {
    let hash = |bytes: &[u8]| *blake3::hash(bytes).as_bytes().first_chunk::<8>().expect("a hash");
    let [one, other] = ["node1", "node2"].map(|name| u64::from_le_bytes(hash(name.as_bytes())) | 1);
    let mut file = Vec::new();
    for (step, slots) in [(10_000, 364), (300_000, 292), (7_200_000, 364)] {
        let mut ring = vec![[0; 128].to_vec(); slots as usize];
        for ago in (1..slots).filter(|ago| !(100..110).contains(ago)) {
            let number = now_ms() / step - ago;
            let (wave, free) = (10 + ago * 7 % 23, (900 + ago) << 28);
            let down = if ago == 50 { 4_000 } else { 0 };
            let (alone, resync) =
                if (45..50).contains(&ago) { (step, 1_001 - 20 * ago) } else { (0, 0) };
            let times = [1, number * step, step - down, alone, down, 0, step];
            let traffic = [wave * step * 1_000, 1_000, wave * 30_000_000, resync];
            let words = times.into_iter().chain(traffic).chain([one, free, other, free / 2]);
            let bytes: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
            ring[(number % slots) as usize] = [&bytes[..], &hash(&bytes)].concat();
        }
        file.extend(ring.concat());
    }
    file
}

/// Prints the size of each page, and the median time that the browser waits for it.
#[test]
#[ignore = "soak: starts 32 mirrors"]
fn pages_stay_small_with_32_applications_and_a_month_of_graphs() {
    need::browser();
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    fs::create_dir(&data).expect("a directory");
    let module = |number: u8| ModuleSpec {
        name: format!("app{number}"),
        userconfig: format!(
            "<safe><service mode=\"mirror\"><heart><heartbeat name=\"net0\" ident=\"flow\"/>\
             </heart><vip><interface_list><interface check=\"off\"><real_interface>\
             <virtual_addr addr=\"10.77.0.1{number}\" \
             where=\"one_side_alias\" check=\"off\"/></real_interface>\
             </interface></interface_list></vip><rfs><replicated dir=\"{}/app{number}\"/></rfs>\
             </service></safe>",
            data.display()
        ),
        scripts: Vec::new(),
    };
    let modules: Vec<ModuleSpec> = (10..42).map(module).collect();
    let spec = ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        witness: true,
        networks: 1,
        own_directories: vec![data.clone()],
        modules: modules.clone(),
        ..ClusterSpec::default()
    };
    let mut cluster = Cluster::build(directory.path(), program(), spec).expect("a laboratory");
    let browser = Browser::start(&mut cluster);
    let (graphs, samples) = (cluster.state_dir(0).join("graphs"), month_of_samples());
    fs::create_dir(&graphs).expect("a directory");
    for ModuleSpec { name, .. } in &modules {
        fs::write(graphs.join(format!("{name}.samples")), &samples).expect("writes");
        for node in [0, 1] {
            fs::create_dir(cluster.lab().machine(node).disk(0).join(name)).expect("a directory");
        }
    }
    [2, 0, 1].into_iter().for_each(|machine| cluster.start(machine).expect("it starts"));
    let prim = ModuleCommand::Prim { full_resync: false, force: false };
    for (node, command) in [(0, prim), (1, ModuleCommand::Second { full_resync: false })] {
        for ModuleSpec { name, .. } in &modules {
            assert!(comes_true(|| cluster.command(node, name, command).is_ok()), "{name}");
        }
    }
    let password = console_support::add_account(&cluster, "anna", "admin");
    let page = browser.window(&console_support::url(&cluster, 1, "/"));
    page.sign_in("anna", &password);
    page.wait_for_text("Your 32 applications are protected");
    assert!(page.eval("document.body.scrollHeight").as_u64() < Some(1_700));
    page.inspect("9-overview-32");
    page.go(&console_support::url(&cluster, 1, "/modules/app41/graphs?period=month"));
    page.wait_for_text("of the measured time (29 days)");
    let month =
        ["/modules/app41/graphs?period=month", "/api/v1/cluster/modules/app41/graphs?period=month"];
    for path in ["/", "/modules/app41", "/history", month[1], month[0]] {
        page.go(&console_support::url(&cluster, 1, path));
        std::thread::sleep(Duration::from_secs(1));
        let bytes = loaded_bytes(&page);
        let mut times = [0; 9].map(|_| {
            page.go(&console_support::url(&cluster, 1, path));
            let own = "performance.getEntriesByType('navigation')[0]";
            page.eval(&format!("[{own}.responseEnd | 0, {own}.domComplete | 0]")).to_string()
        });
        times.sort_by_key(|pair| serde_json::from_str::<[u64; 2]>(pair).expect("two numbers"));
        eprintln!("{path}: {bytes} bytes; ms until received and complete: {}", times[4]);
        assert!(bytes < LOADED_BYTES_MAX, "{path}: {bytes}");
    }
    page.wait_until("all('.plot canvas').length == 5");
    page.inspect("9-graphs-month");
}
