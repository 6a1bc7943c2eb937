//! Checks a subscriber that arrives after a trim, and asks for all events.

use strandline_core::bus::{GapReason, SubscribeRequest, SubscriptionGap};
use strandline_core::storage::{EventDraft, Filter};

use super::machine::{Given, Machine};
use super::scenario::seq;
use crate::journal::driven::Stopped;

const NAME: &str = "late";

/// Whether a gap covers only the events that were dropped before the position of its subscriber.
pub(super) fn is_dropped_start(gap: SubscriptionGap, position: u64) -> bool {
    let begins_at_start = gap.reason == GapReason::Expired && gap.from == seq(1);
    begins_at_start && gap.count.is_none() && gap.to.get() <= position
}

/// `restart` kills the process, and opens the bus again.
pub(super) fn check(
    mut machine: Machine,
    restart: impl Fn() -> Result<Machine, Stopped>,
) -> Result<(), Stopped> {
    let is_waiting = machine.publish(EventDraft::new("common", "s", b""))?;
    machine.run()?;
    let first = machine.first();
    let connection = machine.subscribe(SubscribeRequest::durable(NAME).after(0))?;
    machine.run()?;
    // A pending trim makes the gap longer.
    if !machine.is_recorded(connection) || machine.first() != first {
        return Ok(());
    }
    expect_dropped(&machine.next(connection)?, first)?;
    let next = machine.next(connection)?.into_iter().next();

    drop(machine);
    let mut machine = restart()?;
    let other = SubscribeRequest::durable(NAME).filter(Filter::all().event_type("rare"));
    let wall = machine.wall();
    if is_waiting && machine.bus.subscribe(wall, other, machine.events.journal.view()).is_ok() {
        return Err(Stopped("B12: another filter has given up a waiting event".into()));
    }
    let connection = machine.subscribe(SubscribeRequest::durable(NAME))?;
    expect_dropped(&machine.next(connection)?, first)?;
    let repeated = machine.next(connection)?.into_iter().next();
    if repeated != next {
        return Err(Stopped(format!("B12: a crash has replaced {next:?} after the gap with {repeated:?}")));
    }
    Ok(())
}

fn expect_dropped(given: &[Given], first: u64) -> Result<(), Stopped> {
    let reported = match given {
        [Given::Gap(gap)] if gap.reason == GapReason::Expired => gap.from.get()..gap.resume_after.get() + 1,
        _ => 1..1,
    };
    if reported == (1..first) {
        return Ok(());
    }
    Err(Stopped(format!("B12: the events before {first} are dropped, but the gap covers {reported:?}")))
}
