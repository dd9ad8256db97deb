//! The sessions of the users who are signed in on this node. Sessions are stored on disk, so that
//! they survive a restart of the daemon. Only the hash of each cookie is stored.
//!
//! A session *locks* when its user has been inactive for a while. Pages then keep updating, but
//! commands need the password. A session *ends* when no page has been open for a longer time. It
//! also ends when its authentication becomes invalid, for example after a password change.

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};

use axum::http::HeaderMap;
use havre_runtime::{events::time::now_ms, network::cluster::ClusterMembership, system::tasks};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{
    AccessError,
    accounts::{KnownPerson, PersonProof},
    directory, held,
    secrets::{self, ClusterSeal},
};
use crate::{
    access::AccessState,
    context::Console,
    shared::SharedSettings,
    visit::{AccountRole, Visit},
    words::cookie,
};

const RECORD: &str = "sessions";
const PURPOSE: &str = "havre console sessions 1";
const TIMES_KEY: &str = "sessions";
const SESSIONS_MAX: usize = 1_024;
const SESSIONS_OF_ONE_MAX: usize = 64;
/// The number of command nonces that are remembered for each session, so that replays can be
/// refused.
const COMMANDS_MAX: usize = 1_024;
const USED_TICKETS_MAX: usize = 1_024;
const SAVE_PERIOD: Duration = Duration::from_secs(60);
/// The longest lifetime that browsers allow for a cookie. Each page sets the cookie again.
const COOKIE_SECONDS: u32 = 400 * 86_400;

/// The key for session tokens. The daemon generates a new key at each start. A restart forgets the
/// used nonces, so old commands could be replayed if the old tokens stayed valid.
static TOKEN_KEY: LazyLock<[u8; 32]> = LazyLock::new(secrets::random);

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
pub struct SessionTimes {
    /// If the user is inactive for this long, commands need the password.
    pub lock_seconds: u32,
    /// If no page is open for this long, the session ends.
    pub end_seconds: u32,
}

/// A user's session. Times are in milliseconds since 1970 on the local wall clock.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct BrowserSession {
    pub(super) person: KnownPerson,
    /// When the user last entered the password.
    pub(super) proven_ms: u64,
    /// When the user was last active.
    pub(super) active_ms: u64,
    /// When a page of the session last sent a request.
    pub(super) seen_ms: u64,
    /// The shortest lock time since the user was last active. Raising the setting therefore does
    /// not unlock the session.
    #[serde(default)]
    lock_seconds: Option<u32>,
}

/// A session that has not ended.
pub(super) struct FoundSession {
    pub(super) id: String,
    pub(super) session: BrowserSession,
    pub(super) role: AccountRole,
    pub(super) is_locked: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct SessionTable {
    sessions: BTreeMap<String, BrowserSession>,
    used_tickets: VecDeque<u64>,
    #[serde(skip)]
    #[serde(rename = "orders")]
    commands: BTreeMap<String, VecDeque<u64>>,
    #[serde(skip)]
    has_changed: bool,
}

#[derive(Default)]
pub(super) struct OpenSessions {
    table: Mutex<SessionTable>,
    saving: tokio::sync::Mutex<()>,
}

impl SessionTimes {
    pub(super) fn of(shared: &SharedSettings) -> Self {
        // The default lifetime lets a wall display stay signed in even if the display is switched
        // off for a long weekend.
        shared.get(TIMES_KEY).unwrap_or(Self { lock_seconds: 900, end_seconds: 7 * 86_400 })
    }

    pub(super) async fn set(self, shared: &SharedSettings) -> Result<(), AccessError> {
        // An open page refreshes its session every two seconds, so the lifetime must be longer than
        // that.
        if self.lock_seconds == 0 || self.end_seconds < 5 {
            return Err(AccessError::BadTimes);
        }
        Ok(shared.set(TIMES_KEY, &self).await?)
    }
}

impl BrowserSession {
    pub(super) fn new(person: KnownPerson) -> Self {
        let now = now_ms();
        Self { person, proven_ms: now, active_ms: now, seen_ms: now, lock_seconds: None }
    }

    /// Returns the user's role, or `None` if the session has ended.
    pub(super) fn role(&self, shared: &SharedSettings, now: u64) -> Option<AccountRole> {
        let closed_seconds = now.saturating_sub(self.seen_ms) / 1_000;
        let lasts = closed_seconds < u64::from(SessionTimes::of(shared).end_seconds);
        let is_stale = !matches!(self.person.proof, PersonProof::Local { .. })
            && now.abs_diff(self.proven_ms) >= directory::PROOF_LIFE_MS;
        self.person.role(shared).filter(|_| lasts && !is_stale)
    }
}

impl FoundSession {
    pub(super) fn token(&self) -> String {
        format!("{}.{}", self.id, blake3::keyed_hash(&TOKEN_KEY, self.id.as_bytes()))
    }

    /// Postpones the idle lock. It never unlocks a session that is already locked.
    pub(super) fn note_activity(&self, console: &Console) {
        let mut table = held(&console.state::<AccessState>().sessions.table);
        if let Some(session) = table.sessions.get_mut(&self.id).filter(|_| !self.is_locked) {
            session.active_ms = now_ms();
            session.lock_seconds = Some(SessionTimes::of(&console.shared).lock_seconds);
        }
    }

    pub(super) fn is_new_command(&self, console: &Console, once: &str) -> bool {
        let mut table = held(&console.state::<AccessState>().sessions.table);
        is_first_use(table.commands.entry(self.id.clone()).or_default(), once, COMMANDS_MAX)
    }

    /// Unlocks the session after the user has entered the password again.
    pub(super) async fn renew(self, console: &Arc<Console>, person: KnownPerson) {
        held(&console.state::<AccessState>().sessions.table)
            .sessions
            .insert(self.id, BrowserSession::new(person));
        save(console).await;
    }

    pub(super) async fn end(self, console: &Arc<Console>) {
        held(&console.state::<AccessState>().sessions.table).sessions.remove(&self.id);
        save(console).await;
    }
}

impl SessionTable {
    /// Adds a session, and returns the secret for its cookie.
    fn add(&mut self, new: BrowserSession) -> String {
        let is_same = |session: &BrowserSession| session.person.name == new.person.name;
        let has_many = self.sessions.values().filter(|s| is_same(s)).count() >= SESSIONS_OF_ONE_MAX;
        let is_full = self.sessions.len() >= SESSIONS_MAX;
        let evictable =
            self.sessions.iter().filter(|(_, s)| if has_many { is_same(s) } else { is_full });
        if let Some(id) = evictable.min_by_key(|(_, s)| s.seen_ms).map(|(id, _)| id.clone()) {
            self.sessions.remove(&id);
        }
        let secret = secrets::random_text();
        self.sessions.insert(id_of(&secret), new);
        secret
    }
}

fn is_first_use(used: &mut VecDeque<u64>, text: &str, kept_max: usize) -> bool {
    let hash = blake3::hash(text.as_bytes());
    let hash = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("32 bytes"));
    let is_first = !used.contains(&hash);
    if is_first {
        used.truncate(kept_max - 1);
        used.push_front(hash);
    }
    is_first
}

pub(super) fn is_new_ticket(console: &Console, ticket: &str) -> bool {
    is_first_use(
        &mut held(&console.state::<AccessState>().sessions.table).used_tickets,
        ticket,
        USED_TICKETS_MAX,
    )
}

fn id_of(secret: &str) -> String {
    blake3::hash(secret.as_bytes()).to_hex()[..32].to_owned()
}

/// Returns the name of the session cookie. The name differs for each node. Nodes behind NAT share a
/// host name, and cookies ignore ports, so the nodes would otherwise overwrite each other's
/// cookies.
pub(super) fn cookie_name(own: &ClusterMembership) -> String {
    format!("__Host-havre-{}", &id_of(&format!("{} {}", own.cluster().0, own.name()))[..8])
}

pub(super) fn secret_in<'a>(console: &Console, headers: &'a HeaderMap) -> Option<&'a str> {
    cookie(headers, &cookie_name(&console.membership))
}

/// Returns the value of `Set-Cookie`. An empty secret removes the cookie.
pub(super) fn cookie_line(own: &ClusterMembership, secret: &str) -> String {
    let (name, seconds) = (cookie_name(own), if secret.is_empty() { 0 } else { COOKIE_SECONDS });
    format!("{name}={secret}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Strict")
}

pub(super) fn of_request(console: &Console, headers: &HeaderMap) -> Option<FoundSession> {
    find(console, &id_of(secret_in(console, headers)?))
}

pub(super) fn of_visit(visit: &Visit) -> Option<FoundSession> {
    find(&visit.console, id_of_visit(visit)?)
}

pub(super) fn id_of_visit(visit: &Visit) -> Option<&str> {
    Some(visit.token.split_once('.')?.0)
}

pub(super) fn find(console: &Console, id: &str) -> Option<FoundSession> {
    let (table, now) = (&mut *held(&console.state::<AccessState>().sessions.table), now_ms());
    let session = table.sessions.get_mut(id)?;
    let role = session.role(&console.shared, now)?;
    (session.seen_ms, table.has_changed) = (now, true);
    // Use the absolute difference, so that setting the clock back cannot keep the session unlocked.
    let idle_seconds = now.abs_diff(session.active_ms) / 1_000;
    let setting = SessionTimes::of(&console.shared).lock_seconds;
    let lock_seconds = session.lock_seconds.map_or(setting, |earlier| earlier.min(setting));
    session.lock_seconds = Some(lock_seconds);
    let is_idle = idle_seconds >= u64::from(lock_seconds);
    let is_locked = is_idle && role > AccountRole::Monitor;
    Some(FoundSession { id: id.to_owned(), session: session.clone(), role, is_locked })
}

/// Opens a session, and returns the value of `Set-Cookie`.
pub(super) async fn open(console: &Arc<Console>, session: BrowserSession) -> String {
    let secret = held(&console.state::<AccessState>().sessions.table).add(session);
    save(console).await;
    cookie_line(&console.membership, &secret)
}

/// Like [`open`], for a console that has not started yet.
pub(super) async fn store_first(
    state_dir: &Path,
    own: &ClusterMembership,
    person: KnownPerson,
) -> Result<String, AccessError> {
    let mut table = SessionTable::default();
    let secret = table.add(BrowserSession::new(person));
    secrets::store(state_dir, RECORD, &ClusterSeal::new(own, PURPOSE).close(&table)).await?;
    Ok(cookie_line(own, &secret))
}

/// Loads the stored sessions, and starts a task that saves their timestamps periodically.
pub(super) async fn start(console: &Arc<Console>) {
    let sealed: String = secrets::load(console.state_dir(), RECORD).await.unwrap_or_default();
    let stored = ClusterSeal::new(&console.membership, PURPOSE).open(&sealed);
    *held(&console.state::<AccessState>().sessions.table) = stored.unwrap_or_default();
    let console = Arc::clone(console);
    tasks::spawn(async move {
        loop {
            tokio::time::sleep(SAVE_PERIOD).await;
            if held(&console.state::<AccessState>().sessions.table).has_changed {
                save(&console).await;
            }
        }
    });
}

/// Saves the sessions. This function never fails and does not wait long, because users must be able
/// to sign in even if the disk is full or hangs.
async fn save(console: &Arc<Console>) {
    const WAIT_LIMIT: Duration = Duration::from_secs(2);
    let console = Arc::clone(console);
    let saved = tasks::spawn(async move {
        let state = &console.state::<AccessState>().sessions;
        held(&state.table).has_changed = true;
        let Ok(_turn) = tokio::time::timeout(WAIT_LIMIT, state.saving.lock()).await else { return };
        let sealed = {
            let table = &mut *held(&state.table);
            table.sessions.retain(|_, session| session.role(&console.shared, now_ms()).is_some());
            table.commands.retain(|id, _| table.sessions.contains_key(id));
            table.has_changed = false;
            ClusterSeal::new(&console.membership, PURPOSE).close(&*table)
        };
        if let Err(error) = secrets::store(console.state_dir(), RECORD, &sealed).await {
            held(&state.table).has_changed = true;
            warn!(%error, "cannot store the console's sessions");
        }
    });
    drop(tokio::time::timeout(WAIT_LIMIT, saved).await);
}
