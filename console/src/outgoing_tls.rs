//! Decides which servers the console trusts when it connects to a webhook or an LDAP directory.
//!
//! An administrator can give certificates to trust. Each one counts as a CA. A server that presents
//! exactly such a certificate is trusted too, because `openssl req -x509` marks a self-signed
//! certificate as a CA, and a CA's certificate is normally refused for a server.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::ring,
    pki_types::{CertificateDer, ServerName, UnixTime},
};

/// Whether the CAs of the operating system are trusted besides the given certificates.
#[derive(PartialEq, Eq)]
pub(crate) enum SystemCas {
    Trusted,
    Ignored,
}

#[derive(Debug)]
struct PinningVerifier {
    pinned: Vec<CertificateDer<'static>>,
    usual: Arc<WebPkiServerVerifier>,
}

pub(crate) async fn config(
    given: Vec<CertificateDer<'static>>,
    system: SystemCas,
) -> Result<Arc<ClientConfig>, Error> {
    let general = |error: &dyn ToString| Error::General(error.to_string());
    let mut roots = RootCertStore::empty();
    if system == SystemCas::Trusted {
        let loaded = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
        roots.add_parsable_certificates(loaded.map_err(|error| general(&error))?.certs);
    }
    roots.add_parsable_certificates(given.clone());
    let provider = Arc::new(ring::default_provider());
    let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let usual = usual.build().map_err(|error| general(&error))?;
    let verifier = Arc::new(PinningVerifier { pinned: given, usual });
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(Arc::new(
        config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth(),
    ))
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.contains(own) {
            return Ok(ServerCertVerified::assertion());
        }
        self.usual.verify_server_cert(own, chain, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
