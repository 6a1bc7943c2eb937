//! The end of a journal at a moment.

use strandline_core::Seq;
use strandline_core::directory::copy::{Clocks, Cut, Moment};

use crate::disk::at;

#[test]
fn a_cut_stays_before_the_first_event_of_its_time() {
    let mut cut = Cut::new(at(5), Seq::new(1));
    let is_open = [(1, 4), (2, 5), (3, 4)].map(|(seq, time)| cut.add(Seq::new(seq), at(time)));
    assert_eq!((is_open, cut.end()), ([true, false, false], Seq::new(2)));
}

#[test]
fn a_cut_is_exact_unless_an_older_event_follows_its_end() {
    for (times, is_exact) in [([4, 5, 6], true), ([4, 6, 5], true), ([4, 4, 4], true), ([4, 5, 4], false)] {
        let mut cut = Cut::new(at(5), Seq::new(1));
        for (seq, time) in (1..).zip(times) {
            cut.add(Seq::new(seq), at(time));
        }
        assert_eq!(cut.check_exact().is_ok(), is_exact, "{times:?}");
    }
}

#[test]
fn the_second_reading_may_begin_with_the_next_millisecond() {
    let clocks = |us| Clocks { wall: us, monotonic: us };
    let moment = Moment::new(clocks(0), clocks(5_500));
    assert_eq!([5_999, 6_000, 7_000].map(|us| moment.has_come(clocks(us))), [false, true, true]);
}
