//! The turmoil engine. It runs the production agent and witness on hosts that the turmoil library
//! simulates. It uses the same plans, faults, oracle and invariants as the direct engine.
//!
//! ```text
//!   direct engine (machines, links, client)      turmoil host a, b: agent, data path; w: witness
//!     advance to the start of the tick --port-->  run for one tick: seal, frame, UDP, TCP
//!     perform the daemons' requests    <--port--
//! ```
//!
//! This engine tests code that the direct engine does not run:
//!
//! - the agent's event loop and tasks;
//! - the sealing (authentication) and encoding of datagrams;
//! - the framing, reconnection and timeouts of streams.
//!
//! Loss, delay, duplication, cuts and power cuts come from [`crate::net`] and [`crate::disk`]. The
//! library's own fault injection is not used, for two reasons. Its random link failures also heal
//! one-way cuts, and its crashes close connections cleanly. To simulate a power cut, this engine
//! therefore isolates the host, crashes it, drops the disk's unflushed writes, and restarts the
//! host.
//!
//! Time advances in ticks. A tick is 1 ms for plans of up to two minutes, and 10 ms for longer
//! plans.

use std::{
    cell::RefCell,
    net::{IpAddr, Ipv4Addr},
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    time::{Duration, UNIX_EPOCH},
};

use ::turmoil::{Builder, Sim};

use crate::{
    direct::hosted::{HostChange, HostedCluster},
    net::HostId,
    plan::RunPlan,
    port::DaemonPort,
    run::{RunOptions, RunReport},
    time::SimTime,
};

mod clone;
mod cluster;
mod net;
mod os;
mod stream;
mod volume;

pub(crate) use clone::CloneStart;

/// A plan runs with 1 ms ticks if it ends by this time. The value is two minutes of steps, plus the
/// two minutes of margin that a plan has after its last step.
const FINE_MAX: SimTime = SimTime::from_secs(240);
/// The maximum number of datagrams or segments queued in one socket.
const CAPACITY: usize = 65_536;
/// The wall-clock time at which turmoil's hosts start, as the time since 1970.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// Holds the `DaemonPort` for a host's next start.
type PortSlot = Rc<RefCell<Option<Rc<DaemonPort>>>>;

/// Holds the port that a turmoil host takes when it starts, and records whether the host has been
/// created yet.
struct HostSlot<'a> {
    port_slot: &'a PortSlot,
    is_created: &'a mut bool,
}

/// The host that changes, and all hosts that run a daemon.
struct ChangedHost<'a> {
    host: HostId,
    daemons: &'a [HostId],
}

/// Runs `plan`. The `seed` decides delays, losses and all other random draws.
pub fn run(plan: &RunPlan, seed: u64, options: RunOptions) -> RunReport {
    let tick = Duration::from_millis(if plan.ends <= FINE_MAX { 1 } else { 10 });
    let mut stage = HostedCluster::new(plan, seed, options);
    let mut sim = Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + EPOCH)
        .tick_duration(tick)
        .simulation_duration(Duration::MAX)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(Duration::ZERO)
        .tcp_capacity(CAPACITY)
        .udp_capacity(CAPACITY)
        .build();
    let daemons = plan.setup.daemons();
    let hosts = plan.setup.everybody().len();
    let port_slots: Vec<PortSlot> = (0..hosts).map(|_| PortSlot::default()).collect();
    let mut is_created = vec![false; hosts];
    let mut clones = 0;
    let mut now = SimTime::ZERO;
    while !stage.ended() {
        stage.advance(now);
        for (host, change) in stage.changes() {
            let (port_slot, is_created) =
                (&port_slots[host.index()], &mut is_created[host.index()]);
            change_host(
                &mut sim,
                HostSlot { port_slot, is_created },
                ChangedHost { host, daemons: &daemons },
                change,
                &mut clones,
            );
        }
        match catch_unwind(AssertUnwindSafe(|| sim.step())) {
            Ok(Ok(_)) => stage.perform_requests(),
            Ok(Err(error)) => stage.panicked(error.to_string()),
            Err(_) => stage.panicked("the turmoil engine panicked".into()),
        }
        now += tick;
    }
    stage.finish()
}

fn change_host(
    sim: &mut Sim<'_>,
    HostSlot { port_slot, is_created }: HostSlot<'_>,
    ChangedHost { host, daemons }: ChangedHost<'_>,
    change: HostChange,
    clones: &mut u8,
) {
    let ip = ip_of(host);
    match change {
        HostChange::Starts(port) => {
            *port_slot.borrow_mut() = Some(port);
            if std::mem::replace(is_created, true) {
                return sim.bounce(ip);
            }
            let port_slot = Rc::clone(port_slot);
            sim.host(ip, move || {
                let port = port_slot.borrow_mut().take();
                async move {
                    let port = port.ok_or("a host starts only when its machine does")?;
                    Ok(cluster::daemon(port).await?)
                }
            });
        }
        HostChange::Cloned(start) => {
            *clones = clones.checked_add(1).expect("a plan has fewer than 256 clones");
            sim.host(clone::clone_ip(*clones), move || {
                let start = CloneStart::clone(&start);
                async move { Ok(clone::run(host, start).await?) }
            });
        }
        HostChange::Dies => sim.crash(ip),
        HostChange::PowerFails => {
            // Partition the host first. A crash alone would close the streams, and the peers would
            // notice immediately.
            for other in daemons.iter().filter(|other| **other != host) {
                sim.partition(ip, ip_of(*other));
            }
            sim.crash(ip);
            for other in daemons.iter().filter(|other| **other != host) {
                sim.repair(ip, ip_of(*other));
            }
        }
    }
}

pub(crate) const fn ip_of(host: HostId) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, host.0 + 1))
}

const fn host_of(ip: IpAddr) -> HostId {
    match ip {
        IpAddr::V4(ip) => HostId(ip.octets()[3].wrapping_sub(1)),
        IpAddr::V6(_) => HostId::C,
    }
}

/// Returns the UDP port that represents a simulated network.
pub(crate) const fn port_of(net: u8) -> u16 {
    4_800 + net as u16
}

#[cfg(test)]
mod tests;
