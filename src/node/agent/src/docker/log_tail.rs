//! Finds the part of a log that `--since` needs. Docker's own `since` decodes every
//! file from its start, whereas `tail` seeks from the end.

use futures::{Stream, StreamExt as _, stream};

/// Tails to try, in lines, before the whole log is read.
const TAILS: [&str; 5] = ["256", "2048", "16384", "65536", "262144"];

/// The shortest tail whose first item is `old_enough`. The tail that was checked is the
/// one returned, so a growing log loses no line.
pub fn reaching_back<S: Stream + Unpin>(
    open: impl Fn(&str) -> S,
    old_enough: impl Fn(&S::Item) -> bool,
) -> impl Stream<Item = S::Item> {
    let search = async move {
        for tail in TAILS {
            let mut items = open(tail);
            if let Some(first) = items.next().await
                && old_enough(&first)
            {
                return stream::iter(Some(first)).chain(items);
            }
        }
        stream::iter(None).chain(open("all"))
    };
    stream::once(search).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn little_more_is_read_than_is_wanted() {
        for (lines, since, first) in [(10_000_usize, 9990, 9744), (10_000, 9744, 7952), (10_000, 0, 0), (0, 0, 0)] {
            let open = |tail: &str| stream::iter(lines.saturating_sub(tail.parse().unwrap_or(lines))..lines);
            let read: Vec<_> = reaching_back(open, |line| *line < since).collect().await;
            assert_eq!(read, (first..lines).collect::<Vec<_>>());
        }
    }
}
