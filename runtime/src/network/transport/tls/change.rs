//! Certificates while they are changed: members of the new authority and of the old one trust each
//! other, and each is shown the certificate that it can check.
//!
//! A server names the authorities that it knows (RFC 8446, section 4.2.4). A client names them as
//! application protocols (RFC 7301), of which the server selects none.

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

/// The protocol name by which a client says that it knows an authority.
pub(super) fn knows(authority: &CertificateDer<'_>) -> Vec<u8> {
    let digest = blake3::hash(authority);
    format!("havre-knows-{}", &digest.to_hex()[..16]).into_bytes()
}

/// A value for the present certificates, and one for those before the change.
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

/// A certificate to show, and by which names a peer says that it knows the authority behind it.
#[derive(Debug, Clone)]
pub(super) struct OfferedCertificate {
    pub(super) key: Arc<CertifiedKey>,
    /// The name that clients use: see [`knows`].
    pub(super) known_as: Vec<u8>,
    /// The name that servers use.
    pub(super) authority: DistinguishedName,
}

impl ResolvesServerCert for PresentOrEarlier<OfferedCertificate> {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let mut known = hello.alpn().into_iter().flatten();
        let earlier = self.earlier().filter(|earlier| {
            // A client that knows both authorities is shown the present certificate.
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

/// Checks the certificates of clients, and names both authorities to them.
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
