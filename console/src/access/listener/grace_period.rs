//! Timeouts for clients that stall while sending a request body or reading a response.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::{BoxError, body::Body};
use futures_util::{TryStreamExt, stream};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Instant, Sleep, sleep, timeout_at},
};

/// How long a client may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout for a whole body, which may be a package that is uploaded over a slow link.
const BODY_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn timed(body: Body) -> Body {
    let end = Instant::now() + BODY_TIMEOUT;
    let pieces = body.into_data_stream();
    Body::from_stream(stream::try_unfold(pieces, move |mut pieces| async move {
        let piece =
            timeout_at(end.min(Instant::now() + STALL_TIMEOUT), pieces.try_next()).await??;
        Ok::<_, BoxError>(piece.map(|piece| (piece, pieces)))
    }))
}

/// A connection whose writes time out if the client stops reading.
pub(super) struct WriteTimeoutStream {
    stream: TcpStream,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl WriteTimeoutStream {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, stalled: None }
    }
}

impl AsyncRead for WriteTimeoutStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for WriteTimeoutStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
        stalled.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_times_out() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let _client = TcpStream::connect(listener.local_addr()?).await?;
        let mut stream = WriteTimeoutStream::new(listener.accept().await?.0);
        let written = tokio::io::copy(&mut tokio::io::repeat(0), &mut stream).await;
        assert_eq!(written.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_body_times_out() {
        let body = timed(Body::from_stream(stream::pending::<io::Result<Vec<u8>>>()));
        assert!(axum::body::to_bytes(body, 1).await.is_err());
    }
}
