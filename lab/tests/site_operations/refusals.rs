//! Tests operations that are refused or that fail half way, and checks the remedies that their
//! messages suggest.

use havre_core::status::State;

use super::Shop;

const CONFIG: &str = "havre module config -m shop";

/// Tries to apply new versions of the mirror module, which must keep running on node1 throughout.
pub(super) fn of_configurations(shop: &mut Shop) {
    let starts = |shop: &Shop| shop.site.status(0, "shop").expect("it answers").starts;
    let before = starts(shop);
    let next = r#"havre module new next --from shop --set VIRTUAL_IP=10.77.0.99
        printf '#!/bin/sh\n. /etc/shop\n' >next/bin/confcheck
        havre module install -m shop next"#;
    assert!(shop.give(0, next).contains("VIRTUAL_IP has a different value"));
    shop.give(0, "echo 'echo same: version = 4' >/etc/shop");
    shop.give(1, "echo 'seq -f \"remedy %g.\" 9; exit 1' >/etc/shop");
    shop.refuses(0, CONFIG, &["remedy 1.", "remedy 9."]);
    shop.give(1, "echo 'echo same: version = 5' >/etc/shop");
    let output =
        shop.refuses(0, CONFIG, &[r#"node2: version is "5" on this node but "4" on node1"#]);
    assert!(!output.contains("stop first"), "a stop would not help: {output}");
    shop.give(1, "echo 'echo same: version = 4' >/etc/shop");
    shop.refuses(0, CONFIG, &["stop first"]);
    shop.give(0, "havre module install -m shop next --set VIRTUAL_IP=10.77.0.100");
    assert_eq!(shop.give(0, CONFIG).matches("version = 4").count(), 2, "findings are shown");
    assert_eq!(starts(shop), before);
    shop.serves();
}

pub(super) fn of_an_application_that_cannot_move(shop: &mut Shop) {
    shop.give(1, "rm /usr/bin/redis-server");
    shop.refuses(0, "havre evacuate", &["do not reboot node1", "does not run on node2"]);
    assert_eq!(shop.states(0)[1], State::Up, "the farm was left alone");
    shop.give(0, "havre waitstate -m shop PRIM --timeout 120");
    shop.serves();
}
