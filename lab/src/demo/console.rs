//! `havre demo --keep`: forwards each node's web console to a port on this machine's loopback
//! address, and lets the user switch the nodes off and on.

use std::{
    io,
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use havre_runtime::{node::daemon::CONSOLE_PORT_DEFAULT, outln};

use super::{say, say_how_to_enter};
use crate::machines::{ClientNamespace, cluster::Cluster};

const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// The maximum number of simultaneous connections to one node. Each connection takes two threads.
const CONNECTIONS_MAX: usize = 128;

/// Forwards the consoles and creates an account. Prints the addresses and the password.
pub(super) fn offer(cluster: &Cluster) -> Result<()> {
    say("open the console in a browser, and accept the cluster's own certificate:");
    for node in 0..cluster.nodes() {
        let machine = cluster.lab().machine(node);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .context("cannot open a port for the browser")?;
        let url = format!("https://{}", listener.local_addr()?);
        cluster.havre(0, &["console", "address", machine.name(), &url])?;
        let console = SocketAddr::from((machine.v4(0), CONSOLE_PORT_DEFAULT));
        let place = Arc::new(cluster.lab().client_namespace()?);
        thread::spawn(move || {
            let is_below_limit = |_: &TcpStream| Arc::strong_count(&place) <= CONNECTIONS_MAX;
            for browser in listener.incoming().map_while(Result::ok).filter(is_below_limit) {
                let place = Arc::clone(&place);
                thread::spawn(move || relay(&browser, &place, console));
            }
        });
        outln!("  {}: {url}", machine.name());
    }
    outln!("  name: admin, password: {}", cluster.add_account("admin", "admin")?);
    Ok(())
}

fn relay(browser: &TcpStream, place: &ClientNamespace, console: SocketAddr) -> io::Result<()> {
    place.move_in()?;
    let node = TcpStream::connect_timeout(&console, CONNECT_LIMIT)?;
    let pass = |mut from: &TcpStream, mut to: &TcpStream| {
        let passed = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
        to.shutdown(Shutdown::Both).and(passed).map(drop)
    };
    thread::scope(|scope| {
        scope.spawn(|| pass(browser, &node));
        pass(&node, browser)
    })
}

/// Switches nodes off and on as the user requests, until an empty line or the end of the input.
/// Afterwards all nodes are on.
pub(super) fn switch_power(cluster: &mut Cluster) -> Result<()> {
    let count = cluster.nodes();
    let hint =
        format!("type 1 to {count} to switch that node off or on; an empty line ends the demo");
    say(&hint);
    for line in io::stdin().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        match line
            .trim()
            .trim_start_matches("node")
            .parse()
            .ok()
            .filter(|n| (1..=count).contains(n))
        {
            None => say(&hint),
            Some(number) if cluster.lab().machine(number - 1).is_on() => {
                cluster.power_off(number - 1)?;
                say(&format!("node{number} is off"));
            }
            Some(number) => {
                cluster.revive(number - 1)?;
                say(&format!("node{number} is on"));
                say_how_to_enter(cluster, number - 1, "state")?;
            }
        }
    }
    for node in 0..count {
        if !cluster.lab().machine(node).is_on() {
            cluster.revive(node)?;
        }
    }
    Ok(())
}
