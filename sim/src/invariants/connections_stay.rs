//! Checks that if a client is connected to one node of a farm, no other node resets that
//! connection. The check applies once the two nodes have been in contact long enough to agree on
//! their shares of the clients. The property must also hold when a node rejoins and when the shares
//! change.

use super::{Invariant, clients_once::agreed_after};
use crate::{
    expect::Property,
    fact::Fact,
    oracle::{InvariantContext, ViolationSubject},
};

pub(super) struct ConnectionsStay;

impl Invariant for ConnectionsStay {
    fn property(&self) -> Property {
        Property::ConnectionsStay
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        let Fact::Reset(client, on, by) = fact else { return };
        if cx.world.joined_for(*on, *by) >= agreed_after(cx) {
            let text = format!("client {client:08x} is connected to {on} and is reset by {by}");
            cx.violated_by(
                Some(ViolationSubject::Client(*client)),
                Property::ConnectionsStay,
                text,
            );
        }
    }
}
