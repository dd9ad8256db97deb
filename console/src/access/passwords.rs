//! Checks passwords, and slows down guessing.
//!
//! Each client address gets one check at a time, with a growing pause after wrong passwords.
//! Failures are never counted against an account, so an attacker cannot lock a user out. An
//! address that has given a correct password before waits for at most one check of another address.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use havre_runtime::{network::transport::visitors::network, system::tasks};
use tokio::{
    sync::OwnedMutexGuard,
    time::{Instant, sleep_until},
};

use super::{
    AccessError,
    accounts::{self, KnownPerson, PasswordHash},
    directory, held,
    listener::places::{ConnectionPlace, ConnectionStanding},
    refusals, secrets,
};
use crate::{access::AccessState, context::Console};

const FREE_FAILURES: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(10);
const FAILURES_EXPIRE_AFTER: Duration = Duration::from_secs(900);
const ADDRESSES_MAX: usize = 1_024;
const WAITING_OF_ADDRESS_MAX: usize = 8;
/// How long a program's correct password is cached, and how many such passwords are cached.
const REMEMBERED_FOR: Duration = Duration::from_secs(300);
const REMEMBERED_MAX: usize = 64;

type AddressTurn = Arc<tokio::sync::Mutex<Failures>>;

struct Failures {
    count: u32,
    last: Instant,
    has_succeeded: bool,
}

pub(super) struct PasswordChecks {
    addresses: Mutex<BTreeMap<IpAddr, AddressTurn>>,
    /// Allows one hash at a time, which leaves the other CPU cores to the application.
    hashing: Arc<tokio::sync::Mutex<()>>,
    /// Other addresses wait here first, so that only one of them at a time is queued for `hashing`.
    newcomers: tokio::sync::Mutex<()>,
    remembered: Mutex<VecDeque<(blake3::Hash, Instant, KnownPerson)>>,
    key: [u8; 32],
}

impl Default for PasswordChecks {
    fn default() -> Self {
        let (addresses, hashing, newcomers, remembered) = Default::default();
        Self { addresses, hashing, newcomers, remembered, key: secrets::random() }
    }
}

impl Failures {
    const fn new(now: Instant) -> Self {
        Self { count: 0, last: now, has_succeeded: false }
    }

    fn pause(&self) -> Duration {
        let doubled = |times: u32| PAUSE_MAX.min(Duration::from_secs(2u64.saturating_pow(times)));
        self.count.checked_sub(FREE_FAILURES).map_or(Duration::ZERO, doubled)
    }

    /// Counts a failure. A correct password does not reset the count. Otherwise the owner of one
    /// account could keep guessing the password of another account.
    fn add(&mut self, now: Instant) {
        let earlier = if now - self.last < FAILURES_EXPIRE_AFTER { self.count } else { 0 };
        (self.count, self.last) = (earlier.saturating_add(1), now);
    }
}

impl PasswordChecks {
    fn join_queue(&self, address: IpAddr) -> Option<AddressTurn> {
        let mut all = held(&self.addresses);
        if all.len() >= ADDRESSES_MAX && !all.contains_key(&address) {
            let idle = all.iter().filter_map(|(at, turn)| Some((turn.try_lock().ok()?.last, *at)));
            let (_, oldest) = idle.min()?;
            all.remove(&oldest);
        }
        let fresh = || AddressTurn::new(Failures::new(Instant::now()).into());
        let turn = all.entry(address).or_insert_with(fresh);
        (Arc::strong_count(turn) <= WAITING_OF_ADDRESS_MAX).then(|| Arc::clone(turn))
    }
}

pub(super) async fn check(
    console: &Arc<Console>,
    place: &ConnectionPlace,
    name: &str,
    password: &str,
) -> Result<KnownPerson, AccessError> {
    check_in_turn(console, place, await_turn(console, place).await?, name, password).await
}

async fn await_turn(
    console: &Console,
    place: &ConnectionPlace,
) -> Result<OwnedMutexGuard<Failures>, AccessError> {
    let turn = console.state::<AccessState>().passwords.join_queue(network(place.address));
    let turn = turn.ok_or(AccessError::TooManyAttempts)?;
    place.raise(ConnectionStanding::SigningIn);
    let failures = turn.lock_owned().await;
    sleep_until(failures.last + failures.pause()).await;
    Ok(failures)
}

async fn check_in_turn(
    console: &Arc<Console>,
    place: &ConnectionPlace,
    mut failures: OwnedMutexGuard<Failures>,
    name: &str,
    password: &str,
) -> Result<KnownPerson, AccessError> {
    // If the client disconnects while it waits here, its check is dropped.
    let checks = &console.state::<AccessState>().passwords;
    let is_known = failures.has_succeeded || place.standing() == ConnectionStanding::Known;
    let newcomer = if is_known { None } else { Some(checks.newcomers.lock().await) };
    let hashing = Arc::clone(&checks.hashing).lock_owned().await;
    drop(newcomer);
    let (console, name, text) = (Arc::clone(console), accounts::normal(name), password.to_owned());
    let address = place.address;
    // Use a separate task. Even if the client disconnects, its check then runs to the end and a
    // failure is counted.
    let checked = tasks::spawn(async move {
        let person = identify(&console, hashing, &name, &text).await;
        failures.has_succeeded |= person.is_ok();
        person.inspect_err(|error| {
            failures.add(Instant::now());
            // Do not log an unknown name, because it may be a password typed into the wrong field.
            let known = accounts::named(&console.shared, &name).map(|_| format!(" as {name}"));
            let what = format!("sign in{}", known.unwrap_or_default());
            refusals::note(&console, "(unknown)", address, &what, error);
        })
    });
    checked.await?
}

async fn identify(
    console: &Console,
    hashing: OwnedMutexGuard<()>,
    name: &str,
    text: &str,
) -> Result<KnownPerson, AccessError> {
    let account = accounts::named(&console.shared, name).ok();
    let hash = account.as_ref().map_or_else(PasswordHash::of_nobody, |one| one.password.clone());
    let matches = hash.matches(text).await;
    drop(hashing);
    match account {
        Some(account) if matches => Ok(account.person(name)),
        Some(_) => Err(AccessError::WrongPassword),
        None => directory::identify(&console.shared, name, text).await,
    }
}

/// Like [`check`], but caches the result, because programs send their password with every request.
/// A request waits out the pause of its address even if its password is cached. Otherwise a correct
/// guess would get an immediate reply, and an attacker could abandon every slower request instead
/// of waiting.
pub(super) async fn check_program(
    console: &Arc<Console>,
    place: &ConnectionPlace,
    name: &str,
    password: &str,
) -> Result<KnownPerson, AccessError> {
    let (checks, turn) =
        (&console.state::<AccessState>().passwords, await_turn(console, place).await?);
    let key = blake3::keyed_hash(&checks.key, format!("{name}:{password}").as_bytes());
    let known = held(&checks.remembered).iter().find(|(known, ..)| *known == key).cloned();
    if let Some((_, at, person)) = known
        && at.elapsed() < REMEMBERED_FOR
        && person.role(&console.shared).is_some()
    {
        return Ok(person);
    }
    let person = check_in_turn(console, place, turn, name, password).await?;
    let mut remembered = held(&checks.remembered);
    remembered.truncate(REMEMBERED_MAX - 1);
    remembered.push_front((key, Instant::now(), person.clone()));
    Ok(person)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_to_a_limit_and_resets_after_a_while() {
        let now = Instant::now();
        let mut failures = Failures::new(now);
        let mut pause_after = |at| {
            failures.add(at);
            failures.pause().as_secs()
        };
        assert_eq!([now; 8].map(&mut pause_after), [0, 0, 1, 2, 4, 8, 10, 10]);
        assert_eq!(pause_after(now + FAILURES_EXPIRE_AFTER), 0);
    }

    #[test]
    fn an_address_fills_only_its_own_queue() {
        let checks = PasswordChecks::default();
        let line: Vec<_> =
            (0..99).filter_map(|_| checks.join_queue([192, 0, 2, 1].into())).collect();
        assert_eq!(line.len(), WAITING_OF_ADDRESS_MAX);
        assert!((0..2_000u32).all(|host| checks.join_queue(host.to_be_bytes().into()).is_some()));
        assert_eq!(held(&checks.addresses).len(), ADDRESSES_MAX);
    }
}
