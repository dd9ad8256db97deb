//! Decides which servers the console trusts when it connects to an outside service.
//! [`http`] sends requests to such a service.
//!
//! An administrator can give certificates to trust. Each one counts as a CA. A server that presents
//! exactly such a certificate is trusted too, because `openssl req -x509` marks a self-signed
//! certificate as a CA, and a CA's certificate is normally refused for a server.
//!
//! A new Windows holds only a few public CAs, and fetches the others when its own verifier first
//! needs them. If no known CA has signed a certificate, that verifier therefore decides. It is not
//! asked first, because it blocks the console's thread for up to 10 s if it cannot fetch a
//! revocation list. Source: rustls-platform-verifier 0.7.1, README and `verification/windows.rs`.

pub(crate) mod http;
mod proxy;

use havre_runtime::system::tasks;
use std::sync::Arc;

use havre_runtime::network::transport::tls::ring_provider;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
};

/// Whether the CAs of the operating system are trusted besides the given certificates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SystemCas {
    Trusted,
    Ignored,
}

#[derive(Debug)]
struct PinningVerifier {
    pinned: Vec<CertificateDer<'static>>,
    usual: Arc<WebPkiServerVerifier>,
    /// The verifier of the operating system, which decides if `usual` does not know the issuer.
    platform: Option<Arc<dyn ServerCertVerifier>>,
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
    let verifier = Arc::new(blocking(move || PinningVerifier::new(given, system)).await?);
    let provider = Arc::new(ring_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(Arc::new(
        config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth(),
    ))
}

/// Checks the certificates that the server `host` has presented, its own first. This is for a
/// library that cannot use [`config`]. The handshake must have proved that the server holds the key
/// of its certificate.
pub(crate) async fn verify(
    given: Vec<CertificateDer<'static>>,
    host: &str,
    presented: Vec<Vec<u8>>,
) -> Result<(), Error> {
    let name = ServerName::try_from(host.to_owned()).map_err(general)?;
    let presented = Vec::from_iter(presented.into_iter().map(CertificateDer::from));
    blocking(move || {
        let (own, chain) = presented.split_first().ok_or(Error::NoCertificatesPresented)?;
        let verifier = PinningVerifier::new(given, SystemCas::Trusted)?;
        verifier.verify_server_cert(own, chain, &name, &[], UnixTime::now()).map(drop)
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tasks::spawn_blocking(work).await.map_err(general)?
}

fn general(error: impl ToString) -> Error {
    Error::General(error.to_string())
}

impl PinningVerifier {
    /// Blocks while it reads the system's CAs.
    fn new(given: Vec<CertificateDer<'static>>, system: SystemCas) -> Result<Self, Error> {
        let provider = Arc::new(ring_provider());
        let mut roots = RootCertStore::empty();
        if system == SystemCas::Trusted {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        roots.add_parsable_certificates(given.clone());
        #[cfg(not(windows))]
        let platform = None;
        #[cfg(windows)]
        let platform: Option<Arc<dyn ServerCertVerifier>> = match system {
            SystemCas::Trusted => {
                Some(Arc::new(rustls_platform_verifier::Verifier::new(Arc::clone(&provider))?))
            }
            SystemCas::Ignored => None,
        };
        let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider);
        Ok(Self { pinned: given, usual: usual.build().map_err(general)?, platform })
    }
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
        match (self.usual.verify_server_cert(own, chain, name, ocsp, now), &self.platform) {
            (Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)), Some(platform)) => {
                platform.verify_server_cert(own, chain, name, ocsp, now)
            }
            (verified, _) => verified,
        }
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

    #[test]
    fn the_platform_decides_about_a_ca_that_is_not_in_the_store() {
        let [stored, fetched, unknown] = ["stored", "fetched", "unknown"].map(|name| {
            let mut parameters = CertificateParams::default();
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
            let key = KeyPair::generate().expect("a key");
            rcgen::CertifiedIssuer::self_signed(parameters, key).expect("a CA")
        });
        let [mut verifier, platform] = [&stored, &fetched]
            .map(|ca| PinningVerifier::new(vec![ca.der().clone()], SystemCas::Ignored))
            .map(|verifier| verifier.expect("a verifier"));
        assert!(verifier.platform.replace(Arc::new(platform)).is_none());
        for (ca, host, is_trusted) in [
            (&stored, "a.example", true),
            (&fetched, "a.example", true),
            (&fetched, "b.example", false),
            (&unknown, "a.example", false),
        ] {
            let server = CertificateParams::new(["a.example".to_owned()]).expect("a name");
            let own = server.signed_by(&KeyPair::generate().expect("a key"), ca).expect("signed");
            let name = ServerName::try_from(host).expect("a name");
            let verified = verifier.verify_server_cert(own.der(), &[], &name, &[], UnixTime::now());
            assert_eq!(verified.is_ok(), is_trusted, "{verified:?}");
        }
    }

    #[tokio::test]
    async fn a_self_signed_ca_certificate_is_trusted_only_if_it_was_given() {
        let [(own, key), (other, _)] = [(); 2].map(|()| {
            let mut parameters = CertificateParams::new(["a.example".to_owned()]).expect("a name");
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let key = KeyPair::generate().expect("a key");
            (parameters.self_signed(&key).expect("a certificate").der().clone(), key)
        });
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let tls = ServerConfig::builder_with_provider(Arc::new(ring_provider()));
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
