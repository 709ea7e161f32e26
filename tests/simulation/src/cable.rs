//! The network between a node and its masters. What is sent takes its time and
//! comes in its order, as over TCP. While the cable is pulled nothing comes; and
//! now and then a connection breaks, with all that was on its way.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Bytes that travel together, at most.
const PART: usize = 16 << 10;
/// Parts on their way in one direction.
const PARTS_ON_THE_WAY: usize = 64;
/// Shortest, usual and longest time of travel (µs); one of so many parts may take
/// the longest.
const TRAVEL: [u64; 3] = [100, 2_000, 50_000];
const LATE: u32 = 100;
/// One of so many parts breaks the connection.
const BREAKS: u32 = 500;

/// See the module's documentation.
pub struct Cable {
    random: Mutex<StdRng>,
    pulled: watch::Sender<bool>,
}

impl Cable {
    /// One that is in its place.
    pub fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self { random: Mutex::new(StdRng::seed_from_u64(seed)), pulled: watch::Sender::new(false) })
    }

    /// Pulls it, or puts it back.
    pub fn pull(&self, pulled: bool) {
        self.pulled.send_replace(pulled);
    }

    /// Whether it is pulled.
    pub fn is_pulled(&self) -> bool {
        *self.pulled.borrow()
    }

    /// When something that is sent now arrives.
    fn arrival(&self) -> Instant {
        let mut random = self.random.lock();
        let [shortest, usual, longest] = TRAVEL;
        let most = if random.random_ratio(1, LATE) { longest } else { usual };
        Instant::now() + Duration::from_micros(random.random_range(shortest..most))
    }

    /// Connects the end of a node's pipe with that of a master's, until one of them
    /// is gone.
    pub fn connect(self: &Arc<Self>, node: DuplexStream, master: DuplexStream) {
        let cable = Arc::clone(self);
        let ((said, hears), (answered, asked)) = (split(node), split(master));
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = cable.carry(said, asked) => {}
                () = cable.carry(answered, hears) => {}
            }
        });
    }

    async fn carry(&self, mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>) {
        let (sender, mut on_the_way) = mpsc::channel(PARTS_ON_THE_WAY);
        let taking = async move {
            let (mut part, mut last) = (vec![0; PART], Instant::now());
            while let Ok(length @ 1..) = from.read(&mut part).await {
                if self.random.lock().random_ratio(1, BREAKS) {
                    return;
                }
                last = last.max(self.arrival());
                if sender.send((last, part[..length].to_vec())).await.is_err() {
                    return;
                }
            }
            // What is on its way still arrives.
            drop(sender);
            std::future::pending::<()>().await;
        };
        let giving = async move {
            let mut pulled = self.pulled.subscribe();
            while let Some((due, part)) = on_the_way.recv().await {
                sleep_until(due).await;
                // Nothing comes while it is pulled. This fails only without a cable.
                let _ = pulled.wait_for(|pulled| !pulled).await;
                if to.write_all(&part).await.is_err() {
                    return;
                }
            }
            // Nor does the end of the connection.
            let _ = pulled.wait_for(|pulled| !pulled).await;
        };
        tokio::select! {
            biased;
            () = giving => {}
            () = taking => {}
        }
    }
}
