//! Saves positions in a journal, whose files are then replaced by an earlier plain copy that gets other events.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::base::SyncPolicy;
use strandline_core::storage::{EventDraft, Filter, Position};
use strandline_core::store::{After, LookedUp, Page, Place, Read, Request, Stop, look_up};
use strandline_core::{Config, EventFraming, ReadError, Timestamp};

use super::pick;
use crate::disk::SimDisk;
use crate::journal::driven::Driven;

pub(super) fn check_positions(seed: u64, config: &Config) {
    let mut random = ChaCha8Rng::seed_from_u64(!seed);
    let config = Config { sync: SyncPolicy::Always, ..config.clone() };
    let place = pick(&mut random, &[Place::Directory, Place::Server]);
    let [shared, lost, new] = [0, 1, 0].map(|least| random.random_range(least..8));

    let disk = SimDisk::like_ext4(64);
    write(&disk, &config, "shared", shared).close().expect("the disk has no fault");
    let copy = SimDisk::from_state(disk.state());
    let mut original = write(&disk, &config, "lost", lost);
    let mut replaced = write(&copy, &config, "new", new);

    let mut position = Position::START;
    while position.seq().get() < shared + lost {
        let limit = random.random_range(1..4);
        let page =
            read(&mut original, place, position, limit).expect("F9: a position is refused by its journal");
        let taken = position.seq().get() + page.frames.len() as u64;
        position = page.position.to_string().parse().expect("F9: a position cannot be parsed");
        assert!(position.seq().get() == taken, "F9: a reader has taken {taken} events, but is at {position}");

        let fits = match read(&mut replaced, place, position, 1) {
            Ok(_) => true,
            Err(Stop::Refused(ReadError::OtherHistory { .. } | ReadError::PastEnd { .. })) => false,
            Err(stop) => panic!("F9: the check of {position} has failed: {stop:?}"),
        };
        assert!(
            fits == (taken <= shared),
            "F9: the copy has {shared} of the events, but {position} fits: {fits}"
        );
    }
}

/// Opens the journal, and appends events that differ only in their payload from those of another call.
fn write(disk: &SimDisk, config: &Config, payload: &str, count: u64) -> Driven<EventFraming> {
    let mut events = Driven::open(disk, "events", config.clone()).expect("the journal is sound");
    for _ in 0..count {
        let draft = EventDraft::new("t", "s", payload.as_bytes());
        events.journal.append(Timestamp::from_millis(1), draft).expect("the disk has room");
        while events.step().expect("the disk has no fault").is_some() {}
    }
    events
}

fn read(
    events: &mut Driven<EventFraming>,
    place: Place,
    after: Position,
    limit: usize,
) -> Result<Page, Stop> {
    let read = Read { limit: Some(limit), ..Read::new(Filter::all().into(), After::Position(after)) };
    match look_up(events, place, &Request::reading(vec![read]), None)? {
        LookedUp::Answer(mut answer) => Ok(answer.pages.remove(0)),
        LookedUp::Unmatched(_) => unreachable!("the request has no append"),
    }
}
