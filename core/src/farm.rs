//! The pure functions that decide how a farm distributes clients over its nodes.
//!
//! ```text
//!  client packet --hash--> one of 256 buckets of its group --buckets--> the node that accepts it
//! ```
//! The owner of a bucket depends only on the configuration and on the set of nodes that currently
//! share the load. Nodes with the same view of that set therefore agree without exchanging
//! messages. Members are numbered by their index among the module's nodes
//! ([`MemberSlot`](crate::members::MemberSlot)).

pub mod buckets;
pub mod election;
