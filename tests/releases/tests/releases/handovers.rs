//! The stored sessions that were handed over continue with their new engine, and refuse the old one.

#[allow(dead_code, reason = "only the engine is needed here")]
#[path = "../../write/handover.rs"]
mod writer;

use strandline::Seq;
use strandline::session::{
    Boundary, CheckOptions, ExecutionError, Session, SessionOpenError, replay_check_with,
};
use writer::Counter;

use crate::place::Place;
use crate::stored::{WRITER_OF_HANDOVERS, WRITER_OF_ROSTERS};

#[test]
fn a_stored_handover_keeps_its_boundary_and_its_owner() {
    for writer in [WRITER_OF_HANDOVERS, WRITER_OF_ROSTERS] {
        assert_handovers_stay(&Place::with_data(writer));
    }
}

fn assert_handovers_stay(place: &Place) {
    for (name, start) in [("handed-over", 0), ("handed-over-trimmed", 15)] {
        let path = place.path(name);
        let checked = replay_check_with::<Counter<true>>(&path, &CheckOptions::default(), |_, _| {}).unwrap();
        assert_eq!((checked.after, checked.events), (Seq::new(start), 1));
        assert_eq!(checked.handover, Some(Boundary { command: Seq::new(32), event: Seq::new(32) }));

        let refused = Session::<Counter<false>>::open_or_create(&path, b"");
        assert!(matches!(refused, Err(SessionOpenError::Execution(ExecutionError::HandedOver { .. }))));
        let session = Session::<Counter<true>>::open_or_create(&path, b"").unwrap();
        let answer = session.submit(b"count").unwrap().wait().unwrap();
        assert_eq!((answer.first_event, answer.events.get(0)), (Seq::new(34), Some(&b"34"[..])));
    }
}
