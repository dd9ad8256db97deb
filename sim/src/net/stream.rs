//! Reliable, ordered streams between two hosts. They model the TCP connections used for
//! replication.
//!
//! Each chunk of data arrives exactly once and in order, unless the stream breaks. A lost packet
//! delays a chunk by one retransmission. A cut link blocks all chunks, and breaks the stream after
//! the sender has retried for [`BREAK_AFTER_US`].

use std::collections::{BTreeMap, VecDeque};

use super::{HostId, Network};
use crate::{
    chance::{Chance, DrawPurpose},
    time::SimTime,
};

/// How long a sender retries before its stream breaks.
pub const BREAK_AFTER_US: u64 = 10_000_000;
/// The interval between retransmissions, in microseconds.
const RETRY_US: u64 = 200_000;
/// The maximum number of chunks in flight in one direction. The simulation panics above this limit,
/// because a data path must then be ignoring its send window.
const CHUNKS_MAX: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct StreamId(pub u64);

/// One direction of a stream.
#[derive(Debug, Clone)]
struct StreamDirection<M> {
    chunks: VecDeque<(SimTime, M)>,
    number: u64,
    delay: Chance,
    blocked_since: Option<SimTime>,
    /// When the last chunk will have left the sender, if the bandwidth is limited.
    busy_until: SimTime,
}

/// The size that a chunk would have on a real network.
pub trait WireSize {
    fn wire_bytes(&self) -> u64;
}

/// A stream that `ends[0]` opened to `ends[1]`.
#[derive(Debug, Clone)]
struct SimulatedStream<M> {
    ends: [HostId; 2],
    /// For each end, whether that end is still open.
    open: [bool; 2],
    /// For each end, whether its machine is powered off. Such a machine does not reply at all, not
    /// even with a reset.
    powered_off: [bool; 2],
    lanes: [StreamDirection<M>; 2],
}

/// All streams of a simulation, on network 0.
#[derive(Debug, Clone)]
pub struct Streams<M> {
    seed: u64,
    streams: BTreeMap<StreamId, SimulatedStream<M>>,
    made: u64,
}

/// The result of trying to deliver the next chunk in one direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChunkOutcome<M> {
    /// The chunk has arrived.
    Arrived {
        chunk: M,
        /// The receiving host.
        to: HostId,
        /// When the next chunk is due, if there is one.
        next: Option<SimTime>,
    },
    /// The chunk cannot be delivered yet. The next attempt is due at this time.
    Blocked(SimTime),
    /// The stream has broken.
    Broken,
    /// No chunk is waiting, or the stream does not exist.
    Idle,
}

impl<M> Streams<M> {
    pub const fn new(seed: u64) -> Self {
        Self { seed, streams: BTreeMap::new(), made: 0 }
    }

    pub fn open(&mut self, from: HostId, to: HostId) -> StreamId {
        self.made += 1;
        let id = StreamId(self.made);
        let lane = |direction: u64| StreamDirection {
            chunks: VecDeque::new(),
            number: 0,
            delay: Chance::new(self.seed, DrawPurpose::StreamDelay, self.made * 2 + direction),
            blocked_since: None,
            busy_until: SimTime::ZERO,
        };
        let stream = SimulatedStream {
            ends: [from, to],
            open: [true; 2],
            powered_off: [false; 2],
            lanes: [lane(0), lane(1)],
        };
        self.streams.insert(id, stream);
        id
    }

    /// Returns the other end of a stream, or `None` if the stream is not open at `host`.
    pub fn peer(&self, id: StreamId, host: HostId) -> Option<HostId> {
        let stream = self.streams.get(&id)?;
        let side = stream.ends.iter().position(|end| *end == host)?;
        stream.open[side].then_some(stream.ends[1 - side])
    }

    /// Sends a chunk. If no other chunk is in flight in that direction, returns the direction and
    /// the time at which the caller must call [`step`](Self::step).
    pub fn send(
        &mut self,
        now: SimTime,
        id: StreamId,
        from: HostId,
        chunk: M,
        net: &Network,
    ) -> Option<(usize, SimTime)>
    where
        M: WireSize,
    {
        let stream = self.streams.get_mut(&id)?;
        let side = stream.ends.iter().position(|end| *end == from)?;
        if !stream.open[side] {
            return None;
        }
        let weather = net.weather(0, from, stream.ends[1 - side]);
        let lane = &mut stream.lanes[side];
        let number = lane.number;
        lane.number += 1;
        let (low, high) = weather.delay_us;
        let mut delay = lane.delay.between(number, low, high).max(1);
        // Each loss of the packet adds one retransmission timeout.
        let mut again = 0;
        while again < 5 && lane.delay.child(number).hits(again, weather.loss_ppm) {
            delay += RETRY_US;
            again += 1;
        }
        if let Some(bits_per_second) = weather.bits_per_second {
            let micros = chunk.wire_bytes() * 8_000_000 / bits_per_second;
            lane.busy_until = lane.busy_until.max(now).plus_micros(micros);
            delay += crate::time::micros(lane.busy_until - now);
        }
        let earliest = lane.chunks.back().map_or(SimTime::ZERO, |(at, _)| *at);
        let at = now.plus_micros(delay).max(earliest);
        assert!(lane.chunks.len() < CHUNKS_MAX, "a data path respects its window");
        lane.chunks.push_back((at, chunk));
        (lane.chunks.len() == 1).then_some((side, at))
    }

    /// Delivers the next chunk in one direction, if that is possible now.
    pub fn step(
        &mut self,
        now: SimTime,
        id: StreamId,
        side: usize,
        net: &mut Network,
    ) -> ChunkOutcome<M> {
        let Some(stream) = self.streams.get_mut(&id) else { return ChunkOutcome::Idle };
        let (from, to) = (stream.ends[side], stream.ends[1 - side]);
        let lane = &mut stream.lanes[side];
        let Some((at, _)) = lane.chunks.front() else { return ChunkOutcome::Idle };
        if *at > now {
            return ChunkOutcome::Blocked(*at);
        }
        let powered_off = stream.powered_off[1 - side];
        if powered_off || !net.segment_arrives(from, to) || !net.carries_tcp(to, from) {
            // The reverse direction must be open too, because the sender needs acknowledgements.
            let since = *lane.blocked_since.get_or_insert(now);
            if now.since(since).as_micros() as u64 >= BREAK_AFTER_US {
                return ChunkOutcome::Broken;
            }
            return ChunkOutcome::Blocked(now.plus_micros(RETRY_US));
        }
        lane.blocked_since = None;
        let (_, chunk) = lane.chunks.pop_front().expect("the head was there a moment ago");
        let next = lane.chunks.front().map(|(at, _)| *at);
        if !stream.open[1 - side] {
            return ChunkOutcome::Broken;
        }
        ChunkOutcome::Arrived { chunk, to, next }
    }

    /// Closes one end. Returns the other end if it is still open, so that the caller can notify it.
    pub fn close(&mut self, id: StreamId, host: HostId) -> Option<HostId> {
        let stream = self.streams.get_mut(&id)?;
        let side = stream.ends.iter().position(|end| *end == host)?;
        stream.open[side] = false;
        let other = stream.open[1 - side].then_some(stream.ends[1 - side]);
        if other.is_none() {
            self.streams.remove(&id);
        }
        other
    }

    /// Records that a machine has lost power, so that it no longer replies on its streams.
    pub fn power_lost(&mut self, host: HostId) {
        for stream in self.streams.values_mut() {
            for side in 0..2 {
                stream.powered_off[side] |= stream.ends[side] == host;
            }
        }
    }

    /// Records that a machine has power again. From now on, it resets the streams that it had
    /// before the power cut.
    pub fn power_restored(&mut self, host: HostId) {
        for stream in self.streams.values_mut() {
            for side in 0..2 {
                stream.powered_off[side] &= stream.ends[side] != host;
            }
        }
    }

    /// Returns how long it takes, in microseconds, until the last chunk from `host` is due to
    /// arrive.
    pub fn drained_after(&self, id: StreamId, host: HostId, now: SimTime) -> u64 {
        let Some(stream) = self.streams.get(&id) else { return 0 };
        let Some(side) = stream.ends.iter().position(|end| *end == host) else { return 0 };
        let last = stream.lanes[side].chunks.back().map_or(now, |(at, _)| *at);
        last.since(now).as_micros() as u64
    }

    /// Returns the streams that are open at `host`.
    pub fn of(&self, host: HostId) -> Vec<StreamId> {
        let open = |stream: &SimulatedStream<M>| {
            stream.ends.iter().zip(stream.open).any(|(end, open)| open && *end == host)
        };
        self.streams.iter().filter(|(_, stream)| open(stream)).map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::LinkConditions;

    impl WireSize for u64 {
        fn wire_bytes(&self) -> u64 {
            *self
        }
    }

    #[test]
    fn chunks_queue_behind_a_limited_bandwidth() {
        let weather = LinkConditions { bits_per_second: Some(8_000), ..LinkConditions::default() };
        let (net, mut streams) = (Network::new(3, weather, crate::net::HOSTS), Streams::new(3));
        let id = streams.open(HostId::A, HostId::B);
        for bytes in [1_000, 2_000] {
            streams.send(SimTime::ZERO, id, HostId::A, bytes, &net);
        }
        assert_eq!(streams.drained_after(id, HostId::A, SimTime::ZERO) / 1_000, 3_000);
    }

    #[test]
    fn chunks_arrive_in_order_despite_loss_and_delay() {
        let weather = LinkConditions {
            loss_ppm: 300_000,
            delay_us: (1, 50_000),
            ..LinkConditions::default()
        };
        let mut net = Network::new(3, weather, crate::net::HOSTS);
        let mut streams = Streams::new(3);
        let id = streams.open(HostId::A, HostId::B);
        for chunk in 0..100 {
            streams.send(SimTime::from_micros(chunk), id, HostId::A, chunk, &net);
        }
        let mut seen = Vec::new();
        let mut now = SimTime::ZERO;
        loop {
            match streams.step(now, id, 0, &mut net) {
                ChunkOutcome::Arrived { chunk, next, .. } => {
                    seen.push(chunk);
                    now = next.unwrap_or(now);
                }
                ChunkOutcome::Blocked(at) => now = at,
                ChunkOutcome::Idle => break,
                ChunkOutcome::Broken => panic!("nothing breaks it"),
            }
        }
        assert_eq!(seen, (0..100).collect::<Vec<_>>());
    }

    #[test]
    fn a_cut_holds_chunks_back_and_breaks_the_stream_in_the_end() {
        let mut net = Network::new(3, LinkConditions::default(), crate::net::HOSTS);
        let mut streams = Streams::new(3);
        let id = streams.open(HostId::A, HostId::B);
        let (side, at) = streams.send(SimTime::ZERO, id, HostId::A, 7, &net).expect("first");
        net.set_cut(0, HostId::A, HostId::B, true);
        let ChunkOutcome::Blocked(mut now) = streams.step(at, id, side, &mut net) else {
            panic!("a cut link lets nothing pass")
        };
        loop {
            match streams.step(now, id, side, &mut net) {
                ChunkOutcome::Blocked(at) => now = at,
                ChunkOutcome::Broken => break,
                other => panic!("{other:?}"),
            }
        }
        assert!(now >= SimTime::from_micros(BREAK_AFTER_US));
        assert_eq!(streams.close(id, HostId::A), Some(HostId::B));
        assert_eq!(streams.close(id, HostId::B), None);
    }
}
