//! Blocking work that must stay out of the runtime's pool.

use std::io;

use tokio::sync::oneshot;

/// Runs `work` on a thread that ends afterwards, so it may change its namespaces. The runtime's
/// blocking pool may also be busy, and its shutdown would wait for a dead server.
pub(crate) async fn aside<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new().name("aside".to_owned()).spawn(move || drop(sender.send(work())))?;
    receiver.await.map_err(io::Error::other)?
}
