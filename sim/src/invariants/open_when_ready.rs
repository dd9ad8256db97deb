//! Traffic to a node of a farm is open only while its application runs: it opens after the start
//! script and closes before the stop script.

use super::Invariant;
use crate::{
    expect::Property,
    fact::Fact,
    oracle::{InvariantContext, ViolationSubject},
};

pub(super) struct OpenWhenReady;

impl Invariant for OpenWhenReady {
    fn property(&self) -> Property {
        Property::OpenWhenReady
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        if let Fact::TurnedAway(client, host) = fact {
            let text = format!("{host} takes client {client:08x} and runs no application");
            cx.violated_by(Some(ViolationSubject::Client(*client)), Property::OpenWhenReady, text);
        }
    }
}
