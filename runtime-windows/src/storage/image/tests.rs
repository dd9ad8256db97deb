//! Tests image files on the file system of the temporary folder.

use std::fs;

use havre_runtime::volume::block::{BLOCK_BYTES, BlockBuffer};

use super::*;

const BLOCK: u64 = BLOCK_BYTES as u64;

fn made(path: &Path, bytes: u64) -> io::Result<Box<dyn ImageFile>> {
    fs::write(path, [])?;
    let file = open(path)?;
    file.extend_to(bytes).map(|()| file)
}

#[test]
fn eight_threads_write_and_read_their_own_blocks_beyond_four_gibibytes() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = made(&folder.path().join("a"), 5 << 30)?;
    let work = |thread: u8| {
        let mut block = BlockBuffer::new(BLOCK_BYTES);
        let place = |index: u8| (4 << 30) + u64::from(index) * BLOCK;
        for index in (thread..200).step_by(8) {
            block.fill(index + 1);
            file.write(&block, place(index)).expect("written");
        }
        file.flush().expect("flushed");
        for index in (thread..200).step_by(8) {
            file.read(&mut block, place(index)).expect("read");
            assert_eq!(*block, [index + 1; BLOCK_BYTES]);
        }
        file.read(&mut block, 0).expect("read");
        assert_eq!(*block, [0; BLOCK_BYTES]);
    };
    std::thread::scope(|scope| (0..8).for_each(|thread| drop(scope.spawn(move || work(thread)))));
    assert!(file.read(&mut BlockBuffer::new(2 * BLOCK_BYTES), file.bytes()? - BLOCK).is_err());
    Ok(())
}

#[test]
fn an_image_opens_exclusively_and_has_another_identity_than_its_copy() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let [original, renamed, copy] = ["a", "b", "c"].map(|name| folder.path().join(name));
    let file = made(&original, BLOCK)?;
    assert_eq!(open(&original).err().map(|error| error.kind()), Some(io::ErrorKind::ResourceBusy));
    assert_eq!(fs::metadata(&original)?.len(), BLOCK, "`havre volume list` still sees its size");
    let identity = file.identity()?;
    drop(file);
    fs::copy(&original, &copy)?;
    fs::rename(&original, &renamed)?;
    assert_eq!(open(&renamed)?.identity()?, identity);
    assert_ne!(open(&copy)?.identity()?, identity);
    Ok(())
}

#[test]
fn a_hole_reads_as_zeros_and_spares_its_neighbours() -> io::Result<()> {
    const PART: usize = 1 << 20;
    let folder = tempfile::tempdir()?;
    let file = made(&folder.path().join("a"), 3 * PART as u64)?;
    let mut bytes = BlockBuffer::new(3 * PART);
    file.write(&bytes, 0)?;
    assert!(!file.is_hole(PART as u64, PART as u64));
    if let Err(error) = file.punch(PART as u64, PART as u64) {
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        havre_harness::need::missing("sparse files");
    }
    file.read(&mut bytes, 0)?;
    assert!(*bytes == [u8::MAX, 0, u8::MAX].map(|byte| vec![byte; PART]).concat());
    Ok(())
}
