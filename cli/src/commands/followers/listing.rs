//! Prints the names of a store.

use serde::Serialize;
use serde_json::Value;
use strandline_core::store::named::{Checkpoint, Status};
use strandline_core::{Seq, Timestamp};
use strandline_http::tools::lag_seconds;

use super::{Task, with_store};
use crate::outcome::{Failure, Outcome, warn};
use crate::output::terminal::{print_report, print_table};

const HEAD: [&str; 8] = ["name", "state", "holder", "through", "pending", "lag", "failing", "query"];
/// The cell for a missing value.
const NONE: &str = "-";

#[derive(Serialize)]
struct Document {
    followers: Vec<Follower>,
}

/// A member is `None` if it is unknown, or does not apply.
#[derive(Serialize)]
struct Follower {
    name: String,
    state: Option<&'static str>,
    holder: Option<String>,
    through: Option<u64>,
    pending: Option<usize>,
    /// Whether the count has reached its limit of events or bytes.
    pending_may_be_more: bool,
    oldest_pending: Option<u64>,
    lag_seconds: Option<i64>,
    /// The event on which the handler fails.
    failing: Option<u64>,
    query: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<u64>,
    problem: Option<String>,
}

pub(super) fn print(listed: &[Status], task: &Task) -> Result<Outcome, Failure> {
    let now = strandline::timestamp();
    let followers = listed.iter().map(|listed| Follower::new(listed, now, &task.store)).collect();
    let document = Document { followers };
    let mut rows = Vec::new();
    if listed.is_empty() {
        warn(format_args!("{}: there is no named follower", task.store));
    } else {
        rows.push(HEAD.map(str::to_string));
    }
    rows.extend(document.followers.iter().map(Follower::row));
    let printed = print_report(&document, task.is_json, |out| print_table(&rows, out));

    let mut outcome = Outcome::Sound;
    for Follower { name, problem, .. } in &document.followers {
        if let Some(problem) = problem {
            warn(format_args!("follower {name}: {problem}"));
            outcome = Outcome::Problem;
        }
    }
    outcome.once_printed(printed)
}

impl Follower {
    fn new(listed: &Status, now: Timestamp, store: &str) -> Self {
        let Status { name, checkpoint, pending, problem } = listed;
        let checkpoint = checkpoint.as_ref();
        let query = checkpoint.and_then(query_of);
        let is_lag_known = problem.is_none() && query.is_some();
        Self {
            name: name.to_string(),
            state: checkpoint.map(|checkpoint| checkpoint.state.word()),
            holder: checkpoint.and_then(|checkpoint| checkpoint.holder.clone()),
            through: checkpoint.map(|checkpoint| checkpoint.through.get()),
            pending: is_lag_known.then(|| pending.map_or(0, |pending| pending.count)),
            pending_may_be_more: pending.is_some_and(|pending| pending.may_be_more),
            oldest_pending: pending.map(|pending| pending.oldest.get()),
            lag_seconds: is_lag_known.then(|| pending.map_or(0, |pending| lag_seconds(pending.since, now))),
            failing: checkpoint.and_then(|checkpoint| checkpoint.failed).map(Seq::get),
            query,
            delay_ms: checkpoint.and_then(|checkpoint| checkpoint.delay).map(|delay| delay.ms.get()),
            problem: problem.as_ref().map(|problem| with_store(&problem.message, store)),
        }
    }

    fn row(&self) -> [String; 8] {
        let state = if self.problem.is_some() { Some("needs an operator") } else { self.state };
        let delay = self.delay_ms.map(|ms| format!(" after {}", duration((ms / 1000).cast_signed())));
        let cells = [
            Some(self.name.clone()),
            state.map(str::to_string),
            self.holder.clone(),
            self.through.map(|seq| seq.to_string()),
            self.pending.map(|count| format!("{count}{}", if self.pending_may_be_more { "+" } else { "" })),
            self.lag_seconds.map(duration),
            self.failing.map(|seq| seq.to_string()),
            self.query.as_ref().map(|query| format!("{query}{}", delay.unwrap_or_default())),
        ];
        cells.map(|cell| cell.unwrap_or_else(|| NONE.to_string()))
    }
}

/// Returns the query in the form that the checkpoint has.
fn query_of(checkpoint: &Checkpoint) -> Option<Value> {
    serde_json::from_str::<Value>(&checkpoint.encode()).ok()?.get("query").cloned()
}

/// Returns the two largest units of a duration.
fn duration(seconds: i64) -> String {
    let minutes = seconds / 60;
    let hours = minutes / 60;
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3_600 => format!("{minutes}m{}s", seconds % 60),
        3_600..86_400 => format!("{hours}h{}m", minutes % 60),
        _ => format!("{}d{}h", hours / 24, hours % 24),
    }
}
