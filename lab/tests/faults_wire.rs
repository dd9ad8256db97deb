//! A node of another release beside a real daemon: this test plays that node, with its keys and
//! from its address, and speaks other versions of datagrams and of the data stream. Needs root.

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
/// Shortest time for which node 2 is played: enough to see whether heartbeats come back.
const PLAYED: Duration = Duration::from_secs(1);

/// Status of the module in the played node's heartbeats: a secondary that waits to be admitted.
fn beat(signature: u64) -> MirrorSummary {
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
    }
}

/// Sends heartbeats as node 2 while `job` runs, in the versions given. Returns the versions of the
/// datagrams that came back and could be read.
fn play(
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
        let playing = scope.spawn(|| {
            let mut sealer = Sealer::speaking(versions, member.identity(), run);
            let mut bytes = [0; 9_000];
            // Heartbeats count only if they name the last one that was heard from their receiver.
            let mut last = None;
            for number in 1.. {
                let incarnation = Incarnation(run);
                let modules = vec![beat(signature)];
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
                if done.load(Ordering::Relaxed) && begun.elapsed() > PLAYED {
                    break;
                }
            }
        });
        // If `job` panics, the playing thread must be ended all the same.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(job));
        done.store(true, Ordering::Relaxed);
        playing.join().expect("no panic");
        if let Err(panic) = result {
            std::panic::resume_unwind(panic);
        }
    });
    heard
}

/// Connects to the primary's data port as node 2, sends a hello, and returns the answer.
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
        let answer = connected.and_then(|stream| {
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
        match answer {
            Ok(ToTarget::Refused { reason }) if reason.contains("does not expect") => {}
            Ok(answer) => return answer,
            // It listens once it has heard that this node wants to follow.
            Err(error) => assert!(begun.elapsed() < LIMIT, "{error}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn a_neighbouring_release_is_spoken_to_and_a_distant_one_is_told_what_to_upgrade() {
    need::root();
    let mut site = OperatedCluster::build(|place| {
        let own = place.join("data");
        two_nodes(&own, vec![mirror(&own, &[])])
    });
    site.start(0);
    site.commands(0, "prim -m db");
    site.reaches(0, "db", &[State::Alone]);

    // The next release, for which this one is the one before: version 2 is spoken.
    let heard = play(&site, VersionRange { oldest: 2, newest: 3 }, 10, || {
        site.says(0, "state", &["ALONE Ready", "peer           node2 SECOND Transient"]);
        let answer = greet(&site, STREAM_PROTOCOL + 1);
        let newest = matches!(answer, ToTarget::Accept { protocol: STREAM_PROTOCOL, .. });
        assert!(newest, "{answer:?}");
        // The release before the first one.
        let answer = greet(&site, 0);
        let ToTarget::Refused { reason } = &answer else { panic!("{answer:?}") };
        assert!(reason.contains("upgrade this node, one release at a time"), "{reason}");
        site.says(0, "log -m db", &["no common version of the data stream", "upgrade the other"]);
    });
    assert!(heard.last() == Some(&2), "{heard:?}");

    // A release two ahead: neither is believed, and the operator reads which one is too old.
    let heard = play(&site, VersionRange { oldest: 3, newest: 4 }, 11, || {
        let words = ["problem", "10.77.0.2:4800", "this node speaks 1 to 2, the other 3 to 4"];
        site.says(0, "state", &words);
        site.says(0, "state", &["upgrade the local one", "peer           node2 not heard"]);
        site.says(0, "log --node", &["datagrams refused", "no common protocol version"]);
    });
    assert!(heard.is_empty(), "datagrams of older versions are not for it");
    assert_eq!(site.cluster.status(0, "db").map(|s| s.state), Some(State::Alone));
}
