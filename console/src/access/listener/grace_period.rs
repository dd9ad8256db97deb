//! Time-outs for clients that stop in the middle of sending a body, or of reading an answer.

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

/// Time without any progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 20 });
/// For a whole body, which may be a package on a slow line.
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

/// A connection whose writes fail when the other side takes nothing.
pub(super) struct ImpatientStream {
    stream: TcpStream,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl ImpatientStream {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, stalled: None }
    }
}

impl AsyncRead for ImpatientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for ImpatientStream {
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

    #[tokio::test]
    async fn a_client_that_reads_nothing_is_given_up() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let _client = TcpStream::connect(listener.local_addr()?).await?;
        let mut stream = ImpatientStream::new(listener.accept().await?.0);
        let written = tokio::io::copy(&mut tokio::io::repeat(0), &mut stream).await;
        assert_eq!(written.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
        Ok(())
    }

    #[tokio::test]
    async fn a_body_that_stops_is_given_up() {
        let body = timed(Body::from_stream(stream::pending::<io::Result<Vec<u8>>>()));
        assert!(axum::body::to_bytes(body, 1).await.is_err());
    }
}
