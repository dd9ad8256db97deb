//! Tests of how the source processes the reply to a directory listing.

use havre_core::replication::{
    item::{ComparedAttributes, EntryKind},
    record::FileTime,
};

use super::{
    directories::{DueDirectory, Listing},
    *,
};

/// A target that already has every entry.
struct Complete;

impl StepLink for Complete {
    fn send(&mut self, _step: &ResyncStep, _payload: Vec<u8>) -> Result<(), CopyStop> {
        Ok(())
    }

    fn answer(&mut self) -> Result<StepAnswer, CopyStop> {
        Ok(StepAnswer::Wanted(Vec::new()))
    }
}

fn subdirectory(number: u32) -> ListedEntry {
    let modified = FileTime { seconds: 0, nanoseconds: 0 };
    let attributes = ComparedAttributes { mode: 0o755, uid: 0, gid: 0, modified };
    let name = format!("{number:08}").into_bytes();
    ListedEntry { name, kind: EntryKind::Directory, attributes, xattrs: [0; 16] }
}

#[test]
fn each_subdirectory_of_many_listings_is_visited_once() {
    let mut copier = ResyncSource::new(
        ReplicatedDirectories::new([]),
        ChangeCounter::default(),
        STREAM_PROTOCOL_LINKS,
    );
    let due = DueDirectory { directory: Location::new(0, *b"d"), depth: CopyDepth::Deep };
    let mut more = Vec::new();
    for list in 0..100 {
        let entries = (0..400).map(|number| subdirectory(list * 400 + number)).collect();
        copier
            .send_list(
                &due,
                Listing { after: Vec::new(), ends: false, entries, linked: Vec::new() },
                &mut more,
                &mut Conversation::new(&mut Complete),
            )
            .expect("listed");
    }
    assert_eq!(more.len(), 40_000);
}
