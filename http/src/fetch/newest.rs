//! Finds the newest events of a query, although a backend reads only forwards.
//!
//! The search reads ranges of numbers from the end, each twice as long as the one before, until the page is
//! full. If a range has far too many matches, the page begins in that range, and the search bisects it. A
//! backend reads only matching events, but each range costs a change of threads. So a store, which can search
//! backwards, chooses the first range.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use strandline::bus::{EventQuery, Found};
use strandline_core::storage::{Filter, Query};
use strandline_core::store::{After, EventIds, LookedUp, Place, Read, Request};
use strandline_core::{EventFraming, Framing as _, Seq};

use super::batch::{Batch, PageItem, affects_load};
use super::unreadable;
use crate::backend::Backend;
use crate::problem::Problem;

/// The most matches that the first range is chosen for. Their events are read twice.
const LOCATED_MAX: usize = 32;

/// The events and gaps in a range of numbers, unless they are too many.
struct RangeMatches {
    items: Vec<PageItem>,
    ids: EventIds,
    bytes: usize,
    /// The range has too many matches if it exceeds one of these limits.
    items_max: usize,
    bytes_max: usize,
}

impl RangeMatches {
    fn add(&mut self, found: Found<'_>) -> ControlFlow<()> {
        if !affects_load(found) {
            return ControlFlow::Continue(());
        }
        let item = PageItem::new(found, self.ids);
        self.bytes += item.json.len();
        self.items.push(item);
        if self.has_too_many() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }

    /// Whether the page cannot take all of these. A single event always fits into an empty page.
    fn has_too_many(&self) -> bool {
        let is_too_long = self.items.len() > 1 && self.bytes > self.bytes_max;
        self.items.len() > self.items_max || is_too_long
    }
}

/// Fills a page with the newest events of a query, whose range must lie within the journal.
pub(super) async fn read<S: Backend>(
    backend: &S,
    query: &EventQuery,
    by: &Query,
    mut page: Batch,
) -> Result<Batch, Problem> {
    let from = query.after.unwrap_or_default().next();
    let mut end = query.before.unwrap_or_default();
    // One more event shows whether there is an earlier page.
    let wanted = page.items_left() + 1;
    let located = locate(backend, by, from..end, wanted.min(LOCATED_MAX)).await;
    let mut width = located.map_or(0, |start| start.until(end)).max(wanted as u64);
    // The start of a range that had too many matches.
    let mut floor = None;
    let mut newest_first = Vec::new();
    while from < end {
        let start = Seq::new(end.get().saturating_sub(width)).max(from);
        // All trimmed events are one gap.
        let start = if floor.is_none() && start < backend.first() { from } else { start };
        let range = EventQuery { after: Some(start.previous()), before: Some(end), ..query.clone() };
        let matches = RangeMatches {
            items: Vec::new(),
            ids: page.ids,
            bytes: 0,
            items_max: 2 * (page.items_left() + 1),
            bytes_max: page.bytes_left(),
        };
        let matches =
            backend.query(range, by.clone(), matches, RangeMatches::add).await.map_err(unreadable)?;

        if matches.has_too_many() && start.next() < end {
            floor = Some(start.max(backend.first().previous()).min(end.previous()));
        } else {
            for item in matches.items.into_iter().rev() {
                if !page.reserve(&item) {
                    break;
                }
                newest_first.push(item);
            }
            if page.is_full() {
                break;
            }
            end = start;
        }

        floor = floor.filter(|floor| *floor < end);
        width = match floor {
            Some(floor) => floor.until(end).div_ceil(2),
            None => width.saturating_mul(2),
        };
    }

    for item in newest_first.iter().rev() {
        page.write(item);
    }
    Ok(page)
}

/// Returns where the newest `count` matches in a range begin. This only saves time: the page gets its events and its
/// gaps from the ranges.
async fn locate(backend: &impl Backend, by: &Query, range: Range<Seq>, count: usize) -> Option<Seq> {
    if range.is_empty() || by.as_filter().is_some_and(Filter::is_all) {
        return None;
    }
    // A lookup would make a bus without tags warn that its size limit does not suit a store.
    let store = backend.store_reads().filter(|store| store.0.has_tags())?;
    let after = After::Number(range.start.max(backend.first()).previous());
    let read = Read::new(by.clone(), after);
    let read = Read { before: Some(range.end), limit: Some(count), is_backwards: true, ..read };
    let request = Arc::new(Request::reading(vec![read]));
    let Ok(LookedUp::Answer(answer)) = store.0.look_up(Place::Server, &request, None).await else {
        return None;
    };

    let page = answer.pages.first()?;
    if page.frames.len() < count && !page.has_more {
        return Some(range.start);
    }
    EventFraming::stated_seq(page.frames.last()?)
}

#[cfg(test)]
mod tests {
    use strandline::bus::{BusSettings, EventBus};
    use strandline::{Directory, OwnedDraft};

    use super::*;

    #[tokio::test]
    async fn the_first_range_begins_with_the_oldest_wanted_match() {
        let (bus, _) = EventBus::open_with(&Directory::in_memory(), BusSettings::keep_all()).unwrap();
        for seq in 1..=100 {
            bus.publish(OwnedDraft::new("t", "s", "").tag(&format!("{}", seq % 30)).as_draft()).unwrap();
        }
        bus.trim_to(Seq::new(10)).unwrap();
        for (count, start) in [(1, 67), (2, 37), (3, 1)] {
            let located = locate(&bus, &Query::tagged("7"), Seq::new(1)..Seq::new(90), count).await;
            assert_eq!(located, Some(Seq::new(start)), "{count}");
        }
    }
}
