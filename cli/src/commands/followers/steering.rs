//! Moves or retires a name, and reports the change.

use std::cmp::Ordering;
use std::io::Write as _;

use serde::Serialize;
use strandline_core::store::named::{self, Name, State, Status, Steered, Store};
use strandline_core::{Seq, store};

use crate::outcome::{Failure, Outcome};
use crate::output::terminal::print_report;

pub(super) enum Order {
    Move(Name, Option<Seq>),
    Retire(Name),
}

#[derive(Serialize)]
pub(super) struct Change {
    name: String,
    state: &'static str,
    /// The place before the command. `None` if the name had no usable checkpoint.
    from: Option<u64>,
    through: u64,
    /// Whether the store had no trace of the name, so that it may be misspelled.
    new: bool,
    #[serde(skip)]
    text: String,
}

impl Order {
    /// `listed` has the names before the command, unless they could not be read.
    pub(super) async fn perform(
        &self,
        store: &mut impl Store,
        listed: Option<&[Status]>,
    ) -> Result<Change, store::Failure> {
        let (name, steered) = match self {
            Self::Move(name, through) => (name, named::move_name(store, name, *through).await?),
            Self::Retire(name) => (name, named::retire(store, name).await?),
        };
        let is_unlisted = listed.is_some_and(|listed| listed.iter().all(|other| other.name != *name));
        let is_new = steered.before.is_none() && is_unlisted;
        Ok(Change {
            name: name.to_string(),
            state: steered.after.state.word(),
            from: steered.before.as_ref().map(|before| before.through.get()),
            through: steered.after.through.get(),
            new: is_new,
            text: describe(name, &steered, is_new),
        })
    }
}

impl Change {
    pub(super) fn print(&self, is_json: bool) -> Result<Outcome, Failure> {
        Outcome::Sound.once_printed(print_report(self, is_json, |out| writeln!(out, "{}", self.text)))
    }
}

fn describe(name: &Name, Steered { before, after }: &Steered, is_new: bool) -> String {
    let to = after.through;
    let Some(before) = before else {
        return match after.state {
            State::Retired if is_new => {
                format!("retired {name}, but the store did not list this name; check its spelling")
            }
            State::Retired => format!("retired {name}, which had no usable checkpoint"),
            _ if is_new => {
                format!(
                    "started the new name {name} after event {to}; if it is misspelled, remove it with --retire {name}"
                )
            }
            _ => format!("moved {name}, which had no usable checkpoint; it continues after event {to}"),
        };
    };

    let from = before.through;
    let effect = match to.cmp(&from) {
        Ordering::Greater => format!("it skips its matches among the events {} to {to}", from.next()),
        Ordering::Less => format!("it repeats its matches among the events {} to {from}", to.next()),
        Ordering::Equal => "it keeps its place, and its next instance may have another query".into(),
    };
    match (before.state, after.state) {
        (State::Retired, State::Retired) => format!("{name} was already retired"),
        (_, State::Retired) => format!("retired {name}, which had handled its matches through event {from}"),
        (State::Retired, _) => {
            format!("moved the retired name {name} from {from} to {to}, so it can run again; {effect}")
        }
        _ => format!("moved {name} from {from} to {to}; {effect}"),
    }
}
