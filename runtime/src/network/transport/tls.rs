//! TLS 1.3 between the data paths of two nodes: both show a certificate of the cluster's own
//! authority, and each checks that the other is the node it means to talk to.

mod change;

use std::{net::IpAddr, sync::Arc};

use havre_core::ids::NodeId;
use rustls::{
    CertificateError, CipherSuite, ClientConfig, ConfigBuilder, Error as RustlsError,
    RootCertStore, ServerConfig, WantsVerifier,
    client::{ResolvesClientCert, WebPkiServerVerifier, verify_server_name},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::{Acceptor, ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::CertifiedKey,
};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector, client, server};
use x509_parser::prelude::{FromDer, X509Certificate};

use self::change::{ClientVerifier, OfferedCertificate, PresentOrEarlier};
use crate::network::{
    cluster::{
        authority::host_name,
        change::{EarlierKeys, KeyChange},
    },
    redacted::Redacted,
};

/// Why two nodes do not trust each other.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TlsError {
    /// Past its end, or before its beginning.
    #[error(
        "the certificate of {whose} is not valid now (valid until {until}): set the clock, or \
         make new certificates with `havre cluster renew`"
    )]
    Expired {
        /// The peer, or this node if the peer refused its certificate.
        whose: String,
        until: String,
    },
    #[error(
        "{whose} is not a member of this cluster: run `havre cluster join` there with the bundle \
         that belongs to this cluster"
    )]
    NotThisCluster {
        /// The peer's name, or words for an unknown machine that connects.
        whose: String,
    },
    /// The other side does not know this node's authority.
    #[error(
        "{whose} does not accept this node's certificate: run `havre cluster join` on both nodes \
         with bundles that were made together"
    )]
    NotAccepted {
        /// The peer's name, or words for an unknown machine that connects.
        whose: String,
    },
    #[error(
        "expected node \"{expected}\" but another member answers: check the addresses in \
         cluster.xml"
    )]
    WrongNode {
        /// Its name in `cluster.xml`.
        expected: String,
    },
    #[error("a member answers that is not in cluster.xml: install the same cluster.xml everywhere")]
    UnknownNode,
    #[error("the certificate or key installed here is damaged ({0}): repeat `havre cluster join`")]
    Damaged(String),
    /// The connection broke, or the other side does not speak TLS.
    #[error("secure connection failed: {0}")]
    Connection(String),
}

/// The certificates and checks with which one node protects its streams to the others.
#[derive(Debug, Clone)]
pub struct StreamSecurity {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    nodes: Vec<String>,
    present: Arc<Credentials>,
    homes: Vec<IpAddr>,
}

/// A member's certificate and key, with the authority that issued them.
#[derive(Debug)]
struct Credentials {
    authority: CertificateDer<'static>,
    roots: Arc<RootCertStore>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl Credentials {
    /// Reads PEM texts; `own` names the member in errors.
    fn read(
        authority: &str,
        certificate: &str,
        private_key: &Redacted<String>,
        own: &str,
    ) -> Result<Self, TlsError> {
        let damaged = |what: &str| TlsError::Damaged(format!("{what} of {own}"));
        let authority = CertificateDer::from_pem_slice(authority.as_bytes())
            .map_err(|_| damaged("authority"))?;
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|_| damaged("certificate"))?;
        let key = PrivateKeyDer::from_pem_slice(private_key.expose().as_bytes())
            .map_err(|_| damaged("private key"))?;
        let mut roots = RootCertStore::empty();
        roots.add(authority.clone()).map_err(|_| damaged("authority"))?;
        Ok(Self { authority, roots: Arc::new(roots), certificate, key })
    }

    fn judge_of_servers(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
        let (roots, provider) = (Arc::clone(&self.roots), Arc::clone(provider));
        WebPkiServerVerifier::builder_with_provider(roots, provider).build().map_err(damaged)
    }

    fn judge_of_clients(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let (roots, provider) = (Arc::clone(&self.roots), Arc::clone(provider));
        WebPkiClientVerifier::builder_with_provider(roots, provider).build().map_err(damaged)
    }

    fn shown(&self, provider: &CryptoProvider) -> Result<OfferedCertificate, TlsError> {
        let chain = vec![self.certificate.clone()];
        let key = CertifiedKey::from_der(chain, self.key.clone_key(), provider).map_err(damaged)?;
        let authority = self.roots.subjects().remove(0);
        Ok(OfferedCertificate {
            key: Arc::new(key),
            known_as: change::knows(&self.authority),
            authority,
        })
    }
}

fn damaged(error: impl std::fmt::Display) -> TlsError {
    TlsError::Damaged(error.to_string())
}

impl StreamSecurity {
    /// Makes it from PEM texts. `nodes` are the names of the cluster, in the order of their ids;
    /// `own` is this node's.
    ///
    /// # Errors
    /// The texts are damaged.
    pub fn new(
        authority: &str,
        certificate: &str,
        private_key: &Redacted<String>,
        nodes: Vec<String>,
        own: &str,
    ) -> Result<Self, TlsError> {
        let present = Credentials::read(authority, certificate, private_key, own)?;
        let provider = Arc::new(provider());
        let mut client = tls13(ClientConfig::builder_with_provider(Arc::clone(&provider)))?
            .with_webpki_verifier(present.judge_of_servers(&provider)?)
            .with_client_auth_cert(vec![present.certificate.clone()], present.key.clone_key())
            .map_err(damaged)?;
        let server = tls13(ServerConfig::builder_with_provider(Arc::clone(&provider)))?
            .with_client_cert_verifier(present.judge_of_clients(&provider)?)
            .with_single_cert(vec![present.certificate.clone()], present.key.clone_key())
            .map_err(damaged)?;
        client.alpn_protocols = vec![change::knows(&present.authority)];
        let (client, server, present) = (Arc::new(client), Arc::new(server), Arc::new(present));
        Ok(Self { client, server, nodes, present, homes: Vec::new() })
    }

    /// The same member while certificates are changed: it uses the `earlier` ones with members that
    /// do not have new ones yet.
    ///
    /// # Errors
    /// The earlier texts are damaged.
    pub fn changed(self, earlier: &EarlierKeys, change: Arc<KeyChange>) -> Result<Self, TlsError> {
        let EarlierKeys { authority, certificate, private_key, .. } = earlier;
        let before = Credentials::read(authority, certificate, private_key, "this node")?;
        let (present, provider) = (&self.present, Arc::new(provider()));
        let shown = Arc::new(PresentOrEarlier {
            present: present.shown(&provider)?,
            earlier: before.shown(&provider)?,
            change: Arc::clone(&change),
        });
        let servers = PresentOrEarlier {
            present: present.judge_of_servers(&provider)?,
            earlier: before.judge_of_servers(&provider)?,
            change: Arc::clone(&change),
        };
        let verifiers = PresentOrEarlier {
            present: present.judge_of_clients(&provider)?,
            earlier: before.judge_of_clients(&provider)?,
            change,
        };
        let hints = [present.roots.subjects(), before.roots.subjects()].concat();
        let mut client = tls13(ClientConfig::builder_with_provider(Arc::clone(&provider)))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers))
            .with_client_cert_resolver(Arc::clone(&shown) as Arc<dyn ResolvesClientCert>);
        client.alpn_protocols = [present, &before].map(|one| change::knows(&one.authority)).into();
        let mut server = tls13(ServerConfig::builder_with_provider(provider))?
            .with_client_cert_verifier(Arc::new(ClientVerifier { verifiers, hints }))
            .with_cert_resolver(shown);
        // No sessions are resumed: that would skip the check of a certificate that may be invalid
        // by now.
        client.resumption = rustls::client::Resumption::disabled();
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server), ..self })
    }

    /// Sets the configured addresses of the members, from which their connections are expected.
    #[must_use]
    pub fn at(self, homes: Vec<IpAddr>) -> Self {
        Self { homes: homes.iter().map(IpAddr::to_canonical).collect(), ..self }
    }

    /// The configured addresses of the members, as far as `cluster.xml` has addresses and not
    /// names.
    pub fn homes(&self) -> &[IpAddr] {
        &self.homes
    }

    /// For connecting: presents this node's certificate.
    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }

    /// For accepting connections: presents this node's certificate and demands the peer's.
    ///
    /// Whoever uses this directly must check the peer's name: see [`server_name`].
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// The name that the certificate of a node must carry.
    pub fn name_of(&self, node: NodeId) -> Option<ServerName<'static>> {
        server_name(self.nodes.get(usize::from(node.0))?)
    }

    /// The name of a node, for people.
    pub fn name_in_words(&self, node: NodeId) -> &str {
        self.nodes.get(usize::from(node.0)).map_or("?", String::as_str)
    }

    /// The date on which this node's own certificate ends.
    pub fn own_end(&self) -> String {
        end_of(&self.present.certificate)
    }

    /// Seconds from `now_s` (seconds since 1970) to the end of this node's own certificate.
    pub fn own_rest(&self, now_s: i64) -> Option<i64> {
        let (_, certificate) = X509Certificate::from_der(&self.present.certificate).ok()?;
        Some(certificate.validity().not_after.timestamp() - now_s)
    }

    /// Connects to `peer` over an open stream.
    ///
    /// # Errors
    /// The other side is not `peer`, or the connection broke.
    pub async fn connect<S>(
        &self,
        stream: S,
        peer: NodeId,
    ) -> Result<client::TlsStream<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let expected = self.nodes.get(usize::from(peer.0)).ok_or(TlsError::UnknownNode)?;
        let name = self.name_of(peer).ok_or(TlsError::UnknownNode)?;
        let connected = TlsConnector::from(self.client()).connect(name, stream).await;
        connected.map_err(|error| explain(&error, expected))
    }

    /// Accepts a member over an open stream; says which one it is.
    ///
    /// # Errors
    /// The other side is not a member, or the connection broke.
    pub async fn accept<S>(&self, stream: S) -> Result<(NodeId, server::TlsStream<S>), TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let begun = self.begin(stream).await?;
        self.finish(begun).await
    }

    /// Waits for the first message of the other side's handshake.
    ///
    /// # Errors
    /// The other side does not speak TLS, or the connection broke.
    pub async fn begin<S>(&self, stream: S) -> Result<StartHandshake<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        begun.map_err(|error| explain(&error, "the connecting machine"))
    }

    /// Completes a handshake; says which member the other side is.
    ///
    /// # Errors
    /// The other side is not a member, or the connection broke.
    pub async fn finish<S>(
        &self,
        begun: StartHandshake<S>,
    ) -> Result<(NodeId, server::TlsStream<S>), TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let accepted = begun.into_stream(self.server()).await;
        let stream = accepted.map_err(|error| explain(&error, "the connecting machine"))?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let node = shown.and_then(|shown| self.node_in(shown)).ok_or(TlsError::UnknownNode)?;
        Ok((node, stream))
    }

    fn node_in(&self, certificate: &CertificateDer<'_>) -> Option<NodeId> {
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        let index = self.nodes.iter().position(|name| {
            server_name(name).is_some_and(|name| verify_server_name(&parsed, &name).is_ok())
        })?;
        u16::try_from(index).ok().map(NodeId)
    }
}

/// The name that certificates carry for the node of that name.
pub fn server_name(node: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host_name(node)).ok()
}

/// What a failed handshake means, in words that lead to the remedy. `whose` is the other side.
pub fn explain(error: &std::io::Error, whose: &str) -> TlsError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<RustlsError>());
    match inner {
        Some(error) => explain_tls(error, whose),
        None => TlsError::Connection(error.to_string()),
    }
}

/// What an error of rustls means. `whose` is the other side.
pub fn explain_tls(error: &RustlsError, whose: &str) -> TlsError {
    use rustls::AlertDescription as Alert;
    let whose = whose.to_owned();
    match error {
        RustlsError::InvalidCertificate(certificate) => match certificate {
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => {
                TlsError::Expired { whose, until: until(certificate) }
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                TlsError::WrongNode { expected: whose }
            }
            _ => TlsError::NotThisCluster { whose },
        },
        RustlsError::NoCertificatesPresented => TlsError::NotThisCluster { whose },
        RustlsError::AlertReceived(Alert::CertificateExpired) => {
            let until = "see `havre cluster state` here".to_owned();
            TlsError::Expired { whose: format!("this node, says {whose},"), until }
        }
        RustlsError::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::DecryptError,
        ) => TlsError::NotAccepted { whose },
        other => TlsError::Connection(other.to_string()),
    }
}

fn until(error: &CertificateError) -> String {
    let seconds = match error {
        CertificateError::ExpiredContext { not_after, .. } => not_after.as_secs(),
        CertificateError::NotValidYetContext { not_before, .. } => not_before.as_secs(),
        _ => return "unknown".to_owned(),
    };
    crate::events::time::date_of(seconds)
}

fn end_of(certificate: &CertificateDer<'_>) -> String {
    X509Certificate::from_der(certificate).map_or_else(
        |_| "unreadable".to_owned(),
        |(_, parsed)| {
            let end = parsed.validity().not_after.timestamp();
            crate::events::time::date_of(u64::try_from(end).unwrap_or(0))
        },
    )
}

/// The ciphers on offer: AES with 128-bit keys first, because the others cost a quarter more time.
fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    let first = CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != first);
    provider
}

fn tls13<S: rustls::ConfigSide>(
    builder: ConfigBuilder<S, rustls::WantsVersions>,
) -> Result<ConfigBuilder<S, WantsVerifier>, TlsError> {
    builder
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|e| TlsError::Damaged(e.to_string()))
}

#[cfg(test)]
mod tests;
