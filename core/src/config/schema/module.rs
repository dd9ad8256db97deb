//! The table of `userconfig.xml`, except its checkers.

use std::time::Duration;

use super::{
    AttributeSpec as A, ElementOccurrence, ElementSpec as E, SettingSupport, ValueKind,
    checkers::{CHECK, ERRD, FAILOVER},
    ms, seconds,
};
use crate::config::time::TimeUnit;

const MINUTE: Duration = Duration::from_mins(1);
const TEN_MINUTES: Duration = Duration::from_mins(10);
const DAY_S: u64 = 86_400;
const OWN_ENGINE: SettingSupport =
    SettingSupport::Unneeded("Havre's replication engine needs no such setting");
const WINDOWS: SettingSupport = SettingSupport::Unneeded("it concerns another engine on Windows");

/// `userconfig.xml`.
pub static SAFE: E = E::new("safe", "Holds the description of one module.")
    .occurs(ElementOccurrence::Once)
    .children(&[&MACRO, &SERVICE]);

static MACRO: E = E::new("macro", "Defines a text that `%name%` stands for in the file.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required("name", ValueKind::Name, "What to write between the percent signs."),
        A::required("value", ValueKind::Text, "What it stands for; may use earlier macros."),
    ]);

static SERVICE: E = E::new("service", "Describes the module; everything else stands inside it.")
    .occurs(ElementOccurrence::Once)
    .attributes(&[
        A::required(
            "mode",
            ValueKind::Choice(&["mirror", "farm", "light"]),
            "Architecture: `mirror` (a pair with one primary), `farm` (all nodes share the load) \
             or `light` (each node by itself).",
        ),
        A::default(
            "boot",
            ValueKind::Choice(&["on", "off", "auto", "ignore"]),
            "ignore",
            "Start with the daemon; `auto`: if it ran before; `ignore`: as the command line set.",
        )
        .live(),
        A::default("boot_delay", seconds(0, DAY_S), "0", "Delay before that start.").live(),
        A::default("failover", ValueKind::OnOff, "on", "Whether a secondary takes over by itself."),
        A::default(
            "defaultprim",
            ValueKind::Filled,
            "alone",
            "Who is primary when both nodes run: `alone` (whoever runs), `lastprim`, or a node.",
        ),
        A::default(
            "maxloop",
            ValueKind::Count(0, 1_000),
            "3",
            "Actions caused by detections before the module is stopped.",
        )
        .live(),
        A::default(
            "loop_interval",
            ValueKind::Time(TimeUnit::Hours, Duration::ZERO, Duration::from_hours(8_760)),
            "24",
            "Window in which `maxloop` counts; 0 disables the count.",
        )
        .live(),
        A::default(
            "automatic_reboot",
            ValueKind::OnOff,
            "off",
            "Whether a stopstart reboots the machine instead.",
        )
        .live(),
        A::default(
            "maxloop_retry",
            ValueKind::WordOr("off", &seconds(1, DAY_S)),
            "off",
            "First pause before a module that `maxloop` stopped is tried again; it doubles from \
             try to try. `off`: it stays stopped (Havre's own attribute).",
        )
        .live(),
        A::default(
            "onstartfailure",
            ValueKind::Choice(&["stop", "failover", "ignore"]),
            "ignore",
            "What a start script or `prestart` leads to that ends with another code than 0: the \
             module stops; the other node takes over; or only log and verdict tell it \
             (Havre's own attribute).",
        )
        .live(),
        A::optional(
            "quorum",
            ValueKind::Choice(&["none", "ping", "lease"]),
            "`lease` with a `<witness>`, else `ping` with a `<splitbrain>`, else `none`",
            "Who decides when all heartbeats are lost (Havre's own attribute).",
        ),
    ])
    .children(&[&HEART, &FARM, &VIP, &RFS, &USER, &VHOST, &ERRD, &CHECK, &FAILOVER, &INNER_MACRO]);

static INNER_MACRO: E = E::new("macro", "Defines a text, as directly inside `<safe>`.")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused("move it in front of <service>"));

static HEART: E = E::new("heart", "Sets how the two nodes watch each other.")
    .live()
    .attributes(&[
        A::optional("port", ValueKind::Port, "", "UDP port of this module's heartbeats.")
            .support(SettingSupport::Unneeded("all modules share the port of <lans>")),
        A::default("pulse", ms(10, MINUTE), "700", "Period between heartbeats."),
        A::default(
            "timeout",
            ms(100, TEN_MINUTES),
            "30000",
            "Silence on a network after which it counts as lost; keep it at 3 x pulse or more. \
             With a witness, a change needs a stop of the module.",
        ),
        A::default("permanent_arp", ValueKind::OnOff, "on", "Pins the peer's ARP entries.")
            .support(SettingSupport::Unneeded("heartbeats keep the entries fresh")),
    ])
    .children(&[&HEARTBEAT, &HEART_SERVER]);

static HEARTBEAT: E = E::new("heartbeat", "Uses one network for heartbeats; two are better.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required("name", ValueKind::Name, "Name of a `<lan>` of cluster.xml."),
        A::optional(
            "ident",
            ValueKind::Name,
            "same as name",
            "Label of its resource; `flow` marks the network that replication uses.",
        ),
        A::optional("pulse", ms(10, MINUTE), "that of `<heart>`", "Period on this network."),
        A::optional(
            "timeout",
            ms(100, TEN_MINUTES),
            "that of `<heart>`",
            "Silence after which this network counts as lost. With a witness, a change needs a \
             stop of the module.",
        ),
    ])
    .children(&[&HEART_SERVER]);

static HEART_SERVER: E = E::new("server", "Names a node by address (before 7.2).")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused(
        "write <heartbeat name=\"LAN\"/> with a network of cluster.xml",
    ))
    .attributes(&[A::optional("addr", ValueKind::Host, "", "Its address.")]);

static FARM: E = E::new("farm", "Sets how the nodes of a farm watch each other.")
    .attributes(&[
        A::optional("port", ValueKind::Port, "", "UDP port of the membership protocol.")
            .support(SettingSupport::Unneeded("all modules share the port of <lans>")),
        A::default("pulse", ms(10, MINUTE), "100", "Period of membership packets."),
        A::default(
            "mlost_count",
            ValueKind::Count(2, 10_000),
            "20",
            "Missing packets after which a new leader is elected.",
        ),
        A::default(
            "slost_count",
            ValueKind::Count(2, 10_000),
            "10",
            "Missing packets after which a node counts as lost.",
        ),
    ])
    .children(&[&FARM_LAN]);

static FARM_LAN: E = E::new("lan", "Uses one network.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[A::required("name", ValueKind::Name, "Name of a `<lan>` of cluster.xml.")])
    .children(&[&FARM_NODE]);

static FARM_NODE: E = E::new("node", "Names a node by address (before 7.2).")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused("write <lan name=\"LAN\"/> with a network of cluster.xml"))
    .attributes(&[
        A::optional("name", ValueKind::Name, "", "Its name."),
        A::optional("addr", ValueKind::Host, "", "Its address."),
    ]);

static VIP: E = E::new("vip", "Sets the virtual addresses by which clients reach the service.")
    .attributes(&[
        A::default(
            "tcpreset",
            ValueKind::OnOff,
            "on",
            "Whether connections of the address are reset before it is removed.",
        ),
        A::default(
            "scriptcontrol",
            ValueKind::OnOff,
            "off",
            "Farm: scripts open and close the traffic; else it is open while the module is ready.",
        ),
    ])
    .children(&[&INTERFACE_LIST, &LOADBALANCING_LIST]);

static INTERFACE_LIST: E = E::new("interface_list", "Holds the network cards.")
    .occurs(ElementOccurrence::OneOrMore)
    .children(&[&INTERFACE]);

static INTERFACE: E = E::new("interface", "One network card.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::default("check", ValueKind::OnOff, "on", "Watch the card."),
        A::default(
            "arpreroute",
            ValueKind::OnOff,
            "off",
            "Repeat gratuitous ARP for its addresses.",
        ),
        A::default("arpinterval", seconds(1, DAY_S), "60", "Period of that."),
        A::default("arpelapse", seconds(1, DAY_S), "1200", "How long that goes on."),
        A::optional("name", ValueKind::Name, "found from the address", "Name of the card."),
    ])
    .children(&[&REAL_INTERFACE, &VIRTUAL_INTERFACE]);

static REAL_INTERFACE: E = E::new("real_interface", "Holds the addresses of a mirror.")
    .occurs(ElementOccurrence::Many)
    .children(&[&VIRTUAL_ADDR]);

static VIRTUAL_INTERFACE: E = E::new("virtual_interface", "Holds the addresses of a farm.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required(
            "type",
            ValueKind::Choice(&["vmac_directed", "vmac_invisible"]),
            "How packets reach all nodes: one passes them on, or all see them.",
        ),
        A::optional(
            "addr",
            ValueKind::Mac,
            "`5A:FE` and the last four bytes of the first address",
            "MAC address of `vmac_invisible`.",
        ),
    ])
    .children(&[&VIRTUAL_ADDR]);

static VIRTUAL_ADDR: E = E::new("virtual_addr", "One virtual address.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required("addr", ValueKind::Address, "The address."),
        A::optional(
            "where",
            ValueKind::Choice(&["one_side_alias", "one_side", "alias"]),
            "`one_side_alias` in a mirror, `alias` in a farm",
            "Which nodes hold it: `one_side_alias` the primary; `alias` every node of a farm.",
        ),
        A::default("check", ValueKind::OnOff, "on", "Watch the address."),
        A::default("connections", ValueKind::OnOff, "off", "Count its connections.")
            .support(SettingSupport::Later),
        A::optional(
            "netmask",
            ValueKind::Mask,
            "",
            "Its network. Needed only where the node has no address of its own in it.",
        ),
    ]);

static LOADBALANCING_LIST: E =
    E::new("loadbalancing_list", "Shares a farm's load; what no rule matches is denied.")
        .children(&[&GROUP]);

static GROUP: E = E::new("group", "Packets that are shared alike.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[A::required("name", ValueKind::Name, "Name of its resource, `NAME_0`.")])
    .children(&[&GROUP_CLUSTER, &RULE]);

static GROUP_CLUSTER: E =
    E::new("cluster", "The nodes of the group; without it all of the farm.").children(&[&HOST]);

static HOST: E =
    E::new("host", "One node of the group.").occurs(ElementOccurrence::Many).attributes(&[
        A::required("name", ValueKind::Name, "Node of cluster.xml."),
        A::default("power", ValueKind::Count(0, 1_000_000), "1", "Its weight; 0: no load."),
    ]);

static RULE: E = E::new(
    "rule",
    "Which packets the group shares; of several rules that match, the first of the file wins.",
)
.occurs(ElementOccurrence::OneOrMore)
.attributes(&[
    A::default(
        "virtual_addr",
        ValueKind::WordOr("*", &ValueKind::Address),
        "*",
        "Address it applies to.",
    ),
    A::default(
        "port",
        ValueKind::WordOr("*", &ValueKind::Port),
        "*",
        "Destination port it applies to.",
    ),
    A::required(
        "proto",
        ValueKind::Choice(&["tcp", "udp", "arp"]),
        "Protocol; `arp` (who answers for the address) with `vmac_directed` only.",
    ),
    A::required(
        "filter",
        ValueKind::Choice(&["on_addr", "on_port", "on_ipid"]),
        "What decides which node takes a packet: the client's address; its address and port; or \
         the identification field of IPv4 (UDP).",
    ),
]);

static RFS: E = E::new("rfs", "Replicates directories to the secondary.")
    .attributes(RFS_ATTRIBUTES)
    .children(&[&REPLICATED, &FLOW]);

static RFS_ATTRIBUTES: &[A] = &[
    A::default(
        "async",
        ValueKind::Choice(&["second", "none"]),
        "second",
        "What a write barrier waits for: the peer has received (`second`) or has on disk (`none`).",
    ),
    A::default(
        "write",
        ValueKind::Choice(&["back", "through"]),
        "back",
        "Which operations wait: barriers such as fsync (`back`), or every write (`through`) \
         (Havre's own attribute).",
    ),
    A::optional(
        "port",
        ValueKind::Port,
        "5600 + 4 x (id - 1)",
        "TCP port of the data path (Havre's own attribute).",
    ),
    A::default(
        "type",
        ValueKind::Choice(&["directory", "block"]),
        "directory",
        "`block`: each directory holds the image of a whole disk, which the application reaches \
         over iSCSI (Havre's own attribute).",
    ),
    A::optional(
        "iscsiport",
        ValueKind::Port,
        "13260 + id",
        "TCP port on 127.0.0.1 of those disks, and of the disks beneath directories on Windows \
         (Havre's own attribute).",
    ),
    A::default(
        "acl",
        ValueKind::OnOff,
        "off",
        "Replicate access control lists; Havre always does.",
    ),
    A::default(
        "locktimeout",
        seconds(1, 3_600),
        "100",
        "Peer's silence on a request before the primary goes on alone.",
    ),
    A::default(
        "sendtimeout",
        seconds(1, 3_600),
        "30",
        "Longest a send may be blocked before the primary goes on alone.",
    ),
    A::default(
        "disktimeout",
        seconds(1, 3_600),
        "30",
        "Longest silence of the primary's own disk before the secondary takes over (Havre's own \
         attribute).",
    )
    .live(),
    A::optional(
        "verify",
        ValueKind::Time(TimeUnit::Days, Duration::from_hours(24), Duration::from_hours(8_760)),
        "no schedule",
        "Time between two comparisons of the copies in the background (Havre's own attribute).",
    ),
    A::optional(
        "reiallowedbw",
        ValueKind::Count(1, 1 << 32),
        "no limit",
        "Cap of the resynchronisation in KiB per second.",
    ),
    A::optional("mountoversuffix", ValueKind::Filled, "", "Suffix of the renamed directory.")
        .support(SettingSupport::Unneeded("Havre mounts over the directory and renames nothing")),
    A::optional("mountover", ValueKind::OnOff, "", "Mount over the directory.").support(OWN_ENGINE),
    A::optional("packetsize", ValueKind::Count(1, 1 << 30), "", "Largest packet.")
        .support(OWN_ENGINE),
    A::optional("reipacketsize", ValueKind::Count(1, 1 << 30), "", "Largest resync packet.")
        .support(OWN_ENGINE),
    A::optional("ruzone_blocksize", ValueKind::Count(1, 1 << 30), "", "Size of a bitmap's region.")
        .support(OWN_ENGINE),
    A::optional("iotimeout", seconds(1, 3_600), "", "Limit of one replicated write.")
        .support(WINDOWS),
    A::optional("roflags", ValueKind::Filled, "", "Reaction to writes on the secondary.")
        .support(WINDOWS),
    A::optional("nbrei", ValueKind::Count(1, 64), "", "Parallel resync threads.")
        .support(OWN_ENGINE),
    A::optional("namespacepolicy", ValueKind::Count(0, 4), "", "When to resync by regions.")
        .support(SettingSupport::Unneeded("Havre resynchronises by regions after any stop")),
    A::optional("reitimeout", seconds(1, 3_600), "", "Limit of a resync request.")
        .support(OWN_ENGINE),
    A::optional("reicommit", ValueKind::Count(0, 1 << 30), "", "Commits during one file's copy.")
        .support(OWN_ENGINE),
    A::optional("reidetail", ValueKind::OnOff, "", "Detailed resync log.").support(OWN_ENGINE),
    A::optional(
        "allocthreshold",
        ValueKind::Count(0, 1 << 30),
        "",
        "Fast allocation from this size.",
    )
    .support(WINDOWS),
    A::optional("nbremconn", ValueKind::Count(1, 64), "", "Connections between the nodes.")
        .support(OWN_ENGINE),
    A::optional(
        "checktime",
        ValueKind::Time(TimeUnit::Milliseconds, Duration::ZERO, Duration::from_hours(1)),
        "",
        "Limit of the local file system's self-check.",
    )
    .support(OWN_ENGINE),
    A::optional("checkintv", seconds(0, DAY_S), "", "Period of that self-check.")
        .support(OWN_ENGINE),
    A::optional(
        "nfsbox_options",
        ValueKind::Choice(&["cross", "nocross"]),
        "",
        "Mount points inside.",
    )
    .support(WINDOWS),
    A::optional("scripts", ValueKind::OnOff, "", "Call `_rfs_*` scripts.")
        .support(SettingSupport::Later),
    A::optional(
        "syncdelta",
        ValueKind::Time(TimeUnit::Minutes, Duration::ZERO, Duration::from_hours(8_760)),
        "",
        "Age up to which an outdated copy may become primary.",
    )
    .support(SettingSupport::Unneeded("only the newest copy becomes primary by itself")),
    A::optional("syncat", ValueKind::Filled, "", "Schedule of a synchronisation.")
        .support(SettingSupport::Later),
];

static REPLICATED: E = E::new("replicated", "One replicated directory.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required("dir", ValueKind::Directory, "The directory, an absolute path."),
        A::default(
            "mode",
            ValueKind::Choice(&["read_only"]),
            "read_only",
            "The directory is read-only on the secondary.",
        ),
        A::default(
            "directwrites",
            ValueKind::Choice(&["serial", "parallel"]),
            "serial",
            "`parallel`: threads may write into one file at once with `O_DIRECT`; each `open` and \
             each write through the cache costs more. Linux only (Havre's own attribute).",
        ),
    ])
    .children(&[&NOTREPLICATED, &TOCHECK]);

static NOTREPLICATED: E = E::new("notreplicated", "What in the directory is not replicated.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::optional("path", ValueKind::RelativePath, "", "Path below the directory."),
        A::optional(
            "regexpath",
            ValueKind::Pattern,
            "",
            "Expression on each name in a path; after `!`, only files that match are replicated.",
        ),
    ]);

static TOCHECK: E = E::new("tocheck", "What must exist before replication starts.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[A::required("path", ValueKind::RelativePath, "Path below the directory.")]);

static FLOW: E = E::new("flow", "Names the network of replication (before 7.2).")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused("write ident=\"flow\" on the <heartbeat> of that network"))
    .attributes(&[A::optional("name", ValueKind::Name, "", "Name of a `<lan>`.")])
    .children(&[&HEART_SERVER]);

static USER: E = E::new("user", "Runs the module's scripts; without it no script runs.")
    .live()
    .attributes(&[
        A::default("nicestoptimeout", seconds(1, DAY_S), "300", "Limit of a stop script."),
        A::default("forcestoptimeout", seconds(1, DAY_S), "300", "Limit of a forced stop script."),
        A::default(
            "starttimeout",
            ValueKind::WordOr("off", &seconds(1, DAY_S)),
            "off",
            "Limit of `prestart`, of a start script, and of `transition` before it; one that takes \
             longer is killed and has failed: see `onstartfailure`. `off`: none (Havre's own \
             attribute).",
        ),
        A::default(
            "logging",
            ValueKind::Choice(&["userlog", "none"]),
            "userlog",
            "Whether what scripts print is kept.",
        ),
        A::default(
            "userlogsize",
            ValueKind::Count(1, 1 << 20),
            "2048",
            "Size in KiB above which that log is cut.",
        )
        .support(SettingSupport::Unneeded(
            "what scripts print goes into the module's log, at most 8 MiB",
        )),
    ])
    .children(&[&VAR]);

static VAR: E = E::new("var", "One variable exported to scripts.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required("name", ValueKind::Name, "Its name."),
        A::required("value", ValueKind::Text, "Its value."),
    ]);

static VHOST: E = E::new("vhost", "Gives programs another host name.")
    .support(SettingSupport::Later)
    .children(&[&VIRTUALHOSTNAME]);

static VIRTUALHOSTNAME: E = E::new("virtualhostname", "The other host name.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required("name", ValueKind::Name, "The name."),
        A::optional("envfile", ValueKind::Filled, "", "File that scripts source."),
        A::default(
            "when",
            ValueKind::Choice(&["prim", "second", "both"]),
            "prim",
            "In which role.",
        ),
    ]);
