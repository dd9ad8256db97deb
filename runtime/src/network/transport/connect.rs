//! Connects to a host that has several addresses, some of which may not respond (RFC 8305, "Happy
//! Eyeballs").
//!
//! A name often resolves to an IPv6 and an IPv4 address although the machine uses only one of them.
//! Trying the addresses one after the other could spend the whole timeout on the unused address.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{net::TcpStream, task::JoinSet, time::timeout};

/// The head start that each attempt gets before the next attempt begins. Source: RFC 8305, section
/// 5.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Connects to whichever of a host's addresses responds first.
///
/// # Errors
/// There is no address, or every attempt failed. In the second case, the last error is returned.
pub async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    first_success(alternating(addresses).into_iter().map(TcpStream::connect)).await
}

/// Reorders addresses so that IPv6 and IPv4 alternate. The first address stays first.
fn alternating(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut seen = [0usize; 2];
    let turn = |address: SocketAddr| {
        let count = &mut seen[usize::from(address.is_ipv6())];
        *count += 1;
        (*count, address)
    };
    let mut numbered: Vec<(usize, SocketAddr)> = addresses.into_iter().map(turn).collect();
    numbered.sort_by_key(|(turn, _)| *turn);
    numbered.into_iter().map(|(_, address)| address).collect()
}

/// Returns the result of the first attempt that succeeds. Each attempt starts when the previous
/// attempt has failed or has used up its head start.
async fn first_success<T: Send + 'static>(
    attempts: impl Iterator<Item = impl Future<Output = io::Result<T>> + Send + 'static>,
) -> io::Result<T> {
    let mut attempts = attempts.fuse();
    let mut running = JoinSet::new();
    let mut failure = io::Error::other("no address");
    loop {
        let ended = match attempts.next() {
            Some(attempt) => {
                running.spawn(attempt);
                let Ok(ended) = timeout(ATTEMPT_DELAY, running.join_next()).await else { continue };
                ended
            }
            None => running.join_next().await,
        };
        match ended {
            Some(Ok(Ok(connection))) => return Ok(connection),
            Some(Ok(Err(error))) => failure = error,
            Some(Err(error)) => failure = io::Error::other(error),
            None => return Err(failure),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs attempts, each given as its duration in seconds and whether it succeeds. Returns the
    /// index of the winner and the elapsed time.
    fn race(attempts: &[(u64, bool)]) -> (Option<usize>, Duration) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
        let attempt = |(index, (seconds, succeeds)): (usize, (u64, bool))| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            if succeeds { Ok(index) } else { Err(io::Error::other("refused")) }
        };
        runtime.block_on(async {
            let began = tokio::time::Instant::now();
            let winner = first_success(attempts.iter().copied().enumerate().map(attempt)).await;
            (winner.ok(), began.elapsed())
        })
    }

    #[test]
    fn an_unresponsive_address_delays_the_next_one_only_by_its_head_start() {
        assert_eq!(race(&[(100, false), (0, true)]), (Some(1), ATTEMPT_DELAY));
        assert_eq!(race(&[(1, true), (0, false)]), (Some(0), Duration::from_secs(1)));
        assert_eq!(race(&[(0, false), (0, false)]), (None, Duration::ZERO));
    }

    #[test]
    fn the_families_take_turns() {
        let [a, b, c] = ["[::1]:1", "[::2]:1", "127.0.0.1:1"].map(|a| a.parse().expect("valid"));
        assert_eq!(alternating(vec![a, b, c]), [a, c, b]);
    }
}
