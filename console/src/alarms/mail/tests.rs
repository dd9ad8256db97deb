//! Tests mail delivery against a small SMTP server on the loopback interface.

use std::sync::{Arc, Mutex};

use havre_runtime::network::transport::tls::ring_provider;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;

use super::*;

type Lines = Arc<Mutex<Vec<String>>>;

/// Returns a certificate as `openssl req -x509` makes it: self-signed, and marked as a CA.
fn self_signed() -> (rcgen::Certificate, KeyPair) {
    let mut parameters = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    (parameters.self_signed(&key).expect("a certificate"), key)
}

/// Starts a server that defers the mailbox `later` and rejects the mailbox `gone`. Returns settings
/// for that server, and the lines that it receives.
async fn server() -> (MailTarget, Lines) {
    let (certificate, key) = self_signed();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let tls = ServerConfig::builder_with_provider(Arc::new(ring_provider()));
    let tls = tls.with_safe_default_protocol_versions().expect("TLS").with_no_client_auth();
    let tls = tls.with_single_cert(vec![certificate.der().clone()], key.into()).expect("it fits");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let target = MailTarget {
        server: listener.local_addr().expect("an address").to_string(),
        security: MailSecurity::Tls,
        from: "havre@a.example".to_owned(),
        to: vec!["ops@a.example".to_owned()],
        user: String::new(),
        password: String::new(),
        authority: certificate.pem(),
    };
    let (tls, lines) = (TlsAcceptor::from(Arc::new(tls)), Lines::default());
    let kept = Arc::clone(&lines);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // The client ends a connection whose certificate it refuses.
            drop(serve(&tls, stream, &kept).await);
        }
    });
    (target, lines)
}

async fn serve(tls: &TlsAcceptor, stream: TcpStream, lines: &Lines) -> std::io::Result<()> {
    let (mut stream, mut is_in_body) = (BufReader::new(tls.accept(stream).await?), false);
    stream.write_all(b"220 test\r\n").await?;
    while let Some(line) = (&mut stream).lines().next_line().await? {
        lines.lock().expect("no panic").push(line.clone());
        let reply = match &*line {
            "." => "250 taken",
            _ if is_in_body => continue,
            "DATA" => "354 go on",
            "RCPT TO:<later@a.example>" => "451 try again",
            "RCPT TO:<gone@a.example>" => "550 gone",
            _ => "250 fine",
        };
        is_in_body = line == "DATA";
        stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
    }
    Ok(())
}

fn alarm() -> AlarmMessage {
    AlarmMessage { module: Some("db".to_owned()), ..AlarmMessage::default() }
}

#[tokio::test]
async fn a_self_signed_server_gets_the_mail_only_if_exactly_its_certificate_was_given() {
    let (target, lines) = server().await;
    let other = MailTarget { authority: self_signed().0.pem(), ..target.clone() };
    assert!(matches!(other.send(&alarm()).await, Err(AlarmFailure::Encryption(_))));
    assert!(lines.lock().expect("no panic").iter().all(|line| line.starts_with("EHLO")));
    assert!(matches!(target.send(&alarm()).await, Ok(None)));
}

#[tokio::test]
async fn only_a_deferred_recipient_is_left_for_another_attempt() {
    let (mut target, lines) = server().await;
    target.to = ["later", "ops", "gone"].map(|name| format!("{name}@a.example")).into();
    let refused = target.send(&alarm()).await.expect("it is sent").expect("not to all");
    assert_eq!(refused.deferred, ["later@a.example"]);
    assert!(refused.has_rejections);
    let lines = lines.lock().expect("no panic");
    assert_eq!(
        Vec::from_iter(lines.iter().filter(|it| it.starts_with("To:"))),
        ["To: ops@a.example"]
    );
}
