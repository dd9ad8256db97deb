//! Connects to an outside service, either directly or through the HTTP proxy that the daemon's
//! environment names. The variables are those of curl: `https_proxy`, `http_proxy`, `all_proxy` and
//! `no_proxy`.

use std::net::IpAddr;

use hyper::{Request, Uri, header::PROXY_AUTHORIZATION, http::request::Builder};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::http::{OutgoingError, OutgoingRequest, host_and_port};

/// The size limit for the proxy's reply to `CONNECT`.
const REPLY_BYTES_MAX: usize = 16 * 1024;

pub(super) struct OutgoingRoute {
    /// The service's scheme, host and port, as a URL.
    origin: Uri,
    socket: (String, u16),
    proxy: Option<Intercept>,
}

impl OutgoingRoute {
    pub(super) fn of(request: &OutgoingRequest) -> Result<Self, OutgoingError> {
        let origin: Uri = request.origin().parse().map_err(|_| OutgoingError::Url)?;
        let socket = &request.socket;
        let is_local =
            socket.0 == "localhost" || socket.0.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        let proxy = Matcher::from_env().intercept(&origin).filter(|_| !is_local);
        Ok(Self { origin, socket: socket.clone(), proxy })
    }

    /// Encrypted requests pass the proxy in a tunnel. The proxy forwards other requests itself.
    fn is_tunnelled(&self) -> bool {
        self.origin.scheme_str() == Some("https")
    }

    /// Begins a GET of `path`.
    pub(super) fn request(&self, path: &str) -> Builder {
        let Some(proxy) = self.proxy.as_ref().filter(|_| !self.is_tunnelled()) else {
            return Request::get(path);
        };
        let origin = self.origin.to_string();
        let request = Request::get(format!("{}{path}", origin.trim_end_matches('/')));
        proxy
            .basic_auth()
            .into_iter()
            .fold(request, |it, auth| it.header(PROXY_AUTHORIZATION, auth))
    }

    pub(super) async fn connect(&self) -> Result<TcpStream, OutgoingError> {
        let Some(proxy) = &self.proxy else {
            let stream = TcpStream::connect(&self.socket).await;
            return stream.map_err(|error| OutgoingError::Unreachable(error.to_string()));
        };
        let server = proxy.uri().authority().map_or("", |it| it.as_str());
        let failed = |why: &dyn ToString| {
            OutgoingError::Unreachable(format!("proxy {server}: {}", why.to_string()))
        };
        if proxy.uri().scheme_str() != Some("http") {
            return Err(failed(&"only a proxy with the scheme http:// is supported"));
        }
        let socket = host_and_port(server, 80).ok_or_else(|| failed(&"the address is invalid"))?;
        let stream = TcpStream::connect(socket).await;
        let mut stream = stream.map_err(|error| failed(&error))?;
        if self.is_tunnelled() {
            self.open_tunnel(proxy, &mut stream).await.map_err(|error| failed(&error))?;
        }
        Ok(stream)
    }

    /// Source: RFC 9110, 9.3.6.
    async fn open_tunnel(&self, proxy: &Intercept, stream: &mut TcpStream) -> std::io::Result<()> {
        let target = format!("{}:{}", self.origin.host().unwrap_or_default(), self.socket.1);
        let account = proxy.basic_auth().and_then(|auth| auth.to_str().ok());
        let account =
            account.map(|it| format!("Proxy-Authorization: {it}\r\n")).unwrap_or_default();
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{account}\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut reply = Vec::new();
        while !reply.ends_with(b"\r\n\r\n") && reply.len() < REPLY_BYTES_MAX {
            reply.push(stream.read_u8().await?);
        }
        let reply = String::from_utf8_lossy(&reply);
        let status = reply.lines().next().unwrap_or_default();
        let is_open = status.split(' ').nth(1).is_some_and(|code| code.starts_with('2'));
        if is_open { Ok(()) } else { Err(std::io::Error::other(status.to_owned())) }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_tunnel_is_opened_with_the_proxys_password_and_a_refusal_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://u:p@{}", listener.local_addr().expect("an address"));
        let origin: Uri = "https://chat.invalid".parse().expect("a URL");
        let proxy = Matcher::builder().all(url).build_lossy().intercept(&origin);
        let route = OutgoingRoute { origin, socket: ("chat.invalid".to_owned(), 443), proxy };
        for (status, is_open) in [("200 OK", true), ("403 Forbidden", false)] {
            let serve = async {
                let (mut client, mut asked) =
                    (listener.accept().await.expect("a client").0, vec![]);
                while !asked.ends_with(b"\r\n\r\n") {
                    asked.push(client.read_u8().await.expect("a request"));
                }
                let reply = format!("HTTP/1.1 {status}\r\n\r\n");
                client.write_all(reply.as_bytes()).await.expect("a reply");
                String::from_utf8(asked).expect("text")
            };
            let (asked, connected) = tokio::join!(serve, route.connect());
            assert!(asked.starts_with("CONNECT chat.invalid:443 ") && asked.contains("Basic dTpw"));
            assert_eq!(connected.is_ok(), is_open);
            assert_eq!(format!("{connected:?}").contains("403 Forbidden"), !is_open);
        }
    }
}
