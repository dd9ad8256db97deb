//! Tests of creating and joining clusters.

use std::{assert_matches, fs};

use havre_core::{
    ids::ModuleId,
    wire::message::{ClaimDecision, Message},
};

use super::*;
use crate::{
    network::seal::{Rejected, Sealer},
    volume::testkit::until,
};

const XML: &str = r#"<cluster><lans port="4800">
  <lan name="default">
    <node name="node1" addr="127.0.0.1"/>
    <node name="node2" addr="127.0.0.2"/>
  </lan>
</lans><witness addr="127.0.0.3"/></cluster>"#;

const NOW_MS: u64 = 1_800_000_000_000;

fn new_cluster() -> NewCluster {
    create(Path::new("cluster.xml"), XML, "node1", NOW_MS).expect("a good configuration")
}

#[test]
fn a_bundle_makes_its_machine_the_member_it_names() {
    let cluster = new_cluster();
    let names: Vec<&str> = cluster.others.iter().map(|bundle| bundle.name.as_str()).collect();
    assert_eq!(names, ["node2", "witness"]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("havre-node2.bundle");
    write_private(&file, cluster.others[0].text().expose().as_bytes()).expect("writes");
    let member = open_bundle(&file, Some("node2")).expect("the right bundle");
    let state = dir.path().join("state");
    member.install(&state, false).expect("installs");
    member.install(&state, false).expect("installing again changes nothing");
    let loaded = ClusterMembership::load(&state).expect("installed");
    assert_eq!(loaded.bundle(), &cluster.others[0]);
    assert_eq!((loaded.node(), loaded.name()), (NodeId(1), "node2"));
    assert_eq!(loaded.cluster(), cluster.own.cluster());
    assert!(loaded.stream_security().is_ok());
}

#[test]
fn members_understand_each_others_datagrams() {
    let cluster = new_cluster();
    let sealer = |membership: &ClusterMembership| Sealer::new(membership.identity(), 1);
    let mut members: Vec<_> = cluster
        .others
        .iter()
        .map(|bundle| sealer(&ClusterMembership::of(bundle.clone()).expect("good")))
        .collect();
    members.push(sealer(&cluster.own));
    let message =
        Message::ClaimReply { module: ModuleId(1), nonce: 1, verdict: ClaimDecision::Granted };
    for from in 0..members.len() {
        for to in 0..members.len() {
            if from == to {
                continue;
            }
            let (sender, receiver) = (members[from].identity().node, members[to].identity().node);
            let datagram = members[from].seal(receiver, &message).expect("small");
            assert_eq!(members[to].open(&datagram), Ok((sender, message.clone())));
        }
    }
}

#[test]
fn a_member_does_not_become_another_clusters_member_by_accident() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    assert_matches!(ClusterMembership::load(dir.path()), Err(ClusterError::NotMember(_)));
    new_cluster().own.install(dir.path(), false).expect("installs");
    let other = new_cluster().own;
    let error = other.install(dir.path(), false).expect_err("a member already");
    assert!(error.to_string().contains("--replace"), "{error}");
    other.install(dir.path(), true).expect("replaces");
    assert_eq!(ClusterMembership::load(dir.path()).expect("loads").cluster(), other.cluster());
}

#[test]
fn wrong_names_and_wrong_bundles_are_explained() {
    let error = create(Path::new("c.xml"), XML, "node3", NOW_MS).expect_err("no such node");
    assert!(error.to_string().contains("node1, node2"), "{error}");
    let error = create(Path::new("c.xml"), "<cluster/>", "node1", NOW_MS).expect_err("empty");
    assert!(error.to_string().contains("c.xml:1"), "{error}");

    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("b");
    let text = new_cluster().others[0].text();
    fs::write(&file, text.expose()).expect("writes");
    let error = open_bundle(&file, Some("node1")).expect_err("node2's bundle");
    assert!(error.to_string().contains("havre-node1.bundle"), "{error}");
    fs::write(&file, &text.expose()[..200]).expect("writes");
    let error = open_bundle(&file, None).expect_err("cut off");
    assert!(error.to_string().contains("copy it again"), "{error}");
}

#[test]
fn the_witness_does_not_get_the_nodes_key() {
    let cluster = new_cluster();
    let witness = &cluster.others[1];
    assert_ne!(witness.key, cluster.own.bundle().key);
    assert_eq!(witness.key, witness_key(&cluster.own.bundle().key));
    assert!(ClusterMembership::of(witness.clone()).expect("good").identity().nodes_key.is_none());
}

#[test]
fn secrets_of_a_membership_are_not_printed() {
    let cluster = new_cluster();
    let shown = format!("{cluster:?}");
    assert!(!shown.contains("PRIVATE KEY"), "{shown}");
}

#[test]
fn node_names_become_distinct_host_names() {
    use authority::host_name;
    assert_eq!(host_name("node-1"), "node-1");
    let names = ["Node1", "node1", "nœud", "a b", "x--61", "a", "", "n.1", "-a", "1", "a.b"];
    let hosts: std::collections::BTreeSet<String> = names.iter().map(|n| host_name(n)).collect();
    assert_eq!(hosts.len(), names.len());
    for host in hosts {
        assert!(crate::network::transport::tls::server_name(&host).is_some(), "{host}");
    }
    assert!(crate::network::transport::tls::server_name(&"é".repeat(50)).is_some());
}

#[test]
fn renewed_certificates_belong_to_the_same_cluster_and_expire_later() {
    let old = new_cluster();
    let dir = tempfile::tempdir().expect("a temporary directory");
    old.own.install(dir.path(), false).expect("installs");
    let later = NOW_MS + 15 * 366 * 86_400_000;
    let new = renew(&old.own, later).expect("randomness");
    assert_eq!(new.own.cluster(), old.own.cluster());
    assert_eq!(new.own.bundle().key, old.own.bundle().key, "heartbeats continue");
    assert_ne!(new.own.bundle().authority, old.own.bundle().authority);
    assert_eq!(new.others.len(), old.others.len());
    assert_eq!(new.others[1].key, old.others[1].key, "the witness's key is unchanged too");
    let rest =
        |it: &ClusterMembership| it.stream_security().expect("valid").own_rest(0).expect("ends");
    assert!(rest(&new.own) - rest(&old.own) > 14 * 365 * 86_400);
    new.own.install(dir.path(), false).expect("no --replace is needed");
    let member = ClusterMembership::of(new.others[0].clone()).expect("good");
    assert_eq!(member.name(), "node2");
}

/// The installed state directories of two nodes and the witness. Member 0 is the node that created
/// the cluster.
struct Site {
    dir: tempfile::TempDir,
}

impl Site {
    fn new(made: &NewCluster) -> Self {
        let site = Self { dir: tempfile::tempdir().expect("a temporary directory") };
        site.join(0, &made.own);
        made.others.iter().enumerate().for_each(|(index, bundle)| {
            site.join(index + 1, &ClusterMembership::of(bundle.clone()).expect("good"));
        });
        site
    }

    fn state(&self, member: usize) -> PathBuf {
        self.dir.path().join(member.to_string())
    }

    fn join(&self, member: usize, new: &ClusterMembership) {
        new.install(&self.state(member), false).expect("installs");
    }

    #[track_caller]
    fn assert_nodes_connect(&self) {
        let load = |node| ClusterMembership::load(&self.state(node)).expect("installed");
        let ends = [0, 1].map(|node| load(node).stream_security().expect("good"));
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        for (client, server) in [(0, 1), (1, 0)] {
            let (near, far) = tokio::io::duplex(1 << 16);
            let connecting = ends[client].connect(near, NodeId(server as u16));
            let both =
                runtime.block_on(async { tokio::join!(connecting, ends[server].accept(far)) });
            assert_eq!((both.0.err(), both.1.err()), (None, None));
        }
    }

    fn sealers(&self) -> Vec<Sealer> {
        let load = |member| ClusterMembership::load(&self.state(member)).expect("installed");
        (0..3).map(|member| Sealer::new(load(member).identity(), 1)).collect()
    }
}

fn sample_message() -> Message {
    let (module, verdict) = (ModuleId(1), ClaimDecision::Granted);
    Message::ClaimReply { module, nonce: 1, verdict }
}

/// Lets each pair of members exchange datagrams for six rounds. The witness sends only replies.
/// Returns the (sender, receiver) pairs whose datagrams are still rejected at the end.
fn rejected_pairs(members: &mut [Sealer]) -> Vec<(usize, usize)> {
    let nodes: Vec<NodeId> = members.iter().map(|member| member.identity().node).collect();
    let pairs = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];
    let mut last_accepted = [[0; 3]; 3];
    for round in 1..=6 {
        for (from, to) in pairs {
            if nodes[from] != NodeId::WITNESS || last_accepted[to][from] == round {
                let datagram = members[from].seal(nodes[to], &sample_message()).expect("small");
                if members[to].open(&datagram).is_ok() {
                    last_accepted[from][to] = round;
                }
            }
        }
    }
    // Allow one lost round, because every third request to the witness may be sealed with a key
    // that the witness does not have yet.
    pairs.into_iter().filter(|(from, to)| last_accepted[*from][*to] < 5).collect()
}

#[test]
fn members_understand_each_other_at_every_step_of_a_change_of_keys() {
    let old = new_cluster();
    let site = Site::new(&old);
    let new = renew_keys(&old.own, NOW_MS + 1).expect("randomness");
    assert_ne!(new.own.bundle().key, old.own.bundle().key);
    let bundle = |index: usize| ClusterMembership::of(new.others[index].clone()).expect("good");
    for (member, new) in [(0, new.own.clone()), (2, bundle(1)), (1, bundle(0))] {
        site.join(member, &new);
        site.join(member, &new);
        assert_eq!(rejected_pairs(&mut site.sealers()), []);
    }
    let loaded = [0, 1, 2].map(|it| ClusterMembership::load(&site.state(it)).expect("installed"));
    let mut running = Vec::from_iter(loaded.iter().map(|it| Sealer::new(it.identity(), 1)));
    for (member, membership) in loaded.iter().enumerate() {
        let key_change = membership.change.as_ref().expect("the member has both keys");
        assert!(key_change.under_way());
        assert_eq!(ClusterMembership::finish_change(&site.state(member)).ok(), Some(true));
        until("the end of the key change", || !key_change.under_way());
        rejected_pairs(&mut running);
        assert_eq!(rejected_pairs(&mut running), []);
        assert_eq!(rejected_pairs(&mut site.sealers()), []);
    }
    assert_eq!(ClusterMembership::finish_change(&site.state(0)).ok(), Some(false));
    // A machine without the new keys is rejected, both by running members and by newly started
    // ones.
    let lost = ClusterMembership::of(old.others[0].clone()).expect("good");
    for mut member in running.into_iter().chain(site.sealers()) {
        let to = member.identity().node;
        if to != lost.node() {
            let datagram =
                Sealer::new(lost.identity(), 9).seal(to, &sample_message()).expect("small");
            assert_eq!(member.open(&datagram), Err(Rejected::Seal));
        }
    }
}

#[test]
fn members_understand_each_other_whichever_renewals_they_have_skipped() {
    for takes_first in 0..4 {
        for order in [[1, 2], [2, 1]] {
            let old = new_cluster();
            let site = Site::new(&old);
            let mut running = site.sealers();
            let mut join = |member: usize, new: &NewCluster| {
                let bundle = member.checked_sub(1).map_or(new.own.bundle(), |it| &new.others[it]);
                site.join(member, &ClusterMembership::of(bundle.clone()).expect("good"));
                let installed = ClusterMembership::load(&site.state(member)).expect("installed");
                running[member].switch_keys(installed.identity());
                assert_eq!(rejected_pairs(&mut running), [], "{takes_first} {order:?} {member}");
                assert_eq!(rejected_pairs(&mut site.sealers()), [], "after a restart");
                site.assert_nodes_connect();
            };
            let [first, second] = [1, 2].map(|it| renew_keys(&old.own, NOW_MS + it).expect("good"));
            join(0, &first);
            (1..3).filter(|member| takes_first & member != 0).for_each(|it| join(it, &first));
            join(0, &second);
            order.into_iter().for_each(|member| join(member, &second));
        }
    }
}

#[test]
fn a_renewal_reunites_nodes_that_have_no_key_in_common() {
    let old = new_cluster();
    let site = Site::new(&old);
    let apart = renew_keys(&old.own, NOW_MS + 1).expect("randomness").own;
    apart.install(&site.state(0), true).expect("installs");
    let new = renew_keys(&apart, NOW_MS + 2).expect("randomness");
    site.join(0, &new.own);
    for (member, bundle) in (1..).zip(new.others) {
        site.join(member, &ClusterMembership::of(bundle).expect("good"));
    }
    assert_eq!(rejected_pairs(&mut site.sealers()), []);
}

#[test]
fn only_a_later_bundle_renews_a_membership_even_if_the_clock_was_set_back() {
    let old = new_cluster().own;
    for now_ms in [NOW_MS - 5, NOW_MS, NOW_MS + 5] {
        let new = renew(&old, now_ms).expect("randomness").own;
        assert_matches!(new.renews(&old), Ok(true));
        assert_matches!(new.renews(&new), Ok(false));
        assert_matches!(old.renews(&new), Err(ClusterError::Outdated));
    }
}

#[test]
fn new_certificates_do_not_bring_back_a_replaced_key() {
    let old = new_cluster().own;
    let stored = |made: Result<NewCluster, ClusterError>| {
        let text = made.expect("randomness").own.bundle().text();
        ClusterMembership::of(Bundle::parse(Path::new("b"), text.expose()).expect("good"))
            .expect("good")
    };
    let rekeyed = stored(renew_keys(&old, NOW_MS + 1));
    let unaware = stored(renew(&stored(renew(&old, NOW_MS + 2)), NOW_MS + 3));
    assert_matches!(unaware.renews(&rekeyed), Err(ClusterError::Outdated));
    assert_matches!(stored(renew(&rekeyed, NOW_MS + 4)).renews(&unaware), Ok(true));
    assert_matches!(stored(renew_keys(&unaware, NOW_MS + 4)).renews(&rekeyed), Ok(true));
}

#[test]
fn an_older_release_finds_the_key_in_use_after_two_unfinished_renewals() {
    let old = new_cluster();
    let site = Site::new(&old);
    for later in [1, 2] {
        site.join(0, &renew_keys(&old.own, NOW_MS + later).expect("randomness").own);
    }
    let text = fs::read_to_string(path_in(&site.state(0))).expect("installed");
    let fields: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(fields["earlier"]["certificate"], old.own.bundle().certificate);
}

#[test]
fn any_number_of_unfinished_renewals_keeps_the_key_that_the_other_members_use() {
    let old = new_cluster();
    let site = Site::new(&old);
    for later in 1..=20 {
        site.join(0, &renew_keys(&old.own, NOW_MS + later).expect("randomness").own);
    }
    let installed = ClusterMembership::load(&site.state(0)).expect("installed");
    assert_eq!(installed.bundle().earlier.len(), change::EARLIER_KEYS_MAX);
    assert_eq!(rejected_pairs(&mut site.sealers()), []);
    site.assert_nodes_connect();
}

#[test]
fn a_running_member_takes_no_keys_of_another_cluster_or_member() {
    let made = new_cluster();
    let renewed = renew_keys(&made.own, NOW_MS + 1).expect("randomness");
    let node2 = ClusterMembership::of(renewed.others[0].clone()).expect("good");
    for other in [made.own.clone(), node2, new_cluster().own] {
        assert!(made.own.renewed_by(other).is_none());
    }
    let taken = made.own.renewed_by(renewed.own.clone()).expect("a renewal");
    assert_eq!(taken.bundle(), renewed.own.bundle());
}

#[cfg(unix)]
#[test]
fn checking_for_a_key_change_does_not_wait_for_a_slow_disk() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("membership.json");
    // Reading a FIFO blocks until another thread writes to it, which imitates a hung disk.
    let made = std::process::Command::new("mkfifo").arg(&file).status();
    assert!(made.expect("runs").success());
    let change = change::KeyChange::recorded_in(&file);
    std::thread::sleep(change::POLL_PERIOD);
    let (answered, has_answered) = std::sync::mpsc::channel();
    let disk = std::thread::spawn(move || {
        let answered = has_answered.recv_timeout(std::time::Duration::from_secs(5)).is_ok();
        std::fs::write(file, "").expect("writes");
        answered
    });
    assert!(change.under_way());
    // If the result arrives too late, the receiver has already been dropped.
    let _ = answered.send(());
    assert!(disk.join().expect("no panic"), "`under_way` waited for the disk");
}

#[test]
fn certificates_do_not_reveal_the_cluster_id() {
    let made = new_cluster().own;
    let number = format!("{:016x}", made.cluster().0);
    for pem in [&made.bundle().authority, &made.bundle().certificate] {
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).expect("PEM");
        let text = String::from_utf8_lossy(&pem.contents).into_owned();
        assert!(!text.contains(&number), "{text}");
    }
}
