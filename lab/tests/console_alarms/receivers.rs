//! Test servers that receive alarms in the laboratory's client network: a mail server, a webhook
//! endpoint and an SNMP trap receiver.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use havre_lab::machines::Lab;
use rustls::{ServerConfig, ServerConnection, StreamOwned, pki_types::PrivatePkcs8KeyDer};

pub(super) const SECRET: &str = "s3cret";
/// The SMTP command that authenticates the user `havre` with [`SECRET`].
const SIGN_IN: &str = "AUTH PLAIN AGhhdnJlAHMzY3JldA==";
const GREETING: &[u8] = b"220 test\r\n";
const POLL: Duration = Duration::from_millis(30);

/// The protocols by which an alarm can arrive. The value of each variant is its standard port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Smtp = 25,
    Trap = 162,
    Https = 443,
    Tls = 465,
    Starttls = 587,
}

pub(super) struct Receivers {
    pub(super) address: Ipv4Addr,
    /// The servers' certificate, in PEM format.
    pub(super) certificate: String,
    /// If this is set, port 25 bans the next node that connects, and the mailbox `paul` rejects
    /// mail.
    pub(super) bans: AtomicBool,
    banned: Mutex<Option<std::net::IpAddr>>,
    tls: Arc<ServerConfig>,
    got: Mutex<Vec<(Transport, String)>>,
}

impl Receivers {
    /// Starts the servers. They stop when the returned value is dropped.
    pub(super) fn start(lab: &Lab) -> Arc<Self> {
        let [a, b, c, _] = Lab::machine_v4(0, 0).octets();
        let address = Ipv4Addr::new(a, b, c, 254);
        let made = rcgen::generate_simple_self_signed([address.to_string()]).expect("a key");
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let tls = ServerConfig::builder().with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key.into()).expect("fits");
        let (certificate, (bans, banned, got)) = (made.cert.pem(), Default::default());
        let this = Arc::new(Self { address, certificate, bans, banned, tls: tls.into(), got });
        let listeners = [Transport::Smtp, Transport::Https, Transport::Tls, Transport::Starttls]
            .map(|transport| {
                let listener =
                    lab.as_client(|| TcpListener::bind((address, transport as u16))).expect("free");
                listener.set_nonblocking(true).expect("a socket");
                (transport, listener)
            });
        let traps =
            lab.as_client(|| UdpSocket::bind((address, Transport::Trap as u16))).expect("free");
        traps.set_read_timeout(Some(POLL)).expect("a socket");
        let (weak, mut trap) = (Arc::downgrade(&this), [0; 2_000]);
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
        this
    }

    /// Returns the messages that arrived by `transport` and contain `text`.
    pub(super) fn got(&self, transport: Transport, text: &str) -> Vec<String> {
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
        self.smtp(transport, stream, "250-test\r\n250 AUTH PLAIN")
    }

    /// Serves an SMTP session until the client sends QUIT or STARTTLS.
    fn smtp(&self, transport: Transport, stream: impl Read + Write, offer: &str) -> io::Result<()> {
        let (mut stream, mut may_send) = (BufReader::new(stream), transport == Transport::Smtp);
        loop {
            let Some(line) = stream.by_ref().lines().next().transpose()? else { return Ok(()) };
            may_send |= line == SIGN_IN && offer.contains("AUTH");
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
        let is_known = head.first() == Some(&format!("POST /{SECRET} HTTP/1.1"));
        if is_known {
            self.keep(Transport::Https, &body);
        }
        let status = if is_known { 200 } else { 404 };
        write!(stream.get_mut(), "HTTP/1.1 {status} So\r\ncontent-length: 0\r\n\r\n")
    }
}

fn lines_until(stream: impl BufRead, end: &str) -> Vec<String> {
    stream.lines().map_while(Result::ok).take_while(|line| line != end).collect()
}
