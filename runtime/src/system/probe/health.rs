//! Probes whether a module is Ready on another machine, by requesting that machine's HTTP health
//! check.

use std::{pin::pin, time::Duration};

use havre_core::probe::Finding;
use http_body_util::Empty;
use hyper::{
    Request, StatusCode,
    body::Bytes,
    client::conn::http1,
    header::{CONNECTION, HOST},
};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

use super::{LIMIT_DEFAULT, ProbeError, names};

/// Requests `/var/modules/NAME/ready.txt` from `addr`.
///
/// The reply does not say how often the application was started. A restart on that machine is
/// therefore noticed only if it is still in progress at the next probe.
pub async fn module(name: &str, addr: &str, port: u16, limit: Option<Duration>) -> Finding {
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    match timeout(limit, ask(name, addr, port)).await {
        Ok(Ok(ready)) => Finding::Module { ready, starts: 0 },
        Ok(Err(error)) => Finding::Down(error.to_string()),
        Err(_) => Finding::Down(format!("no answer within {} ms", limit.as_millis())),
    }
}

async fn ask(name: &str, addr: &str, port: u16) -> Result<bool, ProbeError> {
    let addresses = names::addresses(addr, port).await?;
    let stream = TcpStream::connect(&addresses[..]).await.map_err(ProbeError::Connect)?;
    let host = format!("{addr}:{port}");
    let request = Request::get(format!("/var/modules/{name}/ready.txt")).header(HOST, addr);
    // Only the status counts, so the body is not read.
    let status = async {
        let request = request.header(CONNECTION, "close").body(Empty::<Bytes>::new()).ok()?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
        let mut answer = pin!(sender.send_request(request));
        let answer = tokio::select! {
            answer = &mut answer => answer,
            _ = connection => answer.await,
        };
        Some(answer.ok()?.status())
    };
    match status.await {
        Some(StatusCode::OK) => Ok(true),
        Some(StatusCode::NOT_FOUND) => Ok(false),
        Some(status) => Err(ProbeError::Status { host, status }),
        None => Err(ProbeError::NotHttp(host)),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        runtime::Builder,
    };

    use super::*;

    /// Probes a server that sends `answer` in reply to any request.
    fn asked(answer: &'static str) -> Finding {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let port = listener.local_addr().expect("it is bound").port();
            let server = async {
                let (mut stream, _) = listener.accept().await.expect("the question comes");
                let mut request = [0; 256];
                let length = stream.read(&mut request).await.expect("it is readable");
                assert!(request[..length].starts_with(b"GET /var/modules/db/ready.txt HTTP/1.1"));
                stream.write_all(answer.as_bytes()).await.expect("it is writable");
            };
            tokio::join!(module("db", "127.0.0.1", port, Some(Duration::from_secs(2))), server).0
        })
    }

    #[test]
    fn the_health_page_says_whether_the_module_is_ready() {
        let ready = asked("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
        assert_eq!(ready, Finding::Module { ready: true, starts: 0 });
        let not = asked("HTTP/1.1 404 Not Found\r\n\r\n");
        assert_eq!(not, Finding::Module { ready: false, starts: 0 });
        assert_matches!(asked("SSH-2.0-x\r\n"), Finding::Down(_));
        assert_matches!(asked("HTTP/1.1 500 x\r\n\r\n"), Finding::Down(_));
    }
}
