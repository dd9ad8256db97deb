//! Tests how a real daemon deals with a peer of another release. The test impersonates node2 with
//! that node's keys and address. It claims to support other versions of the datagram protocol and
//! of the data stream. Needs root.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use havre_core::{
    generation::Lineage,
    ids::{Incarnation, ModuleId, NodeId},
    replication::stream::{
        STREAM_PROTOCOL, StreamHello, StreamMessage as _, ToSource, ToTarget, split_frame,
    },
    status::{Phase, State},
    wire::{
        message::{Heartbeat, Message, MirrorSummary},
        version::VersionRange,
    },
};
use havre_runtime::network::{cluster::ClusterMembership, seal::Sealer};

use crate::{
    fault_support::{mirror, two_nodes},
    need,
    site::{LIMIT, OperatedCluster},
};

const PEER: NodeId = NodeId(0);
/// The minimum time for which the test impersonates node2. It is long enough to see whether the
/// daemon sends heartbeats back.
const IMPERSONATION_MIN: Duration = Duration::from_secs(1);

/// Returns the module summary that the impersonated node sends in its heartbeats. The summary
/// describes a secondary that is waiting to connect to the primary.
fn summary(signature: u64) -> MirrorSummary {
    MirrorSummary {
        module: ModuleId(1),
        signature,
        state: State::Second,
        phase: Phase::Transient,
        serving: false,
        backing: true,
        open: false,
        started: true,
        wanting: false,
        lineage: Lineage::blank(),
        was_primary: false,
        yielding: false,
        swap_wanted: false,
        failover: true,
        full_resync: false,
        resources: Vec::new(),
        editions: None,
        fitness: None,
        retired_under: None,
    }
}

/// Sends heartbeats as node2 while `job` runs, and claims to support the protocol versions in
/// `versions`. Returns the version of each reply that could be decoded.
fn impersonate(
    site: &OperatedCluster,
    versions: VersionRange,
    run: u64,
    job: impl FnOnce() + Send,
) -> Vec<u8> {
    let member = ClusterMembership::load(&site.cluster.state_dir(1)).expect("node 2 is a member");
    let signature = site.cluster.status(0, "db").expect("node 1 answers").signature;
    let lab = site.cluster.lab();
    let from = SocketAddr::from((lab.machine(1).v4(0), 4800));
    let to = SocketAddr::from((lab.machine(0).v4(0), 4800));
    let socket = lab.machine(1).enter(|| UdpSocket::bind(from)).expect("no daemon runs there");
    socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a limit");
    let done = AtomicBool::new(false);
    let begun = Instant::now();
    let mut heard = Vec::new();
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            let mut sealer = Sealer::speaking(versions, member.identity(), run);
            let mut bytes = [0; 9_000];
            // The daemon counts a heartbeat only if it echoes the daemon's own latest heartbeat, so
            // remember the latest one received.
            let mut last = None;
            for number in 1.. {
                let incarnation = Incarnation(run);
                let modules = vec![summary(signature)];
                let heartbeat = Heartbeat { incarnation, number, heard: last, modules };
                let message = Message::Heartbeat(heartbeat);
                let datagram = sealer.seal(PEER, &message).expect("small");
                socket.send_to(&datagram, to).expect("the network takes it");
                if let Ok(len) = socket.recv(&mut bytes)
                    && let Ok((_, message)) = sealer.open(&bytes[..len])
                {
                    heard.push(bytes[1]);
                    if let Message::Heartbeat(theirs) = message {
                        last = Some((theirs.incarnation, theirs.number));
                    }
                }
                if done.load(Ordering::Relaxed) && begun.elapsed() > IMPERSONATION_MIN {
                    break;
                }
            }
        });
        // The sending thread must be stopped even if `job` panics.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
        done.store(true, Ordering::Relaxed);
        sender.join().expect("no panic");
        if let Err(panic) = result {
            std::panic::resume_unwind(panic);
        }
    });
    heard
}

/// Connects to the primary's replication port as node2, sends a hello, and returns the reply.
fn greet(site: &OperatedCluster, protocol: u16) -> ToTarget {
    let member = ClusterMembership::load(&site.cluster.state_dir(1)).expect("node 2 is a member");
    let security = member.stream_security().expect("fresh certificates");
    let status = site.cluster.status(0, "db").expect("node 1 answers");
    let address = SocketAddr::from((site.cluster.lab().machine(0).v4(0), 5600));
    let hello = ToSource::Hello(StreamHello {
        protocol,
        module: ModuleId(1),
        signature: status.signature,
        generation: status.lineage.current.expect("it is primary"),
        resume: None,
    });
    let mut frame = Vec::new();
    hello.encode(0, &mut frame);
    let begun = Instant::now();
    loop {
        let connected = site.cluster.lab().machine(1).enter(|| TcpStream::connect(address));
        let reply = connected.and_then(|stream| {
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            let name = security.name_of(PEER).expect("node 1 has a name");
            let tls = rustls::ClientConnection::new(Arc::clone(&security.client()), name);
            let mut stream = rustls::StreamOwned::new(tls.expect("a name"), stream);
            stream.write_all(&frame)?;
            let mut input = Vec::new();
            let mut buffer = [0; 4_096];
            loop {
                let read = stream.read(&mut buffer)?;
                input.extend_from_slice(&buffer[..read]);
                match split_frame::<ToTarget>(&input).expect("a frame of the stream") {
                    Some((message, ..)) => return Ok(message),
                    None if read == 0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
                    None => {}
                }
            }
        });
        match reply {
            // A secondary retries too. The primary refuses it until the primary expects it, and
            // while the primary looks for out-of-band writers.
            Ok(ToTarget::Refused { reason }) if !reason.contains("upgrade") => {
                assert!(begun.elapsed() < LIMIT, "{reason}");
            }
            Ok(reply) => return reply,
            // The primary listens only after a heartbeat has shown that this node wants to be its
            // secondary.
            Err(error) => assert!(begun.elapsed() < LIMIT, "{error}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn an_adjacent_release_is_accepted_and_a_distant_one_is_refused_with_upgrade_advice() {
    need::root();
    let mut site = OperatedCluster::build(|place| {
        let own = place.join("data");
        two_nodes(&own, vec![mirror(&own, &[])])
    });
    site.start(0);
    site.commands(0, "prim -m db");
    site.reaches(0, "db", &[State::Alone]);

    // The peer runs the next release and supports versions 3 and 4. The daemon also supports
    // version 3, so both use that version.
    let heard = impersonate(&site, VersionRange { oldest: 3, newest: 4 }, 10, || {
        site.says(0, "state", &["ALONE Ready", "peer           node2 SECOND Transient"]);
        let reply = greet(&site, STREAM_PROTOCOL + 1);
        let newest = matches!(reply, ToTarget::Accept { protocol: STREAM_PROTOCOL, .. });
        assert!(newest, "{reply:?}");
        // The peer's stream version is older than any that the daemon supports.
        let reply = greet(&site, 0);
        let ToTarget::Refused { reason } = &reply else { panic!("{reply:?}") };
        assert!(reason.contains("upgrade this node, one release at a time"), "{reason}");
        site.says(0, "log -m db", &["no common version of the data stream", "upgrade the other"]);
    });
    assert!(heard.last() == Some(&3), "{heard:?}");

    // The peer is two releases ahead. Neither node accepts the other's datagrams, and the operator
    // can see which node is too old.
    let heard = impersonate(&site, VersionRange { oldest: 4, newest: 5 }, 11, || {
        let expected = ["problem", "10.77.0.2:4800", "this node speaks 1 to 3, the other 4 to 5"];
        site.says(0, "state", &expected);
        site.says(0, "state", &["upgrade the local node", "peer           node2 not responding"]);
        site.says(0, "log --node", &["datagrams refused", "no common protocol version"]);
    });
    assert!(heard.is_empty(), "the newer peer cannot decode the daemon's datagrams");
    assert_eq!(site.cluster.status(0, "db").map(|s| s.state), Some(State::Alone));
}
