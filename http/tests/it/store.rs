//! `POST /v1/store` as another language sees it. `cluster/tests` has the suite for `EventStore`.

mod client;
mod forms;
mod groups;
mod measuring;
mod models;
mod wire_tap;

use futures_util::FutureExt as _;
use serde_json::{Value, json};
use strandline::bus::BusSettings;
use strandline::{Seq, SyncPolicy};
use strandline_http::{Guard, ServerSettings};

use crate::server::{Answer, Running, pause, while_time_passes, with_server, with_stopped_clock};

const JSON: &str = "Content-Type: application/json";

async fn keeping_all() -> Running {
    Running::with_bus(BusSettings::keep_all(), ServerSettings::default()).await
}

async fn post(server: &Running, request: &Value) -> Answer {
    server.send("POST", "/v1/store", &[JSON], request.to_string().as_bytes()).await
}

async fn answer(server: &Running, request: &Value) -> Value {
    let answer = post(server, request).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.json()
}

fn id(number: u32) -> String {
    format!("{number:032x}")
}

fn booking(number: u32) -> Value {
    json!({"id": id(number), "events": [{"type": "booked", "source": "/hotel", "tags": ["room:1"]}]})
}

fn room(after: &Value) -> Value {
    json!([{"query": [{"tags": ["room:1"]}], "after": after}])
}

async fn metric(server: &Running, name: &str) -> String {
    let metrics = server.get("/metrics").await.body;
    metrics.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().into()
}

#[test]
fn the_example_of_the_reference_gets_its_answer_and_is_stored_once() {
    with_stopped_clock(async {
        let page = strandline_testkit::page("docs/store-protocol.md");
        let between = |start: &str, end: &str| page.split_once(start).unwrap().1.split_once(end).unwrap().0;
        let request: Value = serde_json::from_str(between("-d '", "'\n```")).unwrap();
        let mut expected: Value = serde_json::from_str(between("```json", "```")).unwrap();
        let server = keeping_all().await;
        let first = answer(&server, &request).await;
        let of_read = ["/reads/0/cursor", "/reads/0/position", "/reads/0/digest", "/reads/0/events/0/time"];
        for varying in ["/cursor", "/store"].into_iter().chain(of_read) {
            *expected.pointer_mut(varying).unwrap() = first.pointer(varying).unwrap().clone();
        }
        assert_eq!(first, expected);

        let server = server.restart().await;
        assert_eq!(answer(&server, &request).await, first);
        assert_eq!(metric(&server, "strandline_events_deduplicated_total").await, "1");
        let lost = answer(&server, &json!({"reads": room(&json!(0)), "append": booking(2)})).await;
        assert_eq!(lost["conflict"], 1);
        assert_eq!(lost["reads"], first["reads"]);
        let won = answer(&server, &json!({"reads": room(&first["cursor"]), "append": booking(3)})).await;
        assert_eq!(won["stored"], 2);
        assert_eq!(metric(&server, "strandline_events_published_total").await, "1");
    });
}

#[test]
fn the_digest_of_an_event_is_that_of_the_format() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let event = json!({"type": "booked", "source": "/hotel", "tags": ["room:1"], "text": "night", "time": -7, "domain": 9});
        let stored = answer(&server, &json!({"append": {"id": id(1), "events": [event]}})).await;
        // A second implementation has computed this from `core/FORMAT.md`. Programs have saved such positions.
        assert_eq!(stored["cursor"], "1@c0de557a989d897a");
    });
}

#[test]
fn attempts_that_arrive_together_store_one_batch() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let full: Vec<_> = (0..128).map(|tag| tag.to_string()).collect();
        let events = json!([{"type": "t", "source": "s", "tags": full}, {"type": "t", "source": "s"}]);
        let request = json!({"append": {"id": id(1), "events": events}});
        let answers = futures_util::future::join_all((0..16).map(|_| answer(&server, &request))).await;
        assert!(answers.iter().all(|answer| answer["stored"] == 1), "{answers:?}");
        assert_eq!(server.bus.events().durable_end(), Seq::new(3));
    });
}

#[test]
fn a_retry_is_refused_if_its_first_attempt_may_be_trimmed() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        answer(&server, &json!({"append": booking(1)})).await;
        let mut request = json!({"append": booking(2)});
        request["append"]["after"] = answer(&server, &json!({})).await["cursor"].clone();
        assert_eq!(answer(&server, &request).await["stored"], 2);
        server.bus.trim_to(Seq::new(2)).unwrap();
        assert_eq!(answer(&server, &request).await["stored"], 2);
        server.bus.trim_to(Seq::new(3)).unwrap();
        for request in [request, json!({"append": booking(1)})] {
            let refused = post(&server, &request).await;
            refused.refuses(410, "trimmed");
            assert_eq!(refused.json()["kind"], "missing_events");
        }
        assert_eq!(server.bus.events().durable_end(), Seq::new(3));
    });
}

#[test]
fn a_kept_turn_holds_other_appends_back_until_it_is_used_or_ended_or_expires() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        answer(&server, &json!({"append": booking(1)})).await;
        for (round, end) in (1..).zip(["append", "read", "silence"]) {
            let turn = id(round);
            let outdated = json!({"reads": room(&json!(0)), "append": booking(10 * round), "turn": turn});
            let lost = answer(&server, &outdated).await;
            assert_eq!(lost["turn"], true);
            let plain = json!({"append": booking(10 * round + 1)});
            let mut plain = Box::pin(answer(&server, &plain));
            for _ in 0..20 {
                assert!((&mut plain).now_or_never().is_none());
                pause().await;
            }
            let other_room =
                json!({"append": {"id": id(10 * round + 2), "events": [{"type": "t", "source": "s"}]}});
            answer(&server, &other_room).await;
            let retry =
                json!({"reads": room(&lost["cursor"]), "append": booking(10 * round + 3), "turn": turn});
            let stored = match end {
                "append" => {
                    assert!(answer(&server, &retry).await["stored"].is_u64());
                    plain.await
                }
                "read" => {
                    answer(&server, &json!({"turn": turn})).await;
                    plain.await
                }
                _ => while_time_passes(plain).await,
            };
            assert_eq!(stored["stored"], server.bus.events().durable_end().previous().get());
        }
    });
}

#[test]
fn a_waiting_read_ends_with_a_match_or_with_the_server() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let waiting = json!({"reads": room(&json!(0)), "wait_ms": 60_000});
        let booked = json!({"append": booking(1)});
        let (found, _) = tokio::join!(answer(&server, &waiting), answer(&server, &booked));
        assert_eq!(found["reads"][0]["events"][0]["sequence"], 1);

        let waiting = json!({"reads": room(&found["cursor"]), "wait_ms": 60_000});
        let empty = while_time_passes(answer(&server, &waiting)).await;
        assert_eq!(empty["reads"][0]["events"], json!([]));
        let store = server.client().store_on_this_runtime(std::time::Duration::MAX, 1);
        let mut feed = store.follow(strandline::Query::tagged("x"));
        while_time_passes(feed.next_batch_async()).await.unwrap();
        for _ in 0..20 {
            assert!(feed.next_batch_async().now_or_never().is_none());
            pause().await;
        }
        server.end().await;
    });
}

#[test]
fn an_answer_has_the_events_that_a_weak_sync_policy_has_acknowledged() {
    with_stopped_clock(async {
        let mut settings = BusSettings::keep_all();
        settings.events.sync = SyncPolicy::Never;
        let server = Running::with_bus(settings, ServerSettings::default()).await;
        let stored = answer(&server, &json!({"reads": room(&json!(0)), "append": booking(1)})).await;
        assert_eq!(stored["reads"][0]["events"][0]["sequence"], 1);
        server.bus.store().append(&[strandline::OwnedDraft::new("t", "s", "").tag("room:1")]).unwrap();
        let read = answer(&server, &json!({"reads": room(&stored["cursor"])})).await;
        assert_eq!(read["reads"][0]["events"][0]["sequence"], 2);
    });
}

#[test]
fn a_server_that_drops_events_by_default_only_reads() {
    with_server(|chosen| async move {
        let server = Running::with_bus(BusSettings::default(), ServerSettings::default()).await;
        let refused = post(&server, &json!({"append": booking(1)})).await;
        refused.refuses(501, "--max-size none");
        assert_eq!(refused.json()["kind"], "refused");
        assert_eq!(answer(&server, &json!({"reads": room(&json!(0))})).await["reads"][0]["more"], false);

        for query in ["tag=a", "unchanged_after=0"] {
            let path = format!("/v1/events?type=t&source=/s&{query}");
            let refused = server.send("POST", &path, &["Content-Type: application/json"], b"1").await;
            refused.refuses(501, "default size limit");
        }

        assert_eq!(answer(&chosen, &json!({"append": booking(1)})).await["stored"], 1);
    });
}

#[test]
fn a_closed_bus_answers_no_read() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        server.bus.close().unwrap();
        post(&server, &json!({"reads": room(&json!(0))})).await.refuses(503, "closed");
    });
}

#[test]
fn invalid_requests_are_refused_with_their_place() {
    with_stopped_clock(async {
        let server = keeping_all().await;
        let with_event =
            |event: Value| json!({"append": {"id": id(1), "events": [{"type": "t", "source": "s"}, event]}});
        let all = json!({"query": [{}]});
        let full: Vec<_> = (0..128).map(|tag| tag.to_string()).collect();
        let cases = [
            (json!([]), "not a JSON object"),
            (json!({"read": []}), "unknown field `read`"),
            (json!({"reads": [{"query": [{"tags": []}]}]}), "all its lists are empty"),
            (json!({"reads": [all, {"query": []}]}), "read 1, counted from 0: `query` has no item"),
            (
                json!({"reads": [{"query": [{}, {"tag": "a"}]}]}),
                "item 1, counted from 0: unknown field `tag`",
            ),
            (json!({"reads": [{"query": [{}], "after": "7"}]}), "neither a number nor a position"),
            (json!({"reads": [{"query": [{}], "before": 7}], "append": booking(1)}), "`before`"),
            (json!({"reads": [all], "wait_ms": 60_001}), "`wait_ms` is above 60000"),
            (json!({"reads": [all], "wait_ms": 1, "append": booking(1)}), "excludes `append`"),
            (json!({"reads": vec![&all; 4_097]}), "more than 4096"),
            (json!({"reads": vec![json!({"query": [{}, {}]}); 2_049]}), "more than 4096 items"),
            (json!({"reads": vec![json!({"query": [{"types": vec!["t"; 8_193]}]}); 2]}), "more than 16384"),
            (json!({"turn": "7"}), "`turn` is not valid"),
            (json!({"append": {"id": "A".repeat(32), "events": []}}), "`id` is not valid"),
            (json!({"append": {"id": id(1), "events": []}}), "empty"),
            (
                json!({"append": {"id": id(1), "events": [{"type": "t", "source": "s", "tags": full}]}}),
                "room for one more",
            ),
            (with_event(json!({"type": "t"})), "event 1, counted from 0: missing field `source`"),
            (with_event(json!({"type": "t", "source": "s", "text": "", "base64": ""})), "both"),
            (with_event(json!({"type": "t", "source": "s", "base64": "?"})), "Base64"),
            (
                with_event(json!({"type": "t", "source": "s", "tags": [""]})),
                "event 1, counted from 0: the event's tag",
            ),
            (
                with_event(
                    json!({"type": "t", "source": "s", "tags": [format!("strandline.call:{}", id(2))]}),
                ),
                "reserved",
            ),
        ];
        for (request, words) in cases {
            let refused = post(&server, &request).await;
            refused.refuses(400, words);
            assert_eq!(refused.json()["kind"], "invalid");
        }
        server
            .send("POST", "/v1/store", &["Content-Type: text/plain"], b"{}")
            .await
            .refuses(415, "application/json");
        server.send("POST", "/v1/store", &[JSON, "Content-Encoding: gzip"], b"{}").await.refuses(415, "gzip");
        server.get("/v1/store").await.refuses(405, "GET");
        assert_eq!(server.bus.events().durable_end(), Seq::new(1));
        assert_eq!(metric(&server, "strandline_requests_refused_total{status=\"400\"}").await, "21");
    });
}

#[test]
fn the_route_has_the_guard_and_the_memory_limit_of_the_server() {
    with_stopped_clock(async {
        let guard = Guard { token: Some("0123456789abcdef".into()), ..Guard::default() };
        let settings = ServerSettings {
            guard,
            body_bytes_max: 4 << 10,
            bodies_bytes_max: 64 << 10,
            ..Default::default()
        };
        let server = Running::with_bus(BusSettings::keep_all(), settings).await;
        let token = "Authorization: Bearer 0123456789abcdef";
        let send = async |headers: &[&str], request: &Value| {
            server.send("POST", "/v1/store", headers, request.to_string().as_bytes()).await
        };
        let booked = json!({"append": booking(1)});
        assert_eq!(send(&[JSON], &booked).await.status, 401);
        assert_eq!(send(&[JSON, token, "Origin: https://elsewhere.example"], &booked).await.status, 403);
        let long = send(&[JSON, token], &json!({"turn": "x".repeat(4 << 10)})).await;
        long.refuses(413, "longer than 4096 bytes");
        assert_eq!(long.json()["kind"], "invalid");
        assert_eq!(server.bus.events().durable_end(), Seq::new(1));

        // A waiting read holds most of the memory, so a second one is refused.
        let large = json!({"reads": [{"query": vec![json!({}); 80]}], "wait_ms": 60_000});
        let headers = [JSON, token];
        let mut reads = [send(&headers, &large), send(&headers, &large)].map(Box::pin);
        let (refused, _, waiting) = futures_util::future::select_all(&mut reads).await;
        refused.refuses(429, "too many large requests");
        assert_eq!(send(&headers, &booked).await.json()["stored"], 1);
        assert_eq!(waiting.into_iter().next().unwrap().await.status, 200);
    });
}

#[test]
fn text_returns_as_text_unless_control_characters_would_double_it() {
    with_stopped_clock(async {
        let event = |text: &str| json!({"type": "t", "source": "/s", "text": text.repeat(99)});
        let append = json!({"id": id(1), "events": [event("\""), event("\0")]});
        let stored =
            answer(&keeping_all().await, &json!({"reads": [{"query": [{}]}], "append": append})).await;
        assert_eq!(stored["reads"][0]["events"][0]["text"], "\"".repeat(99));
        assert_eq!(stored["reads"][0]["events"][1]["base64"], "AAAA".repeat(33));
    });
}
