//! The schema of `userconfig.xml`, except for the checkers and `<vhost>`.

use std::time::Duration;

use super::{
    AttributeSpec as A, ElementOccurrence, ElementSpec as E, SettingSupport, ValueKind,
    checkers::{CHECK, ERRD, FAILOVER},
    ms, seconds,
    vhost::VHOST,
};
use crate::config::time::TimeUnit;

const MINUTE: Duration = Duration::from_mins(1);
const TEN_MINUTES: Duration = Duration::from_mins(10);
const DAY_S: u64 = 86_400;
const OWN_ENGINE: SettingSupport =
    SettingSupport::Unneeded("Havre's replication engine needs no such setting");
const WINDOWS: SettingSupport = SettingSupport::Unneeded("only SafeKit's Windows engine uses it");

/// The root element of `userconfig.xml`.
pub static SAFE: E = E::new("safe", "Contains the configuration of one module.")
    .occurs(ElementOccurrence::Once)
    .children(&[&MACRO, &SERVICE]);

static MACRO: E = E::new("macro", "Defines a text that replaces `%name%` in the file.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required("name", ValueKind::Name, "Name to write between the percent signs."),
        A::required("value", ValueKind::Text, "Replacement text. It may use earlier macros."),
    ]);

static SERVICE: E = E::new("service", "Contains all settings of the module, except macros.")
    .occurs(ElementOccurrence::Once)
    .attributes(&[
        A::required(
            "mode",
            ValueKind::Choice(&["mirror", "farm", "light"]),
            "In a `mirror`, one of two nodes runs the application. In a `farm`, all nodes run it \
             and share the load. With `light`, each node runs it independently.",
        ),
        A::default(
            "boot",
            ValueKind::Choice(&["on", "off", "auto", "ignore"]),
            "ignore",
            "Whether the module starts when the daemon starts. With `auto`, it starts if it was \
             running before. With `ignore`, the `havre boot` command decides.",
        )
        .live(),
        A::default(
            "boot_delay",
            seconds(0, DAY_S),
            "0",
            "If the module starts with the daemon, it waits this long first.",
        )
        .live(),
        A::default(
            "failover",
            ValueKind::OnOff,
            "on",
            "Whether the secondary takes over automatically when the primary fails.",
        ),
        A::default(
            "defaultprim",
            ValueKind::Filled,
            "alone",
            "Which node is primary when both run. With `alone`, the current primary stays \
             primary. With `lastprim`, the application fails back to the former primary. With \
             a node name, it fails back to that node.",
        ),
        A::default(
            "maxloop",
            ValueKind::Count(0, 1_000),
            "3",
            "Restart limit: number of failures that are repaired within `loop_interval`. One more \
             failure stops the module.",
        )
        .live(),
        A::default(
            "loop_interval",
            ValueKind::Time(TimeUnit::Hours, Duration::ZERO, Duration::from_hours(8_760)),
            "24",
            "Time window in which `maxloop` counts failures. 0 disables the restart limit.",
        )
        .live(),
        A::default(
            "automatic_reboot",
            ValueKind::OnOff,
            "off",
            "Whether a failure reboots the machine instead of triggering a stopstart.",
        )
        .live(),
        A::default(
            "maxloop_retry",
            ValueKind::WordOr("off", &seconds(1, DAY_S)),
            "off",
            "If Havre has stopped the module after a failure, it is started again after this \
             delay. The delay doubles with each attempt, up to 10 minutes. With `off`, the module \
             stays stopped (Havre's own attribute).",
        )
        .live(),
        A::default(
            "onstartfailure",
            ValueKind::Choice(&["stop", "failover", "ignore"]),
            "ignore",
            "Action when `prestart` or a start script exits with a non-zero status. `stop` stops \
             the module, `failover` lets the other node take over, and `ignore` only reports the \
             failure in the log and the verdict (Havre's own attribute).",
        )
        .live(),
        A::optional(
            "quorum",
            ValueKind::Choice(&["none", "ping", "lease"]),
            "`lease` if there is a `<witness>`, else `ping` if there is a `<splitbrain>`, else \
             `none`",
            "Which node may run the application when all heartbeats are lost. With `lease`, the \
             witness decides. With `ping`, any node that can ping a `<splitbrain>` host may \
             run it. With `none`, both nodes may run it, which causes a split brain (Havre's \
             own attribute).",
        ),
    ])
    .children(&[&HEART, &FARM, &VIP, &RFS, &USER, &VHOST, &ERRD, &CHECK, &FAILOVER, &INNER_MACRO]);

static INNER_MACRO: E = E::new("macro", "Defines a macro, but is not allowed in this position.")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused("move it before <service>"));

static HEART: E = E::new("heart", "Configures the heartbeats between the two nodes of a mirror.")
    .live()
    .attributes(&[
        A::optional("port", ValueKind::Port, "", "UDP port of this module's heartbeats.")
            .support(SettingSupport::Unneeded("all modules share the port of <lans>")),
        A::default(
            "pulse",
            ms(10, MINUTE),
            "700",
            "Time between two heartbeats. Havre shortens it to a quarter of `timeout`, or to 3 s, \
             if it is longer.",
        ),
        A::default(
            "timeout",
            ms(100, TEN_MINUTES),
            "30000",
            "If no heartbeat arrives on a network for this long, the network counts as lost. \
             If there is a witness, the module must be stopped to change \
             this value.",
        ),
        A::default("permanent_arp", ValueKind::OnOff, "on", "Pins the peer's ARP entries.")
            .support(SettingSupport::Unneeded("heartbeats keep the entries fresh")),
    ])
    .children(&[&HEARTBEAT, &HEART_SERVER]);

static HEARTBEAT: E = E::new("heartbeat", "Selects a heartbeat network. Two are recommended.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required("name", ValueKind::Name, "Name of a `<lan>` in cluster.xml."),
        A::optional(
            "ident",
            ValueKind::Name,
            "same as name",
            "Name of the network's resource, `heartbeat.IDENT`. The value `flow` selects this \
             network for replication.",
        ),
        A::optional("pulse", ms(10, MINUTE), "as in `<heart>`", "Time between two heartbeats."),
        A::optional(
            "timeout",
            ms(100, TEN_MINUTES),
            "as in `<heart>`",
            "If no heartbeat arrives on this network for this long, it counts as lost. If there \
             is a witness, the module must be stopped to change this value.",
        ),
    ])
    .children(&[&HEART_SERVER]);

static HEART_SERVER: E = E::new("server", "Names a node by address (SafeKit before 7.2).")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused(
        "write <heartbeat name=\"LAN\"/> with a network of cluster.xml",
    ))
    .attributes(&[A::optional("addr", ValueKind::Host, "", "Address of the node.")]);

static FARM: E = E::new("farm", "Configures the heartbeats between the nodes of a farm.")
    .attributes(&[
        A::optional("port", ValueKind::Port, "", "UDP port of the membership protocol.")
            .support(SettingSupport::Unneeded("all modules share the port of <lans>")),
        A::default("pulse", ms(10, MINUTE), "100", "Time between two heartbeats."),
        A::default(
            "mlost_count",
            ValueKind::Count(2, 10_000),
            "20",
            "If this many heartbeats from the leader are missed, a new leader is elected.",
        ),
        A::default(
            "slost_count",
            ValueKind::Count(2, 10_000),
            "10",
            "If this many heartbeats from a node are missed, the node counts as lost.",
        ),
    ])
    .children(&[&FARM_LAN]);

static FARM_LAN: E = E::new("lan", "Selects a network for the farm's heartbeats.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[A::required("name", ValueKind::Name, "Name of a `<lan>` in cluster.xml.")])
    .children(&[&FARM_NODE]);

static FARM_NODE: E = E::new("node", "Names a node by address (SafeKit before 7.2).")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused("write <lan name=\"LAN\"/> with a network of cluster.xml"))
    .attributes(&[
        A::optional("name", ValueKind::Name, "", "Name of the node."),
        A::optional("addr", ValueKind::Host, "", "Address of the node."),
    ]);

static VIP: E = E::new("vip", "Configures the virtual IP addresses that clients connect to.")
    .attributes(&[
        A::default(
            "tcpreset",
            ValueKind::OnOff,
            "on",
            "Whether TCP connections to a virtual IP are reset before the address is removed.",
        ),
        A::default(
            "scriptcontrol",
            ValueKind::OnOff,
            "off",
            "Farms only. With `on`, scripts decide when the node accepts traffic. With `off`, the \
             node accepts traffic whenever the module is ready.",
        ),
    ])
    .children(&[&INTERFACE_LIST, &LOADBALANCING_LIST]);

static INTERFACE_LIST: E = E::new("interface_list", "Contains the network interfaces.")
    .occurs(ElementOccurrence::OneOrMore)
    .children(&[&INTERFACE]);

static INTERFACE: E = E::new("interface", "Groups the virtual IPs of one network interface.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::default(
            "check",
            ValueKind::OnOff,
            "on",
            "Whether a checker makes the module wait while the interface has no link.",
        ),
        A::default(
            "arpreroute",
            ValueKind::OnOff,
            "off",
            "Whether to keep repeating gratuitous ARP after a virtual IP has been set.",
        ),
        A::default(
            "arpinterval",
            seconds(1, DAY_S),
            "60",
            "With `arpreroute`, the time between two ARP announcements.",
        ),
        A::default(
            "arpelapse",
            seconds(1, DAY_S),
            "1200",
            "With `arpreroute`, how long the ARP announcements are repeated.",
        ),
        A::optional("name", ValueKind::Name, "found from the address", "Name of the interface."),
    ])
    .children(&[&REAL_INTERFACE, &VIRTUAL_INTERFACE]);

static REAL_INTERFACE: E = E::new("real_interface", "Contains the virtual IPs of a mirror.")
    .occurs(ElementOccurrence::Many)
    .children(&[&VIRTUAL_ADDR]);

static VIRTUAL_INTERFACE: E = E::new("virtual_interface", "Contains the virtual IPs of a farm.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required(
            "type",
            ValueKind::Choice(&["vmac_directed", "vmac_invisible"]),
            "How packets reach the nodes. With `vmac_directed`, one node receives them and \
             forwards them. With `vmac_invisible`, the switch floods them to all nodes.",
        ),
        A::optional(
            "addr",
            ValueKind::Mac,
            "`5A:FE` and the last four bytes of the first virtual IP",
            "Virtual MAC address that the nodes share with `vmac_invisible`.",
        ),
    ])
    .children(&[&VIRTUAL_ADDR]);

static VIRTUAL_ADDR: E = E::new("virtual_addr", "Defines one virtual IP address.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required("addr", ValueKind::Address, "The virtual IP address."),
        A::optional(
            "where",
            ValueKind::Choice(&["one_side_alias", "one_side", "alias"]),
            "`one_side_alias` in a mirror, `alias` in a farm",
            "Which nodes hold the address. With `one_side_alias`, only the primary does. With \
             `alias`, every node of a farm does. `one_side` is treated as `one_side_alias`.",
        ),
        A::default(
            "check",
            ValueKind::OnOff,
            "on",
            "Whether a checker monitors the address and triggers a stopstart if it is lost. In a \
             mirror, it also does so if another host uses the address.",
        ),
        A::default("connections", ValueKind::OnOff, "off", "Counts connections to the address.")
            .support(SettingSupport::Later),
        A::optional(
            "netmask",
            ValueKind::Mask,
            "",
            "Subnet mask of the address. Needed only if the node has no address in that subnet.",
        ),
    ]);

static LOADBALANCING_LIST: E =
    E::new("loadbalancing_list", "Balances a farm's load. Traffic that matches no rule is denied.")
        .children(&[&GROUP]);

static GROUP: E = E::new("group", "Groups the rules that use the same nodes and weights.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[A::required("name", ValueKind::Name, "Group name. Its resource is `NAME_0`.")])
    .children(&[&GROUP_CLUSTER, &RULE]);

static GROUP_CLUSTER: E =
    E::new("cluster", "Lists the group's nodes. The default is all nodes.").children(&[&HOST]);

static HOST: E =
    E::new("host", "Adds one node to the group.").occurs(ElementOccurrence::Many).attributes(&[
        A::required("name", ValueKind::Name, "Name of a node in cluster.xml."),
        A::default(
            "power",
            ValueKind::Count(0, 1_000_000),
            "1",
            "Relative weight. 0 means no load.",
        ),
    ]);

static RULE: E = E::new(
    "rule",
    "Selects packets for the group to balance. If several rules match, the first one applies.",
)
.occurs(ElementOccurrence::OneOrMore)
.attributes(&[
    A::default(
        "virtual_addr",
        ValueKind::WordOr("*", &ValueKind::Address),
        "*",
        "Virtual IP address to which the rule applies. `*` means all.",
    ),
    A::default(
        "port",
        ValueKind::WordOr("*", &ValueKind::Port),
        "*",
        "Destination port to which the rule applies. `*` means all.",
    ),
    A::required(
        "proto",
        ValueKind::Choice(&["tcp", "udp", "arp"]),
        "Protocol to which the rule applies. `arp` balances ARP replies and needs `vmac_directed`.",
    ),
    A::required(
        "filter",
        ValueKind::Choice(&["on_addr", "on_port", "on_ipid"]),
        "What selects the node for a packet: the client's address (`on_addr`), the client's \
         address and port (`on_port`), or the IPv4 identification field (`on_ipid`, UDP only).",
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
        "Sets when a barrier (a call such as `fsync`) returns. With `second`, it returns as soon \
         as the other node has received the data. With `none`, it returns when the data is on \
         both nodes' disks.",
    ),
    A::default(
        "write",
        ValueKind::Choice(&["back", "through"]),
        "back",
        "Which operations wait for the other node. With `back`, only barriers such as `fsync` \
         wait. With `through`, every write waits (Havre's own attribute).",
    ),
    A::optional(
        "port",
        ValueKind::Port,
        "5600 + 4 x (module ID - 1)",
        "TCP port for replication (Havre's own attribute).",
    ),
    A::default(
        "type",
        ValueKind::Choice(&["directory", "block"]),
        "directory",
        "What is replicated. With `block`, each directory holds the image of a virtual disk, \
         which the application accesses over iSCSI (Havre's own attribute).",
    ),
    A::optional(
        "iscsiport",
        ValueKind::Port,
        "13260 + module ID",
        "TCP port on 127.0.0.1 that serves the virtual disks over iSCSI. It is used with \
         `type=\"block\"`, and for all replicated directories on Windows (Havre's own attribute).",
    ),
    A::default(
        "acl",
        ValueKind::OnOff,
        "off",
        "Whether to replicate access control lists. Havre replicates them even with `off`.",
    ),
    A::default(
        "locktimeout",
        seconds(1, 3_600),
        "100",
        "If the secondary does not reply for this long, the primary continues alone.",
    ),
    A::default(
        "sendtimeout",
        seconds(1, 3_600),
        "30",
        "If sending to the secondary blocks for this long, the primary continues alone.",
    ),
    A::default(
        "disktimeout",
        seconds(1, 3_600),
        "30",
        "If the primary's own disk does not respond for this long, the secondary takes over \
         (Havre's own attribute).",
    )
    .live(),
    A::optional(
        "verify",
        ValueKind::Time(TimeUnit::Days, Duration::from_hours(24), Duration::from_hours(8_760)),
        "no schedule",
        "Time between two verifications, which compare the two copies in the background (Havre's \
         own attribute).",
    ),
    A::optional(
        "reiallowedbw",
        ValueKind::Count(1, 1 << 32),
        "no limit",
        "Bandwidth limit of a resync, in KiB per second.",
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
    A::optional("iotimeout", seconds(1, 3_600), "", "Timeout of one replicated write.")
        .support(WINDOWS),
    A::optional("roflags", ValueKind::Filled, "", "Reaction to writes on the secondary.")
        .support(WINDOWS),
    A::optional("nbrei", ValueKind::Count(1, 64), "", "Parallel resync threads.")
        .support(OWN_ENGINE),
    A::optional("namespacepolicy", ValueKind::Count(0, 4), "", "When to resync by regions.")
        .support(SettingSupport::Unneeded("Havre resynchronises by regions after any stop")),
    A::optional("reitimeout", seconds(1, 3_600), "", "Timeout of a resync request.")
        .support(OWN_ENGINE),
    A::optional("reicommit", ValueKind::Count(0, 1 << 30), "", "Commits during one file's copy.")
        .support(OWN_ENGINE),
    A::optional("reidetail", ValueKind::OnOff, "", "Detailed resync log.").support(OWN_ENGINE),
    A::optional(
        "allocthreshold",
        ValueKind::Count(0, 1 << 30),
        "",
        "File size from which fast allocation is used.",
    )
    .support(WINDOWS),
    A::optional("nbremconn", ValueKind::Count(1, 64), "", "Connections between the nodes.")
        .support(OWN_ENGINE),
    A::optional(
        "checktime",
        ValueKind::Time(TimeUnit::Milliseconds, Duration::ZERO, Duration::from_hours(1)),
        "",
        "Timeout of the local file system's self-check.",
    )
    .support(OWN_ENGINE),
    A::optional("checkintv", seconds(0, DAY_S), "", "Time between file system self-checks.")
        .support(OWN_ENGINE),
    A::optional(
        "nfsbox_options",
        ValueKind::Choice(&["cross", "nocross"]),
        "",
        "Whether to cross mount points inside a replicated directory.",
    )
    .support(WINDOWS),
    A::optional("scripts", ValueKind::OnOff, "", "Call `_rfs_*` scripts.")
        .support(SettingSupport::Lacking("if it is `on` and the module has such scripts"))
        .live(),
    A::optional(
        "syncdelta",
        ValueKind::Time(TimeUnit::Minutes, Duration::ZERO, Duration::from_hours(8_760)),
        "",
        "Maximum age of an outdated copy that may still become primary.",
    )
    .support(SettingSupport::Unneeded("only an up-to-date copy is promoted automatically")),
    A::optional("syncat", ValueKind::Filled, "", "Schedule of a synchronisation.")
        .support(SettingSupport::Lacking("because Havre replicates continuously"))
        .live(),
];

static REPLICATED: E = E::new("replicated", "Names one directory to replicate.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required("dir", ValueKind::Directory, "Absolute path of the directory."),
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
            "With `parallel`, several threads may write to one file concurrently with `O_DIRECT`, \
             but every `open` is slower. Linux only (Havre's own attribute).",
        ),
    ])
    .children(&[&NOTREPLICATED, &TOCHECK]);

static NOTREPLICATED: E = E::new("notreplicated", "Excludes files from replication. Linux only.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::optional("path", ValueKind::RelativePath, "", "Path to exclude from replication."),
        A::optional(
            "regexpath",
            ValueKind::Pattern,
            "",
            "Excludes a path if any of its components matches this expression. A leading `!` \
             inverts the meaning: a file is then replicated only if its name matches.",
        ),
    ]);

static TOCHECK: E = E::new("tocheck", "Names a path that must exist before replication starts.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[A::required("path", ValueKind::RelativePath, "Path inside the directory.")]);

static FLOW: E = E::new("flow", "Names the replication network (SafeKit before 7.2).")
    .occurs(ElementOccurrence::Many)
    .support(SettingSupport::Refused("write ident=\"flow\" on the <heartbeat> of that network"))
    .attributes(&[A::optional("name", ValueKind::Name, "", "Name of a `<lan>`.")])
    .children(&[&HEART_SERVER]);

static USER: E = E::new("user", "Enables the module's scripts. Without `<user>`, no script runs.")
    .live()
    .attributes(&[
        A::default("nicestoptimeout", seconds(1, DAY_S), "300", "Timeout of a stop script."),
        A::default("forcestoptimeout", seconds(1, DAY_S), "300", "Timeout of a forced stop."),
        A::default(
            "starttimeout",
            ValueKind::WordOr("off", &seconds(1, DAY_S)),
            "off",
            "Timeout of `prestart`, of a start script, and of the `transition` script before a \
             start. A script that takes longer is killed and counts as failed (see \
             `onstartfailure`). With `off`, there is no timeout (Havre's own attribute).",
        ),
        A::default(
            "logging",
            ValueKind::Choice(&["userlog", "none"]),
            "userlog",
            "Whether the output of scripts is logged (`userlog`) or discarded (`none`).",
        ),
        A::default(
            "userlogsize",
            ValueKind::Count(1, 1 << 20),
            "2048",
            "The scripts' log is truncated when it exceeds this size in KiB.",
        )
        .support(SettingSupport::Unneeded(
            "script output goes to the module's log, which is limited to 8 MiB",
        )),
    ])
    .children(&[&VAR]);

static VAR: E = E::new("var", "Sets an environment variable for the module's scripts.")
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::required("name", ValueKind::Name, "Name of the variable."),
        A::required("value", ValueKind::Text, "Value of the variable."),
    ]);
