//! The proposal of a boundary, and the guards against a wrong one.

use strandline::RecordJournal;
use strandline::session::Doubt;

use super::*;

/// Records commands without their events, as a crash does.
pub(super) fn add_unanswered(place: &Place, commands: &[&str]) {
    let (input, _) = RecordJournal::open_with(&place.directory(), "input", settings(None).input).unwrap();
    input.append_all(commands.iter().map(|command| command.as_bytes())).unwrap();
    input.close().unwrap();
}

#[test]
fn after_a_crash_the_unanswered_commands_get_their_events_once() {
    let place = Place::with(&["sell", "report", "sell"]);
    add_unanswered(&place, &["sell", "report"]);
    let plan = place.plan::<CORRECTED>(None).unwrap();
    assert_eq!(
        (plan.boundary, plan.ends, plan.appends, plan.doubt),
        (at(3, 3), at(5, 3), 2, Some(Doubt::CountAssumed))
    );

    let omits = refusal(place.hand_over::<CORRECTED>(at(5, 3)));
    assert_eq!(omits, HandoverRefusal::Doubtful(Doubt::CountDiffers));
    let lossy = place.plan::<CORRECTED>(Some(at(5, 3))).unwrap().to_string();
    assert!(lossy.contains("would never be appended: 2."), "{lossy}");
    let doubles = refusal(place.hand_over::<CORRECTED>(at(2, 3)));
    assert_eq!(doubles, HandoverRefusal::Doubtful(Doubt::CountDiffers));
    assert_eq!(refusal(place.hand_over::<CORRECTED>(at(1, 1))), HandoverRefusal::LaterEventsDiffer);
    assert!(matches!(refusal(place.hand_over::<CORRECTED>(at(5, 5))), HandoverRefusal::NotRecorded { .. }));
    assert!(matches!(refusal(place.hand_over::<CORRECTED>(at(0, 3))), HandoverRefusal::TooEarly { .. }));

    place.hand_over_anyway::<CORRECTED>(plan.boundary).unwrap();
    assert_eq!(place.events::<CORRECTED>()[2..], ["sale 3", "sale 4", "items sorted"]);
}

#[test]
fn a_last_event_that_differs_at_the_same_count_is_a_doubt() {
    let plan = Place::killed_after(&["sell", "report"]).plan::<CORRECTED>(None).unwrap();
    assert_eq!((plan.boundary, plan.doubt), (at(2, 2), Some(Doubt::LastEventsDiffer)));
}

#[test]
fn repeated_events_do_not_hide_a_wrong_boundary() {
    let place = Place::with(&["report", "ping", "ping"]);
    add_unanswered(&place, &["ping", "ping"]);
    assert_eq!(place.plan::<CORRECTED>(None).unwrap().boundary, at(3, 3));
    for wrong in [at(5, 3), at(2, 3)] {
        let refused = refusal(place.hand_over::<CORRECTED>(wrong));
        assert_eq!(refused, HandoverRefusal::Doubtful(Doubt::CountDiffers));
    }
}

#[test]
fn an_engine_with_more_events_never_gets_a_wrong_boundary_without_a_doubt() {
    for unanswered in 0..4 {
        let place =
            Place::killed_after(&["ping", "settle", "ping", "settle", "ping", "ping", "ping", "ping"]);
        add_unanswered(&place, &["ping"; 3][..unanswered]);
        let right = place.plan::<FAULTY>(None).unwrap().boundary;
        assert_eq!(right, at(8, 8));
        for (command, event) in (0..12).flat_map(|command| (0..9).map(move |event| (command, event))) {
            let plan = place.plan::<WITH_FEE>(Some(at(command, event)));
            assert!(plan.is_err() || plan.unwrap().doubt.is_some(), "{command}:{event}");
        }
        place.hand_over_anyway::<WITH_FEE>(right).unwrap();
        assert_eq!(place.events::<WITH_FEE>().len(), 8 + unanswered);
    }
}

#[test]
fn events_that_the_new_engine_drops_do_not_hide_an_unanswered_command() {
    let place = Place::new();
    submit(&place.open::<WITH_FEE>(settings(None)).unwrap(), &["settle", "ping"]);
    add_unanswered(&place, &["ping"]);
    let plan = place.plan::<CORRECTED>(None).unwrap();
    assert_eq!((plan.boundary, plan.doubt), (at(3, 3), Some(Doubt::CountAssumed)));

    let right = place.plan::<WITH_FEE>(None).unwrap().boundary;
    place.hand_over_anyway::<CORRECTED>(right).unwrap();
    assert_eq!(place.events::<CORRECTED>(), ["sale 1", "fee", "pong", "pong"]);
}

#[test]
fn a_clean_close_is_never_inferred_if_the_last_command_gets_another_event() {
    let place = Place::killed_after(&["sell", "sell", "settle"]);
    let plan = place.plan::<WITH_FEE>(None).unwrap();
    assert_eq!((plan.boundary, plan.ends, plan.appends), (at(2, 2), at(3, 3), 1));
    assert!(plan.to_string().contains("If every command was answered, use the boundary 3:3"), "{plan}");

    assert_eq!(
        refusal(place.hand_over::<WITH_FEE>(plan.ends)),
        HandoverRefusal::Doubtful(Doubt::CountDiffers)
    );
    hand_over::<Shop<WITH_FEE>>(&place.directory(), plan.ends, OnDoubt::Accept).unwrap();
    assert_eq!(place.events::<WITH_FEE>(), ["sale 1", "sale 2", "sale 3"]);
}

#[test]
fn a_boundary_cannot_precede_the_snapshot_or_an_earlier_handover() {
    let place = Place::with_snapshot(false);
    assert!(matches!(refusal(place.hand_over::<CORRECTED>(at(5, 5))), HandoverRefusal::TooEarly { .. }));
    place.hand_over::<CORRECTED>(at(62, 62)).unwrap();
    assert!(matches!(refusal(place.hand_over::<WITH_FEE>(at(61, 61))), HandoverRefusal::TooEarly { .. }));
    place.hand_over::<WITH_FEE>(at(62, 62)).unwrap();
    assert_eq!(place.sell::<WITH_FEE>(1, false), "sale 63");
}

#[test]
fn a_session_without_commands_can_be_handed_over() {
    let place = Place::with(&[]);
    assert_eq!(place.plan::<CORRECTED>(None).unwrap().boundary, at(0, 0));
    place.hand_over::<CORRECTED>(at(0, 0)).unwrap();
    assert_eq!(place.sell::<CORRECTED>(30, true), "sale 30");
    check::<CORRECTED>(&place.path, Some(&place.path)).unwrap();
}

/// Emits two events for each command. The old version omits the second one of `report`, as a crash does.
struct Till<const IS_NEW: bool>;

impl<const IS_NEW: bool> Engine for Till<IS_NEW> {
    const ID: &'static str = if IS_NEW { "till/2" } else { "till/1" };
    type Error = std::convert::Infallible;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self)
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut strandline::Events) {
        if command == b"report" && !IS_NEW {
            return events.push(b"unordered");
        }
        events.push(command);
        events.push(b"billed");
    }
}

#[test]
fn a_crash_inside_a_differing_command_costs_no_event_of_a_later_one() {
    let place = Place::new();
    submit(&Session::<Till<false>>::open_or_create(&place.path, b"").unwrap(), &["sell", "report"]);
    add_unanswered(&place, &["sell", "sell"]);
    let plan = plan_handover::<Till<true>>(&place.directory(), None).unwrap();
    assert_eq!((plan.boundary, plan.appends, plan.doubt), (at(2, 3), 4, Some(Doubt::CountDiffers)));
}
