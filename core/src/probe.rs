//! The probes that checkers use to test the machine and the network, and the findings that probes
//! return. The runtime of each operating system implements the probes.

use std::net::{IpAddr, Ipv4Addr};

use serde::{Deserialize, Serialize};

use crate::{
    ids::NodeId,
    wire::message::{PortKnock, ReachExtent},
};

/// One test that a checker requests from the runtime.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    /// Tests whether a TCP port accepts a connection.
    Tcp {
        /// The IP address or host name.
        addr: String,
        port: u16,
    },
    /// Tests whether any of these hosts replies to an ICMP echo request.
    Ping {
        /// The IP addresses or host names.
        hosts: Vec<String>,
    },
    /// Tests whether a network interface has a link. The probe uses the interface that has the
    /// address `local_addr`. If there is none, it uses the interface whose subnet contains that
    /// address.
    Interface {
        /// An address of the interface, or any address in its subnet.
        local_addr: IpAddr,
    },
    /// Tests whether an IP address is set on this node.
    Address {
        /// The IP address or host name.
        addr: String,
        /// Whether the probe also fails if another host responds on the address.
        exclusive: bool,
    },
    /// Runs a checker program and tests whether it exits with status 0.
    Program {
        /// The name of the program in the module's `bin` directory.
        exec: String,
        args: Vec<String>,
    },
    /// Tests whether a module on another machine is Ready.
    Module {
        name: String,
        /// The machine's IP address or host name. It is empty for this node, where no probe is
        /// needed.
        addr: String,
        /// The port of the machine's health check.
        port: u16,
        /// Whether to use TLS.
        secure: bool,
    },
    /// Counts the matching processes. Regular expressions are matched in linear time by the `regex`
    /// crate.
    Processes {
        /// The command name. It is ignored if `name_regex` is set.
        name: String,
        /// A regular expression that the command name must match.
        name_regex: Option<String>,
        /// A regular expression that the command line must match.
        arg_regex: Option<String>,
        /// The number of processes that the application is expected to have. When the module's
        /// scripts or the service manager have started this many matching processes, those
        /// processes count as the application. From then on, a process of another user is not
        /// counted even if it has the same name.
        enough: u32,
    },
    /// Tests whether an operating system service is running.
    Service { name: String },
    /// Runs a repair program and tests whether it exits with status 0. As with a start script,
    /// processes that the program leaves behind are not killed.
    Repair {
        /// The name of the program in the module's `bin` directory.
        exec: String,
    },
    /// Finds the [`Repliers`] on the networks that have a virtual IP, and on which this node and
    /// another member have an address. The first one counts, unless nobody replies on another.
    ClientNetwork(Box<AskedHosts>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedHosts {
    pub virtual_ips: Vec<IpAddr>,
    pub nodes: Vec<IpAddr>,
    /// The addresses of the node that this one depends on: its peer, or a leader that forwards.
    pub partner: Vec<IpAddr>,
    pub witness: Option<IpAddr>,
    /// Hosts that have replied to some node, and are therefore asked first.
    pub third_hosts: Vec<Ipv4Addr>,
    pub paths: AskedPaths,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskedPaths {
    /// A client that another node reaches.
    pub named_client: Option<Ipv4Addr>,
    /// The known clients, in the order in which they are tried. If none is reached, the probe tries
    /// those that are connected to a virtual IP.
    pub clients: Vec<Ipv4Addr>,
    /// The application's ports. Without any, the probe takes one to which a client is connected.
    pub ports: Vec<u16>,
    /// Until a client is known, the last resort: a port at which hosts have asked in vain.
    pub guessed_port: Option<u16>,
    /// The node at whose ports the probe knocks, with each of its addresses.
    pub knocked: Vec<(NodeId, IpAddr)>,
    /// Whether this node is blamed. The probe then fills in [`PathFinding::settings`] and
    /// [`PathFinding::connection`].
    pub seeks_repair: bool,
    /// The client that [`PathFinding::ping`] is about.
    pub pinged: Option<Ipv4Addr>,
}

/// What has become of the requests for a connection to the application's ports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientHandshakes {
    /// Whether a handshake has just been completed.
    pub has_accepted: bool,
    /// How many clients this node has had lately. That includes one that another node names.
    pub former: usize,
    /// How many of them have asked in vain since the last completed handshake.
    pub refused: usize,
    /// Whether one of them has just done so, at a port where a program listens.
    pub is_refusing: bool,
    /// Whether another client has a connection that works.
    pub serves_others: bool,
    /// How many of the former clients keep asking, because the acceptances do not reach them.
    pub lost: usize,
    /// One of them that has just asked.
    pub lost_client: Option<Ipv4Addr>,
    /// How many hosts of the site keep asking in vain at a port where a program listens, while this
    /// node has never had a client.
    pub refused_newcomers: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathFinding {
    /// A client for which this node has a route whose next hop replies.
    pub client: Option<Ipv4Addr>,
    /// A route that bans this one host is no lack.
    pub lacks_named_client: bool,
    /// A host that has recently asked for a connection, and that this node lacks in the same sense.
    pub stranded_client: Option<Ipv4Addr>,
    /// The first of the ports.
    pub port: Option<u16>,
    pub knock: Option<PortKnock>,
    pub handshakes: ClientHandshakes,
    /// Whether this node has recently dropped a connection that no program had time to accept.
    pub is_overloaded: bool,
    /// A number that changes with this node's firewall and gateways.
    pub settings: Option<u64>,
    pub ping: PingResult,
    /// The same for a TCP connection. The nodes do not compare it, because only some try one.
    pub connection: PingResult,
    /// How the gateway to the first client has replied, if that client has one.
    pub gateway: Option<ReplyDelay>,
}

/// The order goes from bad to good, apart from the first two.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PingResult {
    /// Nothing has come back, or no ping was sent.
    #[default]
    Silent,
    /// A router has reported that it cannot deliver the ping.
    Bounced,
    /// The client is silent, but a router or another host of its network has replied.
    NearEcho,
    Echo,
}

/// Which of two requests a host has answered. The order goes from good to bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReplyDelay {
    Prompt,
    Late,
    Silent,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repliers {
    pub has_node: bool,
    pub has_witness: bool,
    pub third_host: Option<Ipv4Addr>,
    /// Whether the third host has replied only to the second request.
    pub is_late: bool,
    /// Whether the partner has an address on the network, and has not replied.
    pub lacks_partner: bool,
    /// Whether a route of this node names a gateway on the network.
    pub expects_gateway: bool,
    pub paths: PathFinding,
}

impl Repliers {
    /// Returns the worse of the third host's and the gateway's replies.
    pub fn worst_delay(self) -> ReplyDelay {
        let of_third_host = match self.third_host {
            None => ReplyDelay::Silent,
            Some(_) if self.is_late => ReplyDelay::Late,
            Some(_) => ReplyDelay::Prompt,
        };
        self.paths.gateway.map_or(of_third_host, |it| it.max(of_third_host))
    }

    pub const fn extent(self) -> ReachExtent {
        match self {
            Self { third_host: Some(_), .. } => ReachExtent::ThirdHost,
            Self { has_witness: true, .. } => ReachExtent::Witness,
            Self { has_node: true, .. } => ReachExtent::Nodes,
            _ => ReachExtent::Nobody,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    Up,
    /// The test failed. The string describes what the probe observed.
    Down(String),
    /// The number of matching processes.
    Count(u32),
    Module {
        ready: bool,
        /// A number that changes whenever the monitored module's application starts, or 0 if it is
        /// not known.
        starts: u64,
    },
    /// The probe could not be run. The string gives the reason and the remedy.
    Unable(String),
    Repliers(Repliers),
}
