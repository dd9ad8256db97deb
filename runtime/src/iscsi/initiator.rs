//! A minimal iSCSI initiator for tests, benchmarks and the self-test. It uses blocking I/O, runs
//! one command at a time, and works only with Havre's target.

use std::{
    fmt,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use super::{
    chap::{ChapChallenge, MD5, binary_value},
    inquiry::FREED_BLOCKS_MAX,
    keys::value_of,
    login::{FULL_FEATURE, LoginRefusal, OPERATIONAL},
    pdu::{IMMEDIATE, PduHeader, PduQueue, field, flag, number, opcode, put},
    scsi::{self, BLOCK},
    sense::ScsiSense,
};
use crate::{
    network::cluster::random,
    volume::block::{DiskAccess, TRANSFER_BYTES_MAX},
};

const TIMEOUT: Duration = Duration::from_secs(60);
const SIMPLE_TASK: u8 = 0x01;

/// A session with one disk. Offsets and lengths are in bytes and must be multiples of the block
/// size.
///
/// If the target refuses a command, the session remains usable. If the reason is a lack of disk
/// space, the error has the kind `StorageFull`. After a timeout or a broken connection, the caller
/// must connect again.
pub struct IscsiInitiator<S = TcpStream> {
    stream: S,
    input: PduQueue,
    output: PduQueue,
    disk: u8,
    size: u64,
    cmd_sn: u32,
    exp_stat_sn: u32,
    /// Whether a reply is still outstanding. If so, no further command is sent, because the late
    /// reply could be mistaken for the new command's reply.
    is_broken: bool,
}

impl IscsiInitiator {
    /// Connects and logs in. If the target refuses the login, the error has the kind
    /// `PermissionDenied`.
    pub fn connect(access: &DiskAccess, disk: u8) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&access.portal, TIMEOUT)?;
        stream.set_nodelay(true)?;
        limit(&stream, TIMEOUT)?;
        Self::over(stream, access, disk)
    }

    /// Sets how long to wait for the target to respond. The default is 60 s.
    pub fn set_timeout(&mut self, timeout: Duration) {
        // This fails only on a broken socket, and the next command reports that.
        let _ = limit(&self.stream, timeout.max(Duration::from_millis(1)));
    }
}

impl<S: Read + Write> IscsiInitiator<S> {
    /// Logs in over an existing connection.
    pub fn over(stream: S, access: &DiskAccess, disk: u8) -> io::Result<Self> {
        let [input, output] = [TRANSFER_BYTES_MAX; 2].map(PduQueue::new);
        let (size, cmd_sn, exp_stat_sn, is_broken) = (0, 0, 0, false);
        let mut this = Self { stream, input, output, disk, size, cmd_sn, exp_stat_sn, is_broken };
        this.log_in(access)?;
        let mut capacity = [0; 32];
        let cdb = cdb_16(scsi::SERVICE_ACTION_IN, scsi::READ_CAPACITY_16, 0, capacity.len() as u64);
        this.command(cdb, &[], &mut capacity)?;
        this.size = number(&capacity[..8]).saturating_add(1).saturating_mul(BLOCK);
        Ok(this)
    }

    pub const fn size(&self) -> u64 {
        self.size
    }

    pub fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let mut first = first_block(offset, bytes.len() as u64)?;
        for piece in bytes.chunks_mut(TRANSFER_BYTES_MAX) {
            let count = piece.len() as u64 / BLOCK;
            self.command(cdb_16(scsi::READ_16, 0, first, count), &[], piece)?;
            first += count;
        }
        Ok(())
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_with(0, offset, bytes)
    }

    /// Writes with Force Unit Access (FUA), and returns when the bytes are safe.
    pub fn write_through(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_with(scsi::FUA, offset, bytes)
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.command(cdb_16(scsi::SYNCHRONIZE_CACHE_16, 0, 0, 0), &[], &mut [])
    }

    pub fn unmap(&mut self, offset: u64, len: u64) -> io::Result<()> {
        let start = first_block(offset, len)?;
        let end = start + len / BLOCK;
        let (mut cdb, mut list) = ([0; 16], [0; 24]);
        // The parameter list has 24 bytes. Of those, 22 follow its length field, and 16 are its
        // single descriptor.
        (cdb[0], cdb[8], list[1], list[3]) = (scsi::UNMAP, 24, 22, 16);
        for first in (start..end).step_by(FREED_BLOCKS_MAX as usize) {
            put(&mut list[8..16], first);
            put(&mut list[16..20], FREED_BLOCKS_MAX.min(end - first));
            self.command(cdb, &list, &mut [])?;
        }
        Ok(())
    }

    fn write_with(&mut self, options: u8, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut first = first_block(offset, bytes.len() as u64)?;
        for piece in bytes.chunks(TRANSFER_BYTES_MAX) {
            let count = piece.len() as u64 / BLOCK;
            self.command(cdb_16(scsi::WRITE_16, options, first, count), piece, &mut [])?;
            first += count;
        }
        Ok(())
    }

    fn log_in(&mut self, access: &DiskAccess) -> io::Result<()> {
        let DiskAccess { target, user, secret, .. } = access;
        // Use a unique initiator name, because a login with the name of an existing session would
        // replace that session.
        let own = u64::from_le_bytes(random().map_err(io::Error::other)?);
        let name = format!("InitiatorName=iqn.2026-12.localhost.havre:initiator.{own:x}");
        self.login_step(0, &format!("{name}\0TargetName={target}\0AuthMethod=CHAP\0"))?;
        let text = self.login_step(0, &format!("CHAP_A={MD5}\0"))?;
        let identifier = value_of(&text, "CHAP_I").and_then(|value| value.parse().ok());
        let value = value_of(&text, "CHAP_C").and_then(binary_value);
        let (identifier, value) = identifier.zip(value).ok_or_else(unexpected_reply)?;
        let response = ChapChallenge { identifier, value }.response(secret);
        let proof = format!("CHAP_N={user}\0CHAP_R={response:#034x}\0");
        self.login_step(flag::TRANSIT | OPERATIONAL, &proof)?;
        let lengths = ["MaxRecvDataSegmentLength", "FirstBurstLength"];
        let terms = lengths.map(|key| format!("{key}={TRANSFER_BYTES_MAX}\0")).concat();
        self.login_step(flag::TRANSIT | OPERATIONAL << 2 | FULL_FEATURE, &terms).map(drop)
    }

    fn login_step(&mut self, flags: u8, text: &str) -> io::Result<String> {
        self.send(PduHeader::new(IMMEDIATE | opcode::LOGIN, flags), text.as_bytes())?;
        let (answer, text) = self.receive()?;
        match (answer.opcode(), answer.get(field::LOGIN_STATUS)) {
            (opcode::LOGIN_RESPONSE, 0) => Ok(String::from_utf8_lossy(text).into_owned()),
            (opcode::LOGIN_RESPONSE, status) => {
                let refusal = LoginRefusal::of(status).ok_or_else(unexpected_reply)?;
                let text = format!("the login was refused: {refusal}");
                Err(io::Error::new(ErrorKind::PermissionDenied, text))
            }
            _ => Err(unexpected_reply()),
        }
    }

    fn command(&mut self, cdb: [u8; 16], data: &[u8], mut room: &mut [u8]) -> io::Result<()> {
        if std::mem::replace(&mut self.is_broken, true) {
            let text = "an earlier command got no answer: connect again";
            return Err(io::Error::new(ErrorKind::NotConnected, text));
        }
        let direction = match (data.len(), room.len()) {
            (0, 0) => 0,
            (0, _) => flag::READ,
            _ => flag::WRITE,
        };
        let mut header = PduHeader::new(opcode::COMMAND, flag::FINAL | direction | SIMPLE_TASK)
            .with(field::LUN, self.disk.into())
            .with(field::EXPECTED_LENGTH, (data.len() + room.len()) as u32);
        header.0[field::CDB].copy_from_slice(&cdb);
        self.send(header, data)?;
        self.cmd_sn = self.cmd_sn.wrapping_add(1);
        let result = loop {
            let (answer, data) = self.receive()?;
            match (answer.opcode(), answer.get(field::STATUS)) {
                (opcode::DATA_IN, 0) => {
                    room.write_all(data).map_err(|_| unexpected_reply())?;
                    if answer.has(flag::STATUS) {
                        break Ok(());
                    }
                }
                (opcode::RESPONSE, 0) => break Ok(()),
                (opcode::RESPONSE, _) => {
                    break Err(data
                        .get(2..)
                        .and_then(ScsiSense::decode)
                        .ok_or_else(unexpected_reply)?);
                }
                _ => return Err(unexpected_reply()),
            }
        };
        self.is_broken = false;
        result?;
        if room.is_empty() { Ok(()) } else { Err(unexpected_reply()) }
    }

    fn send(&mut self, header: PduHeader, data: &[u8]) -> io::Result<()> {
        let header = header.with(field::CMD_SN, self.cmd_sn);
        self.output.clear();
        self.output.push(header.with(field::EXP_STAT_SN, self.exp_stat_sn), data);
        self.stream.write_all(self.output.bytes()).map_err(with_message)
    }

    /// Receives the next PDU. It stays in the input buffer until the next call.
    fn receive(&mut self) -> io::Result<(PduHeader, &[u8])> {
        self.input.consume(self.input.header().map_or(0, |last| last.pdu_bytes()));
        while self.input.front().is_none() {
            self.input.compact();
            if self.input.header().is_some_and(|next| next.data().len() > TRANSFER_BYTES_MAX) {
                return Err(unexpected_reply());
            }
            match self.stream.read(self.input.room()) {
                Ok(0) => return Err(with_message(ErrorKind::UnexpectedEof.into())),
                Ok(len) => self.input.grow(len),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(with_message(error)),
            }
        }
        let (header, data) = self.input.front().expect("the loop has ended");
        self.exp_stat_sn = header.get(field::STAT_SN).wrapping_add(1);
        Ok((header, data))
    }
}

impl<S> fmt::Debug for IscsiInitiator<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a session with disk {} of {} bytes", self.disk, self.size)
    }
}

pub(super) fn cdb_16(operation_code: u8, options: u8, first: u64, count: u64) -> [u8; 16] {
    let mut cdb = [0; 16];
    (cdb[0], cdb[1]) = (operation_code, options);
    put(&mut cdb[2..10], first);
    put(&mut cdb[10..14], count);
    cdb
}

fn first_block(offset: u64, len: u64) -> io::Result<u64> {
    if offset.is_multiple_of(BLOCK) && len.is_multiple_of(BLOCK) {
        return Ok(offset / BLOCK);
    }
    let text = format!("{len} bytes at {offset} are not whole blocks of {BLOCK} bytes");
    Err(io::Error::new(ErrorKind::InvalidInput, text))
}

fn limit(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))
}

fn with_message(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => {
            io::Error::new(ErrorKind::TimedOut, "the disk did not answer in time")
        }
        kind @ ErrorKind::UnexpectedEof => io::Error::new(kind, "the target closed the connection"),
        _ => error,
    }
}

fn unexpected_reply() -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        "the reply is not one that Havre's iSCSI target would send",
    )
}
