//! Writes refused requests and sign-ins to the command log. Any client can cause refusals, and the
//! role `monitor` can cause sign-ins, so these log lines are rate-limited. Otherwise they could
//! push real commands out of the log.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use havre_runtime::{api::routes::Caller, network::transport::visitors::network};

use super::{AccessError, held};
use crate::{access::AccessState, context::Console, visit::AccountRole};

const PERIOD: Duration = Duration::from_secs(3_600);
const LINES_MAX: u32 = 40;
const LINES_OF_ORIGIN_MAX: u32 = 10;
const WHAT_CHARS_MAX: usize = 120;

/// Limits the lines in each period, in all and for each origin. An origin is an address or an
/// account.
#[derive(Default)]
pub(super) struct LineBudget {
    begun: Option<Instant>,
    written: BTreeMap<String, u32>,
    left_out: u64,
}

impl LineBudget {
    /// Returns `None` if the line must be suppressed. Otherwise returns how many lines were
    /// suppressed since a line was last written.
    fn take(&mut self, origin: impl ToString, now: Instant) -> Option<u64> {
        let origin = origin.to_string();
        if self.begun.is_none_or(|begun| now - begun >= PERIOD) {
            self.begun = Some(now);
            self.written.clear();
        }
        let own = self.written.get(&origin).copied().unwrap_or(0);
        if own >= LINES_OF_ORIGIN_MAX || self.written.values().sum::<u32>() >= LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.written.insert(origin, own + 1);
        Some(std::mem::take(&mut self.left_out))
    }
}

pub(super) fn caller(name: &str, address: IpAddr) -> Caller {
    Caller(format!("{name}, from {address}"))
}

pub(super) fn note(console: &Console, name: &str, address: IpAddr, what: &str, why: &AccessError) {
    let outcome = match held(&console.state::<AccessState>().refusals)
        .take(network(address), Instant::now())
    {
        None => return,
        Some(0) => format!("refused: {why}"),
        Some(count) => format!("refused: {why} ({count} earlier refusals are not listed)"),
    };
    let what: String = what.chars().take(WHAT_CHARS_MAX).collect();
    console.note(&caller(name, address), &what, &outcome);
}

/// Logs that `caller`, whose account is `name`, has signed in or out.
pub(super) fn note_session(
    console: &Console,
    (name, role): (&str, Option<AccountRole>),
    caller: &Caller,
    what: &str,
) {
    let budget = &console.state::<AccessState>().sign_ins;
    let is_limited = role <= Some(AccountRole::Monitor);
    let outcome = match if is_limited { held(budget).take(name, Instant::now()) } else { Some(0) } {
        None => return,
        Some(0) => "done".to_owned(),
        Some(count) => {
            format!("done ({count} earlier sign-ins of the role monitor are not listed)")
        }
    };
    console.note(caller, what, &outcome);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_instead_of_written() {
        let (mut budget, now) = (LineBudget::default(), Instant::now());
        let from = |host: u8| IpAddr::from([192, 0, 2, host]);
        assert_eq!((0..100).filter_map(|_| budget.take(from(0), now)).count(), 10);
        assert_eq!(budget.take(from(1), now), Some(90));
        assert_eq!((2..102).filter_map(|host| budget.take(from(host), now)).count(), 29);
        assert_eq!(budget.take(from(0), now + PERIOD), Some(71));
    }
}
