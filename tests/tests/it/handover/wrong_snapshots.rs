//! A handover compares its snapshot with the state that the new engine computes from the setup.

use strandline::Events;
use strandline::session::{HandoverOptions, hand_over_with};

use super::*;

const OLD: u8 = 0;
const SAVES_FLAG: u8 = 1;
const STILL_OMITS_FLAG: u8 = 2;
const CANNOT_FREEZE: u8 = 3;

/// Has a flag that only the command `pay` shows.
struct Account<const VERSION: u8> {
    is_frozen: bool,
}

impl<const VERSION: u8> Engine for Account<VERSION> {
    const ID: &'static str = if VERSION == OLD { "account/1" } else { "account/2" };
    type Error = std::convert::Infallible;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self { is_frozen: false })
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        assert!(command != b"freeze" || VERSION != CANNOT_FREEZE, "this rule was deleted");
        self.is_frozen |= command == b"freeze";
        events.push(if command == b"pay" && self.is_frozen { b"refused" } else { b"done" });
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(b"account");
        if self.is_frozen && VERSION == SAVES_FLAG {
            emit(b"frozen");
        }
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.is_frozen |= piece == b"frozen";
        Ok(())
    }
}

/// Records `first`, a snapshot, and `last` as command 32, which an engine gets that was restored.
fn recorded(first: &str, last: &str) -> Place {
    let place = Place::new();
    let directory = place.directory();
    let session = Session::<Account<OLD>>::create_new(&directory, b"", settings(Some(EVERY))).unwrap();
    submit(&session, &[first]);
    submit(&session, &["look"; 30]);
    wait_until("there is a snapshot", || session.snapshots().newest.is_some());
    drop(session);
    submit(&Session::<Account<OLD>>::open(&directory, settings(None)).unwrap().0, &[last]);
    place
}

fn differs<const VERSION: u8>(place: &Place) -> Option<bool> {
    plan_handover::<Account<VERSION>>(&place.directory(), None).unwrap().snapshot_differs
}

fn accept_snapshot(place: &Place) -> Result<HandoverPlan, SessionOpenError<std::convert::Infallible>> {
    let mut options = HandoverOptions::default();
    options.accept_snapshot = true;
    hand_over_with::<Account<SAVES_FLAG>>(&place.directory(), at(32, 32), OnDoubt::Refuse, options)
}

fn pay(place: &Place) -> String {
    let (session, _) = Session::<Account<SAVES_FLAG>>::open(&place.directory(), settings(None)).unwrap();
    submit(&session, &["pay"])
}

#[test]
fn a_snapshot_differs_by_its_state_by_later_events_or_by_a_panic() {
    assert_eq!(differs::<SAVES_FLAG>(&recorded("look", "pay")), Some(false));
    let place = recorded("freeze", "pay");
    assert_eq!(differs::<SAVES_FLAG>(&place), Some(true));
    assert_eq!(differs::<STILL_OMITS_FLAG>(&place), Some(true));
    assert_eq!(differs::<CANNOT_FREEZE>(&place), Some(true));
    assert_eq!(Place::with_snapshot(true).plan::<CORRECTED>(None).unwrap().snapshot_differs, None);
}

#[test]
fn a_snapshot_that_differs_is_refused_until_it_is_withdrawn() {
    let place = recorded("freeze", "look");
    let hand_over = |on_doubt| hand_over::<Account<SAVES_FLAG>>(&place.directory(), at(32, 32), on_doubt);
    assert!(matches!(refusal(hand_over(OnDoubt::Accept)), HandoverRefusal::SnapshotDiffers(_)));
    strandline::session::withdraw_snapshot(&place.directory()).unwrap();
    assert_eq!(refusal(accept_snapshot(&place)), HandoverRefusal::NoSnapshot);
    assert_eq!(hand_over(OnDoubt::Refuse).unwrap().snapshot, None);
    assert_eq!(pay(&place), "refused");
}

#[test]
fn an_operator_can_choose_a_snapshot_that_differs() {
    let place = recorded("freeze", "look");
    accept_snapshot(&place).unwrap();
    assert_eq!(pay(&place), "done");
}
