//! Replays a journal, which is the daemon's recording of a state machine's inputs. The replay
//! restores the machine, feeds it those inputs, and checks that it emits the same commands as it
//! did in the daemon.
//!
//! A difference has one of three causes:
//!
//! - The journal was written by a different build.
//! - The machine depends on something other than its inputs.
//! - An entry is damaged but can still be decoded.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::{Serialize, de::DeserializeOwned};

use super::{ENTRY_BYTES_MAX, JournalEntry, MARK, SegmentOpening, VERSION, digest};
use crate::{
    image,
    image::ImageError,
    machine::{Machine, Out},
    time::Instant,
};

/// An event that a replay reports to its caller.
#[derive(Debug)]
pub enum ReplayEvent<'a, I, A> {
    /// A new segment of the journal begins. The machine was restored from the state saved in the
    /// segment's header.
    Opened {
        /// Whether this segment follows the previous one without missing steps.
        continues: bool,
    },
    /// The machine receives this input, or a timeout if the input is `None`.
    Told(Option<&'a I>),
    Commanded(&'a [A]),
    /// The machine panicked with this message because an invariant was violated. A daemon exits at
    /// this point.
    Broke(&'a str),
    /// The journal comes from another version of Havre, whose daemon received this input. The input
    /// is only shown, because the running version cannot reproduce the resulting commands.
    Heard(&'a I),
}

/// A point in time, both on the node's clock and in microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalMoment {
    pub now: Instant,
    pub unix_us: u64,
}

/// The first point at which the replayed machine behaved differently from the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub at: JournalMoment,
    /// A description of the difference.
    pub what: String,
}

/// A part of a journal that was not replayed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SkippedPart {
    /// Another version of Havre wrote the segment.
    #[error(
        "written by havre {0}, but this is version {VERSION}: only the node's inputs are shown; \
         to replay its decisions, use havre-sim {0}"
    )]
    Version(String),
    /// The segment is damaged, so its remainder is skipped.
    #[error("the segment is damaged, or was written by another build of this version: {0}")]
    Damaged(String),
}

#[derive(Debug, Default)]
pub struct Replay {
    /// The number of steps that were replayed.
    pub steps: u64,
    /// The times of the first and the last step.
    pub span: Option<(JournalMoment, JournalMoment)>,
    pub difference: Option<Difference>,
    /// The parts that were not replayed. Each comes with the time of the last step that was read
    /// before it.
    pub unread: Vec<(Option<JournalMoment>, SkippedPart)>,
}

/// How the replay of a segment ended.
#[derive(Debug, PartialEq, Eq)]
enum SegmentEnd {
    /// The last step was complete, and the replayed machine is in the same state as the original.
    Whole,
    /// The last step was truncated, or the daemon exited during that step.
    Torn,
    /// The replayed machine is not, or may not be, in the same state as the original.
    Diverged,
}

/// Replays every segment of `files` and calls `show` for each event. `files` must be sorted oldest
/// first. If another version of Havre wrote a segment, `show` gets `None` instead of the machine.
pub fn replay<M>(
    files: &[Vec<u8>],
    mut show: impl FnMut(JournalMoment, Option<&M>, ReplayEvent<'_, M::Input, M::Action>),
) -> Replay
where
    M: Machine + DeserializeOwned,
    M::Input: DeserializeOwned,
    M::Action: Serialize,
{
    let mut replay = Replay::default();
    let mut before: Option<(M, SegmentEnd)> = None;
    for segment in files.iter().flat_map(|file| segments(file)) {
        let JournalSegment { other, opening, image, steps } = match open(segment) {
            Ok(opened) => opened,
            Err(unread) => {
                replay.leave_out(unread);
                before = None;
                continue;
            }
        };
        if let Some(version) = other {
            replay.leave_out(SkippedPart::Version(version));
            replay.show_inputs_only(opening, steps, &mut show);
            before = None;
            continue;
        }
        let mut machine: M = match image::decode(image) {
            Ok(machine) => machine,
            Err(error) => {
                replay.leave_out(SkippedPart::Damaged(error.to_string()));
                before = None;
                continue;
            }
        };
        let at = opening.moment(opening.now);
        match before.take().filter(|_| opening.continues) {
            Some((left, SegmentEnd::Whole)) if left.image().as_deref() != Some(image) => {
                replay.differs(at, "the replayed state differs from the recorded state".to_owned());
            }
            Some((_, SegmentEnd::Torn)) => {
                replay.leave_out(SkippedPart::Damaged("an entry is cut off".to_owned()));
            }
            _ => {}
        }
        show(at, Some(&machine), ReplayEvent::Opened { continues: opening.continues });
        let end = replay.repeat(&mut machine, opening, steps, &mut show);
        before = Some((machine, end));
    }
    replay
}

impl Replay {
    fn leave_out(&mut self, unread: SkippedPart) {
        self.unread.push((self.span.map(|(_, last)| last), unread));
    }

    /// Reports the inputs in a segment that another version wrote, as far as they can be decoded.
    fn show_inputs_only<M>(
        &mut self,
        opening: SegmentOpening,
        mut steps: &[u8],
        show: &mut impl FnMut(JournalMoment, Option<&M>, ReplayEvent<'_, M::Input, M::Action>),
    ) where
        M: Machine,
        M::Input: DeserializeOwned,
    {
        while let Some((length, rest)) = steps.split_first_chunk::<4>() {
            let length = u32::from_le_bytes(*length) as usize;
            let Some((body, rest)) = rest.split_at_checked(length) else { return };
            // Skip the digest of the resulting commands.
            steps = rest.get(4..).unwrap_or_default();
            if let Ok(JournalEntry { now, input }) = decode::<M::Input>(body) {
                let at = opening.moment(now);
                self.span = Some((self.span.map_or(at, |(first, _)| first), at));
                if let Some(input) = &input {
                    show(at, None, ReplayEvent::Heard(input));
                }
            }
        }
    }

    fn differs(&mut self, at: JournalMoment, what: String) {
        self.difference.get_or_insert(Difference { at, what });
    }

    /// Replays the steps of one segment.
    fn repeat<M>(
        &mut self,
        machine: &mut M,
        opening: SegmentOpening,
        mut steps: &[u8],
        show: &mut impl FnMut(JournalMoment, Option<&M>, ReplayEvent<'_, M::Input, M::Action>),
    ) -> SegmentEnd
    where
        M: Machine,
        M::Input: DeserializeOwned,
        M::Action: Serialize,
    {
        let mut out = Out::new();
        let mut end = SegmentEnd::Whole;
        while !steps.is_empty() {
            let (JournalEntry { now, input }, recorded_digest) = match next(&mut steps) {
                Ok(Some(step)) => step,
                Ok(None) => return SegmentEnd::Torn,
                Err(error) => {
                    self.leave_out(SkippedPart::Damaged(error.to_string()));
                    return SegmentEnd::Diverged;
                }
            };
            let at = opening.moment(now);
            self.span = Some((self.span.map_or(at, |(first, _)| first), at));
            self.steps += 1;
            show(at, Some(machine), ReplayEvent::Told(input.as_ref()));
            let stepped = catch_unwind(AssertUnwindSafe(|| match input {
                Some(input) => machine.handle(now, input, &mut out),
                None => machine.handle_timeout(now, &mut out),
            }));
            if let Err(panic) = stepped {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("?");
                show(at, Some(machine), ReplayEvent::Broke(text));
                if recorded_digest.is_some() {
                    self.differs(
                        at,
                        format!(
                            "the state machine panics in the replay but did not panic in the \
                             daemon: {text}"
                        ),
                    );
                }
                return SegmentEnd::Diverged;
            }
            show(at, Some(machine), ReplayEvent::Commanded(out.as_slice()));
            match recorded_digest {
                None => return SegmentEnd::Torn,
                Some(recorded_digest) if recorded_digest != digest(out.as_slice()) => {
                    self.differs(
                        at,
                        "the replayed commands differ from the recorded commands".to_owned(),
                    );
                    end = SegmentEnd::Diverged;
                }
                Some(_) => {}
            }
            out.drain();
        }
        end
    }
}

impl SegmentOpening {
    fn moment(&self, now: Instant) -> JournalMoment {
        JournalMoment { now, unix_us: self.unix_us_at(now) }
    }
}

/// Splits a file into its segments, without their markers. Bytes before the first marker are
/// skipped.
fn segments(mut file: &[u8]) -> Vec<&[u8]> {
    let mut found = Vec::new();
    // The marker begins with a newline. For speed, look for newlines first and compare the whole
    // marker only there.
    let find_marker = |file: &[u8]| {
        let lines = file.iter().enumerate().filter(|(_, byte)| **byte == MARK[0]);
        lines.map(|(at, _)| at).find(|at| file[*at..].starts_with(MARK))
    };
    while let Some(at) = find_marker(file) {
        file = &file[at + MARK.len()..];
        found.push(&file[..find_marker(file).unwrap_or(file.len())]);
    }
    found
}

struct JournalSegment<'a> {
    /// The version that wrote the segment, if it differs from the running version.
    other: Option<String>,
    opening: SegmentOpening,
    image: &'a [u8],
    steps: &'a [u8],
}

fn open(segment: &[u8]) -> Result<JournalSegment<'_>, SkippedPart> {
    let damaged = || SkippedPart::Damaged("the segment header is cut off".to_owned());
    let line = segment.iter().position(|byte| *byte == b'\n').ok_or_else(damaged)?;
    let (version, rest) = (&segment[..line], &segment[line + 1..]);
    let other = version != VERSION.as_bytes();
    let other = other.then(|| String::from_utf8_lossy(version).into_owned());
    let (now, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
    let (unix_us, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
    let (&[continues], rest) = rest.split_first_chunk().ok_or_else(damaged)?;
    let (length, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
    let length = u32::from_le_bytes(*length) as usize;
    let (image, steps) = rest.split_at_checked(length).ok_or_else(damaged)?;
    let opening = SegmentOpening {
        now: Instant::from_nanos(u64::from_le_bytes(*now)),
        unix_us: u64::from_le_bytes(*unix_us),
        continues: continues != 0,
    };
    Ok(JournalSegment { other, opening, image, steps })
}

/// An entry and the digest of its resulting commands. The digest is `None` if it was never written.
type JournalStep<I> = (JournalEntry<I>, Option<[u8; 4]>);

/// Removes the next step from `steps` and returns it. Returns `None` if the step is truncated.
fn next<I: DeserializeOwned>(steps: &mut &[u8]) -> Result<Option<JournalStep<I>>, ImageError> {
    let Some((length, rest)) = steps.split_first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > ENTRY_BYTES_MAX {
        return Err(ImageError::TooLong(length));
    }
    let Some((body, rest)) = rest.split_at_checked(length) else { return Ok(None) };
    let entry = decode(body)?;
    let (recorded_digest, rest) =
        rest.split_first_chunk().map_or((None, rest), |(o, r)| (Some(*o), r));
    *steps = rest;
    Ok(Some((entry, recorded_digest)))
}

fn decode<I: DeserializeOwned>(body: &[u8]) -> Result<JournalEntry<I>, ImageError> {
    let config = bincode::config::standard().with_limit::<ENTRY_BYTES_MAX>();
    let (entry, used) = bincode::serde::decode_from_slice(body, config)?;
    if used == body.len() { Ok(entry) } else { Err(ImageError::TrailingBytes) }
}
