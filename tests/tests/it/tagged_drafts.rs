//! Each way into a bus or a journal stores the tags of a draft, or refuses the draft. Each way out returns them.

use std::ops::ControlFlow;

use serde::Deserialize;
use strandline::bus::{BusSettings, EventBus, EventQuery, Found, Received, SubscribeRequest};
use strandline::{
    AppendError, Directory, DraftError, Event, EventDraft, OwnedDraft, Query, ReadStep, ReadUpTo, Seq,
    StoreError,
};

const CALL: &str = "strandline.call:0123456789abcdef0123456789abcdef";

type Way = fn(&EventBus, EventDraft<'_>) -> Result<(), AppendError>;

const PUBLISHES: [Way; 4] = [
    |bus, draft| bus.publish(draft).map(drop),
    |bus, draft| bus.publish_nowait(draft)?.wait().map(drop),
    |bus, draft| bus.publish_all([draft]).map(drop).map_err(|error| error.source),
    |bus, draft| block_on(bus.publish_async(draft)).map(drop),
];

const APPENDS: [Way; 8] = [
    |bus, draft| bus.events().append(draft).map(drop),
    |bus, draft| bus.events().append_nowait(draft)?.wait().map(drop),
    |bus, draft| bus.events().append_all([draft]).map(drop).map_err(|error| error.source),
    |bus, draft| bus.events().append_atomic(&[draft]).map(drop),
    |bus, draft| bus.events().append_if_next(bus.events().next_seq(), draft).map(drop),
    |bus, draft| bus.events().append_tagged(None, &[draft.into()]).map(drop),
    |bus, draft| block_on(bus.events().append_async(draft)).map(drop),
    |bus, draft| block_on(bus.events().append_atomic_async(&[draft])).map(drop),
];

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn unbounded_bus() -> EventBus {
    EventBus::open_with(&Directory::in_memory(), BusSettings::keep_all()).unwrap().0
}

fn sale() -> OwnedDraft {
    OwnedDraft::new("sold", "/shop", r#"{"seat":1}"#).tag("seat:1")
}

#[test]
fn a_condition_sees_the_tags_of_a_draft_from_each_way_in() {
    for way in PUBLISHES.into_iter().chain(APPENDS) {
        let bus = unbounded_bus();
        way(&bus, sale().as_draft()).unwrap();
        let second = bus.store().append_if(Query::tagged("seat:1"), &[sale()]);
        assert!(matches!(second, Err(StoreError::Conflict { .. })), "{second:?}");
    }
}

#[test]
fn each_way_in_refuses_invalid_tags_and_the_copy_of_an_erased_event() {
    let bus = unbounded_bus();
    bus.events().append_tagged(None, &[sale().erased(None)]).unwrap();
    let erased = bus.events().events(..).next().unwrap().unwrap();
    assert!(erased.as_event().is_erased());

    for way in PUBLISHES.into_iter().chain(APPENDS) {
        let empty = DraftError::LabelLength { field: "tag", len: 0, max: 255 };
        assert_eq!(way(&bus, sale().tag("").as_draft()), Err(empty.into()));
        assert_eq!(way(&bus, erased.as_event().into()), Err(DraftError::CopyOfErased.into()));
        let reply =
            EventDraft { tags: erased.tags().verbatim(), ..EventDraft::new("mailed", "/shop", b"{}") };
        assert_eq!(way(&bus, reply), Err(DraftError::CopyOfErased.into()));
    }
    assert_eq!(bus.events().next_seq(), Seq::new(2));
}

#[test]
fn each_way_into_a_bus_with_the_default_limit_refuses_tags() {
    let root = tempfile::tempdir().unwrap();
    let bus = EventBus::open(root.path()).unwrap();
    for way in PUBLISHES.into_iter().chain(APPENDS) {
        assert_eq!(way(&bus, sale().as_draft()), Err(DraftError::DefaultLimit.into()));
    }
}

#[test]
fn a_bus_refuses_the_tag_of_a_request() {
    let (bus, valid, reserved) = (unbounded_bus(), sale(), sale().tag(CALL));
    for way in PUBLISHES {
        assert_eq!(way(&bus, reserved.as_draft()), Err(DraftError::TagReserved.into()));
    }
    let error = bus.publish_all([&valid, &reserved, &valid].map(OwnedDraft::as_draft)).unwrap_err();
    assert_eq!((error.appended, bus.events().next_seq()), (1, Seq::new(2)));
}

#[test]
fn each_way_out_returns_an_event_with_its_tags_but_without_that_of_its_request() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Shop {
        #[serde(rename = "sold")]
        Sold { seat: u32 },
    }

    let mut checked = 0;
    let mut check = |event: Event<'_>| {
        assert!(event.tags.iter().eq(["seat:1"]));
        assert_eq!(event.decode(), Ok(Shop::Sold { seat: 1 }));
        assert_eq!(OwnedDraft::from(EventDraft::from(event)), sale().at(event.timestamp));
        checked += 1;
    };
    let bus = unbounded_bus();
    let mut subscriber = bus.subscribe(SubscribeRequest::default()).unwrap();
    bus.events().append(sale().tag(CALL).as_draft()).unwrap();

    if let Received::Events(batch) = subscriber.recv(None).unwrap() {
        batch.events().for_each(&mut check);
    }
    if let ReadStep::Records(batch) =
        bus.events().reader(Seq::new(1), ReadUpTo::Durable).next_batch(None).unwrap()
    {
        batch.records().for_each(&mut check);
    }
    let queried = bus.query(EventQuery::default(), |found| {
        if let Found::Event(event) = found {
            check(event);
        }
        ControlFlow::Continue(())
    });
    queried.unwrap();
    check(bus.events().matching(Query::tagged(CALL)).next().unwrap().unwrap().as_event());
    assert_eq!(checked, 4);
}

#[test]
fn a_copy_does_not_get_its_tags_twice() {
    let copy = OwnedDraft::from(sale().as_draft()).tagged(["seat:1", "row:1"]);
    assert_eq!(copy.tags().iter().collect::<Vec<_>>(), ["seat:1", "row:1"]);
}
