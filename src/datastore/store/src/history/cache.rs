//! Keeps the newest events alive, so that watchers and controllers share what
//! they decode and encode. Nothing else in the history holds these forms.

use std::collections::VecDeque;
use std::sync::Arc;

use super::ring::Entry;
use crate::decoded;
use crate::record::AnyView;
use crate::view::Event;

/// Outlines get one of this many parts of the limit.
const OUTLINE_PARTS: usize = 4;

/// Items with their sizes, oldest first.
struct Queue<T> {
    items: VecDeque<(T, usize)>,
    bytes: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { items: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Queue<T> {
    fn push(&mut self, item: T, bytes: usize) {
        self.bytes += bytes;
        self.items.push_back((item, bytes));
    }

    fn pop_beyond(&mut self, limit: usize) -> Option<T> {
        let (item, bytes) = self.items.pop_front_if(|_| self.bytes > limit)?;
        self.bytes -= bytes;
        Some(item)
    }
}

#[derive(Default)]
pub(super) struct Cache {
    events: Queue<(Arc<Event>, Arc<Entry>)>,
    /// Of superseded versions. They are small and stay longer: controllers that lag
    /// would each read them again, and so lag more.
    outlines: Queue<Arc<AnyView>>,
}

impl Cache {
    /// Readers come later, so an event is counted as if they had all been there.
    pub(super) fn push(&mut self, event: &Arc<Event>, entry: &Arc<Entry>, limit: usize) {
        let versions = std::iter::once(&event.record).chain(&event.previous);
        let frame = event.record.bytes().len();
        let bytes = frame + versions.map(|record| decoded::estimate(record.bytes())).sum::<usize>();
        self.events.push((Arc::clone(event), Arc::clone(entry)), bytes);
        let for_outlines = limit / OUTLINE_PARTS;
        while let Some((event, entry)) = self.events.pop_beyond(limit - for_outlines) {
            entry.note_outlines(&event);
            if let Some(previous) = &event.previous
                && let Some(outline) = previous.kept_outline()
            {
                self.outlines.push(Arc::clone(outline), decoded::estimate_outline(previous.bytes()));
            }
        }
        while self.outlines.pop_beyond(for_outlines).is_some() {}
    }
}
