//! Test servers that receive alarms in the laboratory: a mail server, a webhook endpoint, an OAuth
//! token endpoint and an SNMP trap receiver.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use havre_lab::machines::Lab;
use havre_runtime::network::transport::tls::ring_provider;
use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivatePkcs8KeyDer};

pub(crate) const SECRET: &str = "s3cret";
/// The SMTP command that authenticates the user `havre` with [`SECRET`].
const SIGN_IN: &str = "AUTH PLAIN AGhhdnJlAHMzY3JldA==";
const TOKEN_REQUEST: &str = "grant_type=client_credentials&client_id=app&client_secret=s3cret&\
    scope=https%3A%2F%2Foutlook.office365.com%2F.default";
const TOKEN_REPLY: &str = r#"{"token_type":"Bearer","access_token":"granted"}"#;
const TOKEN_REFUSAL: &str = r#"{"error":"invalid_client","error_description":"<b>Bad</b> secret"}"#;
/// The response of XOAUTH2 that presents the token in [`TOKEN_REPLY`].
const OAUTH_SIGN_IN: &str = "user=havre@site.example\x01auth=Bearer granted\x01\x01";
const GREETING: &[u8] = b"220 test\r\n";
const POLL: Duration = Duration::from_millis(30);

/// The protocols by which an alarm can arrive. The value of each variant is its standard port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Smtp = 25,
    Trap = 162,
    Https = 443,
    Tls = 465,
    Starttls = 587,
}

pub(crate) struct Receivers {
    pub(crate) address: Ipv4Addr,
    /// The servers' certificate, in PEM format.
    pub(crate) certificate: String,
    /// If this is set, port 25 bans the next node that connects, and the mailbox `paul` rejects
    /// mail.
    pub(crate) bans: AtomicBool,
    banned: Mutex<Option<std::net::IpAddr>>,
    tls: Arc<ServerConfig>,
    got: Mutex<Vec<(Transport, String)>>,
}

impl Receivers {
    /// Starts the servers in the client network. They stop when the returned value is dropped.
    pub(crate) fn start(lab: &Lab) -> Arc<Self> {
        let [a, b, c, _] = Lab::machine_v4(0, 0).octets();
        let this = Self::new(Ipv4Addr::new(a, b, c, 254));
        lab.as_client(|| this.listen());
        this
    }

    /// Like [`Self::start`], but the servers listen on the loopback interface of both nodes.
    pub(crate) fn start_on_loopback(lab: &Lab) -> Arc<Self> {
        let this = Self::new(Ipv4Addr::LOCALHOST);
        for node in 0..2 {
            lab.machine(node).in_network(|| this.listen());
        }
        this
    }

    fn new(address: Ipv4Addr) -> Arc<Self> {
        let made = rcgen::generate_simple_self_signed([address.to_string()]).expect("a key");
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let tls = ServerConfig::builder_with_provider(Arc::new(ring_provider()));
        let tls = tls.with_safe_default_protocol_versions().expect("TLS").with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key.into()).expect("fits");
        let (certificate, (bans, banned, got)) = (made.cert.pem(), Default::default());
        Arc::new(Self { address, certificate, bans, banned, tls: tls.into(), got })
    }

    fn listen(self: &Arc<Self>) {
        let listeners = [Transport::Smtp, Transport::Https, Transport::Tls, Transport::Starttls]
            .map(|transport| {
                let listener = TcpListener::bind((self.address, transport as u16)).expect("free");
                listener.set_nonblocking(true).expect("a socket");
                (transport, listener)
            });
        let traps = UdpSocket::bind((self.address, Transport::Trap as u16)).expect("free");
        traps.set_read_timeout(Some(POLL)).expect("a socket");
        let (weak, mut trap) = (Arc::downgrade(self), [0; 2_000]);
        std::thread::spawn(move || {
            while let Some(this) = weak.upgrade() {
                if let Ok(size) = traps.recv(&mut trap) {
                    this.keep(Transport::Trap, &String::from_utf8_lossy(&trap[..size]));
                }
                for (transport, listener) in &listeners {
                    let Ok((stream, _)) = listener.accept() else { continue };
                    let (this, transport) = (Arc::clone(&this), *transport);
                    std::thread::spawn(move || this.serve(transport, stream));
                }
            }
        });
    }

    /// Returns the messages that arrived by `transport` and contain `text`.
    pub(crate) fn got(&self, transport: Transport, text: &str) -> Vec<String> {
        let all = self.got.lock().expect("no panic");
        all.iter()
            .filter(|one| one.0 == transport && one.1.contains(text))
            .map(|o| o.1.clone())
            .collect()
    }

    fn keep(&self, transport: Transport, text: &str) {
        // Remove the soft line breaks of the quoted-printable encoding.
        self.got.lock().expect("no panic").push((transport, text.replace("=\n", "")));
    }

    fn serve(&self, transport: Transport, mut stream: TcpStream) -> io::Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let caller = stream.peer_addr()?.ip();
        if transport == Transport::Smtp
            && self.bans.load(Ordering::Relaxed)
            && *self.banned.lock().expect("no panic").get_or_insert(caller) == caller
        {
            return stream.write_all(b"554 not from you\r\n");
        }
        if matches!(transport, Transport::Smtp | Transport::Starttls) {
            stream.write_all(GREETING)?;
            self.smtp(transport, &mut stream, "250-test\r\n250 STARTTLS")?;
        }
        let tls = ServerConnection::new(Arc::clone(&self.tls)).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(tls, stream);
        match transport {
            Transport::Https => return self.http(stream),
            Transport::Tls => stream.write_all(GREETING)?,
            Transport::Starttls => {}
            Transport::Smtp | Transport::Trap => return Ok(()),
        }
        self.smtp(transport, stream, "250-test\r\n250 AUTH PLAIN XOAUTH2")
    }

    /// Serves an SMTP session until the client sends QUIT or STARTTLS.
    fn smtp(&self, transport: Transport, stream: impl Read + Write, offer: &str) -> io::Result<()> {
        let (mut stream, mut may_send) = (BufReader::new(stream), transport == Transport::Smtp);
        loop {
            let Some(line) = stream.by_ref().lines().next().transpose()? else { return Ok(()) };
            let by_token = format!("AUTH XOAUTH2 {}", BASE64_STANDARD.encode(OAUTH_SIGN_IN));
            may_send |= (line == SIGN_IN || line == by_token) && offer.contains("AUTH");
            let reply = match line.split(' ').next().unwrap_or_default() {
                "EHLO" => offer,
                "STARTTLS" => return stream.get_mut().write_all(GREETING),
                "QUIT" => return stream.get_mut().write_all(b"221 bye\r\n"),
                _ if !may_send => "535 <b>wrong</b> password",
                "RCPT" if line.contains("paul@") && self.bans.load(Ordering::Relaxed) => "550 gone",
                "AUTH" => "235 welcome",
                "DATA" => {
                    stream.get_mut().write_all(b"354 go on\r\n")?;
                    self.keep(transport, &lines_until(&mut stream, ".").join("\n"));
                    "250 taken"
                }
                _ => "250 fine",
            };
            stream.get_mut().write_all(format!("{reply}\r\n").as_bytes())?;
        }
    }

    fn http(&self, stream: impl Read + Write) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let head = lines_until(&mut stream, "");
        let size = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body = io::read_to_string(stream.by_ref().take(size.unwrap_or(0)))?;
        let line = head.first().map_or("", |line| line.trim_end_matches(" HTTP/1.1"));
        let (status, reply) = match line.replace(SECRET, "SECRET").as_str() {
            "POST /SECRET" | "GET /SECRET" => {
                self.keep(Transport::Https, if body.is_empty() { line } else { &body });
                (200, "")
            }
            "POST /site.example/oauth2/v2.0/token" if body == TOKEN_REQUEST => (200, TOKEN_REPLY),
            "POST /site.example/oauth2/v2.0/token" => (401, TOKEN_REFUSAL),
            _ => (404, ""),
        };
        let size = reply.len();
        write!(stream.get_mut(), "HTTP/1.1 {status} So\r\ncontent-length: {size}\r\n\r\n{reply}")
    }
}

fn lines_until(stream: impl BufRead, end: &str) -> Vec<String> {
    stream.lines().map_while(Result::ok).take_while(|line| line != end).collect()
}
