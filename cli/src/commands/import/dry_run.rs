//! `import --dry-run`: shows how the first values would be read.

use serde::Serialize;

use super::line::Fields;
use super::order::Order;
use super::tags::TagForms;
use super::times::ImportedTimes;
use crate::input::values::excerpt::excerpt;
use crate::input::values::{Input, Step};
use crate::outcome::{Failure, Outcome, warn};
use crate::output::records::rfc3339;
use crate::output::terminal::print_json;

/// The number of values to show.
const VALUES: usize = 10;
/// The number of further values whose order is checked.
const ORDERED_VALUES: usize = 10_000;

#[derive(Serialize)]
struct Shown<'a> {
    line: u64,
    /// `None` if the event gets the time of the import.
    time: Option<String>,
    #[serde(rename = "type")]
    event_type: &'a str,
    source: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<&'a str>,
    bytes: usize,
}

pub(super) fn run(mut input: Input, fields: &Fields) -> Result<Outcome, Failure> {
    let mut times = ImportedTimes::new(fields.fills_times);
    let mut tag_forms = TagForms::default();
    let mut order = Order::default();
    let mut shown = 0;
    let mut outcome = Outcome::Sound;
    let mut form = None;
    let mut has_timeless = false;

    while shown < VALUES {
        let step = input.next().map_err(|halt| halt.failure(|why| format!("{}: {why}", halt.place)))?;
        let read = match step {
            Step::Value { place, text, is_first } => {
                fields.parse(place, text, is_first).map_err(|bad| format!("{place}: {bad}"))
            }
            Step::Bad(place, bad) => Err(format!("{place}: {bad}")),
            Step::Unreadable { text, .. } => Err(format!("for the salvage file: {}", excerpt(text, 0))),
            Step::Pause => continue,
            Step::End => break,
        };
        shown += 1;
        form = Some(input.form());
        match read {
            Ok(None) => {}
            Ok(Some(mut imported)) => {
                order.note(&imported);
                times.settle(&mut imported);
                tag_forms.note(&imported);
                let event = imported.event.as_draft();
                has_timeless |= event.timestamp.is_none() && !fields.fills_times;
                print_json(&Shown {
                    line: imported.place.position.line,
                    time: event.timestamp.and_then(rfc3339),
                    event_type: event.event_type,
                    source: event.source,
                    tags: event.tags.iter().collect(),
                    bytes: event.payload.len(),
                })?;
            }
            Err(message) => {
                warn(message);
                outcome = Outcome::Problem;
            }
        }
    }

    if shown == VALUES {
        note_further_values(&mut input, fields, &mut order);
    }
    if let Some(problem) = order.problem() {
        warn(format_args!("{problem} before you import it"));
    }
    if order.runs_backward() {
        outcome = Outcome::Problem;
    }
    if let Some(name) = &fields.tags_member
        && tag_forms.is_always_absent()
    {
        warn(format_args!("--tags-field: none of these lines has the member {name:?}; check its name"));
        // A line after those that are shown may still have the member.
        if shown < VALUES {
            outcome = Outcome::Problem;
        }
    }
    let timeless =
        if has_timeless { "; without --time-field, events get the time of the import" } else { "" };
    warn(format_args!("nothing was stored; the input is {}{timeless}", form.as_deref().unwrap_or("empty")));
    Ok(outcome)
}

/// Reads on, because a page or an entity can be longer than the shown values. Does not wait for an idle pipe.
fn note_further_values(input: &mut Input, fields: &Fields, order: &mut Order) {
    for _ in 0..ORDERED_VALUES {
        match input.next() {
            Ok(Step::Value { place, text, is_first }) => {
                if let Ok(Some(imported)) = fields.parse(place, text, is_first) {
                    order.note(&imported);
                }
            }
            Ok(Step::Bad(..) | Step::Unreadable { .. }) => {}
            Ok(Step::Pause | Step::End) | Err(_) => return,
        }
    }
}
