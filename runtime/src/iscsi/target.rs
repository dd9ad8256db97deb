//! The iSCSI target as a state machine, without sockets or a clock. It consumes and produces the
//! bytes of each connection, emits requests for the disks and receives their results. It also
//! decides which connections may stay open, and for how long.

use std::{collections::BTreeMap, time::Duration};

use havre_core::time::Instant;

use super::{
    chap::ChapChallenge,
    connection::{ConnectionPhase, IscsiConnection, SessionBuffers},
    keys::{SessionTerms, TEXT_BYTES_MAX},
    login::{IscsiLogin, LoginRefusal, SessionName},
    pdu::{PduHeader, field, opcode},
    report::{IscsiTrouble, TroubleLog},
    session::SessionTurn,
    tasks::TaskSet,
};
use crate::volume::block::{BlockFault, BlockRequest, DiskAccess, TRANSFER_BYTES_MAX};

pub(super) const SESSIONS_MAX: usize = 20;
/// The maximum number of connections, including those that have not logged in yet.
pub(super) const CONNECTIONS_MAX: usize = 36;
/// A connection that has not logged in is kept for at least this long. Otherwise a flood of
/// connections could evict every login before it completes.
pub(super) const GRACE: Duration = Duration::from_millis(500);

/// Identifies a connection, and is never reused. For a connection that has ended, `room` and
/// `output` return empty slices.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IscsiConnectionId(u64);

pub struct IscsiTarget {
    access: DiskAccess,
    seed: [u8; 32],
    opened: u64,
    connections: BTreeMap<IscsiConnectionId, IscsiConnection>,
    /// The order in which connections are served. The most recently served connection is last, so
    /// that busy sessions share the buffers fairly.
    service_order: Vec<IscsiConnectionId>,
    spare: Vec<SessionBuffers>,
    tasks: TaskSet,
    pub(super) log: TroubleLog,
}

impl IscsiTarget {
    /// Creates a target and allocates the memory for all sessions and commands. `seed` must be
    /// random and secret.
    pub fn new(access: &DiskAccess, seed: [u8; 32]) -> Self {
        Self {
            access: access.clone(),
            seed,
            opened: 0,
            connections: BTreeMap::new(),
            service_order: Vec::with_capacity(CONNECTIONS_MAX),
            spare: (0..SESSIONS_MAX).map(|_| SessionBuffers::new()).collect(),
            tasks: TaskSet::new(access),
            log: TroubleLog::new(&access.target),
        }
    }

    /// If the connection limit has been reached, a new connection must evict an old one. Returns
    /// the earliest time at which that is allowed (see `GRACE`).
    pub fn crowded_until(&self) -> Option<Instant> {
        self.displaced()?.1.waits_since.map(|since| since + GRACE)
    }

    pub fn open(&mut self, now: Instant) -> IscsiConnectionId {
        if let Some((&unauthenticated, _)) = self.displaced() {
            self.log.report(IscsiTrouble::NotLoggedIn);
            self.remove(unauthenticated);
        }
        self.opened += 1;
        let id = IscsiConnectionId(self.opened);
        let login = IscsiLogin::new(ChapChallenge::drawn(&self.seed, self.opened));
        self.connections.insert(id, IscsiConnection::new(now, login));
        self.service_order.push(id);
        id
    }

    /// Handles a connection that the initiator has closed.
    pub fn close(&mut self, id: IscsiConnectionId) {
        if self.connections.get(&id).is_some_and(|it| !it.is_closing && it.has_partial_pdu()) {
            self.log.report(IscsiTrouble::CutOff);
        }
        self.remove(id);
    }

    pub fn is_open(&self, id: IscsiConnectionId) -> bool {
        self.connections.contains_key(&id)
    }

    pub fn has_room(&self, id: IscsiConnectionId) -> bool {
        self.connections.get(&id).is_some_and(|connection| !connection.input.is_full())
    }

    /// Returns the free space for bytes from the initiator. Call [`received`](Self::received) with
    /// the number of bytes written into it.
    pub fn room(&mut self, id: IscsiConnectionId) -> &mut [u8] {
        self.connections.get_mut(&id).map_or(&mut [], |connection| connection.input.room())
    }

    pub fn received(&mut self, id: IscsiConnectionId, len: usize) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.input.grow(len);
            connection.note_progress();
        }
    }

    /// Handles received requests and timeouts. Returns whether anything happened.
    pub fn advance(&mut self, now: Instant) -> bool {
        self.log.now = now;
        let (mut index, mut is_active) = (0, false);
        while let Some(&id) = self.service_order.get(index) {
            if self.take_request(id).is_some() || self.expire(id, now).is_some() {
                is_active = true;
                self.service_order.retain(|other| *other != id);
                self.service_order.extend(self.connections.contains_key(&id).then_some(id));
            } else {
                index += 1;
            }
        }
        is_active
    }

    pub fn next_request(&mut self) -> Option<BlockRequest> {
        self.tasks.next_request()
    }

    pub fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>) {
        self.tasks.complete(request, result);
    }

    /// Returns the bytes to send to the initiator. Call [`sent`](Self::sent) with the number of
    /// bytes sent. More output may be available after that.
    pub fn output(&mut self, id: IscsiConnectionId) -> &[u8] {
        let Some(connection) = self.connections.get_mut(&id) else { return &[] };
        if let ConnectionPhase::Session { terms, .. } = connection.phase {
            self.tasks.speak(id, terms, &mut connection.output, &mut self.log);
        }
        connection.output.queue.bytes()
    }

    pub fn sent(&mut self, id: IscsiConnectionId, len: usize) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.output.queue.consume(len);
        connection.note_progress();
        if connection.is_closing && connection.output.queue.bytes().is_empty() {
            self.remove(id);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.connections.values().filter_map(IscsiConnection::deadline).min()
    }

    /// Returns the connection that would be evicted for a new one. That is the oldest connection
    /// that has not logged in. Returns `None` if the limit has not been reached.
    fn displaced(&self) -> Option<(&IscsiConnectionId, &IscsiConnection)> {
        let mut not_logged_in = self.connections.iter().filter(|(_, it)| it.session().is_none());
        if self.connections.len() < CONNECTIONS_MAX { None } else { not_logged_in.next() }
    }

    fn remove(&mut self, id: IscsiConnectionId) {
        self.tasks.abort(id, |_| true);
        self.service_order.retain(|other| *other != id);
        self.spare.extend(self.connections.remove(&id).and_then(IscsiConnection::end));
    }

    /// Closes a connection whose timeout has expired. Returns `None` if the connection stays open.
    fn expire(&mut self, id: IscsiConnectionId, now: Instant) -> Option<()> {
        let connection = self.connections.get_mut(&id)?;
        let is_unauthenticated = connection.session().is_none();
        // The timeout runs only while the target waits for the initiator. The initiator is not at
        // fault if its data has arrived but is stuck behind a command that waits for a buffer.
        let awaits_initiator = is_unauthenticated
            || connection.has_partial_pdu()
            || !connection.output.queue.bytes().is_empty()
            || (connection.input.bytes().is_empty() && self.tasks.awaits_data(id));
        connection.waits_since = awaits_initiator.then(|| connection.waits_since.unwrap_or(now));
        (connection.deadline()? <= now).then(|| {
            self.log.report(if is_unauthenticated {
                IscsiTrouble::NotLoggedIn
            } else {
                IscsiTrouble::Stalled
            });
            self.remove(id);
        })
    }

    /// Handles the connection's next request. Returns `None` if there is no request, or if the
    /// request must wait.
    fn take_request(&mut self, id: IscsiConnectionId) -> Option<()> {
        let connection = self.connections.get_mut(&id)?;
        if connection.has_partial_pdu() {
            connection.input.compact();
        }
        let request = connection.input.header()?;
        if connection.is_closing || !connection.output.queue.fits(TEXT_BYTES_MAX) {
            return None;
        }
        let ConnectionPhase::Session { name, terms } = &connection.phase else {
            return self.take_login(id, &request);
        };
        let Self { tasks, access, log, .. } = self;
        let (kind, terms, output) = (name.kind, *terms, &mut connection.output);
        let mut turn = SessionTurn { id, kind, terms, output, tasks, access, log };
        let flow = if request.data().len() > TRANSFER_BYTES_MAX {
            turn.break_off(&request)
        } else if request.opcode() == opcode::COMMAND && turn.tasks.must_wait(id) {
            return None;
        } else {
            turn.take(&request, connection.input.front()?.1)
        };
        connection.is_closing = flow.is_break();
        connection.input.consume(request.pdu_bytes());
        Some(())
    }

    fn take_login(&mut self, id: IscsiConnectionId, request: &PduHeader) -> Option<()> {
        let connection = self.connections.get_mut(&id)?;
        let ConnectionPhase::Login(login) = &mut connection.phase else { return None };
        let mut answer = match request.data().len() {
            0..=TEXT_BYTES_MAX => login.answer(request, connection.input.front()?.1, &self.access),
            _ => Err(LoginRefusal::Malformed),
        };
        connection.input.consume(request.pdu_bytes());
        connection.output.start_at(request);
        if answer.as_ref().is_ok_and(|answer| answer.is_last()) {
            let (name, terms) = (login.name.clone(), login.terms);
            answer = self.admit(id, name, terms).ok_or(LoginRefusal::TooMany).and(answer);
        }
        let connection = self.connections.get_mut(&id)?;
        let header =
            |flags| request.reply(opcode::LOGIN_RESPONSE, flags).with_same(field::ISID, request);
        match answer {
            Ok(answer) => {
                let handle = if answer.is_last() { id.0 % u64::from(u16::MAX) + 1 } else { 0 };
                let header = header(answer.flags).with(field::TSIH, handle as u32);
                connection.output.answer(header, answer.text.as_bytes());
            }
            Err(refusal) => {
                self.log.report(IscsiTrouble::Login(refusal));
                connection.output.answer(header(0).with(field::LOGIN_STATUS, refusal as u32), &[]);
                connection.is_closing = true;
            }
        }
        Some(())
    }

    /// Turns a connection into a session. Returns `None` if there are too many sessions.
    fn admit(
        &mut self,
        id: IscsiConnectionId,
        name: SessionName,
        terms: SessionTerms,
    ) -> Option<()> {
        if let Some((&old, _)) = self.connections.iter().find(|(_, it)| it.session() == Some(&name))
        {
            self.remove(old);
        }
        self.connections.get_mut(&id)?.begin_session(name, terms, self.spare.pop()?);
        Some(())
    }
}
