//! Open-loop load: requests are due at a rate, whatever becomes of those before.
//! No client waits for an answer before it sends more (HTTP/1.1 pipelining), so a
//! server that answers slowly is offered no less: what it does not read waits in
//! the sockets. What cannot be sent in time is sent as soon as it can, and the
//! rate that was reached is part of the result.

use std::io;
use std::ops::Range;
use std::time::Duration;

use barque_tests::client::Stream;
use futures::future::{join_all, try_join_all};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep_until};

use crate::kube::Requests;
use crate::measure::WARM_UP;
use crate::wire::Connection;

/// Connections opened at once: thousands of handshakes would run out of time.
const OPENED_AT_ONCE: usize = 256;
/// Requests of a client that share a timer and a system call.
const BURST: u64 = 4;

/// What became of the requests.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Tally {
    /// Sent in the measured time.
    pub offered: u64,
    /// Carried out and answered in it.
    pub done: u64,
    /// Turned away in it.
    pub refused: u64,
    /// Answered otherwise before its end, and connections that broke.
    pub failed: u64,
    /// The first of those.
    pub first_failure: Option<String>,
}

impl Tally {
    /// By how many the requests that wait for an answer became more in the
    /// measured time.
    pub fn unanswered(&self) -> u64 {
        self.offered.saturating_sub(self.done + self.refused)
    }

    fn fail(&mut self, reason: String) {
        self.failed += 1;
        self.first_failure.get_or_insert(reason);
    }

    fn and(self, other: Self) -> Self {
        Self {
            offered: self.offered + other.offered,
            done: self.done + other.done,
            refused: self.refused + other.refused,
            failed: self.failed + other.failed,
            first_failure: self.first_failure.or(other.first_failure),
        }
    }
}

/// A count of a [`Tally`] over that time, as a rate.
pub fn per_second(count: u64, time: Duration) -> f64 {
    count as f64 / time.mul_f64(1.0 - WARM_UP).as_secs_f64()
}

/// Offers `rate` requests a second for a time. Then the clients hang up.
pub async fn run(clients: usize, rate: f64, time: Duration, make: impl Fn(usize) -> Requests) -> Result<Tally, String> {
    let mut all: Vec<Requests> = (0..clients).map(make).collect();
    let mut streams = Vec::with_capacity(clients);
    for some in all.chunks_mut(OPENED_AT_ONCE) {
        let opened = try_join_all(some.iter_mut().map(Requests::open)).await;
        streams.extend(opened.map_err(|reason| format!("one of {clients} clients cannot begin: {reason}"))?);
    }
    // The clients take turns, evenly.
    let (zero, turn) = (Instant::now(), Duration::from_secs_f64(BURST as f64 / rate));
    let (period, measured) = (turn * clients as u32, zero + time.mul_f64(WARM_UP)..zero + time);
    let working = all.into_iter().zip(streams).zip(0_u32..).map(|((mut requests, stream), place)| {
        let append = move |number: u64, bytes: &mut Vec<u8>| bytes.extend_from_slice(requests.encoded(number));
        tokio::spawn(offer(stream, append, zero + turn * place, period, measured.clone()))
    });
    let mut tally = Tally::default();
    for outcome in join_all(working).await {
        tally = tally.and(outcome.map_err(|error| error.to_string())?);
    }
    Ok(tally)
}

/// One client, until the measured time or its connection ends. `append` adds
/// the request of a number to some bytes.
async fn offer(
    stream: Box<dyn Stream>,
    append: impl FnMut(u64, &mut Vec<u8>),
    first: Instant,
    period: Duration,
    measured: Range<Instant>,
) -> Tally {
    let (from, to) = tokio::io::split(stream);
    let (mut tally, mut offered) = (Tally::default(), 0);
    let ended = tokio::select! {
        biased;
        () = sleep_until(measured.end) => Ok(()),
        ended = receive(from, &measured, &mut tally) => ended,
        ended = send(to, append, first, period, &measured, &mut offered) => ended,
    };
    if let Err(error) = ended {
        tally.fail(error.to_string());
    }
    Tally { offered, ..tally }
}

/// Sends a burst in every period. It counts once the socket has taken all of it.
async fn send(
    mut to: impl AsyncWrite + Unpin,
    mut append: impl FnMut(u64, &mut Vec<u8>),
    mut due: Instant,
    period: Duration,
    measured: &Range<Instant>,
    offered: &mut u64,
) -> io::Result<()> {
    let (mut bytes, mut sent) = (Vec::new(), 0);
    loop {
        sleep_until(due).await;
        bytes.clear();
        for number in 1..=BURST {
            append(sent + number, &mut bytes);
        }
        to.write_all(&bytes).await?;
        to.flush().await?;
        if measured.contains(&Instant::now()) {
            *offered += BURST;
        }
        sent += BURST;
        due += period;
    }
}

/// Counts answers.
async fn receive(from: impl AsyncRead + Unpin, measured: &Range<Instant>, tally: &mut Tally) -> io::Result<()> {
    let mut connection = Connection::new(from);
    loop {
        let answer = connection.answer().await?;
        let in_time = u64::from(measured.contains(&Instant::now()));
        match answer.status {
            200..300 => tally.done += in_time,
            429 => tally.refused += in_time,
            status => tally.fail(format!("{status} {}", answer.text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    /// A client of a server that answers nothing before it has two bursts, then
    /// three requests, and hangs up.
    async fn against_a_slow_server(warm_up: Duration) -> Tally {
        const ANSWERS: &[u8] = b"HTTP/1.1 201 Created\r\ncontent-length: 0\r\n\r\n\
            HTTP/1.1 429 Too Many Requests\r\ncontent-length: 0\r\n\r\n\
            HTTP/1.1 504 Gateway Timeout\r\ncontent-length: 4\r\n\r\nlate";
        let (ours, mut theirs) = tokio::io::duplex(1024);
        let server = async {
            let mut asked = [0; 2 * BURST as usize];
            theirs.read_exact(&mut asked).await.unwrap();
            assert!(asked.into_iter().map(u64::from).eq(1..=2 * BURST));
            theirs.write_all(ANSWERS).await.unwrap();
            theirs.shutdown().await.unwrap();
        };
        let (zero, append) = (Instant::now(), |number: u64, bytes: &mut Vec<u8>| bytes.push(number as u8));
        let measured = zero + warm_up..zero + Duration::from_hours(2);
        let both =
            futures::future::join(offer(Box::new(ours), append, zero, Duration::from_millis(1), measured), server);
        tokio::time::timeout(Duration::from_mins(1), both).await.unwrap().0
    }

    #[tokio::test]
    async fn clients_wait_for_no_answer_and_only_what_is_carried_out_in_time_is_goodput() {
        let tally = against_a_slow_server(Duration::ZERO).await;
        assert!(tally.offered >= 2 * BURST && tally.unanswered() == tally.offered - 2, "{tally:?}");
        assert_eq!((tally.done, tally.refused, tally.failed), (1, 1, 2));
        let early = Tally { failed: 2, first_failure: Some("504 late".to_owned()), ..Tally::default() };
        assert_eq!(Tally::default().and(against_a_slow_server(Duration::from_hours(1)).await), early);
    }
}
