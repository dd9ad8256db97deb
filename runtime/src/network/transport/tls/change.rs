//! Selects and verifies TLS certificates during a key change. Some members then have certificates
//! from the new CA (certificate authority), and others from the old CA. All members trust each
//! other, and each peer is sent the certificate that it can verify.
//!
//! A server lists the CAs that it trusts in the handshake (RFC 8446, section 4.2.4). A client lists
//! its CAs in the form of ALPN protocol names (RFC 7301). These names are only hints for the choice
//! of certificate, and the server negotiates no protocol from them.

use std::sync::Arc;

use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{
        ResolvesClientCert, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ClientHello, ResolvesServerCert,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};

use super::{Credentials, TlsError};
use crate::network::cluster::change::KeyChange;

/// Returns the ALPN protocol name with which a client announces that it trusts a CA.
pub(super) fn knows(authority: &CertificateDer<'_>) -> Vec<u8> {
    let digest = blake3::hash(authority);
    format!("havre-knows-{}", &digest.to_hex()[..16]).into_bytes()
}

/// One value for the current certificates, and one for those from before each unfinished key
/// change, newest first.
#[derive(Debug, Clone)]
pub(super) struct PresentOrEarlier<T> {
    present: T,
    earlier: Vec<T>,
    change: Arc<KeyChange>,
}

impl<T> PresentOrEarlier<T> {
    /// Makes a value from each of `all`, which begins with the current credentials.
    pub(super) fn of(
        all: &[&Credentials],
        change: &Arc<KeyChange>,
        make: impl Fn(&Credentials) -> Result<T, TlsError>,
    ) -> Result<Self, TlsError> {
        let mut earlier = all.iter().map(|it| make(it)).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { present: earlier.remove(0), earlier, change: Arc::clone(change) })
    }

    fn earlier(&self) -> &[T] {
        if self.change.under_way() { &self.earlier } else { &[] }
    }

    /// Returns the newest valid value that `fits`, or else the current one.
    fn choose(&self, fits: impl Fn(&T) -> bool) -> &T {
        let mut valid = [&self.present].into_iter().chain(self.earlier());
        valid.find(|it| fits(it)).unwrap_or(&self.present)
    }

    /// Returns the first success of `check`, or else its error for the current value.
    fn verify<R>(&self, check: impl Fn(&T) -> Result<R, Error>) -> Result<R, Error> {
        let by_earlier = || self.earlier().iter().find_map(|it| check(it).ok());
        check(&self.present).or_else(|error| by_earlier().ok_or(error))
    }
}

/// A certificate that this node can present. A peer that trusts the certificate's CA announces one
/// of the two names below.
#[derive(Debug, Clone)]
pub(super) struct OfferedCertificate {
    pub(super) key: Arc<CertifiedKey>,
    /// The name that clients announce. See [`knows`].
    pub(super) known_as: Vec<u8>,
    /// The name that servers announce.
    pub(super) authority: DistinguishedName,
}

impl ResolvesServerCert for PresentOrEarlier<OfferedCertificate> {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let known = Vec::from_iter(hello.alpn().into_iter().flatten());
        Some(Arc::clone(&self.choose(|shown| known.contains(&shown.known_as.as_slice())).key))
    }
}

impl ResolvesClientCert for PresentOrEarlier<OfferedCertificate> {
    fn resolve(&self, hints: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.choose(|shown| hints.contains(&shown.authority.as_ref())).key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ServerCertVerifier for PresentOrEarlier<Arc<WebPkiServerVerifier>> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(|it| it.verify_server_cert(certificate, intermediates, name, ocsp, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.present.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.present.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.present.supported_verify_schemes()
    }
}

/// Verifies client certificates, and announces both CAs to clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) verifiers: PresentOrEarlier<Arc<dyn ClientCertVerifier>>,
    pub(super) hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verifiers.verify(|it| it.verify_client_cert(certificate, intermediates, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifiers.present.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifiers.present.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifiers.present.supported_verify_schemes()
    }
}
