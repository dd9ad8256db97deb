//! Tests membership changes on real daemons, in the browser and on the command line, while a client
//! writes.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::fs::PermissionsExt as _,
    process::{Child, Command},
    time::{Duration, Instant},
};

use havre_core::{
    effect::ModuleCommand,
    status::{Phase, State},
};
use havre_lab::{
    demo::{self, application::Application, workload::Workload},
    machines::pair::{MODULE, WITNESS},
};

use crate::{
    console_support::{ConsoleSite, LIMIT, Tab, comes_true},
    support::program,
};

/// A machine on which Havre has just been installed.
struct NewMachine {
    number: usize,
    address: String,
    code: String,
}

impl ConsoleSite {
    fn new_machine(&mut self, name: &str) -> NewMachine {
        let cluster = &mut self.pair.cluster;
        let number = cluster.add_fresh_machine(name).expect("a machine");
        let mut printed = String::new();
        assert!(comes_true(|| cluster.havre(number, &["setup"]).map(|it| printed = it).is_ok()));
        let code = printed.lines().next().and_then(|line| line.rsplit(' ').next()).expect("a code");
        let address = cluster.lab().machine(number).v4(0).to_string();
        NewMachine { number, address, code: code.to_owned() }
    }

    fn client(&self) -> Workload {
        let desk = self.pair.cluster.machine_named("desk").expect("the browser's machine");
        let place = self.pair.cluster.place(desk).expect("its namespace");
        let connect = Application::Ledger.client(self.pair.virtual_address());
        let client = Workload::start_paced(place, connect, Duration::from_millis(20), 0);
        assert!(client.wait_for(5, LIMIT));
        client
    }

    /// Waits until the module is protected on these machines, and both reach the witness.
    #[track_caller]
    fn protects_on(&self, primary: usize, secondary: usize) {
        let cluster = &self.pair.cluster;
        let verdict = |node| {
            cluster.havre(node, &["state", "-m", MODULE]).unwrap_or_else(|error| error.to_string())
        };
        let is = |node, state| {
            let status = cluster.status(node, MODULE);
            status.is_some_and(|it| (it.state, it.phase) == (state, Phase::Ready))
                && verdict(node).contains("Your application is protected")
        };
        if !comes_true(|| is(primary, State::Prim) && is(secondary, State::Second)) {
            let trace =
                |node| std::fs::read_to_string(cluster.trace_file(node)).unwrap_or_default();
            panic!(
                "{}{}{}{}",
                trace(primary),
                trace(secondary),
                verdict(primary),
                verdict(secondary)
            );
        }
    }

    /// Starts `havre cluster` with these words on a machine, and gives it `code` as its input.
    fn start_cluster(&self, node: usize, words: &str, code: &str) -> Child {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("echo '{code}' | \"$0\" cluster {words} 2>&1")])
            .arg(program());
        command.env("HAVRE_STATE_DIR", self.pair.cluster.state_dir(node));
        let child = self.pair.cluster.spawn(node, command.stdout(std::process::Stdio::piped()));
        child.expect("it runs")
    }

    fn cluster(&self, node: usize, words: &str, code: &str) -> Result<String, String> {
        let output = self.start_cluster(node, words, code).wait_with_output().expect("it ends");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn change_address(&self, machine: usize, words: &str) {
        let mut ip = Command::new("ip");
        ip.args(format!("-4 address {words} dev net0").split(' '));
        let done = self.pair.cluster.spawn(machine, &mut ip).and_then(|mut it| it.wait());
        assert!(done.expect("ip").success());
    }

    /// Moves the secondary to node3, whose machine is `third`.
    fn moves_after_a_pre_copy(&self, third: usize) {
        let large = self.path("data/large");
        let mut fill = Command::new("sh");
        fill.args(["-c", "head -c 2M /dev/urandom >\"$0\""]).arg(large);
        let filled = self.pair.cluster.spawn(0, &mut fill).and_then(|mut it| it.wait());
        assert!(filled.expect("sh").success());
        let mut moving = self.start_cluster(1, "place demo node1 node3", "");
        while moving.try_wait().expect("it runs").is_none() {
            // The API restarts when a node applies the change.
            self.pair.cluster.havre(0, &["state", "-l"]).expect("the daemon replies");
        }
        assert!(moving.wait().expect("it has ended").success());
        self.protects_on(0, third);
        let copied = self.pair.bytes_resynchronised(third).expect("a log");
        assert!(copied < 1 << 20, "the large file did not go ahead: {copied}");
    }

    /// Cancels a move to node3 while that node is still being checked.
    fn cancels_a_move_at_once(&self) {
        let (cluster, gate) = (&self.pair.cluster, self.path("gate"));
        let script = cluster.own_state_dir(0).join("active/demo/bin/confcheck");
        let text = format!(
            "#!/bin/sh\ng={}\n: >$g\nwhile [ -e $g ]; do sleep 0.1; done\n",
            gate.display()
        );
        fs::write(&script, text).expect("it can be written");
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("it exists");
        let moving = self.start_cluster(0, "place demo node1 node3", "");
        assert!(comes_true(|| gate.exists()));
        let said = self.cluster(1, "place demo node1 node2", "").expect("cancelled");
        assert!(said.contains("the move is cancelled"), "{said}");
        fs::remove_file(gate).and_then(|()| fs::remove_file(script)).expect("they exist");
        let said = moving.wait_with_output().expect("it ends").stdout;
        assert!(String::from_utf8_lossy(&said).contains("the move was cancelled"));
        self.protects_on(0, 1);
    }

    /// Cuts the power of the primary, and checks that `secondary` takes over with every write.
    fn fails_over(&mut self, primary: usize, secondary: usize, client: Workload, begun: Instant) {
        // The API restarts when a layout is applied.
        let starts = || self.pair.status(primary).map(|it| it.starts);
        assert!(comes_true(|| starts() == Some(1)), "the application restarted");
        let changed = Instant::now();
        self.pair.cluster.power_off(primary).expect("off");
        self.pair.wait_for(secondary, State::Alone, LIMIT).expect("a failover");
        assert!(client.wait_for(5, LIMIT));
        let written = client.stop();
        let found = demo::read_back(&self.pair, &Application::Ledger).expect("the records");
        assert_eq!(written.lost(&found).count(), 0);
        let (count, pause) =
            (written.acknowledged.len(), written.longest_gap_between(begun, changed));
        eprintln!(
            "{count} writes acknowledged; the longest pause during the changes was {pause:.2?}"
        );
    }
}

/// Fills in the form of one kind of change, and submits it.
fn submit(page: &Tab, job: &str, fields: &[(&str, &str)]) {
    let job = format!("[data-job={job}]");
    page.wait_until(&format!("document.readyState == 'complete' && (one('{job}').open = true)"));
    fields.iter().for_each(|(name, text)| page.fill(&format!("{job} [name='{name}']"), text));
    page.click(&format!("{job} button"));
}

/// Waits until the page shows `text` among the members, and that all of them have applied the
/// change.
fn wait_until_applied(page: &Tab, text: &str) {
    page.wait_until(&format!(
        "!one('details[open]') && one('#members').innerText.includes('{text}') && \
         !one('#members .t-warn')"
    ));
}

#[test]
#[ignore = "soak: an ordinary test changes the members on the command line"]
fn the_browser_replaces_a_server_adds_one_moves_the_secondary_and_replaces_the_witness() {
    let mut site = ConsoleSite::start();
    let client = site.client();
    let page = site.open(0, "/servers");
    site.pair.cluster.power_off(1).expect("off");
    site.pair.wait_for(0, State::Alone, LIMIT).expect("node1 continues standalone");
    assert!(client.wait_for(5, LIMIT));
    page.wait_for_text("No heartbeat from node2");
    let begun = Instant::now();
    page.click("a[href='/members']");

    let new = site.new_machine("new2");
    let address = ("address:net0", new.address.as_str());
    submit(&page, "replace_node", &[address, ("code", "AAAA-BBBB-CCCC-DDDD")]);
    page.wait_for_text("Nothing was changed: That is not the code of");
    page.inspect("8-members-replace");
    submit(&page, "replace_node", &[address, ("code", &new.code)]);
    wait_until_applied(&page, &new.address);
    site.protects_on(0, new.number);

    let third = site.new_machine("third");
    submit(
        &page,
        "add_node",
        &[("node", "node3"), ("address:net0", &third.address), ("code", &third.code)],
    );
    wait_until_applied(&page, "node3");
    page.wait_until("one('[data-job=place]').open = true");
    page.click("[name=nodes][value=node2]");
    page.click("[name=nodes][value=node3]");
    page.inspect("8-members-place");
    submit(&page, "place", &[]);
    site.protects_on(0, third.number);
    assert!(comes_true(|| site
        .pair
        .cluster
        .snapshot(new.number)
        .is_some_and(|it| it.node.modules.is_empty())));
    wait_until_applied(&page, "node3");

    // The wizard asks on which two of the three servers a new mirror runs.
    page.go(&site.url(0, "/setup"));
    page.click("[name=application][value=service]");
    page.click("#placement [value=node2]");
    page.click("#placement [value=node3]");
    page.click("#placement button");
    page.wait_for("#placement .answer .ok");
    page.inspect("8-members-wizard");
    page.go(&site.url(0, "/members"));
    wait_until_applied(&page, "node3");

    site.pair.cluster.power_off(WITNESS).expect("off");
    let witness = site.new_machine("witness2");
    submit(&page, "set_witness", &[("address", &witness.address), ("code", &witness.code)]);
    wait_until_applied(&page, &witness.address);
    site.protects_on(0, third.number);
    page.inspect("8-members-done");

    // The replaced server comes back with its old keys and data, and must stay out.
    site.pair.cluster.revive(1).expect("on");
    site.pair.cluster.revive(WITNESS).expect("on");
    // The account was created before this node joined.
    site.open(third.number, "/").wait_for_verdict("protected");
    site.fails_over(0, third.number, client, begun);
    assert!(site.pair.status(1).is_some_and(|it| !it.application));
}

#[test]
#[ignore = "soak: interrupts a change of witness in one more way"]
fn the_primary_outlives_a_secondary_that_dies_while_a_dead_witness_is_replaced() {
    let mut site = ConsoleSite::start();
    let client = site.client();
    site.pair.cluster.power_off(WITNESS).expect("off");
    let witness = site.new_machine("witness2");
    let safeguards = || site.pair.status(0).and_then(|it| it.safeguards);
    assert!(comes_true(|| safeguards().is_some_and(|it| it.witness_overdue)));
    let words = format!("set-witness {}", witness.address);
    let mut change = site.start_cluster(0, &words, &witness.code);
    let mut lines = BufReader::new(change.stdout.take().expect("a pipe")).lines();
    assert!(lines.any(|line| line.expect("text").contains("committed")));
    site.pair.cluster.power_off(1).expect("off");
    let is_last_man = || site.pair.status(0).is_some_and(|it| it.state == State::Alone);
    assert!(comes_true(is_last_man));
    // A lease that depended on the secondary would end in this time.
    std::thread::sleep(Duration::from_secs(5));
    assert!(client.wait_for(5, LIMIT));
    assert_eq!(site.pair.status(0).expect("it runs").starts, 1, "the application restarted");
    site.pair.cluster.power_off(0).expect("off");
    change.wait().expect("it ends with its machine");
}

#[test]
fn the_secondary_takes_over_from_a_primary_that_dies_while_the_witness_is_replaced() {
    let mut site = ConsoleSite::start();
    let (client, begun) = (site.client(), Instant::now());
    let witness = site.new_machine("witness2");
    site.protects_on(0, 1);
    let words = format!("set-witness {}", witness.address);
    let signature = || site.pair.status(1).map(|it| it.signature);
    let before = signature();
    let mut change = site.start_cluster(0, &words, &witness.code);
    let is_changing =
        || site.pair.status(0).and_then(|it| it.safeguards).map(|it| it.awaits_members);
    assert!(comes_true(|| is_changing() == Some(true) || signature() != before));
    site.fails_over(0, 1, client, begun);
    change.wait().expect("it ends with its machine");
}

#[test]
#[ignore = "soak: interrupts a change of witness in one more way"]
fn the_old_witness_votes_until_a_firewall_lets_the_new_one_reply() {
    let mut site = ConsoleSite::start();
    let (client, begun) = (site.client(), Instant::now());
    let witness = site.new_machine("witness2");
    let nft = |site: &ConsoleSite, rules: &str| {
        let child = site.pair.cluster.spawn(witness.number, Command::new("nft").arg(rules));
        assert!(child.and_then(|mut it| it.wait()).expect("nft").success());
    };
    nft(
        &site,
        "table inet f { chain i { type filter hook input priority 0; ip protocol udp drop; }; }",
    );
    site.protects_on(0, 1);
    let mut change =
        site.start_cluster(0, &format!("set-witness {}", witness.address), &witness.code);
    let shows =
        |site: &ConsoleSite, text| site.cluster(1, "members", "").is_ok_and(|it| it.contains(text));
    assert!(comes_true(|| shows(&site, "reply of the new witness")));
    site.fails_over(0, 1, client, begun);
    change.wait().expect("it ends with its machine");
    nft(&site, "flush ruleset");
    assert!(comes_true(|| shows(&site, "waiting for node1")));
}

#[test]
#[ignore = "soak: the simulator fails nodes during a move"]
fn a_mirror_returns_to_its_old_secondary_if_the_primary_dies_at_the_end_of_a_move() {
    let mut site = ConsoleSite::start();
    let written = site.client().stop();
    let third = site.new_machine("node3");
    site.cluster(0, &format!("add-node node3 {}", third.address), &third.code).expect("added");
    site.protects_on(0, 1);
    site.cancels_a_move_at_once();
    let installed = site.pair.cluster.own_state_dir(1).join("modules/demo");
    let mut change = site.start_cluster(0, "place demo node1 node3", "");
    assert!(comes_true(|| !installed.exists()));
    site.pair.cluster.power_off(0).expect("off");
    change.wait().expect("it ends with its machine");
    let waits = |node| {
        site.pair
            .status(node)
            .is_some_and(|it| (it.state, it.phase) == (State::Wait, Phase::NotReady))
    };
    assert!(comes_true(|| waits(third.number)));
    let refusal = site.pair.cluster.havre(third.number, &["prim", "-m", MODULE]);
    assert!(refusal.expect_err("the copy is a mixture").to_string().contains("--force"));
    let state = || site.pair.cluster.havre(third.number, &["state", "-m", MODULE]);
    assert!(comes_true(|| state().is_ok_and(|it| it.contains("--also-remove"))));
    site.cluster(third.number, "place demo node2 node3 --also-remove node1", "").expect("placed");
    assert!(comes_true(|| waits(1)));
    site.pair.cluster.havre(1, &["prim", "-m", MODULE]).expect("chosen");
    site.protects_on(1, third.number);
    let found = demo::read_back(&site.pair, &Application::Ledger).expect("the records");
    assert_eq!(written.lost(&found).count(), 0);
}

#[test]
#[ignore = "soak: an ordinary test covers the usual case"]
fn a_mirror_moves_together_with_the_mirror_that_depends_on_it() {
    let mut site = ConsoleSite::start();
    let third = site.new_machine("node3");
    let (package, disk) = (site.path("front"), site.path("disk").display().to_string());
    let userconfig = format!(
        r#"<safe><service mode="mirror" boot="auto" maxloop_retry="5s"><heart pulse="100ms"
        timeout="3s"><heartbeat name="net0"/></heart><rfs async="none" reiallowedbw="250">
        <replicated dir="{disk}/files"/></rfs>
        <check><module name="demo"/></check></service></safe>"#
    );
    fs::create_dir_all(package.join("conf")).expect("it can be made");
    fs::write(package.join("conf/userconfig.xml"), userconfig).expect("it can be written");
    let shell = |site: &ConsoleSite, node, text: &str| {
        let done = site.pair.cluster.spawn(node, Command::new("sh").args(["-ec", text]));
        assert!(done.and_then(|mut it| it.wait()).expect("sh").success(), "{text}");
    };
    for node in [0, 1, third.number] {
        let mount = format!("mkdir -p {disk}; mount -t tmpfs tmpfs {disk}; mkdir {disk}/files");
        shell(&site, node, &mount);
    }
    let install = format!("module install {}", package.display());
    for (node, words) in [(0, &*install), (0, "module config"), (0, "prim"), (1, "start")] {
        let words = Vec::from_iter(words.split(' ').chain(["-m", "front"]));
        site.pair.cluster.havre(node, &words).expect("it is accepted");
    }
    site.pair.cluster.wait_until_whole("front", LIMIT).expect("it is replicated");
    site.cluster(0, &format!("add-node node3 {}", third.address), &third.code).expect("added");
    site.protects_on(0, 1);

    // The copy of this file lasts long enough to be shown. It must not be skipped although the
    // switchover has not ended.
    shell(&site, 0, &format!("dd if=/dev/urandom of={disk}/files/large bs=1M count=2 conv=fsync"));
    site.pair.command(0, ModuleCommand::Swap).expect("swaps");
    let said = site.cluster(1, "place demo node2 node3", "").expect("moved");
    assert!(said.contains("front moves too") && said.contains("stays in sync"), "{said}");
    site.protects_on(1, third.number);
    let shows = |site: &ConsoleSite, state| {
        let status = site.pair.cluster.status(third.number, "front");
        status.is_some_and(|it| (it.state, it.phase) == (state, Phase::Ready))
    };
    assert!(comes_true(|| shows(&site, State::Second)));
    site.pair.cluster.power_off(1).expect("off");
    assert!(comes_true(|| shows(&site, State::Alone)));
    shell(&site, third.number, &format!("[ $(wc -c <{disk}/files/large) = 2097152 ]"));
}

#[test]
#[ignore = "soak: replaces a server in one more situation"]
fn an_unfit_spare_gets_no_module_and_a_dead_spare_blocks_no_replacement() {
    let mut site = ConsoleSite::start();
    let (refuse, cluster) = (site.path("refuse"), &site.pair.cluster);
    let script = cluster.own_state_dir(0).join("modules/demo/bin/confcheck");
    let text = format!("#!/bin/sh\n[ ! -e {} ] || ! echo error: no database\n", refuse.display());
    fs::write(&script, text).expect("it can be written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).expect("it exists");
    let stop = [&["-H", "*", "stop"][..], &["-H", "*", "waitstop"], &["module", "config"]];
    for words in stop.into_iter().chain([&["-H", "*", "start"][..]]) {
        cluster.havre(0, &[words, &["-m", MODULE]].concat()).expect("it is accepted");
    }
    let primary = cluster.wait_until_whole(MODULE, LIMIT).expect("it runs again");
    let [kept, dead] = [primary, 1 - primary].map(|node| format!("node{}", node + 1));
    fs::write(refuse, "").expect("it can be written");
    let third = site.new_machine("third");
    site.cluster(0, &format!("add-node node3 {}", third.address), &third.code).expect("added");
    site.protects_on(primary, 1 - primary);
    assert!(comes_true(|| site.pair.cluster.havre(0, &["-H", "node3", "module", "list"]).is_ok()));
    let refusal =
        site.cluster(0, &format!("place demo {kept} node3"), "").expect_err("it is unfit");
    assert!(refusal.contains("node3: no database"), "{refusal}");
    site.protects_on(primary, 1 - primary);

    fs::remove_file(site.path("refuse")).expect("it exists");
    for node in [1 - primary, third.number] {
        site.pair.cluster.power_off(node).expect("off");
    }
    site.pair.wait_for(primary, State::Alone, LIMIT).expect("it continues");
    let new = site.new_machine("new");
    let replace = format!("replace-node {dead} {}", new.address);
    let refusal = site.cluster(primary, &replace, &new.code).expect_err("a vote is missing");
    assert!(refusal.contains("no reply from node3"), "{refusal}");
    let page = site.open(primary, "/members");
    // The first form is the one that replaces the dead node of the mirror.
    page.wait_until("one('[data-job=replace_node]').open = true");
    page.click("[data-job=replace_node] [name=also_remove][value=node3]");
    page.inspect("8-members-dead-spare");
    submit(&page, "replace_node", &[("address:net0", &new.address), ("code", &new.code)]);
    site.protects_on(primary, new.number);
}

#[test]
fn the_command_line_changes_addresses_networks_and_the_witness() {
    crate::need::programs(&["ip"]);
    let mut site = ConsoleSite::start();
    let (client, begun) = (site.client(), Instant::now());
    let refusal = |site: &ConsoleSite, node, words: &str, cause: &str| {
        let text = site.cluster(node, words, "").expect_err(words);
        assert!(text.contains("Nothing was changed") && text.contains(cause), "{text}");
    };
    site.protects_on(0, 1);
    refusal(&site, 0, "replace-node node2", "node2 is still running");
    refusal(&site, 1, "set-address node1 10.77.0.61", "no network interface has the address");
    refusal(
        &site,
        1,
        "set-address witness 10.77.0.62",
        "the witness objects: no network interface",
    );
    refusal(&site, 1, "set-address witness mistyped.invalid", "no reply from the witness");
    // The witness loses its address before Havre is told.
    site.change_address(WITNESS, "flush");
    site.change_address(WITNESS, "add 10.77.0.62/24");
    site.cluster(1, "set-address witness 10.77.0.62", "").expect("it replies there");
    site.protects_on(0, 1);
    let generation = |site: &ConsoleSite| site.pair.status(0).expect("it runs").lineage.current;
    let before = generation(&site);
    site.change_address(0, "add 10.77.0.61/24");
    site.cluster(1, "set-address node1 10.77.0.61", "").expect("a new address");
    site.protects_on(0, 1);
    assert_eq!(generation(&site), before, "the pair has stayed in sync");
    // A node loses its address before Havre is told.
    site.change_address(1, "flush");
    site.change_address(1, "add 10.77.0.63/24");
    site.cluster(0, "set-address node2 10.77.0.63", "").expect("it replies there");
    site.protects_on(0, 1);
    let before = generation(&site);
    site.change_address(0, "add 10.99.0.1/24");
    site.change_address(1, "add 10.99.0.2/24");
    let shown =
        site.cluster(0, "add-network second node1=10.99.0.1 node2=10.99.0.2", "").expect("added");
    assert!(shown.contains("10.77.0.61 (net0), 10.99.0.1 (second)"), "{shown}");
    site.protects_on(0, 1);
    assert_eq!(generation(&site), before, "the pair has stayed in sync");

    // The mirror moves away from node2, which then leaves a gap among the node IDs.
    let third = site.new_machine("third");
    site.cluster(0, &format!("add-node node3 {}", third.address), &third.code).expect("added");
    refusal(&site, 0, "remove-node node2", "place demo on other nodes first");
    refusal(&site, 0, "place demo node2 node3", "switch it over to node2 first");
    site.moves_after_a_pre_copy(third.number);
    site.cluster(third.number, "remove-node node2", "").expect("removed");
    site.cluster(0, "remove-witness", "").expect("removed");
    let witness = site.new_machine("witness2");
    site.cluster(0, &format!("set-witness {}", witness.address), &witness.code).expect("added");
    site.protects_on(0, third.number);

    // A silent member prevents a change, and the layout survives a power cut.
    site.pair.cluster.power_off(third.number).expect("off");
    refusal(&site, 0, "remove-witness", "no reply from node3");
    site.pair.cluster.revive(third.number).expect("on");
    site.protects_on(0, third.number);
    site.fails_over(0, third.number, client, begun);
}
