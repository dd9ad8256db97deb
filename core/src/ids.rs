//! Distinct types for identifiers and sequence numbers, so that they cannot be mixed up.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize,
            Deserialize, schemars::JsonSchema,
        )]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl $name {
            /// Returns the next ID.
            #[must_use]
            pub fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("ids do not run out within a node's life"))
            }
        }
    };
}

id!(
    /// Identifies a node of the cluster. Nodes are numbered in the order in which their names first
    /// appear in `cluster.xml`.
    ///
    /// The witness is not one of these nodes, and has the ID [`NodeId::WITNESS`].
    NodeId(u16),
    "n"
);
id!(
    /// Identifies a network by its index among the `<lan>` elements of `cluster.xml`.
    LinkId(u16),
    "lan"
);
id!(
    /// Identifies a module by a small number, starting at 1, that is the same on all nodes. The
    /// module's default ports are derived from this number.
    ModuleId(u16),
    "m"
);
id!(
    /// Identifies an operation that a state machine has requested, so that the result can be
    /// matched to the request. The ID is unique until the node's daemon restarts.
    OpId(u64),
    "op"
);
id!(
    /// Identifies a request from the command line or the API. The ID is unique until the node's
    /// daemon restarts.
    RequestId(u64),
    "rq"
);
id!(
    /// The sequence number of a change in a module's replication log. 0 is the position before the
    /// first change.
    Seq(u64),
    "#"
);
id!(
    /// The number of a lease. With `quorum="lease"`, a node needs a lease to run as primary. Epochs
    /// never decrease and are never reused.
    Epoch(u64),
    "e"
);
id!(
    /// Identifies a checker by its index among the module's checkers.
    CheckerId(u16),
    "k"
);
id!(
    /// Identifies one run of a node's daemon. It is chosen at random when the daemon starts.
    Incarnation(u64),
    "i"
);
id!(
    /// Identifies a cluster. `havre cluster init` chooses the ID at random. With this ID, a node
    /// can recognise datagrams from another cluster, and one witness can serve many clusters.
    ClusterId(u64),
    "c"
);

impl NodeId {
    /// The ID of the witness as a sender or receiver of messages.
    pub const WITNESS: Self = Self(u16::MAX);
}

impl LinkId {
    /// The ID of the link to the witness, which is not one of the networks in `cluster.xml`.
    pub const WITNESS: Self = Self(u16::MAX);
}
