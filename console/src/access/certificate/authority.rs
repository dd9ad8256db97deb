//! The console's CA (certificate authority), which users add to their browsers. Its name
//! constraints (RFC 5280, 4.2.1.10) allow only the cluster's own names and addresses, so it cannot
//! be used to impersonate other sites.
//!
//! A node that finds no CA creates one, because it must serve browsers even when it is alone. When
//! nodes exchange their settings, the oldest CA wins, because browsers may already trust it.

use std::{cmp::Reverse, collections::BTreeSet, net::IpAddr, time::Duration};

use havre_runtime::network::cluster::{
    ClusterMembership,
    authority::{generate_key, year_of},
};
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};
use serde::{Deserialize, Serialize};

use super::{CertificateFiles, DAY_MS};
use crate::{
    access::{AccessError, secrets::ClusterSeal},
    shared::SharedSettings,
};

const PREFIX: &str = "authority/";
/// The CA is sealed (encrypted and authenticated) with a key that is derived from the cluster key
/// and this string. The CA is stored in the shared settings. It needs sealing because a lost
/// machine can still read and write those settings until a change of the cluster key is complete.
const PURPOSE: &str = "havre console authority 1";
const AUTHORITY_YEARS: i32 = 20;
/// Apple's systems refuse certificates that are valid for more than 825 days
/// (support.apple.com/103769).
const CERTIFICATE_DAYS: u64 = 800;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ConsoleCa {
    /// Increases when an administrator renews the CA. A higher generation wins regardless of age.
    pub(super) generation: u32,
    pub(super) made_ms: u64,
    pub(crate) name: String,
    /// The hosts that the name constraints allow.
    pub(crate) hosts: BTreeSet<String>,
    pub(crate) files: CertificateFiles,
}

impl ConsoleCa {
    pub(super) fn create(hosts: BTreeSet<String>, now_ms: u64) -> Result<Self, AccessError> {
        Self::with_key(&generate_key()?, hosts, now_ms)
    }

    /// Returns the same CA with further hosts allowed. Use this only for a CA that no browser has
    /// imported yet.
    pub(super) fn widened(self, hosts: &BTreeSet<String>) -> Result<Self, AccessError> {
        Self::with_key(&KeyPair::from_pem(&self.files.key)?, &self.hosts | hosts, self.made_ms)
    }

    fn with_key(key: &KeyPair, hosts: BTreeSet<String>, made_ms: u64) -> Result<Self, AccessError> {
        let name = format!("Havre console {}", &blake3::hash(key.public_key_raw()).to_hex()[..8]);
        let mut params = Self::params(&name);
        params.not_after = date_time_ymd(year_of(made_ms) + AUTHORITY_YEARS, 12, 31);
        params.name_constraints = Some(constraints(&hosts));
        let chain = params.self_signed(key)?.pem();
        let files = CertificateFiles { chain, key: key.serialize_pem() };
        Ok(Self { generation: 0, made_ms, name, hosts, files })
    }

    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params
    }

    /// Issues a server certificate. Hosts outside the name constraints are omitted. A browser then
    /// reports a name mismatch for such a host, which the user can bypass. A violated constraint
    /// could not be bypassed.
    pub(super) fn issue(
        &self,
        hosts: &BTreeSet<String>,
        now_ms: u64,
    ) -> Result<CertificateFiles, AccessError> {
        let mut params = CertificateParams::new(Vec::from_iter(hosts & &self.hosts))?;
        params.distinguished_name.push(DnType::CommonName, "Havre server");
        // Backdate by two days, for browsers whose clock is behind.
        let begin = Duration::from_millis(now_ms.saturating_sub(2 * DAY_MS));
        params.not_before = date_time_ymd(1970, 1, 1) + begin;
        params.not_after = params.not_before + Duration::from_millis(CERTIFICATE_DAYS * DAY_MS);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(Self::params(&self.name), KeyPair::from_pem(&self.files.key)?);
        let key = generate_key()?;
        let chain = params.signed_by(&key, &issuer)?.pem();
        Ok(CertificateFiles { chain, key: key.serialize_pem() })
    }

    pub(crate) fn in_force(own: &ClusterMembership, shared: &SharedSettings) -> Option<Self> {
        let seal = ClusterSeal::new(own, PURPOSE);
        let all = shared.under::<String>(PREFIX).into_values();
        let all = all.filter_map(|sealed| seal.open::<Self>(&sealed));
        all.min_by_key(|one| (Reverse(one.generation), one.made_ms))
    }

    pub(super) async fn share(
        &self,
        own: &ClusterMembership,
        shared: &SharedSettings,
    ) -> Result<(), AccessError> {
        // If the CA seems older than the cluster's own keys, the clock was wrong when the CA was
        // created. Such a CA must not win as the oldest.
        let made_ms = if self.made_ms < own.run_floor() { u64::MAX } else { self.made_ms };
        let sealed = ClusterSeal::new(own, PURPOSE).close(&Self { made_ms, ..self.clone() });
        Ok(shared.set(&format!("{PREFIX}{}", self.name), &sealed).await?)
    }
}

fn constraints(hosts: &BTreeSet<String>) -> NameConstraints {
    let subtree = |host: &String| match host.parse::<IpAddr>() {
        Ok(address) => {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(address, bits))
        }
        Err(_) => GeneralSubtree::DnsName(host.clone()),
    };
    // A permitted name also permits its subdomains. Exclude the subdomains of a name that could be
    // a top-level domain. Otherwise a server named `app` would let the CA certify every site under
    // `.app`.
    let is_word = |host: &&String| host.chars().all(|c| c.is_ascii_alphabetic());
    let below = hosts.iter().filter(is_word).map(|host| format!(".{host}"));
    let unused = below.filter(|end| !hosts.iter().any(|host| host.ends_with(end)));
    NameConstraints {
        permitted_subtrees: hosts.iter().map(subtree).collect(),
        excluded_subtrees: unused.map(GeneralSubtree::DnsName).collect(),
    }
}
