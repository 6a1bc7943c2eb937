//! Events and appends with known ids.

use futures_util::future::join_all;
use serde_json::Value;
use strandline::bus::BusSettings;

use super::*;

fn order(id: &str, members: &str) -> String {
    event(id).replace('}', &format!(",{members}}}"))
}

async fn post(running: &Running, query: &str, events: &[&str]) -> Answer {
    let body = format!("[{}]", events.join(","));
    running.send("POST", &format!("/v1/events?{query}"), &[BATCH], body.as_bytes()).await
}

async fn keeping_all() -> Running {
    Running::with_bus(BusSettings::keep_all(), ServerSettings::default()).await
}

fn count(running: &Running) -> u64 {
    running.bus.events().durable_end().get() - 1
}

#[test]
fn a_known_id_is_a_duplicate_only_for_an_equal_event_in_any_mode() {
    with_server(|_| async move {
        let original = order("1", r#""strandlinetags":"a b","data":{"n":9007199254740993,"m":1.50}"#);
        let running = keeping_all().await;
        assert_eq!(running.publish(&original).await.status, 201);
        let running = running.restart().await;

        let equal =
            r#""time":"2026-01-01T00:00:00Z","data":{"m":1.5, "n":9007199254740993},"strandlinetags":"b a""#;
        let equal = order("1", equal);
        assert_eq!(running.publish(&equal).await.status, 200);
        for query in ["atomic=false", "atomic=true", "unchanged_after=0&unchanged_tag=a"] {
            assert_eq!(post(&running, query, &[&equal]).await.json(), json!({"sequences": [1]}));
            for (from, to) in [("993", "992"), ("a b", "a"), ("placed", "paid")] {
                let other = original.replace(from, to);
                running.publish(&other).await.refuses(409, "event 1 has the same source and id");
                let answer = post(&running, query, &[&other]).await;
                answer.refuses(409, "event 0 of the batch");
                assert_eq!(answer.json().get("conflict"), None, "deciding again would not help");
            }
        }

        let binary = [
            "ce-specversion: 1.0",
            "ce-id: 1",
            "ce-source: /shop",
            "ce-type: order.placed",
            "ce-strandlinetags: a b",
            PLAIN,
        ];
        for (body, status) in [(r#"{"m":15e-1,"n":9007199254740993}"#, 200), ("{}", 409)] {
            assert_eq!(running.send("POST", "/v1/events", &binary, body.as_bytes()).await.status, status);
        }
        assert_eq!(count(&running), 1);
    });
}

#[test]
fn a_batch_ends_before_an_event_that_reuses_an_id() {
    with_server(|running| async move {
        let [one, other_one, two] = [event("1"), order("1", r#""data":7"#), event("2")];
        let refused = post(&running, "", &[&one, &other_one, &two]).await;
        refused.refuses(409, "event 1 of the batch");
        refused
            .refuses(409, "no later event was published; the first 1 events of the batch are durable: [1]");
        assert_eq!(count(&running), 1);

        let late_two = order("2", r#""time":"2026-01-01T00:00:00Z""#);
        assert_eq!(
            post(&running, "", &[&two, &two, &late_two]).await.json(),
            json!({"sequences": [2, 2, 2]})
        );
        post(&running, "", &[&event("3"), &other_one, &event("4")])
            .await
            .refuses(409, "event 1 of the batch");
        assert_eq!(count(&running), 3);
    });
}

#[test]
fn of_simultaneous_events_with_one_id_only_the_equals_of_the_stored_one_succeed() {
    with_threads(|running| async move {
        for id in 1..=10 {
            let events =
                Vec::from_iter((0..6).map(|at| order(&id.to_string(), &format!(r#""data":{}"#, at % 2))));
            let answers = join_all(events.iter().map(|event| running.publish(event))).await;
            for (event, answer) in events.iter().zip(answers) {
                assert_eq!(answer.status == 409, *event != stored(&running, id), "{answer:?}");
            }
        }
        assert_eq!(count(&running), 10);
    });
}

#[test]
fn an_append_with_the_id_of_another_one_is_invalid() {
    with_server(|_| async move {
        let running = keeping_all().await;
        let append = async |events: Value| {
            let request = json!({"append": {"id": "9".repeat(32), "events": events}});
            running.send("POST", "/v1/store", &[PLAIN], request.to_string().as_bytes()).await
        };
        let booking = |room| json!({"type": "booked", "source": "/hotel", "tags": [room], "text": "[1]"});
        assert_eq!(append(json!([booking("a"), booking("b")])).await.json()["stored"], 1);
        running.publish(&event("1")).await;

        let changed = |member: &str, value: Value| {
            let mut second = booking("b");
            second[member] = value;
            json!([booking("a"), second])
        };
        for equal in [changed("time", json!(5)), changed("text", json!("[ 1.0 ]"))] {
            assert_eq!(append(equal).await.json()["stored"], 1);
        }
        for other in [
            json!([booking("a")]),
            json!([booking("b"), booking("a")]),
            json!([booking("a"), booking("b"), booking("c"), booking("d")]),
            changed("text", json!("[2]")),
            changed("type", json!("left")),
            changed("source", json!("/inn")),
        ] {
            let answer = append(other).await;
            answer.refuses(409, "has the same `id`");
            assert_eq!(answer.json()["kind"], "invalid");
        }
        assert_eq!(count(&running), 3);
    });
}
