//! The Rust names of 249e39d. 25d379c lacks them, so the comparison with its API does not protect them.
#![allow(deprecated)]

use std::any::TypeId;

use strandline::bus::{self, AckRequest, EventBus, GapReason};
use strandline::core::verdict::{Action, Row};
use strandline::core::{self, session as core_session};
use strandline::session::{self, Session};
use strandline::{Directory, EventDraft, FramingKind, Pcpj, Poisoned, Pryj, Seq, Timestamp, config};
use strandline_exchange::{Exchange, Workload};
use strandline_http::client::{Client, Delivered, Follow};
use strandline_http::cloud_event::{BadAttribute, CloudEvent};
use strandline_sim as sim;

use crate::place::Place;

fn same<Old: 'static, New: 'static>() {
    assert_eq!(TypeId::of::<Old>(), TypeId::of::<New>());
}

#[test]
fn old_types_are_the_new_ones() {
    fn serves<S: strandline_http::Shell<Accepted: strandline_http::Accepted>>() {}
    serves::<EventBus>();
    same::<strandline::Cut, core::TornTail>();
    same::<strandline::PryjRecord<'_>, core::OpaqueRecord<'_>>();
    same::<strandline::OfflineStep<Pryj>, strandline::ReadStep<core::RecordFraming>>();
    same::<bus::EventJournal, strandline::Journal<Pcpj>>();
    same::<bus::Subscription, bus::Subscriber>();
    same::<session::Side, session::SessionJournal>();
    same::<session::PlaybackError<()>, session::ExecutionError<()>>();
    same::<core::Occupied, core::DiskUsage>();
    same::<core::Replay<Pcpj>, core::CursorStep<Pcpj>>();
    same::<core_session::Play, core_session::ExecutionStep>();
    same::<core_session::Playback<Exchange>, core_session::Execution<Exchange>>();
    same::<sim::bus::BusStory, sim::bus::BusScenario>();
    same::<sim::session::SessionStory, sim::session::SessionScenario>();
    same::<sim::network::NetworkStory, sim::network::NetworkScenario>();
    // These methods only pass their arguments on.
    let _ = (
        core::Refusal::row,
        core::Scan::<Pcpj>::resume_handing_on,
        core::bus::Restore::take,
        sim::Oracle::void,
    );
    let _ = (core::Journal::<Pcpj>::waits_for_room, core::Journal::<Pcpj>::room_wanted);
    let _ = (core::bus::EventBus::compact_records, core::bus::EventBus::awaits_record);
}

#[test]
fn old_variants_match_the_new_ones() {
    use core::bus::Acknowledged;

    assert!(matches!((FramingKind::Event, FramingKind::Record), (FramingKind::Pcpj, FramingKind::Pryj)));
    assert!(matches!(
        (Acknowledged::Resumes, Acknowledged::Stored),
        (Acknowledged::GoesOn, Acknowledged::Noted)
    ));
    assert!(matches!(GapReason::PastEnd, GapReason::Beyond));
    assert!(matches!(Poisoned::Panicked, Poisoned::Abandoned));
    assert!(matches!(Action::Truncate, Action::Cut));
    assert_ne!(strandline::FlushError::Closed, strandline::FlushError::NoSpace);
    let rows = [Row::D, Row::C, Row::Z, Row::A, Row::B, Row::V, Row::F, Row::G];
    assert_eq!(rows, core::verdict::VERDICTS.map(|rule| rule.diagnosis));
}

#[test]
fn old_methods_write_only_at_the_expected_number() {
    let place = Place::new();
    let (journal, _) =
        Directory::open(place.path("journal")).unwrap().journal::<Pryj>("a", config()).unwrap();
    journal.append_at(Seq::new(1), b"x").unwrap_err();
    assert_eq!(journal.append_at(Seq::ZERO, b"x"), Ok(Seq::ZERO));
    assert_eq!(journal.append_nowait_at(Seq::new(1), b"x").unwrap().wait(), Ok(Seq::new(1)));
    let session =
        Session::<Exchange>::open_or_create(place.path("session"), &Workload::setup().to_bytes()).unwrap();
    assert!(session.submit_at(Seq::new(2), b"x").is_err());
    assert_eq!(session.submit_at(Seq::new(1), b"x").unwrap().wait().unwrap().command, Seq::new(1));
}

#[test]
fn old_methods_of_a_bus_acknowledge_and_list_ages() {
    let place = Place::new();
    let bus = EventBus::open(place.path("bus")).unwrap();
    let mut subscriber = bus.subscribe(bus::Subscribe::durable("a")).unwrap();
    let times = [5_000, 1_000, 9_000].map(Timestamp::from_millis);
    bus.publish_all(times.map(|time| EventDraft::new("t", "s", b"1").at(time))).unwrap();
    subscriber.recv(None).unwrap();
    bus.acknowledge_soon(AckRequest::without_connection(subscriber.id(), Seq::new(1))).unwrap();
    assert_eq!(bus.subscriptions()[0].acknowledged, Seq::new(1));
    assert_eq!(
        Vec::from_iter(bus.events().view().ages()),
        [(times[0], Seq::new(1)), (times[2], Seq::new(3))]
    );
}

#[test]
fn old_parsers_and_helpers_give_their_results() {
    #[allow(unused_imports, reason = "the paths must exist")]
    use strandline_cli::{event_lines::EventLines as _, lines::Lines as _};

    assert_eq!(strandline_cli::size::parse("4KiB"), Ok(4_096));
    assert_eq!(strandline_cli::duration::parse_ms("2s"), Ok(2_000));
    assert_eq!(core::sbe::Fields::new(&[7]).u8("field"), Ok(7));
    let event =
        CloudEvent::read(r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","Bad":1}"#).unwrap();
    assert_eq!(event.check(), Err(BadAttribute::Name { name: "Bad".into() }));
    let disk = sim::disk::SimDisk::new(64);
    disk.set_capacity(Some(0));
    assert_eq!([disk.relieve(), disk.relieve()], [true, false]);
}

#[tokio::test]
async fn the_old_client_calls_follow_a_subscription() {
    let place = Place::new();
    place.feed("strandline record bus", "1\n2\n");
    let (_server, address) = place.serve("bus");
    let mut events = Client::new(&address).unwrap().follow(Follow::durable("a").after(1));
    assert!(matches!(events.next().await, Ok(Delivered::Event { sequence: 2, .. })));
    assert_eq!(events.next().await.unwrap(), Delivered::Awaiting { sequence: 2 });
}
