//! A mail server, a receiver of webhooks and one of traps, in the laboratory's network of clients.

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
/// The user `havre` with [`SECRET`].
const SIGN_IN: &str = "AUTH PLAIN AGhhdnJlAHMzY3JldA==";
const GREETING: &[u8] = b"220 test\r\n";
const POLL: Duration = Duration::from_millis(30);

/// The usual ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Smtp = 25,
    Trap = 162,
    Https = 443,
    Tls = 465,
    Starttls = 587,
}

pub(super) struct Receivers {
    pub(super) address: Ipv4Addr,
    /// PEM.
    pub(super) certificate: String,
    /// Once it is set, port 25 bans the next node that calls, and the mailbox `paul` is closed.
    pub(super) bans: AtomicBool,
    banned: Mutex<Option<std::net::IpAddr>>,
    tls: Arc<ServerConfig>,
    got: Mutex<Vec<(Way, String)>>,
}

impl Receivers {
    /// They end when the result is dropped.
    pub(super) fn start(lab: &Lab) -> Arc<Self> {
        let [a, b, c, _] = Lab::machine_v4(0, 0).octets();
        let address = Ipv4Addr::new(a, b, c, 254);
        let made = rcgen::generate_simple_self_signed([address.to_string()]).expect("a key");
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let tls = ServerConfig::builder().with_no_client_auth();
        let tls = tls.with_single_cert(vec![made.cert.der().clone()], key.into()).expect("fits");
        let (certificate, (bans, banned, got)) = (made.cert.pem(), Default::default());
        let this = Arc::new(Self { address, certificate, bans, banned, tls: tls.into(), got });
        let listeners = [Way::Smtp, Way::Https, Way::Tls, Way::Starttls].map(|way| {
            let listener =
                lab.as_client(|| TcpListener::bind((address, way as u16))).expect("free");
            listener.set_nonblocking(true).expect("a socket");
            (way, listener)
        });
        let traps = lab.as_client(|| UdpSocket::bind((address, Way::Trap as u16))).expect("free");
        traps.set_read_timeout(Some(POLL)).expect("a socket");
        let (weak, mut trap) = (Arc::downgrade(&this), [0; 2_000]);
        std::thread::spawn(move || {
            while let Some(this) = weak.upgrade() {
                if let Ok(size) = traps.recv(&mut trap) {
                    this.keep(Way::Trap, &String::from_utf8_lossy(&trap[..size]));
                }
                for (way, listener) in &listeners {
                    let Ok((stream, _)) = listener.accept() else { continue };
                    let (this, way) = (Arc::clone(&this), *way);
                    std::thread::spawn(move || this.attend(way, stream));
                }
            }
        });
        this
    }

    /// The messages that came this way and contain the text.
    pub(super) fn got(&self, way: Way, text: &str) -> Vec<String> {
        let all = self.got.lock().expect("no panic");
        all.iter().filter(|one| one.0 == way && one.1.contains(text)).map(|o| o.1.clone()).collect()
    }

    fn keep(&self, way: Way, text: &str) {
        // Mail breaks long lines so.
        self.got.lock().expect("no panic").push((way, text.replace("=\n", "")));
    }

    fn attend(&self, way: Way, mut stream: TcpStream) -> io::Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let caller = stream.peer_addr()?.ip();
        if way == Way::Smtp
            && self.bans.load(Ordering::Relaxed)
            && *self.banned.lock().expect("no panic").get_or_insert(caller) == caller
        {
            return stream.write_all(b"554 not from you\r\n");
        }
        if matches!(way, Way::Smtp | Way::Starttls) {
            stream.write_all(GREETING)?;
            self.smtp(way, &mut stream, "250-test\r\n250 STARTTLS")?;
        }
        let tls = ServerConnection::new(Arc::clone(&self.tls)).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(tls, stream);
        match way {
            Way::Https => return self.http(stream),
            Way::Tls => stream.write_all(GREETING)?,
            Way::Starttls => {}
            Way::Smtp | Way::Trap => return Ok(()),
        }
        self.smtp(way, stream, "250-test\r\n250 AUTH PLAIN")
    }

    /// Until QUIT or STARTTLS.
    fn smtp(&self, way: Way, stream: impl Read + Write, offer: &str) -> io::Result<()> {
        let (mut stream, mut may_send) = (BufReader::new(stream), way == Way::Smtp);
        loop {
            let Some(line) = stream.by_ref().lines().next().transpose()? else { return Ok(()) };
            may_send |= line == SIGN_IN && offer.contains("AUTH");
            let answer = match line.split(' ').next().unwrap_or_default() {
                "EHLO" => offer,
                "STARTTLS" => return stream.get_mut().write_all(GREETING),
                "QUIT" => return stream.get_mut().write_all(b"221 bye\r\n"),
                _ if !may_send => "535 <b>wrong</b> password",
                "RCPT" if line.contains("paul@") && self.bans.load(Ordering::Relaxed) => "550 gone",
                "AUTH" => "235 welcome",
                "DATA" => {
                    stream.get_mut().write_all(b"354 go on\r\n")?;
                    self.keep(way, &lines_until(&mut stream, ".").join("\n"));
                    "250 taken"
                }
                _ => "250 fine",
            };
            stream.get_mut().write_all(format!("{answer}\r\n").as_bytes())?;
        }
    }

    fn http(&self, stream: impl Read + Write) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        let head = lines_until(&mut stream, "");
        let size = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body = io::read_to_string(stream.by_ref().take(size.unwrap_or(0)))?;
        let is_known = head.first() == Some(&format!("POST /{SECRET} HTTP/1.1"));
        if is_known {
            self.keep(Way::Https, &body);
        }
        let status = if is_known { 200 } else { 404 };
        write!(stream.get_mut(), "HTTP/1.1 {status} So\r\ncontent-length: 0\r\n\r\n")
    }
}

fn lines_until(stream: impl BufRead, end: &str) -> Vec<String> {
    stream.lines().map_while(Result::ok).take_while(|line| line != end).collect()
}
