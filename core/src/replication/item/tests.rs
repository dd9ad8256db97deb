//! Tests that items, steps and replies survive encoding and decoding, and that invalid input is
//! refused.

use proptest::prelude::*;

use super::*;

fn entry(name: &[u8], kind: EntryKind) -> ListedEntry {
    let modified = FileTime { seconds: 7, nanoseconds: 8 };
    let attributes = ComparedAttributes { mode: 0o644, uid: 1, gid: 2, modified };
    ListedEntry { name: name.to_vec(), kind, attributes, xattrs: [3; 16] }
}

fn list(entries: Vec<ListedEntry>) -> ResyncStep {
    ResyncStep::List { directory: Location::new(0, *b"d"), after: Vec::new(), ends: true, entries }
}

#[test]
fn steps_items_and_answers_round_trip() {
    let file = EntryKind::File { size: 5, identity: Some(9), digest: Some([1; 16]) };
    let step =
        list(vec![entry(b"a", file), entry(b"b", EntryKind::Symlink { target: b"x".to_vec() })]);
    assert_eq!(ResyncStep::decode(&step.encode()), Ok(step));
    let item = DirtyItem::Region { file: Location::new(1, *b"d/f"), index: 4 };
    assert_eq!(DirtyItem::decode(&item.encode()), Ok(item));
    let answer = StepAnswer::Wanted(vec![(0, MissingPart::Content), (1, MissingPart::Xattrs)]);
    assert_eq!(StepAnswer::decode(&answer.encode()), Ok(answer));
}

#[test]
fn the_encoding_of_an_item_is_fixed() {
    let item = DirtyItem::Region { file: Location::new(1, *b"d/f"), index: 4 };
    assert_eq!(item.encode(), [0, 1, 3, b'd', b'/', b'f', 4]);
    assert_eq!(DirtyItem::Tree { directory: Location::new(0, *b"") }.encode(), [4, 0, 0]);
}

#[test]
fn paths_that_escape_the_directory_are_refused() {
    for name in [&b".."[..], b"a/b", b"", b"a\0"] {
        let step = list(vec![entry(name, EntryKind::Directory)]);
        assert!(ResyncStep::decode(&step.encode()).is_err(), "{}", name.escape_ascii());
    }
    let step = ResyncStep::Create { file: Location::new(0, *b"../x") };
    assert!(ResyncStep::decode(&step.encode()).is_err());
    let item = DirtyItem::File { file: Location::new(0, *b"/x") };
    assert!(DirtyItem::decode(&item.encode()).is_err());
}

#[test]
fn entries_out_of_order_are_refused() {
    let step = list(vec![entry(b"b", EntryKind::Fifo), entry(b"a", EntryKind::Fifo)]);
    assert!(ResyncStep::decode(&step.encode()).is_err());
}

#[test]
fn more_zeros_than_a_region_has_are_refused() {
    let zeros = |len| ResyncStep::Zero { file: Location::new(0, *b"f"), offset: 0, len }.encode();
    assert!(ResyncStep::decode(&zeros(REGION_BYTES)).is_ok());
    assert!(ResyncStep::decode(&zeros(REGION_BYTES + 1)).is_err());
}

#[test]
fn the_steps_that_prune_have_fixed_bytes_and_are_validated() {
    let at = |path: &str| Location::new(0, path);
    let footprint = FileFootprint { size: 9, allocated: 4, links: 2 };
    let outline = |name: &str| {
        let entries =
            vec![OutlinedEntry { name: name.into(), kind: OutlinedKind::File(footprint) }];
        ResyncStep::Outline { directory: at("d"), after: Vec::new(), ends: true, entries }
    };
    let shrink = |other, hole| {
        let (file, others, holes) = (at("f"), vec![at(other)], vec![hole]);
        ResyncStep::Shrink(ShrunkFile { file, others, footprint, holes, may_unlink: true })
    };
    for (step, bytes) in [
        (outline("f"), &[14, 0, 1, b'd', 0, 1, 1, 1, b'f', 1, 9, 4, 2][..]),
        (shrink("g", 3..8), &[15, 0, 1, b'f', 1, 0, 1, b'g', 9, 4, 2, 1, 3, 8, 1]),
        (ResyncStep::Vacate { at: at("f") }, &[16, 0, 1, b'f']),
    ] {
        assert_eq!(step.encode(), bytes);
        assert_eq!(ResyncStep::decode(bytes), Ok(step));
    }
    for step in [outline(".."), shrink("../g", 3..8), shrink("g", 3..10), shrink("g", 3..3)] {
        assert!(ResyncStep::decode(&step.encode()).is_err(), "{step:?}");
    }
}

proptest! {
    #[test]
    fn any_bytes_decode_without_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = (ResyncStep::decode(&bytes), DirtyItem::decode(&bytes));
        let _ = StepAnswer::decode(&bytes);
    }
}
