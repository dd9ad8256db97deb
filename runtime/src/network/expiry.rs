//! Warns before this node's certificate expires, because replication stops at expiry.

use std::{sync::Weak, time::Duration};

use havre_core::event::{Event, EventKind};
use tokio::sync::watch;

use crate::{
    events::{report::Reporter, time::unix_ms},
    network::transport::tls::StreamSecurity,
};

/// Warnings begin when the certificate's remaining validity falls below this many seconds (half a
/// year).
const WARNING_S: i64 = 180 * 86_400;
const PERIOD: Duration = Duration::from_secs(86_400);

/// Checks this node's certificate now and then once a day, until the reporter is dropped.
pub(crate) async fn keep(security: watch::Receiver<StreamSecurity>, reporter: Weak<Reporter>) {
    while let Some(reporter) = reporter.upgrade() {
        let now_s = i64::try_from(unix_ms(std::time::SystemTime::now()) / 1_000);
        if let Some(text) = warning(&security.borrow(), now_s.unwrap_or(i64::MAX)) {
            reporter.report(&Event { module: None, kind: EventKind::Failure(text) });
        }
        drop(reporter);
        tokio::time::sleep(PERIOD).await;
    }
}

/// Returns the warning that is due at `now_s` (seconds since 1970), if any.
fn warning(security: &StreamSecurity, now_s: i64) -> Option<String> {
    let rest = security.own_rest(now_s).filter(|rest| *rest < WARNING_S)?;
    let end = security.own_end();
    if rest <= 0 {
        return Some(format!(
            "the certificate of this node has expired ({end}), so replication has stopped. If the \
             date is wrong, set the clock. Otherwise run `havre cluster renew` on one node \
             and `havre cluster join` with the new bundles on the others"
        ));
    }
    Some(format!(
        "the certificate of this node expires in {} days ({end}), and replication will stop then: \
         run `havre cluster renew` on one node and `havre cluster join` with the new bundles \
         on the others",
        rest / 86_400
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn warnings_begin_half_a_year_before_the_certificate_expires() {
        let xml = "<cluster><lans><lan name=\"default\"><node name=\"node1\" addr=\"127.0.0.1\"/>\
                   <node name=\"node2\" addr=\"127.0.0.2\"/></lan></lans></cluster>";
        let now_s = 1_800_000_000;
        let made = crate::network::cluster::create(Path::new("c"), xml, "node1", now_s * 1_000);
        let security = made.expect("good").own.stream_security().expect("fresh");
        let now_s = i64::try_from(now_s).expect("small");
        let end = now_s + security.own_rest(now_s).expect("it has an end");
        assert_eq!(warning(&security, now_s), None);
        assert_eq!(warning(&security, end - WARNING_S), None);
        let text = warning(&security, end - WARNING_S + 1).expect("a warning before expiry");
        assert!(text.contains("expires in 179 days") && text.contains("cluster renew"), "{text}");
        let text = warning(&security, end + 5).expect("a warning after expiry");
        assert!(text.contains("has expired") && text.contains("cluster renew"), "{text}");
    }
}
