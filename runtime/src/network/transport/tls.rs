//! Mutual TLS 1.3 for the streams between two nodes. Both nodes present a certificate issued by the
//! cluster's own CA (certificate authority), and each checks that the other is the expected node.

mod change;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use havre_core::ids::NodeId;
use rustls::{
    CertificateError, CipherSuite, ClientConfig, ConfigBuilder, Error as RustlsError, NamedGroup,
    RootCertStore, ServerConfig, WantsVerifier,
    client::{
        ResolvesClientCert, WebPkiServerVerifier, danger::ServerCertVerifier, verify_server_name,
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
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

/// The reason why a secure connection between two nodes failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TlsError {
    /// A certificate has expired or is not valid yet.
    #[error(
        "the certificate of {whose} is not valid now (valid until {until}): set the clock, or \
         issue new certificates with `havre cluster renew`"
    )]
    Expired {
        /// The owner of the certificate. This is normally the peer. If the peer rejected this
        /// node's certificate, it is this node.
        whose: String,
        until: String,
    },
    #[error(
        "{whose} is not a member of this cluster: run `havre cluster join` there with the bundle \
         that belongs to this cluster, or here if this machine has missed a renewal"
    )]
    NotThisCluster {
        /// The peer's name, or a description of the client if it is unknown.
        whose: String,
    },
    /// The peer does not trust the CA that issued this node's certificate.
    #[error(
        "{whose} does not accept this node's certificate: run `havre cluster join` on both nodes \
         with bundles that were made together"
    )]
    NotAccepted {
        /// The peer's name, or a description of the client if it is unknown.
        whose: String,
    },
    #[error(
        "expected node \"{expected}\" but another member answers: check the addresses in \
         cluster.xml"
    )]
    WrongNode {
        /// The name of the expected node in `cluster.xml`.
        expected: String,
    },
    #[error("the peer is not listed in cluster.xml: install the same cluster.xml everywhere")]
    UnknownNode,
    #[error("the certificate or key installed here is damaged ({0}): repeat `havre cluster join`")]
    Damaged(String),
    /// The connection broke, or the peer does not use TLS.
    #[error("secure connection failed: {0}")]
    Connection(String),
}

/// The TLS configuration with which one node protects its streams to the other nodes.
#[derive(Debug, Clone)]
pub struct StreamSecurity {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    nodes: Vec<String>,
    /// The name for which each node's certificate is issued.
    certified: BTreeMap<NodeId, String>,
    present: Arc<Credentials>,
    member_addresses: Vec<IpAddr>,
}

/// A member's certificate and private key, and the CA that issued the certificate.
#[derive(Debug)]
struct Credentials {
    authority: CertificateDer<'static>,
    roots: Arc<RootCertStore>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl Credentials {
    /// Parses the PEM texts. Further trusted CAs may follow the first one in `authority`. `own` is
    /// the member's name, for error messages.
    fn read(
        authority: &str,
        certificate: &str,
        private_key: &Redacted<String>,
        own: &str,
    ) -> Result<Self, TlsError> {
        let damaged = |what: &str| TlsError::Damaged(format!("{what} of {own}"));
        let trusted: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(authority.as_bytes()).collect();
        let trusted = trusted.map_err(|_| damaged("CA certificate"))?;
        let authority = trusted.first().cloned().ok_or_else(|| damaged("CA certificate"))?;
        let certificate = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|_| damaged("certificate"))?;
        let key = PrivateKeyDer::from_pem_slice(private_key.expose().as_bytes())
            .map_err(|_| damaged("private key"))?;
        let mut roots = RootCertStore::empty();
        trusted
            .into_iter()
            .try_for_each(|it| roots.add(it))
            .map_err(|_| damaged("CA certificate"))?;
        Ok(Self { authority, roots: Arc::new(roots), certificate, key })
    }

    fn server_verifier(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<WebPkiServerVerifier>, TlsError> {
        let (roots, provider) = (Arc::clone(&self.roots), Arc::clone(provider));
        WebPkiServerVerifier::builder_with_provider(roots, provider).build().map_err(damaged)
    }

    fn client_verifier(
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
    /// Builds the configuration from PEM texts. `nodes` lists the names of the cluster's nodes,
    /// indexed by node id. `own` is the name of this node.
    ///
    /// # Errors
    /// A certificate or the key is damaged.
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
            .with_webpki_verifier(present.server_verifier(&provider)?)
            .with_client_auth_cert(vec![present.certificate.clone()], present.key.clone_key())
            .map_err(damaged)?;
        let server = tls13(ServerConfig::builder_with_provider(Arc::clone(&provider)))?
            .with_client_cert_verifier(present.client_verifier(&provider)?)
            .with_single_cert(vec![present.certificate.clone()], present.key.clone_key())
            .map_err(damaged)?;
        client.alpn_protocols = vec![change::knows(&present.authority)];
        let (client, server, present) = (Arc::new(client), Arc::new(server), Arc::new(present));
        let certified = (0..).map(NodeId).zip(nodes.iter().cloned()).collect();
        Ok(Self { client, server, nodes, certified, present, member_addresses: Vec::new() })
    }

    /// Sets the names for which the nodes' certificates are issued. By default, they are the nodes'
    /// own names.
    #[must_use]
    pub fn certifying(self, certified: BTreeMap<NodeId, String>) -> Self {
        Self { certified, ..self }
    }

    /// Returns the configuration for use during a key change. It uses the `earlier` certificates
    /// with members that do not have new certificates yet.
    ///
    /// # Errors
    /// An earlier certificate or the earlier key is damaged.
    pub fn changed(
        self,
        earlier: &[EarlierKeys],
        change: Arc<KeyChange>,
    ) -> Result<Self, TlsError> {
        let read = |old: &EarlierKeys| {
            Credentials::read(&old.authority, &old.certificate, &old.private_key, "this node")
        };
        let before = earlier.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let all = Vec::from_iter([&*self.present].into_iter().chain(&before));
        let provider = Arc::new(provider());
        let shown = Arc::new(PresentOrEarlier::of(&all, &change, |it| it.shown(&provider))?);
        let servers = PresentOrEarlier::of(&all, &change, |it| it.server_verifier(&provider))?;
        let verifiers = PresentOrEarlier::of(&all, &change, |it| it.client_verifier(&provider))?;
        let hints = all.iter().flat_map(|one| one.roots.subjects()).collect();
        let mut client = tls13(ClientConfig::builder_with_provider(Arc::clone(&provider)))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers))
            .with_client_cert_resolver(Arc::clone(&shown) as Arc<dyn ResolvesClientCert>);
        client.alpn_protocols = all.iter().map(|one| change::knows(&one.authority)).collect();
        let mut server = tls13(ServerConfig::builder_with_provider(provider))?
            .with_client_cert_verifier(Arc::new(ClientVerifier { verifiers, hints }))
            .with_cert_resolver(shown);
        // Disable session resumption. A resumed session skips the certificate check, although the
        // certificate may have become invalid in the meantime.
        client.resumption = rustls::client::Resumption::disabled();
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server), ..self })
    }

    /// Sets the members' configured addresses. Members are expected to connect from these
    /// addresses.
    #[must_use]
    pub fn at(self, member_addresses: Vec<IpAddr>) -> Self {
        Self {
            member_addresses: member_addresses.iter().map(IpAddr::to_canonical).collect(),
            ..self
        }
    }

    /// Returns the members' IP addresses from `cluster.xml`. Members that are configured by host
    /// name are not included.
    pub fn member_addresses(&self) -> &[IpAddr] {
        &self.member_addresses
    }

    /// Returns the client configuration, which presents this node's certificate.
    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }

    /// Returns the server configuration, which presents this node's certificate and requires the
    /// client's certificate.
    ///
    /// A caller that uses this configuration directly must check the peer's name. See
    /// [`server_name`].
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// Returns the name that the certificate of `node` must contain.
    pub fn name_of(&self, node: NodeId) -> Option<ServerName<'static>> {
        server_name(self.certified.get(&node)?)
    }

    /// Returns the name of `node` for use in messages.
    pub fn name_in_words(&self, node: NodeId) -> &str {
        self.nodes.get(usize::from(node.0)).map_or("?", String::as_str)
    }

    /// Returns the date on which this node's certificate expires.
    pub fn own_end(&self) -> String {
        end_of(&self.present.certificate)
    }

    /// Returns the number of seconds until this node's certificate expires. `now_s` is the current
    /// time in seconds since 1970.
    pub fn own_rest(&self, now_s: i64) -> Option<i64> {
        let (_, certificate) = X509Certificate::from_der(&self.present.certificate).ok()?;
        Some(certificate.validity().not_after.timestamp() - now_s)
    }

    /// Performs the client handshake with `peer` on an open stream.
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

    /// Returns whether `peer` has presented a certificate of the current CA on `stream`, rather
    /// than one from before an unfinished renewal.
    pub(crate) fn is_current<S>(&self, stream: &client::TlsStream<S>, peer: NodeId) -> bool {
        let verify = || {
            let shown = stream.get_ref().1.peer_certificates()?.first()?;
            let verifier = self.present.server_verifier(&Arc::new(provider())).ok()?;
            verifier.verify_server_cert(shown, &[], &self.name_of(peer)?, &[], UnixTime::now()).ok()
        };
        verify().is_some()
    }

    /// Performs the server handshake on an open stream, and returns which member the client is.
    ///
    /// # Errors
    /// The client is not a member, or the connection broke.
    pub async fn accept<S>(&self, stream: S) -> Result<(NodeId, server::TlsStream<S>), TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let begun = self.begin(stream).await?;
        self.finish(begun).await
    }

    /// Waits for the client's first handshake message.
    ///
    /// # Errors
    /// The client does not use TLS, or the connection broke.
    pub async fn begin<S>(&self, stream: S) -> Result<StartHandshake<S>, TlsError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        begun.map_err(|error| explain(&error, "the connecting machine"))
    }

    /// Completes a server handshake, and returns which member the client is.
    ///
    /// # Errors
    /// The client is not a member, or the connection broke.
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
        let is_shown = |name: ServerName<'_>| verify_server_name(&parsed, &name).is_ok();
        self.certified.keys().copied().find(|node| self.name_of(*node).is_some_and(is_shown))
    }
}

/// Returns the name that certificates contain for the node named `node`.
pub fn server_name(node: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host_name(node)).ok()
}

/// Converts a handshake failure into an error that suggests a remedy. `whose` names the peer.
pub fn explain(error: &std::io::Error, whose: &str) -> TlsError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<RustlsError>());
    match inner {
        Some(error) => explain_tls(error, whose),
        None => TlsError::Connection(error.to_string()),
    }
}

/// Converts a rustls error into an error that suggests a remedy. `whose` names the peer.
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
            TlsError::Expired { whose: format!("this node, according to {whose},"), until }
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

/// Returns the cryptography of every TLS connection that Havre makes or accepts.
#[expect(deprecated, reason = "docs/dependencies.md says why Havre keeps ring")]
pub fn ring_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns the crypto provider for connections between nodes. AES-128 is preferred, because the
/// other ciphers take a quarter more time. X25519 is preferred, because every request makes a new
/// handshake, and P-384 takes several times as long.
fn provider() -> CryptoProvider {
    let mut provider = ring_provider();
    let first = CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != first);
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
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
