//! The certificate that this node presents to browsers. An administrator may install one. Otherwise
//! the console's CA (see [`authority`]) issues the certificate and renews it automatically.
//!
//! The certificate is replaced only when necessary, because a browser warns again after each
//! change, even if the user accepted the old certificate. A machine even keeps its certificate
//! through the set-up of a new cluster. That works because the key that signed the certificate
//! becomes the key of the CA.

pub(super) mod authority;

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use havre_runtime::network::transport::tls::ring_provider;
use havre_runtime::{events::time::now_ms, network::cluster::ClusterMembership, system::tasks};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use rustls::{
    CertificateError, ServerConfig,
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::ParsedCertificate,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Mutex, watch},
    time::{sleep, timeout},
};
use tracing::warn;

use self::authority::ConsoleCa;
use super::{AccessError, hosts, secrets};
use crate::{access::AccessState, context::Console, shared::SharedSettings};

const ISSUED_RECORD: &str = "certificate";
const INSTALLED_RECORD: &str = "installed-certificate";
const UNJOINED_RECORD: &str = "unjoined-authority";
const DAY_MS: u64 = 86_400_000;
const RENEW_BEFORE_MS: u64 = 60 * DAY_MS;
/// A certificate that was issued a moment ago is accepted if this node's clock lags by this much.
const CLOCK_LAG_MS_MAX: u64 = 600_000;
/// How often the certificate is checked. The period is short, because the clock may be set after
/// the daemon has started.
const REVIEW_PERIOD: Duration = Duration::from_secs(600);

/// A certificate chain, which begins with the machine's own certificate, and the private key. Both
/// are in PEM format.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct CertificateFiles {
    pub chain: String,
    pub key: String,
}

#[derive(Clone)]
pub(crate) struct ShownCertificate {
    tls: Arc<ServerConfig>,
    der: CertificateDer<'static>,
    pub(super) issuer: String,
    begins_ms: u64,
    pub(crate) ends_ms: u64,
}

#[derive(Default)]
pub(super) struct CertificateState {
    shown: watch::Sender<Option<ShownCertificate>>,
    /// A CA that could not be stored, for example because the disk was full. `review` holds this
    /// lock while it runs.
    unsaved: Mutex<Option<ConsoleCa>>,
}

impl ShownCertificate {
    fn of(files: &CertificateFiles) -> Result<Self, AccessError> {
        let der = CertificateDer::from_pem_slice(files.chain.as_bytes())?;
        let chain = CertificateDer::pem_slice_iter(files.chain.as_bytes());
        let key = PrivateKeyDer::from_pem_slice(files.key.as_bytes())?;
        let provider = Arc::new(ring_provider());
        let mut tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain.collect::<Result<_, _>>()?, key)?;
        // Require the extended master secret. Without it, an attacker can make two TLS 1.2
        // connections export the same key (RFC 7627).
        tls.require_ems = true;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der)
            .map_err(|_| rustls::Error::from(CertificateError::BadEncoding))?;
        let [begins_ms, ends_ms] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| u64::try_from(time.timestamp()).unwrap_or(0) * 1_000);
        let issuer = parsed.issuer().to_string();
        Ok(Self { tls: Arc::new(tls), der: der.clone(), issuer, begins_ms, ends_ms })
    }

    async fn load(state_dir: &Path, record: &'static str) -> Option<Self> {
        Self::of(&secrets::load(state_dir, record).await?).ok()
    }

    pub(super) fn names(&self, host: &str) -> bool {
        let both = ParsedCertificate::try_from(&self.der).ok().zip(ServerName::try_from(host).ok());
        both.is_some_and(|(parsed, name)| verify_server_name(&parsed, &name).is_ok())
    }

    pub(super) fn is_from(&self, authority: &ConsoleCa) -> bool {
        self.issuer.ends_with(&authority.name)
    }

    /// Refuses a certificate that every browser would refuse, whatever its names and its CA.
    fn check_usable(&self, now: u64) -> Result<(), CertificateError> {
        let (_, parsed) = x509_parser::parse_x509_certificate(&self.der)
            .map_err(|_| CertificateError::BadEncoding)?;
        let purposes = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        if self.ends_ms <= now {
            Err(CertificateError::Expired)
        } else if self.begins_ms > now + CLOCK_LAG_MS_MAX {
            Err(CertificateError::NotValidYet)
        } else if purposes.is_some_and(|it| !it.value.server_auth && !it.value.any) {
            Err(CertificateError::InvalidPurpose)
        } else {
            Ok(())
        }
    }

    fn will_do(&self, authority: &ConsoleCa, needed: &BTreeSet<String>, now: u64) -> bool {
        self.is_from(authority)
            && (self.begins_ms..self.ends_ms.saturating_sub(RENEW_BEFORE_MS)).contains(&now)
            && needed.intersection(&authority.hosts).all(|host| self.names(host))
    }
}

/// Returns the TLS configuration of a machine that is not in a cluster yet. The certificate stays
/// the same across restarts.
///
/// `addresses` are all addresses of the machine. The certificate also survives the set-up of a
/// cluster, unless `cluster.xml` gives this machine an address that is not in this list.
pub(crate) async fn unjoined(
    state_dir: &Path,
    addresses: &[String],
) -> Result<Arc<ServerConfig>, AccessError> {
    let hosts = hosts::of_this_machine(addresses.iter().cloned());
    let authority = secrets::load::<ConsoleCa>(state_dir, UNJOINED_RECORD).await;
    let kept = ShownCertificate::load(state_dir, ISSUED_RECORD).await;
    if let Some((authority, kept)) = authority.zip(kept)
        && authority.hosts == hosts
        && kept.will_do(&authority, &hosts, now_ms())
    {
        return Ok(kept.tls);
    }
    let authority = ConsoleCa::create(hosts, now_ms())?;
    let files = authority.issue(&authority.hosts, now_ms())?;
    secrets::store(state_dir, UNJOINED_RECORD, &authority).await?;
    secrets::store(state_dir, ISSUED_RECORD, &files).await?;
    Ok(ShownCertificate::of(&files)?.tls)
}

/// Creates the console's CA for a new cluster. It reuses the CA that signed the certificate of
/// [`unjoined`].
pub(super) async fn adopt(
    state_dir: &Path,
    own: &ClusterMembership,
    shared: &SharedSettings,
) -> Result<(), AccessError> {
    let first = secrets::load::<ConsoleCa>(state_dir, UNJOINED_RECORD).await;
    let Some(first) = first else { return Ok(()) };
    let mut authority = first.widened(&hosts::of_cluster(own, shared))?;
    authority.generation = 1;
    authority.share(own, shared).await?;
    secrets::store(state_dir, UNJOINED_RECORD, &()).await
}

/// Starts the task that keeps the certificate valid. Waits for the first certificate, then returns
/// a function that gives the current TLS configuration.
pub(super) async fn start(console: &Arc<Console>) -> impl Fn() -> Arc<ServerConfig> + use<> {
    let mut shown = console.state::<AccessState>().certificate.shown.subscribe();
    let (console, mut changes) = (Arc::clone(console), console.shared.changes());
    tasks::spawn(async move {
        loop {
            if let Err(error) = review(&console).await {
                warn!(%error, "cannot renew or store the console's certificate");
            }
            tokio::select! {
                _ = timeout(REVIEW_PERIOD, changes.changed()) => {}
                () = expiry(&console) => {}
            }
        }
    });
    drop(shown.wait_for(Option::is_some).await);
    move || Arc::clone(&shown.borrow().as_ref().expect("the first certificate was awaited").tls)
}

/// Returns soon after the current certificate has expired.
async fn expiry(console: &Console) {
    const PERIOD: Duration = Duration::from_secs(10);
    sleep(PERIOD).await;
    while shown(console).is_none_or(|current| now_ms() < current.ends_ms) {
        sleep(PERIOD).await;
    }
}

/// Returns the current certificate, or `None` if this node does not serve browsers.
pub(crate) fn shown(console: &Console) -> Option<ShownCertificate> {
    console.state::<AccessState>().certificate.shown.borrow().clone()
}

/// Selects the certificate to present, and issues a new one if necessary. The new certificate is
/// used even if it cannot be stored, because a full disk is exactly when operators need the
/// console.
async fn review(console: &Console) -> Result<(), AccessError> {
    let Console { membership: own, shared, .. } = console;
    let (state, state_dir, now) =
        (&console.state::<AccessState>().certificate, console.state_dir(), now_ms());
    let mut unsaved = state.unsaved.lock().await;
    let authority = match ConsoleCa::in_force(own, shared) {
        Some(authority) => authority,
        None => {
            let create = || ConsoleCa::create(hosts::of_cluster(own, shared), now);
            let authority = unsaved.take().map_or_else(create, Ok)?;
            *unsaved = authority.share(own, shared).await.is_err().then(|| authority.clone());
            authority
        }
    };
    let needed = BTreeSet::from_iter(hosts::addresses_of(own, shared, own.name()));
    let installed = ShownCertificate::load(state_dir, INSTALLED_RECORD).await;
    let stored = ShownCertificate::load(state_dir, ISSUED_RECORD).await;
    let mut issued = [shown(console), stored].into_iter().flatten();
    let issued = issued.find(|one| one.will_do(&authority, &needed, now));
    if let Some(good) = installed.filter(|one| now < one.ends_ms).or(issued) {
        state.shown.send_replace(Some(good));
        return Ok(());
    }
    let hosts = hosts::of_this_machine(needed.into_iter().chain([own.name().to_owned()]));
    let files = authority.issue(&hosts, now)?;
    state.shown.send_replace(Some(ShownCertificate::of(&files)?));
    secrets::store(state_dir, ISSUED_RECORD, &files).await
}

/// Installs the company's own certificate on this node. With `None`, the node goes back to a
/// certificate from the console's CA.
pub(super) async fn install(
    console: &Console,
    files: Option<&CertificateFiles>,
) -> Result<(), AccessError> {
    if let Some(files) = files {
        ShownCertificate::of(files)?.check_usable(now_ms()).map_err(rustls::Error::from)?;
    }
    secrets::store(console.state_dir(), INSTALLED_RECORD, &files).await?;
    review(console).await
}

/// Replaces the console's CA with a new one that covers the cluster's current names and addresses.
pub(super) async fn renew_authority(console: &Console) -> Result<(), AccessError> {
    let Console { membership: own, shared, .. } = console;
    let mut new = ConsoleCa::create(hosts::of_cluster(own, shared), now_ms())?;
    new.generation = ConsoleCa::in_force(own, shared).map_or(0, |old| old.generation) + 1;
    new.share(own, shared).await?;
    review(console).await
}

/// Returns the SHA-256 and SHA-1 fingerprints on two lines. Windows displays only SHA-1.
pub fn fingerprints(pem: &str) -> String {
    let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) else { return String::new() };
    let lines = [("SHA-256", &SHA256), ("SHA-1", &SHA1_FOR_LEGACY_USE_ONLY)].map(|(name, kind)| {
        let hash = digest(kind, &der);
        let bytes: String = hash.as_ref().iter().map(|byte| format!(" {byte:02X}")).collect();
        format!("{name}:{bytes}\n")
    });
    lines.concat()
}

#[cfg(test)]
mod tests;
