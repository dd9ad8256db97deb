//! The question that an administrator must answer before a paused resync continues. This file also
//! builds its text for the log and for the module's verdict.

use havre_core::replication::quarantine::{
    CopyReplacement, CopySize, ReplacementConcern, is_room_short,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::terminal::bytes;

/// The command that confirms a resync. Older releases recognise a request for confirmation by
/// finding this text in the message.
const CONFIRM_COMMAND: &str = "havre quarantine confirm";

/// The reason why a secondary needs confirmation before its copy is replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineQuestion {
    /// The replicated directory, or the image of a virtual disk.
    pub place: String,
    pub concern: ReplacementConcern,
    pub sides: CopyReplacement,
}

impl QuarantineQuestion {
    /// Returns whether the quarantine may fill the disk, whichever concern has caused the question.
    pub fn lacks_room(&self) -> bool {
        let CopyReplacement { replaced, incoming, free_bytes, .. } = self.sides;
        let is_short =
            |free| is_room_short(replaced.bytes, incoming.unwrap_or_default().bytes, free);
        self.concern == ReplacementConcern::TooLittleRoom || free_bytes.is_some_and(is_short)
    }

    /// Returns the message for the secondary, which describes both copies and the possible answers.
    pub fn text(&self, module: &str) -> String {
        let Self { place, concern, sides } = self;
        let here = amount(sides.replaced);
        let there = sides.incoming.map_or("a copy of unknown size".to_owned(), amount);
        let both = format!("{place} holds {here} on the secondary and {there} on the primary");
        let confirm = format!("{CONFIRM_COMMAND} -m {module}");
        match concern {
            ReplacementConcern::MuchSmaller => format!(
                "the resync is paused until you confirm it: {both}. If the primary has the \
                 correct data, run `{confirm}` on the secondary, which then quarantines its \
                 files. If the secondary has the correct data, copy its files to the primary \
                 first"
            ),
            ReplacementConcern::TooLittleRoom => format!(
                "the resync is paused because the quarantine may fill the secondary's disk ({} \
                 free): {both}. Free some space and run `{confirm}` on the secondary, or add \
                 `--discard` to overwrite its remaining files without quarantining them",
                bytes(sides.free_bytes.unwrap_or(0))
            ),
        }
    }
}

fn amount(size: CopySize) -> String {
    let bound = if size.is_partial { "at least " } else { "" };
    let noun = if size.files == 1 { "file" } else { "files" };
    format!("{bound}{} {noun} ({})", size.files, bytes(size.bytes))
}
