//! Resolves the host names that checkers probe.
//!
//! A failing name server says nothing about the application, so the last known addresses of a name
//! stay in use until a lookup succeeds again. Each name has at most one lookup in progress, on a
//! dedicated thread. The shared thread pool is not used, because hung lookups could exhaust it.
//! Fencing and the writing of records need that pool.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::sync::watch::Sender;

use super::ProbeError;

/// How long to wait for a lookup if earlier addresses are available.
const WAIT_LIMIT: Duration = Duration::from_millis(200);

static NAMES: Mutex<BTreeMap<String, Sender<KnownName>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Default)]
struct KnownName {
    /// The last known addresses. The list is empty if no lookup has ever succeeded.
    addresses: Vec<IpAddr>,
    /// The error of the last lookup, if it failed.
    error: Option<String>,
    is_under_way: bool,
}

/// Resolves `name` to socket addresses with `port`. A successful result has at least one address.
pub(crate) async fn addresses(name: &str, port: u16) -> Result<Vec<SocketAddr>, ProbeError> {
    let ask = |name: &str| Ok((name, 0).to_socket_addrs()?.map(|found| found.ip()).collect());
    let found = match name.parse() {
        Ok(literal) => vec![literal],
        // Bypass the cache for an IPv6 address with a zone. The cache would lose the zone, and no
        // name server is needed.
        Err(_) if name.contains('%') => {
            let found = tokio::net::lookup_host((name, port)).await;
            return found.map(Vec::from_iter).map_err(|error| ProbeError::system(name, error));
        }
        Err(_) => resolve(name, ask).await?,
    };
    Ok(found.into_iter().map(|addr| SocketAddr::new(addr, port)).collect())
}

async fn resolve(
    name: &str,
    ask: fn(&str) -> io::Result<Vec<IpAddr>>,
) -> Result<Vec<IpAddr>, ProbeError> {
    let entry = {
        let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
        names.entry(name.to_owned()).or_default().clone()
    };
    if entry.send_if_modified(|known| !std::mem::replace(&mut known.is_under_way, true)) {
        let (own, asked) = (entry.clone(), name.to_owned());
        let thread = std::thread::Builder::new().name("name-lookup".to_owned());
        if let Err(error) = thread.spawn(move || answered(&own, ask(&asked))) {
            answered(&entry, Err(error));
        }
    }
    let mut changes = entry.subscribe();
    let ended = async { drop(changes.wait_for(|known| !known.is_under_way).await) };
    if entry.borrow().addresses.is_empty() {
        ended.await;
    } else {
        let _ = tokio::time::timeout(WAIT_LIMIT, ended).await;
    }
    let known = entry.borrow();
    match (&known.addresses[..], &known.error) {
        ([], Some(error)) => Err(ProbeError::system(name, io::Error::other(error.to_string()))),
        ([], None) => Err(ProbeError::NoAddress(name.to_owned())),
        (addresses, _) => Ok(addresses.to_vec()),
    }
}

fn answered(entry: &Sender<KnownName>, answer: io::Result<Vec<IpAddr>>) {
    entry.send_modify(|known| {
        known.is_under_way = false;
        match answer {
            Ok(addresses) => (known.addresses, known.error) = (addresses, None),
            Err(error) => known.error = Some(error.to_string()),
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_name_keeps_its_addresses_while_its_name_server_fails_or_hangs() {
        static HANGING: AtomicU32 = AtomicU32::new(0);
        const ADDRESS: [u8; 4] = [192, 0, 2, 1];
        let (name, found) = ("checked.invalid", Ok(vec![IpAddr::from(ADDRESS)]));
        let fails = |_: &str| Err(io::Error::other("no server"));
        let hangs = |_: &str| loop {
            HANGING.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_secs(3_600));
        };
        assert_eq!(
            resolve(name, fails).await.map_err(|error| error.to_string()),
            Err(format!("{name}: no server"))
        );
        assert_eq!(
            resolve(name, |_| Ok(vec![ADDRESS.into()])).await.map_err(|error| error.to_string()),
            found
        );
        assert_eq!(resolve(name, fails).await.map_err(|error| error.to_string()), found);
        for _ in 0..3 {
            assert_eq!(resolve(name, hangs).await.map_err(|error| error.to_string()), found);
        }
        assert!(HANGING.load(Ordering::Relaxed) <= 1, "one lookup at a time");
    }
}
