//! Finds the newest events of a query, although a backend reads only forwards.
//!
//! The search reads ranges of numbers from the end, each twice as long as the one before, until the page is
//! full. If a range has far too many matches, the page begins in that range, and the search bisects it. A
//! backend reads only matching events, so empty ranges cost almost nothing.

use std::ops::ControlFlow;

use strandline::bus::{EventQuery, Found};
use strandline_core::Seq;
use strandline_core::storage::Query;
use strandline_core::store::EventIds;

use super::batch::{Batch, PageItem, affects_load};
use super::unreadable;
use crate::backend::Backend;
use crate::problem::Problem;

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
    let mut width = page.items_left() as u64 + 1;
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
