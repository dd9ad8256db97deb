//! Tests of the portal and the initiator over loopback sockets.

use std::{
    io::{ErrorKind, Read as _},
    net::{TcpListener, TcpStream},
    thread,
};

use rustix::event::{Timespec, poll};

use super::*;
use crate::iscsi::target::CONNECTIONS_MAX;

/// Special offsets on the first disk. A request at `FULL` fails for lack of space, and a request at
/// `SILENT` never completes.
const FULL: u64 = 32 << 20;
const SILENT: u64 = 33 << 20;

/// Runs a target while `test` runs on another thread.
fn served(test: fn(DiskAccess)) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let access = DiskAccess { portal: listener.local_addr().unwrap(), ..access() };
    let mut portal = IscsiPortal::new(listener, &access).unwrap();
    let (mut disks, start) = (MemoryDisks::default(), std::time::Instant::now());
    let test = thread::spawn(move || test(access));
    while !test.is_finished() {
        let mut is_active = portal.receive(Instant::ZERO + start.elapsed());
        while let Some(mut request) = portal.next_request() {
            is_active = true;
            disks.perform(&mut request);
            match request.extent.offset {
                FULL => portal.complete(request, Err(BlockFault::NoRoom)),
                SILENT => {}
                _ => portal.complete(request, Ok(())),
            }
        }
        if !(portal.send() || is_active) {
            let mut awaited: Vec<_> = portal.awaited().collect();
            assert!(awaited.len() <= 1 + CONNECTIONS_MAX);
            let _ = poll(&mut awaited, Some(&Timespec { tv_sec: 0, tv_nsec: 50_000_000 }));
        }
    }
    test.join().unwrap();
}

#[test]
fn two_disks_work_despite_many_unauthenticated_clients() {
    served(|access| {
        let _crowd = [(); 50].map(|()| TcpStream::connect(access.portal).unwrap());
        let [mut small, mut big] =
            [0, 1].map(|disk| IscsiInitiator::connect(&access, disk).unwrap());
        assert_eq!(access.sizes, [small.size(), big.size()]);
        let (before, mut bytes) = (counted(), BLOCK.repeat(100));
        small.write(0, &bytes).unwrap();
        big.write_through(0, &[1; BLOCK_BYTES]).unwrap();
        small.unmap(4096, 98 * 4096).unwrap();
        small.flush().unwrap();
        small.read(0, &mut bytes).unwrap();
        assert!(bytes == [BLOCK, &[0; 98 * 4096], BLOCK].concat());
        let after = counted();
        assert!(after.flushes > before.flushes && after.writes_through > before.writes_through);
    });
}

#[test]
fn each_failure_has_the_right_error_kind() {
    served(|access| {
        let refusal = |access, disk| IscsiInitiator::connect(access, disk).unwrap_err().kind();
        let stale = DiskAccess { secret: "fedcba9876543210".into(), ..access.clone() };
        assert_eq!(refusal(&stale, 0), ErrorKind::PermissionDenied);
        assert_eq!(refusal(&access, 2), ErrorKind::NotFound);
        let mut disk = IscsiInitiator::connect(&access, 0).unwrap();
        assert_eq!(disk.write(512, BLOCK).unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(disk.write(FULL, BLOCK).unwrap_err().kind(), ErrorKind::StorageFull);
        disk.flush().unwrap();
        disk.set_timeout(Duration::from_millis(20));
        assert_eq!(disk.write(SILENT, BLOCK).unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(disk.flush().unwrap_err().kind(), ErrorKind::NotConnected);
    });
}

#[test]
fn a_session_that_reads_late_gets_everything_and_holds_up_no_other() {
    served(|access| {
        let mut late = TcpStream::connect(access.portal).unwrap();
        late.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        IscsiInitiator::over(&late, &access, 0).unwrap();
        // Read 16 MiB, which is more than the socket buffers hold.
        late.write_all(&read(0, 4096).with(field::CMD_SN, 1).0).unwrap();
        let mut other = IscsiInitiator::connect(&access, 1).unwrap();
        (0..64).for_each(|_| other.flush().unwrap());
        let (mut header, mut len) = (PduHeader::new(0, 0), 0);
        while !header.has(flag::STATUS) {
            late.read_exact(&mut header.0).unwrap();
            late.read_exact(&mut vec![0; header.data().len()]).unwrap();
            len += header.data().len();
        }
        assert_eq!(len, 16 << 20);
    });
}
