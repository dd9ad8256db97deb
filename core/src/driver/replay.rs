//! Replays a journal with fresh machines, and compares their orders with those of the daemon.
//!
//! A difference has one of three causes: another build of the machine, a machine that depends on
//! more than its inputs, or a damaged entry that can still be read.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::{Serialize, de::DeserializeOwned};

use super::{ENTRY_BYTES_MAX, JournalEntry, MARK, SegmentOpening, VERSION, digest};
use crate::{
    image,
    image::ImageError,
    machine::{Machine, Out},
    time::Instant,
};

/// What a replay shows of a machine, in order.
#[derive(Debug)]
pub enum ReplayEvent<'a, I, A> {
    /// The machine was restored from the image at the beginning of a segment.
    Opened {
        /// Whether no step is missing since the last segment.
        continues: bool,
    },
    /// The machine is told this; `None`: time has passed.
    Told(Option<&'a I>),
    Commanded(&'a [A]),
    /// The machine broke an invariant, with this message; a daemon ends then.
    Broke(&'a str),
    /// A daemon of another version was told this. What it ordered cannot be repeated here.
    Heard(&'a I),
}

/// A moment on the node's clock, and in microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalMoment {
    pub now: Instant,
    pub unix_us: u64,
}

/// Where a machine did not do what the daemon did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub at: JournalMoment,
    /// What differs, in words.
    pub what: String,
}

/// A part of a journal that was not replayed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SkippedPart {
    /// Another version wrote it.
    #[error(
        "written by havre {0}, and this is version {VERSION}: shown is what that node was told; to \
         repeat what it did, use the havre-sim of {0}"
    )]
    Version(String),
    /// The rest of the segment is skipped.
    #[error("damaged, or written by another build of this version: {0}")]
    Damaged(String),
}

#[derive(Debug, Default)]
pub struct Replay {
    /// Steps that were repeated.
    pub steps: u64,
    /// The first step, and the last one.
    pub span: Option<(JournalMoment, JournalMoment)>,
    pub difference: Option<Difference>,
    /// What was not replayed, each part with the last step before it.
    pub unread: Vec<(Option<JournalMoment>, SkippedPart)>,
}

/// How the steps of a segment ended.
#[derive(Debug, PartialEq, Eq)]
enum SegmentEnd {
    /// With a whole step, and the machine is as the one of the daemon was.
    Whole,
    /// With a torn step, or with one during which the daemon ended.
    Torn,
    /// The machine differs from the one of the daemon, or may differ.
    Apart,
}

/// Repeats every segment of these files, oldest first, and shows what happens. There is no machine
/// to be shown where another version wrote.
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
            replay.recount(opening, steps, &mut show);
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
                replay.differs(at, "the machine knows something else".to_owned());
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

    /// Shows what a machine of another version was told, as far as that is understood.
    fn recount<M>(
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
            // Skip the digest of the orders that followed.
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

    /// Repeats the steps of one segment.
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
            let (JournalEntry { now, input }, commanded) = match next(&mut steps) {
                Ok(Some(step)) => step,
                Ok(None) => return SegmentEnd::Torn,
                Err(error) => {
                    self.leave_out(SkippedPart::Damaged(error.to_string()));
                    return SegmentEnd::Apart;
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
                if commanded.is_some() {
                    self.differs(at, format!("the machine breaks here only: {text}"));
                }
                return SegmentEnd::Apart;
            }
            show(at, Some(machine), ReplayEvent::Commanded(out.as_slice()));
            match commanded {
                None => return SegmentEnd::Torn,
                Some(commanded) if commanded != digest(out.as_slice()) => {
                    self.differs(at, "the machine orders something else".to_owned());
                    end = SegmentEnd::Apart;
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

/// The segments of a file, each without its mark. Bytes before the first mark are skipped.
fn segments(mut file: &[u8]) -> Vec<&[u8]> {
    let mut found = Vec::new();
    // Compare only where a line ends: that is quicker, and few places are left.
    let mark = |file: &[u8]| {
        let lines = file.iter().enumerate().filter(|(_, byte)| **byte == MARK[0]);
        lines.map(|(at, _)| at).find(|at| file[*at..].starts_with(MARK))
    };
    while let Some(at) = mark(file) {
        file = &file[at + MARK.len()..];
        found.push(&file[..mark(file).unwrap_or(file.len())]);
    }
    found
}

struct JournalSegment<'a> {
    /// The version that wrote it, if it is not this one.
    other: Option<String>,
    opening: SegmentOpening,
    image: &'a [u8],
    steps: &'a [u8],
}

fn open(segment: &[u8]) -> Result<JournalSegment<'_>, SkippedPart> {
    let damaged = || SkippedPart::Damaged("its beginning is cut off".to_owned());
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

/// An entry, and the digest of the orders that followed it.
type JournalStep<I> = (JournalEntry<I>, Option<[u8; 4]>);

/// Takes the next step. `None`: it is torn.
fn next<I: DeserializeOwned>(steps: &mut &[u8]) -> Result<Option<JournalStep<I>>, ImageError> {
    let Some((length, rest)) = steps.split_first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > ENTRY_BYTES_MAX {
        return Err(ImageError::TooLong(length));
    }
    let Some((body, rest)) = rest.split_at_checked(length) else { return Ok(None) };
    let entry = decode(body)?;
    let (commanded, rest) = rest.split_first_chunk().map_or((None, rest), |(o, r)| (Some(*o), r));
    *steps = rest;
    Ok(Some((entry, commanded)))
}

fn decode<I: DeserializeOwned>(body: &[u8]) -> Result<JournalEntry<I>, ImageError> {
    let config = bincode::config::standard().with_limit::<ENTRY_BYTES_MAX>();
    let (entry, used) = bincode::serde::decode_from_slice(body, config)?;
    if used == body.len() { Ok(entry) } else { Err(ImageError::TrailingBytes) }
}
