//! Tests pages of past events, and the client that fetches the events of a gap.

use std::path::Path;

use serde_json::{Value, json};
use strandline::EventDraft;
use strandline::bus::Filter;
use strandline_core::{Seq, Timestamp};
use strandline_http::client::{Client, Received, SubscribeRequest, Subscriber};

use crate::following::{event, publish};
use crate::reconnecting::SwitchableConnection;
use crate::server::{Answer, Running, with_server};

pub(crate) const BATCH: &str = "Accept: application/cloudevents-batch+json";

pub(crate) async fn page(running: &Running, query: &str) -> Answer {
    let answer = running.send("GET", &format!("/v1/events{query}"), &[BATCH], b"").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(answer.head.contains("content-type: application/cloudevents-batch+json"), "{answer:?}");
    answer
}

/// Returns the query of the next page.
fn next(answer: &Answer) -> Option<String> {
    let link = answer.head.lines().find_map(|line| line.strip_prefix("link: "))?;
    Some(link.strip_prefix('<').unwrap().strip_suffix(">; rel=\"next\"").unwrap().to_string())
}

/// Returns the sequence numbers of a page.
pub(crate) fn numbers(answer: &Answer) -> Vec<u64> {
    let number = |event: &Value| event["strandlineseq"].as_str().unwrap().parse().unwrap();
    answer.json().as_array().unwrap().iter().map(number).collect()
}

fn drafts(events: usize) -> impl Iterator<Item = EventDraft<'static>> {
    std::iter::repeat_n(EventDraft::new("t", "s", b"{}"), events)
}

#[test]
fn the_last_page_ends_with_the_event_that_was_newest_at_the_first_request() {
    with_server(|running| async move {
        publish(&running, 1..=5).await;
        let first = page(&running, "?limit=2").await;
        let numbered = |n: u64| {
            let mut event: Value = serde_json::from_str(&event(n)).unwrap();
            event["strandlineseq"] = json!(n.to_string());
            event
        };
        assert_eq!(first.json(), json!([numbered(1), numbered(2)]));
        // The pages end with event 5, because it was the newest one at the first request.
        publish(&running, 6..=9).await;
        let second = page(&running, &next(&first).unwrap()).await;
        assert_eq!(numbers(&second), [3, 4]);
        let third = page(&running, &next(&second).unwrap()).await;
        assert_eq!((numbers(&third), next(&third)), (vec![5], None));
        assert_eq!(numbers(&page(&running, "?after=5").await), [6, 7, 8, 9]);
        assert_eq!(page(&running, "?after=9").await.body, "[]");
        assert_eq!(numbers(&page(&running, "?after=2&before=8&type=t0&type=t1&source=%2Fs0").await), [4, 6]);
    });
}

#[test]
fn a_page_can_be_limited_to_a_time_range() {
    with_server(|running| async move {
        let at =
            |text: &str| Timestamp::from_millis(text.parse::<jiff::Timestamp>().unwrap().as_millisecond());
        for hour in 10..20 {
            let draft = EventDraft::new("t", "s", b"{}").at(at(&format!("2026-12-17T{hour}:00:00Z")));
            running.bus.publish(draft).unwrap();
        }
        running.bus.publish_all(drafts(2)).unwrap();
        let noon = page(&running, "?since=2026-12-17T12:00:00Z&until=2026-12-17T15:00:00Z&limit=2").await;
        assert_eq!(numbers(&noon), [3, 4]);
        assert_eq!(numbers(&page(&running, &next(&noon).unwrap()).await), [5]);
        assert!(numbers(&page(&running, "?since=1h").await).ends_with(&[11, 12]));
    });
}

#[test]
fn a_limit_with_microseconds_counts_as_its_millisecond() {
    with_server(|running| async move {
        let time = Timestamp::from_millis(1_709_641_845_123);
        running.bus.publish(EventDraft::new("t", "s", b"{}").at(time)).unwrap();
        for limit in ["2024-03-05T12:30:45.123456Z", "1709641845.123999", "1709641845123999999"] {
            assert_eq!(numbers(&page(&running, &format!("?since={limit}")).await), [1]);
            assert!(numbers(&page(&running, &format!("?until={limit}")).await).is_empty());
        }
    });
}

/// Changes a byte of the event with this id on disk.
fn corrupt(directory: &Path, id: u64) {
    let wanted = format!(r#""id":"{id}""#).into_bytes();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let Ok(mut bytes) = std::fs::read(&path) else { continue };
        if let Some(at) = bytes.windows(wanted.len()).position(|window| window == wanted) {
            bytes[at] ^= 1;
            return std::fs::write(&path, bytes).unwrap();
        }
    }
    panic!("event {id} is not on disk");
}

#[test]
fn a_page_has_a_gap_in_place_of_missing_events() {
    with_server(|running| async move {
        publish(&running, 1..=6).await;
        // After a restart, the server reads these events from the file.
        let running = running.restart().await;
        running.bus.trim_to(Seq::new(3)).unwrap();
        corrupt(running.root.path(), 5);
        let gap = |from: u64, to: u64, count: Option<u64>, reason: &str| {
            json!({
                "specversion": "1.0", "id": format!("{from}-{to}"), "source": "/v1/events",
                "type": "strandline.gap", "datacontenttype": "application/json",
                "data": {"from": from, "to": to, "count": count, "reason": reason, "resume_after": to},
                "strandlineseq": to.to_string(),
            })
        };
        let answer = page(&running, "?after=1").await;
        assert_eq!(numbers(&answer), [2, 3, 4, 5, 6]);
        assert_eq!(answer.json()[0], gap(2, 2, None, "expired"));
        assert_eq!(answer.json()[3], gap(5, 5, Some(1), "corrupt"));
        assert_eq!(
            numbers(&page(&running, "").await),
            [3, 4, 5, 6],
            "the oldest retained event is the first"
        );
        let all = page(&running, "?after=0").await;
        assert_eq!((numbers(&all), &all.json()[0]), (vec![2, 3, 4, 5, 6], &gap(1, 2, None, "expired")));
        let range = page(&running, "?after=0&before=2").await;
        assert_eq!(range.json(), json!([gap(1, 1, None, "expired")]));
        let other = page(&running, "?after=70").await;
        assert_eq!((other.json(), next(&other)), (json!([gap(3, 6, None, "past_end")]), None));
    });
}

#[test]
fn an_invalid_request_for_a_page_is_refused() {
    with_server(|running| async move {
        for (query, words) in [
            ("after=x", "not a sequence number"),
            ("last_sequence=1", "use after, before, limit"),
            ("limit=10001", "from 1 to 10000"),
            ("since=never", "such as 1h"),
        ] {
            let answer = running.send("GET", &format!("/v1/events?{query}"), &[BATCH], b"").await;
            answer.refuses(400, words);
        }
        running.get("/v1/events?after=1").await.refuses(400, BATCH);
        let head = running.send("HEAD", "/v1/events?after=1", &[BATCH], b"").await;
        assert!(head.status == 200 && head.head.contains("cloudevents-batch+json"), "{head:?}");
        let both = ["Accept: text/html, Application/CloudEvents-Batch+JSON;q=0.9"];
        assert_eq!(running.send("GET", "/v1/events", &both, b"").await.body, "[]");
    });
}

#[test]
fn a_gap_names_the_page_with_its_events() {
    with_server(|running| async move {
        running.bus.publish_all(drafts(1_500)).unwrap();
        let mut stream = running.stream("?subscription=d&last_sequence=0&type=t", &[]).await;
        let gap = stream.event().await.2;
        assert_eq!(gap["events"], "/v1/events?after=0&before=1501&type=t");
        let first = page(&running, "?after=0&before=1501&type=t").await;
        let second = page(&running, &next(&first).unwrap()).await;
        assert_eq!([numbers(&first), numbers(&second)].concat(), (1..=1_500).collect::<Vec<_>>());
        assert_eq!(running.acknowledge("d", 1_500, &stream).await.status, 204);
        publish(&running, 1_501..=1_501).await;
        running.bus.publish_all(drafts(1)).unwrap();
        assert_eq!(stream.event().await.1, "strandline.awaiting_ack");
        assert_eq!(stream.event().await.0, Some(1_502), "event 1501 has another type");
    });
}

/// Receives events until `last`, and acknowledges each of them. Returns their numbers.
async fn receive_until(events: &mut Subscriber, last: u64) -> Vec<u64> {
    let mut numbers = Vec::new();
    while numbers.last() != Some(&last) {
        match events.recv().await.unwrap() {
            Received::Event { sequence, .. } => {
                numbers.push(sequence);
                events.acknowledge(sequence).await.unwrap();
            }
            Received::AwaitingAck { sequence } => events.acknowledge(sequence).await.unwrap(),
            Received::Gap(gap) => panic!("{gap:?}"),
        }
    }
    numbers
}

#[test]
fn a_client_fetches_missed_events_across_restarts_without_a_loss_or_a_repetition() {
    with_server(|running| async move {
        running.bus.publish_all(drafts(2_400)).unwrap();
        let connection = SwitchableConnection::to(&running);
        let client = Client::on(connection.clone(), "localhost");
        let filter = Filter::all().source("s");
        let requests = [
            SubscribeRequest::default().after(0).filter(filter.clone()),
            SubscribeRequest::durable("d").after(0).filter(filter),
        ];
        let mut subscribers = requests.map(|request| client.subscribe(request).fetch_missed());
        for events in &mut subscribers {
            let numbers = connection.while_pauses_pass(receive_until(events, 1_300)).await;
            assert_eq!(numbers, (1..=1_300).collect::<Vec<_>>());
        }
        let running = running.restart().await;
        connection.redirect_to(&running);
        running.bus.publish_all(drafts(1_700)).unwrap();
        for events in &mut subscribers {
            let numbers = connection.while_pauses_pass(receive_until(events, 4_100)).await;
            assert_eq!(numbers, (1_301..=4_100).collect::<Vec<_>>());
        }
        running.bus.publish_all(drafts(3)).unwrap();
        for events in &mut subscribers {
            let numbers = connection.while_pauses_pass(receive_until(events, 4_103)).await;
            assert_eq!(numbers, [4_101, 4_102, 4_103]);
        }
        let positions: Vec<_> =
            running.bus.subscriptions().iter().map(|one| one.acknowledged.get()).collect();
        assert!(positions.contains(&4_103), "{positions:?}");
    });
}

#[test]
fn a_fetched_event_equals_a_delivered_one() {
    with_server(|running| async move {
        publish(&running, 1..=3).await;
        running.bus.publish_all(drafts(1_000)).unwrap();
        let client = running.client();
        let mut delivered = client.subscribe(SubscribeRequest::default().after(3));
        let mut fetched = client.subscribe(SubscribeRequest::default().after(0)).fetch_missed();
        assert_eq!(
            fetched.recv().await.unwrap(),
            Received::Event { sequence: 1, event_type: "t1".into(), data: event(1) }
        );
        receive_until(&mut fetched, 3).await;
        assert_eq!(fetched.recv().await.unwrap(), delivered.recv().await.unwrap());

        let mut other = client.subscribe(SubscribeRequest::durable("other").after(0));
        let Received::Gap(gap) = other.recv().await.unwrap() else { panic!("expected a gap") };
        assert_eq!((gap.from, gap.to), (1, 1_003));
    });
}

#[test]
fn events_that_are_dropped_before_a_client_fetches_them_are_a_gap() {
    with_server(|running| async move {
        running.bus.publish_all(drafts(1_010)).unwrap();
        let client = running.client();
        let mut events = client.subscribe(SubscribeRequest::durable("late").after(0)).fetch_missed();
        receive_until(&mut events, 5).await;
        running.bus.trim_to(Seq::new(1_008)).unwrap();
        receive_until(&mut events, 1_000).await;
        let Received::Gap(gap) = events.recv().await.unwrap() else { panic!("expected a gap") };
        assert_eq!((gap.from, gap.to, &*gap.reason), (1_001, 1_007, "expired"));
        events.acknowledge(gap.resume_after).await.unwrap();
        assert_eq!(receive_until(&mut events, 1_010).await, [1_008, 1_009, 1_010]);
        running.bus.publish_all(drafts(1)).unwrap();
        assert_eq!(receive_until(&mut events, 1_011).await, [1_011]);
    });
}

#[test]
fn the_acknowledgement_of_the_last_fetched_event_ends_the_gap() {
    with_server(|running| async move {
        running.bus.publish_all(drafts(1_001)).unwrap();
        publish(&running, 1_002..=1_004).await;
        let request = |name| SubscribeRequest::durable(name).after(0).filter(Filter::all().source("s"));
        let client = running.client();
        let mut last = 1_001;
        // The first subscriber acknowledges each event at once. The second subscriber acknowledges only the
        // last event, when the server asks for it.
        for (name, is_late) in [("at once", false), ("late", true)] {
            let mut events = client.subscribe(request(name)).fetch_missed();
            if is_late {
                while !matches!(events.recv().await.unwrap(), Received::Event { sequence, .. } if sequence == last)
                {
                }
                assert_eq!(events.recv().await.unwrap(), Received::AwaitingAck { sequence: last });
                events.acknowledge(last).await.unwrap();
            } else {
                receive_until(&mut events, last).await;
            }
            last = running.bus.events().next_seq().get();
            running.bus.publish_all(drafts(1)).unwrap();
            assert_eq!(receive_until(&mut events, last).await, [last]);
            let status =
                running.bus.subscriptions().into_iter().find(|one| one.name.as_deref() == Some(name));
            assert_eq!(status.unwrap().acknowledged.get(), last);
            publish(&running, last + 1..=last + 1).await;
        }
    });
}
