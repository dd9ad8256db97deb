//! Tests of the witness process over loopback sockets.

use std::{assert_matches, path::Path, time::Duration};

use havre_core::{
    ids::Incarnation,
    wire::message::{WitnessAnswer, WitnessRequest, WitnessVerb},
};
use tokio::{net::UdpSocket, task::LocalSet, time};

use super::{disk::DiskWitness, *};
use crate::network::{
    cluster::{self, ClusterMembership},
    transport::udp::UdpNet,
};

const XML: &str = r#"<cluster><lans><lan name="default">
    <node name="node1" addr="127.0.0.1"/><node name="node2" addr="127.0.0.2"/>
</lan></lans><witness addr="127.0.0.3"/></cluster>"#;

/// A test client that acts as a node and sends requests to the witness.
struct WitnessClient {
    socket: UdpSocket,
    sealer: Sealer,
    witness: SocketAddr,
    module: ModuleId,
    nonce: u64,
}

impl WitnessClient {
    async fn new(membership: &ClusterMembership, witness: SocketAddr) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("binds");
        let (sealer, module) = (Sealer::new(membership.identity(), 1), ModuleId(1));
        Self { socket, sealer, witness, module, nonce: 0 }
    }

    /// Sends one request. Returns the reply, or `None` if none arrives in time.
    async fn ask_once(&mut self, verb: WitnessVerb) -> Option<WitnessAnswer> {
        self.attempt(verb, self.nonce + 1).await
    }

    /// Like `ask_once`, but accepts the reply to any request from `nonce_min` on.
    async fn attempt(&mut self, verb: WitnessVerb, nonce_min: u64) -> Option<WitnessAnswer> {
        self.nonce += 1;
        let request = WitnessRequest { nonce: self.nonce, incarnation: Incarnation(1), verb };
        let message = Message::Witness { module: self.module, request };
        let datagram = self.sealer.seal(NodeId::WITNESS, &message).expect("small");
        self.socket.send_to(&datagram, self.witness).await.expect("sends");
        let mut bytes = [0; 4096];
        loop {
            let received = time::timeout(Duration::from_millis(500), self.socket.recv(&mut bytes));
            let length = received.await.ok()?.expect("receives");
            let (from, message) = self.sealer.open(&bytes[..length]).expect("sealed for us");
            assert_eq!(from, NodeId::WITNESS);
            let Message::WitnessReply { reply, .. } = message else { panic!("{message:?}") };
            // A slow witness may still reply to the repetitions of an earlier request.
            if reply.nonce >= nonce_min {
                return Some(reply.verdict);
            }
        }
    }

    /// Repeats a request until a reply arrives.
    async fn ask(&mut self, verb: WitnessVerb) -> WitnessAnswer {
        let nonce_min = self.nonce + 1;
        for _ in 0..20 {
            if let Some(verdict) = self.attempt(verb.clone(), nonce_min).await {
                return verdict;
            }
        }
        panic!("the witness does not answer");
    }
}

/// Returns a forced request for the lease. An administrator makes such a request when the witness
/// has no record yet.
fn first_acquire() -> WitnessVerb {
    WitnessVerb::Acquire { lease_ms: 60_000, forced: true }
}

fn acquire() -> WitnessVerb {
    WitnessVerb::Acquire { lease_ms: 60_000, forced: false }
}

fn new_cluster() -> (ClusterMembership, ClusterMembership, ClusterMembership) {
    let made = cluster::create(Path::new("c.xml"), XML, "node1", 1).expect("good");
    let mut others = made.others.into_iter().map(|b| ClusterMembership::of(b).expect("good"));
    let (node2, witness) = (others.next().expect("node2"), others.next().expect("witness"));
    (made.own, node2, witness)
}

/// Runs a witness for `clusters` on the loopback network, and passes its address to `test`.
async fn with_witness(
    state: &Path,
    clusters: &[ClusterMembership],
    test: impl AsyncFnOnce(SocketAddr),
) {
    for membership in clusters {
        disk::install(state, membership).expect("installs");
    }
    let net = UdpNet::listen(SocketAddr::from(([127, 0, 0, 1], 0))).expect("binds");
    let address = net.local_address().expect("bound");
    let start = std::time::Instant::now();
    let clock = move || Instant::from_millis(1_000) + start.elapsed();
    let os = Rc::new(DiskWitness::open(state, clock).expect("opens"));
    let served = disk::clusters(state).expect("reads");
    let sealers: Vec<_> = served.iter().map(|member| Sealer::new(member.identity(), 1)).collect();
    let process = tokio::task::spawn_local(run(net, os, sealers));
    test(address).await;
    assert!(!process.is_finished(), "the witness ended");
    process.abort();
}

fn on_local_set(test: impl Future<Output = ()>) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    LocalSet::new().block_on(&runtime, test);
}

#[test]
fn one_witness_serves_two_clusters_and_grants_each_lease_once() {
    on_local_set(async {
        let state = tempfile::tempdir().expect("a temporary directory");
        let ((one, two, witness), (other, _, other_witness)) = (new_cluster(), new_cluster());
        with_witness(state.path(), &[witness, other_witness], async |address| {
            let mut one = WitnessClient::new(&one, address).await;
            let mut two = WitnessClient::new(&two, address).await;
            let mut other = WitnessClient::new(&other, address).await;
            assert_matches!(one.ask(first_acquire()).await, WitnessAnswer::Granted { .. });
            let refused = two.ask(acquire()).await;
            assert_matches!(refused, WitnessAnswer::RefusedHeld { holder: NodeId(0), .. });
            assert_matches!(other.ask(first_acquire()).await, WitnessAnswer::Granted { .. });
        })
        .await;
    });
}

#[test]
fn a_witness_that_cannot_write_renews_leases_and_fails_the_test_of_a_secondary() {
    on_local_set(async {
        let state = tempfile::tempdir().expect("a temporary directory");
        let (one, two, witness) = new_cluster();
        with_witness(state.path(), &[witness], async |address| {
            let mut one = WitnessClient::new(&one, address).await;
            let mut two = WitnessClient::new(&two, address).await;
            let WitnessAnswer::Granted { epoch, .. } = one.ask(first_acquire()).await else {
                panic!("the first lease is granted");
            };
            two.ask(WitnessVerb::TEST).await;
            let records = state.path().join("witness/records");
            std::fs::remove_dir_all(&records).expect("removes");
            two.module = ModuleId(2);
            assert_eq!(two.ask_once(first_acquire()).await, None);
            assert_eq!(two.ask_once(WitnessVerb::TEST).await, None);
            let renewed = one.ask(WitnessVerb::Renew { lease_ms: 60_000, epoch }).await;
            assert_matches!(renewed, WitnessAnswer::Granted { .. });
            std::fs::create_dir(records).expect("makes");
            two.ask(first_acquire()).await;
            two.ask(WitnessVerb::TEST).await;
        })
        .await;
    });
}

#[test]
fn a_cluster_that_is_not_served_gets_no_answer() {
    on_local_set(async {
        let state = tempfile::tempdir().expect("a temporary directory");
        let ((_, _, witness), (outsider, ..)) = (new_cluster(), new_cluster());
        with_witness(state.path(), &[witness], async |address| {
            let mut outsider = WitnessClient::new(&outsider, address).await;
            assert_eq!(outsider.ask_once(first_acquire()).await, None);
        })
        .await;
    });
}

#[test]
fn a_restarted_witness_remembers_what_it_promised() {
    on_local_set(async {
        let state = tempfile::tempdir().expect("a temporary directory");
        let (one, two, witness) = new_cluster();
        with_witness(state.path(), std::slice::from_ref(&witness), async |address| {
            let mut one = WitnessClient::new(&one, address).await;
            assert_matches!(one.ask(first_acquire()).await, WitnessAnswer::Granted { .. });
        })
        .await;
        with_witness(state.path(), &[witness], async |address| {
            let mut two = WitnessClient::new(&two, address).await;
            let refused = two.ask(acquire()).await;
            assert_matches!(
                refused,
                WitnessAnswer::RefusedStarting { .. } | WitnessAnswer::RefusedHeld { .. }
            );
        })
        .await;
    });
}

#[test]
fn one_cluster_cannot_fill_a_witness_with_modules() {
    on_local_set(async {
        let state = tempfile::tempdir().expect("a temporary directory");
        let ((one, _, witness), (other, _, other_witness)) = (new_cluster(), new_cluster());
        with_witness(state.path(), &[witness, other_witness], async |address| {
            let mut one = WitnessClient::new(&one, address).await;
            let release_unknown_epoch = WitnessVerb::Release { epoch: havre_core::ids::Epoch(9) };
            for module in (0..).map(ModuleId).take(MODULES_MAX) {
                one.module = module;
                one.ask(release_unknown_epoch.clone()).await;
            }
            one.module = ModuleId(u16::MAX - 1);
            assert_eq!(one.ask_once(release_unknown_epoch.clone()).await, None);
            one.module = ModuleId(1);
            one.ask(release_unknown_epoch.clone()).await;
            let mut other = WitnessClient::new(&other, address).await;
            other.module = ModuleId(u16::MAX - 1);
            other.ask(release_unknown_epoch).await;
        })
        .await;
    });
}

#[cfg(unix)]
#[test]
fn a_witness_that_runs_as_a_user_can_read_its_bundle_after_a_change_of_keys() {
    use std::os::unix::fs::{MetadataExt, chown};
    let state = tempfile::tempdir().expect("a temporary directory");
    let (node1, _, old) = new_cluster();
    let mut renewed = cluster::renew_keys(&node1, 2).expect("randomness").others;
    let new = ClusterMembership::of(renewed.remove(1)).expect("good");
    disk::install(state.path(), &old).expect("installs");
    let bundle = disk::install(state.path(), &new).expect("installs");
    havre_harness::need::that(chown(state.path(), Some(54_321), Some(54_321)).is_ok(), "root");
    assert_eq!(disk::finish_change(state.path()).expect("finishes"), 1);
    assert_eq!(std::fs::metadata(bundle).expect("is there").uid(), 54_321);
}
