//! Probes whether a TCP port accepts connections.

use std::time::Duration;

use havre_core::probe::Finding;
use tokio::{net::TcpStream, time::timeout};

use super::{LIMIT_DEFAULT, ProbeError, names};

/// Connects and immediately disconnects. All addresses of a name are tried within the same `limit`.
pub async fn connects(addr: &str, port: u16, limit: Option<Duration>) -> Finding {
    let limit = limit.unwrap_or(LIMIT_DEFAULT);
    match timeout(limit, try_each(addr, port)).await {
        Ok(Ok(())) => Finding::Up,
        Ok(Err(error)) => Finding::Down(error.to_string()),
        Err(_) => Finding::Down(format!("no answer within {} ms", limit.as_millis())),
    }
}

async fn try_each(addr: &str, port: u16) -> Result<(), ProbeError> {
    let addresses = names::addresses(addr, port).await?;
    let mut last = ProbeError::NoAddress(addr.to_owned());
    for address in addresses {
        match TcpStream::connect(address).await {
            Ok(_) => return Ok(()),
            Err(error) => last = ProbeError::Connect(error),
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::{net::TcpListener, runtime::Builder};

    use super::*;

    fn found(port: u16) -> Finding {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(connects("127.0.0.1", port, Some(Duration::from_secs(2))))
    }

    #[test]
    fn a_listener_is_up_and_a_closed_port_is_down() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let listener =
            runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port of the loopback");
        let port = listener.local_addr().expect("it is bound").port();
        assert_eq!(found(port), Finding::Up);
        drop(listener);
        assert_matches!(found(port), Finding::Down(_));
    }

    #[test]
    fn an_invalid_name_is_down() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let limit = Some(Duration::from_millis(300));
        let finding = runtime.block_on(connects("not a name", 80, limit));
        assert_matches!(finding, Finding::Down(_));
    }
}
