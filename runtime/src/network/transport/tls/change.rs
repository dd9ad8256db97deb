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

use crate::network::cluster::change::KeyChange;

/// Returns the ALPN protocol name with which a client announces that it trusts a CA.
pub(super) fn knows(authority: &CertificateDer<'_>) -> Vec<u8> {
    let digest = blake3::hash(authority);
    format!("havre-knows-{}", &digest.to_hex()[..16]).into_bytes()
}

/// A pair of values: one for the current certificates, and one for the certificates from before the
/// key change.
#[derive(Debug, Clone)]
pub(super) struct PresentOrEarlier<T> {
    pub(super) present: T,
    pub(super) earlier: T,
    pub(super) change: Arc<KeyChange>,
}

impl<T> PresentOrEarlier<T> {
    fn earlier(&self) -> Option<&T> {
        self.change.under_way().then_some(&self.earlier)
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
        let mut known = hello.alpn().into_iter().flatten();
        let earlier = self.earlier().filter(|earlier| {
            // A client that trusts both CAs is sent the current certificate.
            let mut found = false;
            known.all(|name| {
                found |= name == earlier.known_as;
                name != self.present.known_as
            }) && found
        });
        Some(Arc::clone(&earlier.unwrap_or(&self.present).key))
    }
}

impl ResolvesClientCert for PresentOrEarlier<OfferedCertificate> {
    fn resolve(&self, hints: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let hinted = |shown: &OfferedCertificate| hints.contains(&shown.authority.as_ref());
        let earlier = self.earlier().filter(|earlier| hinted(earlier) && !hinted(&self.present));
        Some(Arc::clone(&earlier.unwrap_or(&self.present).key))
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
        let by = |verifier: &Arc<WebPkiServerVerifier>| {
            verifier.verify_server_cert(certificate, intermediates, name, ocsp, now)
        };
        by(&self.present)
            .or_else(|error| self.earlier().and_then(|earlier| by(earlier).ok()).ok_or(error))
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
        let by = |verifier: &Arc<dyn ClientCertVerifier>| {
            verifier.verify_client_cert(certificate, intermediates, now)
        };
        by(&self.verifiers.present).or_else(|error| {
            self.verifiers.earlier().and_then(|earlier| by(earlier).ok()).ok_or(error)
        })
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
