//! Starts tokio's tasks through trait objects. Tokio compiles about 200 functions for each type of
//! future or closure that it is given, which adds up to a noticeable part of the build.

use std::{any::Any, pin::Pin};

use tokio::task::{JoinError, JoinHandle};

type AnyResult = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let work: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(work);
    tokio::spawn(work)
}

/// Like [`tokio::task::spawn_blocking`]. The work begins at once, and outlives the future.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send + Unpin {
    let task = spawn_erased(Box::new(|| Box::new(work())));
    Box::pin(async { Ok(*task.await?.downcast().expect("the work returns this type")) })
}

fn spawn_erased(work: Box<dyn FnOnce() -> AnyResult + Send>) -> JoinHandle<AnyResult> {
    tokio::task::spawn_blocking(work)
}
