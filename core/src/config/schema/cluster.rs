//! The schema of `cluster.xml`.

use std::time::Duration;

use super::{
    AttributeSpec as A, ElementOccurrence, ElementSpec as E, SettingSupport, ValueKind, ms,
};

const OLD: SettingSupport =
    SettingSupport::Unneeded("only SafeKit releases before 8 use this setting");
const FARM_VIEW: SettingSupport =
    SettingSupport::Unneeded("each module's <heart> sets its own timing");

/// The root element of `cluster.xml`.
pub static CLUSTER: E = E::new("cluster", "Lists the nodes, their networks and the witness.")
    .occurs(ElementOccurrence::Once)
    .children(&[&LANS, &WITNESS]);

static LANS: E = E::new("lans", "Contains the networks that connect the nodes.")
    .occurs(ElementOccurrence::Once)
    .attributes(&[
        A::default(
            "port",
            ValueKind::Port,
            "4800",
            "UDP port on which the nodes exchange heartbeats and other control messages.",
        ),
        A::default(
            "pulse",
            ms(10, Duration::from_mins(1)),
            "100",
            "Time between two membership packets.",
        )
        .support(FARM_VIEW),
        A::default(
            "mlost_count",
            ValueKind::Count(2, 10_000),
            "20",
            "The leader counts as lost after this many missed packets.",
        )
        .support(FARM_VIEW),
        A::default(
            "slost_count",
            ValueKind::Count(2, 10_000),
            "10",
            "A follower counts as lost after this many missed packets.",
        )
        .support(FARM_VIEW),
    ])
    .children(&[&LAN]);

static LAN: E = E::new(
    "lan",
    "Describes one network. At least one network must contain all nodes.",
)
.occurs(ElementOccurrence::OneOrMore)
.attributes(&[
    A::required("name", ValueKind::Name, "Name by which modules refer to this network."),
    A::default(
        "command",
        ValueKind::OnOff,
        "off",
        "Whether this network carries the commands that are addressed to several nodes. At most \
         one network may have `on`, and that network must contain all nodes.",
    ),
    A::optional("console", ValueKind::OnOff, "", "Whether SafeKit's console uses this network.")
        .support(OLD),
    A::optional(
        "framework",
        ValueKind::OnOff,
        "",
        "Whether SafeKit's framework uses this network.",
    )
    .support(OLD),
    A::optional("connect", ValueKind::Text, "", "How SafeKit's console connects to the nodes.")
        .support(OLD),
])
.children(&[&NODE]);

static NODE: E = E::new("node", "Gives the address of one node on this network.")
    .occurs(ElementOccurrence::OneOrMore)
    .attributes(&[
        A::required(
            "name",
            ValueKind::Name,
            "Name of the node. It must be the same on every network.",
        ),
        A::required("addr", ValueKind::Host, "Address at which the other nodes reach this node."),
        A::optional(
            "laddr",
            ValueKind::Host,
            "same as addr",
            "Local address to bind if the node is behind NAT.",
        ),
        A::optional(
            "console",
            ValueKind::OnOff,
            "",
            "Whether SafeKit's console uses this address.",
        )
        .support(OLD),
        A::optional(
            "framework",
            ValueKind::OnOff,
            "",
            "Whether SafeKit's framework uses this address.",
        )
        .support(OLD),
    ]);

static WITNESS: E = E::new(
    "witness",
    "Names the witness, a third machine that runs `havre witness` (Havre's own element). The \
     witness prevents split brain: a node needs a lease to run the application, and the \
     witness grants it to one node at a time.",
)
.attributes(&[
    A::required("addr", ValueKind::Host, "IP address or host name of the witness."),
    A::default("port", ValueKind::Port, "4799", "UDP port on which the witness listens."),
]);
