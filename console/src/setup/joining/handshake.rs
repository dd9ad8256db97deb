//! The connection from the first server to a machine that it invites.
//!
//! Neither side knows a certificate yet, so each side proves that it knows the setup code. Each
//! proof is bound to the key that TLS exports for this connection. A man in the middle would have
//! two connections with different keys, so the proofs would fail. No secret is sent before the
//! other side's proof has been verified.

use std::{net::IpAddr, sync::Arc, time::Duration};

use havre_runtime::network::transport::tls::ring_provider;
use havre_runtime::system::tasks;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request, StatusCode,
    body::Bytes,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;

use super::{
    BODY_BYTES_MAX,
    code::{CodeProver, SetupCode},
    invitation::{InvitationAnswer, InvitationRequest, InvitationStep, PATH},
};
use crate::access::listener::exported_key;

const LIMIT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) enum HandshakeError {
    Unreachable(anyhow::Error),
    WrongCode,
    /// The other side is not a Havre daemon that is waiting to join a cluster.
    NotWaiting,
    Refused(String),
}

impl<E: Into<anyhow::Error>> From<E> for HandshakeError {
    fn from(error: E) -> Self {
        Self::Unreachable(error.into())
    }
}

/// A machine that has proved that it knows its setup code.
pub(super) struct ProvenMachine {
    pub(super) host: String,
    pub(super) address: IpAddr,
    /// The local address from which this machine reaches the invited machine.
    pub(super) own_address: IpAddr,
}

/// Connects and exchanges the proofs, then sends `step` if there is one.
pub(super) async fn visit(
    place: (&str, u16),
    code: &SetupCode,
    step: Option<InvitationStep>,
) -> Result<ProvenMachine, HandshakeError> {
    let visiting = async {
        let stream = TcpStream::connect(place).await?;
        let (address, own_address) = (stream.peer_addr()?.ip(), stream.local_addr()?.ip());
        let stream = connector()?.connect(address.into(), stream).await?;
        let key = exported_key(stream.get_ref().1)?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // The connection task ends when `sender` is dropped.
        tasks::spawn(connection);
        let request =
            |step| InvitationRequest { proof: code.proof(CodeProver::Founder(key)), step };
        let (host, proof) = ask(&mut sender, request(None)).await?;
        if !code.is_proved(CodeProver::Invited(key), &proof) {
            return Err(HandshakeError::WrongCode);
        }
        if step.is_some() {
            ask(&mut sender, request(step)).await?;
        }
        Ok(ProvenMachine { host, address, own_address })
    };
    timeout(LIMIT, visiting).await?
}

/// Sends a request, and returns the host name and the proof of the other side.
async fn ask(
    sender: &mut SendRequest<Full<Bytes>>,
    request: InvitationRequest,
) -> Result<(String, String), HandshakeError> {
    let request = Request::post(PATH)
        .header("host", "havre")
        .header("content-type", "application/json")
        .body(serde_json::to_vec(&request)?.into())?;
    sender.ready().await?;
    let answer = sender.send_request(request).await?;
    if answer.status() != StatusCode::OK {
        return Err(HandshakeError::NotWaiting);
    }
    let body = Limited::new(answer.into_body(), BODY_BYTES_MAX).collect().await;
    match serde_json::from_slice(&body.map_err(anyhow::Error::from_boxed)?.to_bytes()) {
        Ok(InvitationAnswer::Done { host, proof }) => Ok((host, proof)),
        Ok(InvitationAnswer::WrongCode) => Err(HandshakeError::WrongCode),
        Ok(InvitationAnswer::Failed(why)) => Err(HandshakeError::Refused(why)),
        Err(_) => Err(HandshakeError::NotWaiting),
    }
}

/// Returns a connector for TLS 1.3 only. In earlier versions, an attacker can make two connections
/// export the same key.
fn connector() -> Result<TlsConnector, rustls::Error> {
    let provider = Arc::new(ring_provider());
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    Ok(Arc::new(config.with_no_client_auth()).into())
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use axum::{Json, Router, routing::post};
    use hyper_util::service::TowerToHyperService;

    use super::*;

    #[tokio::test]
    async fn a_machine_that_only_repeats_the_proof_gets_no_bundle() {
        let dir = tempfile::tempdir().expect("a directory");
        let tls = crate::access::certificate::unjoined(dir.path(), &[]).await.expect("made");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let repeat = async |Json(InvitationRequest { proof, step })| {
            assert!(step.is_none());
            Json(InvitationAnswer::Done { host: "b".to_owned(), proof })
        };
        tokio::spawn(async move {
            let stream = tokio_rustls::TlsAcceptor::from(tls).accept(listener.accept().await?.0);
            let service = TowerToHyperService::new(Router::new().route(PATH, post(repeat)));
            let server = hyper::server::conn::http1::Builder::new();
            anyhow::Ok(server.serve_connection(TokioIo::new(stream.await?), service).await?)
        });
        let step = Some(InvitationStep::Offer { bundle: "secret".to_owned() });
        let visited = visit(("127.0.0.1", port), &SetupCode::random(), step).await;
        assert!(matches!(visited, Err(HandshakeError::WrongCode)));
    }
}
