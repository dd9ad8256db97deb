//! The turmoil engine: the production agent and witness on turmoil hosts, under the same plans,
//! faults, oracle and invariants as the direct engine.
//!
//! ```text
//!   direct engine (machines, links, client)      turmoil host a, b: agent, data path; w: witness
//!     advance to the tick's beginning  --port-->  run for one tick: seal, frame, UDP, TCP
//!     read what the daemons ask for    <--desk--
//! ```
//! What it exercises beyond the direct engine: the agent's loop and tasks, sealing and encoding of
//! datagrams, framing, reconnection and time limits of streams. Loss, delay, repetition, cuts and
//! power cuts come from [`crate::net`] and [`crate::disk`], not from turmoil's own fault switches:
//! its fail rate heals one-way cuts, and its crash closes connections properly. A power cut is
//! therefore: cut the host off, crash it, lose what the disk had not flushed, restart.
//!
//! Everything happens at ticks: a resolution of 1 ms for plans of up to two minutes, of 10 ms for
//! longer ones.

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

/// Latest end of a plan that is run at the fine resolution: two minutes, and the room that plans
/// leave after their last step.
const FINE_MAX: SimTime = SimTime::from_secs(240);
/// Datagrams and segments that may wait in one socket.
const CAPACITY: usize = 65_536;
/// The date that hosts would see if they asked for it, as time since 1970.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// The port with which a host starts next.
type PortSlot = Rc<RefCell<Option<Rc<DaemonPort>>>>;

/// Where a turmoil host takes its port from, and whether the host exists yet.
struct HostSlot<'a> {
    cradle: &'a PortSlot,
    born: &'a mut bool,
}

/// The host that changes, and all hosts that run a daemon.
struct ChangedHost<'a> {
    host: HostId,
    daemons: &'a [HostId],
}

/// Performs `plan`; `seed` decides delays, losses and every other random draw.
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
    let cradles: Vec<PortSlot> = (0..hosts).map(|_| PortSlot::default()).collect();
    let mut born = vec![false; hosts];
    let mut clones = 0;
    let mut now = SimTime::ZERO;
    while !stage.ended() {
        stage.advance(now);
        for (host, change) in stage.changes() {
            let (cradle, born) = (&cradles[host.index()], &mut born[host.index()]);
            change_host(
                &mut sim,
                HostSlot { cradle, born },
                ChangedHost { host, daemons: &daemons },
                change,
                &mut clones,
            );
        }
        match catch_unwind(AssertUnwindSafe(|| sim.step())) {
            Ok(Ok(_)) => stage.read_desks(),
            Ok(Err(error)) => stage.panicked(error.to_string()),
            Err(_) => stage.panicked("the turmoil engine panicked".into()),
        }
        now += tick;
    }
    stage.finish()
}

fn change_host(
    sim: &mut Sim<'_>,
    HostSlot { cradle, born }: HostSlot<'_>,
    ChangedHost { host, daemons }: ChangedHost<'_>,
    change: HostChange,
    clones: &mut u8,
) {
    let ip = ip_of(host);
    match change {
        HostChange::Starts(port) => {
            *cradle.borrow_mut() = Some(port);
            if std::mem::replace(born, true) {
                return sim.bounce(ip);
            }
            let cradle = Rc::clone(cradle);
            sim.host(ip, move || {
                let port = cradle.borrow_mut().take();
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
            // A crash alone would close the streams, and the peers would notice at once.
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

/// The UDP port that stands for a network.
pub(crate) const fn port_of(net: u8) -> u16 {
    4_800 + net as u16
}

#[cfg(test)]
mod tests;
