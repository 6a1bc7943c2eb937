//! A stream passes no event without a gap, and has no gap without a reason.

use std::path::Path;

use strandline::{EventDraft, Filter, Seq};
use strandline_http::client::{Received, SubscribeRequest};

use crate::server::{Running, while_time_passes, with_server};

fn publish(server: &Running, event_type: &str, count: usize) {
    server.bus.publish_all(vec![EventDraft::new(event_type, "/s", b"1"); count]).unwrap();
}

#[test]
fn the_id_of_an_empty_bus_differs_from_a_request_for_all_events() {
    with_server(|server| async move {
        let mut all = server.stream("?last_sequence=0", &[]).await;
        assert_eq!(while_time_passes(all.next()).await.unwrap(), "id: 00");
        let mut durable = server.stream("?subscription=a&ack=auto&last_sequence=0", &[]).await;
        assert_eq!(while_time_passes(durable.next()).await.unwrap(), "id: 00");
        let server = server.restart().await;
        publish(&server, "t", 3);
        server.bus.trim_to(Seq::new(3)).unwrap();
        for query in ["", "?last_sequence=0", "?subscription=a&ack=auto&last_sequence=0"] {
            let (_, kind, gap) = server.stream(query, &["Last-Event-ID: 00"]).await.event().await;
            assert_eq!((&*kind, gap["from"].as_u64()), ("strandline.gap", Some(1)), "{query}");
        }
        let mut all = server.stream("", &["Last-Event-ID: 0"]).await;
        let (id, _, gap) = all.event().await;
        assert_eq!((id, gap["from"].as_u64(), gap["to"].as_u64()), (Some(2), Some(1), Some(2)));
        assert_eq!(all.event().await.0, Some(3));
    });
}

#[test]
fn a_filtered_stream_reports_its_position_at_a_heartbeat_a_trim_and_its_end() {
    with_server(|server| async move {
        let mut stream = server.stream("?type=alarm", &[]).await;
        publish(&server, "other", 3);
        assert_eq!(while_time_passes(stream.next()).await.unwrap(), "id: 3");
        publish(&server, "other", 3);
        server.bus.trim_to(Seq::new(5)).unwrap();
        assert_eq!(stream.next().await.unwrap(), "id: 6");
        let status = server.get("/v1/subscriptions").await.json()["subscriptions"][0].clone();
        assert!(status["gap"].is_null() && status["lag_events"] == 0, "{status}");
        publish(&server, "alarm", 1);
        assert_eq!(stream.event().await.0, Some(7));
        let mut late = server.stream("?type=none&last_sequence=4", &[]).await;
        server.end().await;
        assert_eq!(stream.event().await.1, "strandline.shutdown", "its position is current");
        assert_eq!(late.next().await.unwrap(), "id: 7");
    });
}

#[test]
fn a_new_filter_is_refused_if_it_gives_up_waiting_events() {
    with_server(|server| async move {
        let both = Filter::all().event_type("order").event_type("refund");
        drop(server.bus.subscribe(SubscribeRequest::durable("billing").filter(both)).unwrap());
        for event_type in ["order", "other", "refund", "order"] {
            publish(&server, event_type, 1);
        }
        let refused = server.get("/v1/events?subscription=billing&type=refund&type=other").await;
        refused.refuses(409, "2 events wait for `billing`");
        let mut wider = server.stream("?subscription=billing", &[]).await;
        assert_eq!(wider.event().await.0, Some(1));
    });
}

#[test]
fn after_a_loss_a_client_gets_the_gap_and_then_the_missed_events() {
    with_server(|server| async move {
        drop(server.bus.subscribe(SubscribeRequest::durable("billing")).unwrap());
        (0..9).for_each(|_| publish(&server, "t", 1));
        server.bus.force_acknowledge("billing", Seq::new(2)).unwrap();
        let lose_the_end = |path: &Path| {
            let segment = path.join("event-journal-00000000000000000001.seg");
            let bytes = std::fs::read(&segment).unwrap();
            std::fs::write(segment, &bytes[..bytes.len() * 2 / 3]).unwrap();
        };
        let server = server.restart_after(lose_the_end).await;
        let end = server.bus.events().durable_end().get();
        assert!((5..9).contains(&end));
        let mut events = server.client().subscribe(SubscribeRequest::durable("billing")).fetch_missed();
        let Received::Gap(gap) = events.recv().await.unwrap() else { panic!("the gap comes first") };
        assert_eq!((&*gap.reason, gap.resume_after), ("past_end", 2));
        events.acknowledge(gap.resume_after).await.unwrap();
        assert!(server.bus.subscriptions()[0].gap.is_some(), "another run would get the events too");
        publish(&server, "t", 1);
        for expected in 3..=end {
            let received = events.recv().await.unwrap();
            assert!(
                matches!(received, Received::Event { sequence, .. } if sequence == expected),
                "{received:?}"
            );
            events.acknowledge(expected).await.unwrap();
        }
        assert_eq!(server.bus.subscriptions()[0].gap, None);
    });
}

#[test]
fn a_link_or_a_prefetch_cannot_change_a_subscription() {
    with_server(|server| async move {
        publish(&server, "t", 2);
        for header in [
            "Sec-Purpose: prefetch",
            "Purpose: prefetch",
            "Sec-Fetch-Mode: navigate",
            "Sec-Fetch-Mode: no-cors",
        ] {
            let headers = [header, "Sec-Fetch-Site: none"];
            let answer = server.send("GET", "/v1/events?ack=auto&%73ubscription=a", &headers, b"").await;
            answer.refuses(403, "a link or a prefetch");
            assert_eq!(server.send("GET", "/v1/subscriptions", &headers, b"").await.status, 200);
        }
        assert_eq!(server.bus.find("a"), None);
        server.stream("?subscription=a", &["Sec-Fetch-Mode: cors", "Sec-Fetch-Site: same-origin"]).await;
    });
}

#[test]
fn the_parameter_of_a_polyfill_counts_as_the_last_event_id() {
    with_server(|server| async move {
        publish(&server, "t", 3);
        for (query, headers, first) in [
            ("?last_sequence=0&lastEventId=1", &[][..], 2),
            ("?lastEventId=1", &["Last-Event-ID: 2"], 3),
            ("?last_sequence=0&lastEventId=", &[], 1),
            ("?subscription=a&last_sequence=0", &[], 1),
        ] {
            assert_eq!(server.stream(query, headers).await.event().await.0, Some(first), "{query}");
        }
        server.stream("?subscription=a&lastEventId=1", &[]).await;
        let again = server.stream("?subscription=a", &[]).await.event().await;
        assert_eq!(again.0, Some(1), "it acknowledges nothing");
        server.bus.trim_to(Seq::new(3)).unwrap();
        assert_eq!(server.stream("?lastEventId=00", &[]).await.event().await.1, "strandline.gap");
    });
}
