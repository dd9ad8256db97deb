//! Writes refused requests to the command log. Any client can cause refusals, so these log lines
//! are rate-limited. Otherwise they could push real commands out of the log.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use havre_runtime::{api::routes::Caller, network::transport::visitors::network};

use super::{AccessError, held};
use crate::{access::AccessState, context::Console};

const PERIOD: Duration = Duration::from_secs(3_600);
const LINES_MAX: u32 = 40;
const LINES_OF_ADDRESS_MAX: u32 = 10;
const WHAT_CHARS_MAX: usize = 120;

#[derive(Default)]
pub(super) struct RefusalBudget {
    begun: Option<Instant>,
    written: BTreeMap<IpAddr, u32>,
    left_out: u64,
}

impl RefusalBudget {
    /// Returns `None` if the line must be suppressed. Otherwise returns how many lines were
    /// suppressed since a line was last written.
    fn take(&mut self, address: IpAddr, now: Instant) -> Option<u64> {
        if self.begun.is_none_or(|begun| now - begun >= PERIOD) {
            self.begun = Some(now);
            self.written.clear();
        }
        let own = self.written.get(&address).copied().unwrap_or(0);
        if own >= LINES_OF_ADDRESS_MAX || self.written.values().sum::<u32>() >= LINES_MAX {
            self.left_out += 1;
            return None;
        }
        self.written.insert(address, own + 1);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_instead_of_written() {
        let (mut budget, now) = (RefusalBudget::default(), Instant::now());
        let from = |host: u8| IpAddr::from([192, 0, 2, host]);
        assert_eq!((0..100).filter_map(|_| budget.take(from(0), now)).count(), 10);
        assert_eq!(budget.take(from(1), now), Some(90));
        assert_eq!((2..102).filter_map(|host| budget.take(from(host), now)).count(), 29);
        assert_eq!(budget.take(from(0), now + PERIOD), Some(71));
    }
}
