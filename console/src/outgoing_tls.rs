//! Decides which servers the console trusts when it connects to an outside service.
//! [`http`] sends requests to such a service.
//!
//! An administrator can give certificates to trust. Each one counts as a CA. A server that presents
//! exactly such a certificate is trusted too, because `openssl req -x509` marks a self-signed
//! certificate as a CA, and a CA's certificate is normally refused for a server.

pub(crate) mod http;
mod proxy;

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::ring,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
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

/// Parses the certificates in a PEM text, which may be empty. Returns `None` if any is invalid.
pub(crate) fn certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    let all: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().ok()?;
    let (good, bad) = RootCertStore::empty().add_parsable_certificates(all.clone());
    (bad == 0 && (good > 0 || pem.trim().is_empty())).then_some(all)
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

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[tokio::test]
    async fn a_self_signed_ca_certificate_is_trusted_only_if_it_was_given() {
        let [(own, key), (other, _)] = [(); 2].map(|()| {
            let mut parameters = CertificateParams::new(["a.example".to_owned()]).expect("a name");
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().expect("a key");
            (parameters.self_signed(&key).expect("a certificate").der().clone(), key)
        });
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let tls = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().expect("TLS").with_no_client_auth();
        let tls = tls.with_single_cert(vec![own.clone()], key.into()).expect("it fits");
        let server = TlsAcceptor::from(Arc::new(tls));
        for (given, is_trusted) in [(own, true), (other, false)] {
            let client = config(vec![given], SystemCas::Ignored).await.expect("a configuration");
            let (near, far) = tokio::io::duplex(1 << 16);
            let name = ServerName::try_from("a.example").expect("a name");
            let connected = TlsConnector::from(client).connect(name, near);
            assert_eq!(tokio::join!(connected, server.accept(far)).0.is_ok(), is_trusted);
        }
    }
}
