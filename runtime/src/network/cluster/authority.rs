//! The cluster's own CA (certificate authority).
//!
//! Certificates are valid from 1975 until twenty years after they were issued. The early start lets
//! a machine with a dead clock battery keep replicating. The late end keeps unattended clusters
//! from stopping when a certificate expires.

use data_encoding::HEXLOWER_PERMISSIVE;
use havre_core::ids::ClusterId;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use thiserror::Error;

use crate::network::redacted::Redacted;

/// The number of years for which certificates are valid.
const VALID_YEARS: i32 = 20;

/// The earliest plausible year. A clock that shows an earlier year has not been set.
const YEAR_MIN: i32 = 2026;

#[derive(Debug, Error)]
#[error("cannot create a certificate: {0}")]
pub struct CertificateError(#[from] rcgen::Error);

/// The CA that signs the certificates of a cluster's members. It exists only while the certificates
/// are issued, because its private key is never stored.
#[derive(Debug)]
pub struct ClusterCa {
    certificate: String,
    params: CertificateParams,
    key: Redacted<KeyPair>,
    year: i32,
}

/// A member's certificate and its private key.
#[derive(Debug)]
pub struct NodeCertificate {
    /// The certificate, in PEM format.
    pub pem: String,
    /// The private key, in PEM format.
    pub key_pem: Redacted<String>,
}

/// Generates the key of a certificate. Every request to another node makes a full handshake, which
/// takes several times as long with rcgen's default curve, P-384.
///
/// # Errors
/// The operating system's random number generator fails.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

impl ClusterCa {
    /// Creates a CA for a cluster. `year` is the current year.
    ///
    /// # Errors
    /// The operating system's random number generator fails.
    pub fn create(cluster: ClusterId, year: i32) -> Result<Self, CertificateError> {
        let key = generate_key()?;
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(year + VALID_YEARS, 12, 31);
        params.distinguished_name = named(&authority_name(cluster, key.public_key_raw()));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { certificate, params, key: Redacted::new(key), year })
    }

    /// Returns the CA's own certificate, in PEM format.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Issues a certificate for the member `name`.
    ///
    /// # Errors
    /// The operating system's random number generator fails.
    pub fn issue(&self, name: &str) -> Result<NodeCertificate, CertificateError> {
        let key = generate_key()?;
        let issuer = Issuer::from_params(&self.params, self.key.expose());
        let mut params = CertificateParams::new(vec![host_name(name)])?;
        params.not_after = date_time_ymd(self.year + VALID_YEARS, 12, 31);
        params.distinguished_name = named(name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let pem = params.signed_by(&key, &issuer)?.pem();
        Ok(NodeCertificate { pem, key_pem: Redacted::new(key.serialize_pem()) })
    }
}

fn named(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

/// Returns a unique name for a CA. The name is a hash, so that it does not reveal the cluster id.
/// Any client that connects can read the name in the certificates.
fn authority_name(cluster: ClusterId, public_key: &[u8]) -> String {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&cluster.0.to_be_bytes()).update(public_key);
    format!("Havre {}", HEXLOWER_PERMISSIVE.encode(&hasher.finalize().as_bytes()[..8]))
}

/// Returns the host name that a node's certificate contains. A node name that is a plain host name
/// is used unchanged. Any other name is encoded in hexadecimal, so that different node names never
/// map to the same host name.
pub fn host_name(node: &str) -> String {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let is_plain = !node.is_empty()
        && node.len() <= 63
        && node.chars().all(plain)
        && !node.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        && !node.ends_with('-')
        && !node.starts_with("x--");
    if is_plain {
        return node.to_owned();
    }
    let digits = HEXLOWER_PERMISSIVE.encode(node.as_bytes());
    let labels: Vec<String> = digits
        .as_bytes()
        .chunks(60)
        .map(|c| format!("x--{}", String::from_utf8_lossy(c)))
        .collect();
    if labels.is_empty() { "x--".to_owned() + "0" } else { labels.join(".") }
}

/// Returns the year of a time in milliseconds since 1970, but never less than `YEAR_MIN`.
pub fn year_of(now_ms: u64) -> i32 {
    crate::events::time::utc(now_ms / 1_000).year().clamp(YEAR_MIN, 9_000)
}
