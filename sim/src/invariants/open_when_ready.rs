//! Checks that a farm node accepts clients only while its application runs. The packet filter must
//! open after the start script and close before the stop script.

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
            let text = format!(
                "{host} accepts client {client:08x} although its application is not running"
            );
            cx.violated_by(Some(ViolationSubject::Client(*client)), Property::OpenWhenReady, text);
        }
    }
}
