//! Threads of their own for parts of a master, so that none keeps another one
//! waiting.

use std::io;

use barque_process::tick;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

/// A runtime that ends when this is dropped, be it inside of another one.
pub struct Threads(Option<Runtime>);

impl Threads {
    /// So many threads, with a name by which tools tell them from others.
    ///
    /// # Errors
    /// When the system gives no more.
    pub fn start(name: &str, count: usize) -> io::Result<Self> {
        // Work may stop in the middle to wait for an answer. Only this kind of
        // runtime goes on meanwhile, even with one thread.
        Ok(Self(Some(tick::runtime(Builder::new_multi_thread().worker_threads(count).thread_name(name))?)))
    }

    /// The way in.
    pub fn handle(&self) -> &Handle {
        self.0.as_ref().expect("only dropping takes it").handle()
    }

    /// Has them do something.
    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.handle().spawn(work)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Authorization webhooks are asked in the middle of requests.
    #[tokio::test]
    async fn a_single_thread_goes_on_while_it_waits_for_an_answer() {
        let threads = Threads::start("single", 1).expect("a thread");
        let inside = threads.handle().clone();
        let waiting = threads.spawn(async move {
            let answer = inside.spawn(async { 42 });
            tokio::task::block_in_place(|| inside.block_on(answer)).expect("no panic")
        });
        assert_eq!(waiting.await.expect("no panic"), 42);
    }
}
