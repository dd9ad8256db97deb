//! Property tests of the shipping window.

use std::{collections::VecDeque, time::Duration};

use proptest::prelude::*;

use super::{ShippingWindow, WINDOW_BYTES_MAX, WINDOW_RECORDS_MAX};
use crate::{ids::Seq, time::Instant};

const NOW: Instant = Instant::ZERO;

proptest! {
    #[test]
    fn the_window_never_holds_more_than_its_limits(
        steps in prop::collection::vec((0_u32..1 << 20, any::<bool>(), 0_u64..100), 0..400)
    ) {
        let mut window = ShippingWindow::default();
        let (mut bytes_open, mut open) = (0_u64, Vec::new());
        for (bytes, ship, back) in steps {
            if ship && window.has_room(bytes) {
                window.reserve(bytes);
                window.unreserve(bytes);
                open.push((window.ship(NOW, bytes), u64::from(bytes)));
                bytes_open += u64::from(bytes);
            } else if !ship {
                let received = Seq(window.last().0.saturating_sub(back));
                prop_assert!(window.acknowledge(NOW, received, Seq(0)).is_ok());
                open.retain(|(seq, _)| *seq > received);
                bytes_open = open.iter().map(|(_, bytes)| bytes).sum();
            }
            prop_assert!(bytes_open <= WINDOW_BYTES_MAX);
            prop_assert!(open.len() <= WINDOW_RECORDS_MAX);
            prop_assert_eq!(window.is_waiting(), !open.is_empty());
        }
    }

    #[test]
    fn acknowledged_positions_never_decrease(
        acks in prop::collection::vec((0_u64..20, 0_u64..20), 0..50)
    ) {
        let mut window = ShippingWindow::default();
        for _ in 0..10 {
            window.ship(NOW, 1);
        }
        for (received, durable) in acks {
            let before = (window.received(), window.durable());
            let fits = received <= 10 && durable <= received;
            prop_assert_eq!(window.acknowledge(NOW, Seq(received), Seq(durable)).is_ok(), fits);
            prop_assert!(window.received() >= before.0 && window.durable() >= before.1);
        }
    }
}

#[test]
fn a_change_larger_than_the_window_is_admitted_alone() {
    let mut window = ShippingWindow::default();
    let huge = WINDOW_BYTES_MAX as u32 + 1;
    assert!(window.has_room(huge));
    window.reserve(huge);
    assert!(!window.has_room(1));
}

/// Keeps a simulated link busy with records of 64 KiB for 20 s. Returns the fraction of the link's
/// bandwidth that was used, and the longest time that a record took.
fn saturate(bytes_per_second: u64, round_trip: Duration) -> (f64, Duration) {
    const BYTES: u32 = 64 << 10;
    let each = Duration::from_secs(BYTES.into()) / bytes_per_second as u32;
    let (mut window, mut now, mut free_at) = (ShippingWindow::default(), NOW, NOW);
    let (mut under_way, mut longest) = (VecDeque::new(), Duration::ZERO);
    while now < NOW + Duration::from_secs(20) {
        while window.has_room(BYTES) && !window.is_busy(now) {
            free_at = free_at.max(now) + each;
            longest = longest.max((free_at + round_trip).since(now));
            under_way.push_back((window.ship(now, BYTES), free_at + round_trip));
        }
        let (received, at) = under_way.pop_front().expect("an empty window takes a record");
        now = at;
        window.acknowledge(now, received, Seq(0)).expect("it was shipped");
    }
    (each.as_secs_f64() * window.received().0 as f64 / 20.0, longest)
}

#[test]
fn a_link_is_used_fully_and_its_queue_stays_short() {
    for (bytes_per_second, round_trip_ms) in [(1 << 20, 1), (4 << 20, 400), (1 << 30, 1)] {
        let round_trip = Duration::from_millis(round_trip_ms);
        let (used, longest) = saturate(bytes_per_second, round_trip);
        assert!(used > 0.85, "{bytes_per_second}: {used}");
        assert!(longest < round_trip + Duration::from_secs(1), "{bytes_per_second}: {longest:?}");
    }
}
