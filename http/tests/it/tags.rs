//! Tests publishing tags, selecting events by them, and conditions with them.

use serde_json::{Value, json};
use strandline::{Filter, OwnedDraft, Query, Seq};
use strandline_http::client::{ClientError, Received, SubscribeRequest, Unchanged};
use strandline_http::cloud_event::{CloudEvent, encode_tags};
use strandline_http::tools::Batcher;

use crate::fetching::{BATCH, numbers, page};
use crate::server::{Answer, Running, with_server};

const ONE: &str = "Content-Type: application/cloudevents+json";
const SEVERAL: &str = "Content-Type: application/cloudevents-batch+json";
const PLAIN: &str = "Content-Type: application/json";

fn event(id: u64, tags: impl Into<Value>) -> String {
    let tags = tags.into();
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/s","type":"t","strandlinetags":{tags}}}"#)
}

async fn post(running: &Running, query: &str, header: &str, body: &str) -> Answer {
    running.send("POST", &format!("/v1/events?{query}"), &[header], body.as_bytes()).await
}

async fn get(running: &Running, query: &str) -> Answer {
    running.send("GET", &format!("/v1/events?{query}"), &[BATCH], b"").await
}

fn encoded(query: &Value) -> String {
    form_urlencoded::byte_serialize(query.to_string().as_bytes()).collect()
}

/// Returns the tags that the journal has for each event.
fn stored(running: &Running) -> Vec<Vec<String>> {
    let events = running.bus.events().matching(Filter::all());
    events.map(|event| event.unwrap().tags().iter().map(String::from).collect()).collect()
}

/// Appends events through the library. Each is a type and its tags.
fn append(running: &Running, events: &[(&str, &[&str])]) {
    for (kind, tags) in events {
        running
            .bus
            .events()
            .append_tagged(None, &[OwnedDraft::new(*kind, "/s", "{}").tagged(*tags)])
            .unwrap();
    }
}

/// Returns the numbers of all pages, in the order in which their links lead to them.
async fn pages(running: &Running, query: &str) -> Vec<Vec<u64>> {
    let (mut next, mut found) = (Some(format!("?{query}")), Vec::new());
    while let Some(query) = next {
        let answer = page(running, &query).await;
        found.push(numbers(&answer));
        let link = answer.head.lines().find_map(|line| line.strip_prefix("link: <")?.split_once('>'));
        next = link.map(|(link, _)| link.to_string());
    }
    found
}

const SCHOOL: [(&str, &[&str]); 6] = [
    ("defined", &["c1"]),
    ("joined", &["c1", "s 7"]),
    ("joined", &["c2", "s 7"]),
    ("renamed", &["s 7"]),
    ("joined", &["c1", "s8"]),
    ("note", &[]),
];

#[test]
fn each_format_stores_its_tags_in_their_order() {
    with_server(|running| async move {
        let first = event(1, "z a~20b 100~25 ä+ö,~7E20");
        assert_eq!(post(&running, "tagged=true", ONE, &first).await.status, 201);
        let batch = format!("[{},{},{}]", event(2, "b"), event(3, ""), event(4, Value::Null));
        assert_eq!(post(&running, "", SEVERAL, &batch).await.status, 201);
        assert_eq!(post(&running, "atomic=true", SEVERAL, &format!("[{}]", event(5, "c"))).await.status, 201);
        let binary = ["ce-specversion: 1.0", "ce-id: 6", "ce-source: /s", "ce-type: t"];
        let binary = [&binary[..], &["ce-strandlinetags: d e%20f~20g"]].concat();
        assert_eq!(running.send("POST", "/v1/events", &binary, b"").await.status, 201);
        assert_eq!(post(&running, "type=t&source=/s&tag=h+i&tag=%25", PLAIN, "1").await.status, 201);

        let running = running.restart().await;
        let wanted: [&[&str]; 7] =
            [&["z", "a b", "100%", "ä+ö,~20"], &["b"], &[], &[], &["c"], &["d", "e", "f g"], &["h i", "%"]];
        assert_eq!(stored(&running), wanted);
        assert_eq!(running.publish(&first).await.status, 200);
        let mut stream = running.stream("?last_sequence=0", &[]).await;
        assert_eq!(stream.next().await.unwrap(), format!("id: 1\nevent: t\ndata: {first}"));
    });
}

#[test]
fn invalid_tags_are_refused_and_no_event_of_their_request_is_stored() {
    with_server(|running| async move {
        let many = |count| (0..count).map(|n| format!("{n:0255}")).collect::<Vec<_>>().join(" ");
        for (tags, words) in [
            (json!(["a", "b"]), "join the tags with spaces"),
            (json!(7), "is not a string"),
            (json!("a 50%"), "tag 1 of `strandlinetags`"),
            (json!("Main%20Hall"), "write ~20 for a space, ~25 for `%`, ~7E for `~`"),
            (json!("a~"), "unknown escape"),
            (json!("~2ä"), "unknown escape"),
            (json!("~41"), "unknown escape"),
            (json!("a  b"), "one space between tags"),
            (json!("a\u{1f}b"), "control"),
            (json!("a\nb"), "control"),
            (json!("x".repeat(256)), "255"),
            (json!(many(129)), "128"),
        ] {
            let batch = format!("[{},{}]", event(1, "good"), event(2, tags));
            let answer = post(&running, "", SEVERAL, &batch).await;
            answer.refuses(400, words);
            answer.refuses(400, "event 1 of the batch");
        }
        for (tags, words) in [("tag=", "is empty"), ("tag=a%1Fb", "control"), ("tagged=no", "use `true`")] {
            post(&running, &format!("type=t&source=/s&{tags}"), PLAIN, "1").await.refuses(400, words);
        }
        post(&running, "tag=a", ONE, &event(1, "")).await.refuses(400, "`tag` has no effect on a CloudEvent");
        assert_eq!(running.publish(&event(1, many(128))).await.json(), json!({"sequence": 1}));
        assert_eq!(stored(&running)[0].len(), 128);
    });
}

#[test]
fn outside_binary_mode_the_header_may_only_repeat_the_tags() {
    with_server(|running| async move {
        let (one, mixed) = (event(1, "a b~20c"), format!("[{},{}]", event(2, "a"), event(3, "b")));
        let (plain, tagged) = ("type=t&source=/s", "type=t&source=/s&tag=a");
        for (query, format, body, values, is_equal) in [
            ("", ONE, &*one, &["a"][..], false),
            ("", ONE, &one, &[""], false),
            ("", ONE, &one, &["a b~20c", "d"], false),
            ("", SEVERAL, &mixed, &["a"], false),
            (plain, PLAIN, "1", &["a"], false),
            (plain, PLAIN, "1", &["%"], false),
            (tagged, PLAIN, "1", &["b"], false),
            ("", ONE, &one, &["a b~20c", "a%20b%7E20c"], true),
            (tagged, PLAIN, "1", &["\"a\""], true),
            (plain, PLAIN, "1", &[""], true),
        ] {
            let repeated: Vec<_> = values.iter().map(|value| format!("ce-strandlinetags: {value}")).collect();
            let headers: Vec<_> = repeated.iter().map(String::as_str).chain([format]).collect();
            let answer =
                running.send("POST", &format!("/v1/events?{query}"), &headers, body.as_bytes()).await;
            if is_equal {
                assert_eq!(answer.status, 201, "{values:?}");
            } else {
                answer.refuses(400, "only in binary mode");
            }
        }
        assert_eq!(stored(&running), [&["a", "b c"][..], &["a"], &[]]);
    });
}

#[test]
fn pages_and_streams_deliver_the_stored_tags_whatever_the_payload_names() {
    with_server(|running| async move {
        let without = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"} "#;
        let cases: [(String, &[&str], Value); 7] = [
            ("[1]".into(), &["a b~", "\"100%\""], json!("a~20b~7E \"100~25\"")),
            ("no JSON".into(), &["a"], json!("a")),
            (without.into(), &["b", "a"], json!("b a")),
            (event(2, "a b"), &["b", "a"], json!("b a")),
            (event(3, json!(["a"])), &["a"], json!("a")),
            (event(4, "a"), &[], Value::Null),
            ("[2]".into(), &[], Value::Null),
        ];
        let mut live = running.stream("", &[]).await;
        let drafts =
            cases.each_ref().map(|(payload, tags, _)| OwnedDraft::new("t", "/s", &**payload).tagged(*tags));
        running.bus.events().append_tagged(None, &drafts).unwrap();
        let (oldest, newest) = (page(&running, "").await, page(&running, "?last=9").await);
        assert_eq!((&oldest.body, oldest.body.matches("strandlinetags").count()), (&newest.body, 5));
        for (at, (.., wanted)) in cases.iter().enumerate() {
            assert_eq!(oldest.json()[at]["strandlinetags"], *wanted, "{at}");
            assert_eq!(live.event().await.2["strandlinetags"], *wanted, "{at}");
        }
        let running = running.restart().await;
        let mut replay = running.stream("?last_sequence=0&subscription=a", &[]).await;
        for (.., wanted) in cases {
            assert_eq!(replay.event().await.2["strandlinetags"], wanted);
        }
    });
}

#[test]
fn pages_select_by_tags_and_queries_and_their_links_keep_them() {
    with_server(|running| async move {
        append(&running, &SCHOOL);
        assert_eq!(pages(&running, "tag=c1&tag=s+7").await, [[2]]);
        assert_eq!(pages(&running, "tag=s+7&type=joined&limit=1").await, [[2], [3]]);
        assert_eq!(pages(&running, "tag=c1&last=2").await, [&[2, 5][..], &[1]]);
        assert_eq!(pages(&running, "tag=c1&source=/other").await, [[0; 0]]);
        let either = encoded(&json!([{"tags": ["c1"]}, {"types": ["joined"], "tags": ["s 7"]}]));
        assert_eq!(pages(&running, &format!("query={either}&limit=2")).await, [[1, 2], [3, 5]]);
        assert_eq!(pages(&running, &format!("query={either}&last=1")).await, [[5], [3], [2], [1]]);
        let plain = encoded(&json!([{"types": ["note"], "domains": [1]}, {"sources": ["/other"]}]));
        assert_eq!(pages(&running, &format!("query={plain}")).await, [[6]]);
        running.bus.trim_to(Seq::new(2)).unwrap();
        assert_eq!(page(&running, "?tag=c2&last=9").await.json()[0]["data"]["reason"], "expired");
    });
}

#[test]
fn a_page_by_tags_reports_dropped_events() {
    with_server(|running| async move {
        append(&running, &SCHOOL);
        running.bus.trim_to(Seq::new(4)).unwrap();
        for query in ["?tag=c1", "?tag=c1&after=0"] {
            let answer = page(&running, query).await;
            assert_eq!((numbers(&answer), &answer.json()[0]["type"]), (vec![3, 5], &json!("strandline.gap")));
        }
    });
}

#[test]
fn a_query_with_128_of_the_longest_tags_serves_pages_and_a_condition() {
    with_server(|running| async move {
        let tags: Vec<_> = (0..128).map(|n| format!("{n:0255}")).collect();
        append(&running, &[("t", &[&tags[0]]), ("t", &["other"]), ("t", &[&tags[127]])]);
        let query = encoded(&tags.iter().map(|tag| json!({"types": ["t"], "tags": [tag]})).collect());
        assert_eq!(pages(&running, &format!("query={query}&limit=1")).await, [[1], [3]]);
        let answer =
            post(&running, &format!("unchanged_after=2&unchanged_query={query}"), ONE, &event(1, "")).await;
        assert_eq!((answer.status, &answer.json()["conflict"]), (409, &json!(3)));
    });
}

#[test]
fn an_invalid_query_is_refused_for_a_page_and_for_a_condition() {
    with_server(|running| async move {
        let items = |count, len: usize| (0..count).map(|n| json!({"tags": [format!("{n:0len$}")]})).collect();
        for (query, words) in [
            (json!({"tags": ["a"]}), "is not an array"),
            (json!([]), "has no item"),
            (json!([{"tags": ["a"]}, {"types": [], "tags": []}]), "all its lists are empty"),
            (json!([[["a"]]]), "it is not an object"),
            (json!([{}, {"tag": ["a"]}]), "item 1, counted from 0: unknown field `tag`"),
            (json!([{"tags": "a"}]), "expected a sequence"),
            (json!([{"tags": [""]}]), "tag"),
            (json!([{"tags": ["a\u{1f}b"]}]), "control"),
            (json!([{"types": [""]}]), "is empty"),
            (json!([{"domains": [0]}]), "not a domain"),
            (items(257, 1), "at most 256"),
            (items(200, 255), "at most 49152"),
        ] {
            let query = encoded(&query);
            get(&running, &format!("query={query}")).await.refuses(400, words);
            let condition = format!("unchanged_after=0&unchanged_query={query}");
            post(&running, &condition, ONE, &event(1, "a")).await.refuses(400, words);
        }
        for other in ["tag=a", "type=t", "source=s", "domain=1"] {
            get(&running, &format!("query=[%7B%7D]&{other}")).await.refuses(400, "cannot be combined");
        }
        get(&running, "tag=a%0A").await.refuses(400, "the parameter `tag`");
        assert!(stored(&running).is_empty());
    });
}

#[test]
fn streams_and_subscriptions_refuse_to_select_by_tags() {
    with_server(|running| async move {
        for query in ["tag=a", "subscription=a&tag=a", "last_sequence=0&query=[%7B%7D]"] {
            let answer = running.get(&format!("/v1/events?{query}")).await;
            answer.refuses(400, "streams and subscriptions cannot select events by");
        }
        assert!(running.bus.subscriptions().is_empty());
    });
}

#[test]
fn a_condition_covers_the_events_of_its_tag_or_query() {
    with_server(|running| async move {
        append(&running, &SCHOOL);
        let both = format!("unchanged_query={}", encoded(&json!([{"tags": ["c1", "s 7"]}])));
        let either = format!("unchanged_query={}", encoded(&json!([{"tags": ["c2"]}, {"tags": ["s 7"]}])));
        for (id, scope, last) in [(1, "unchanged_tag=c1", 5), (2, &both, 2), (3, &either, 4)] {
            let new = event(id, "new");
            let refused = post(&running, &format!("{scope}&unchanged_after={}", last - 1), ONE, &new).await;
            assert_eq!((refused.status, &refused.json()["conflict"]), (409, &json!(last)), "{scope}");
            let passed = post(&running, &format!("{scope}&unchanged_after={last}"), ONE, &new).await;
            assert_eq!((passed.status, passed.json()), (201, json!({"sequence": 6 + id})), "{scope}");
        }
        let unique = "unchanged_tag=name&unchanged_after=0";
        for (id, status) in [(4, 201), (4, 200), (5, 409)] {
            assert_eq!(post(&running, unique, ONE, &event(id, "name")).await.status, status);
        }
        let headers = [ONE, "Strandline-History: 00000000000000ff"];
        let (path, new) = ("/v1/events?unchanged_tag=name&unchanged_after=10", event(5, "name"));
        running.send("POST", path, &headers, new.as_bytes()).await.refuses(410, "history");
        assert_eq!(stored(&running).len(), 10);
    });
}

#[test]
fn a_condition_that_can_be_read_in_two_ways_is_refused() {
    with_server(|running| async move {
        for (query, words) in [
            ("unchanged_after=0", "checks the sources of the events, and not their tags"),
            ("unchanged_after=0&unchanged_tag=a&unchanged_tag=b", "with both, or with either"),
            ("unchanged_after=0&unchanged_tag=a&unchanged_source=/s", "with both, or with either"),
            ("unchanged_after=0&unchanged_tag=a&unchanged_query=[%7B%7D]", "cannot be combined"),
            ("unchanged_after=0&unchanged_source=/s&unchanged_query=[%7B%7D]", "cannot be combined"),
            ("unchanged_after=0&unchanged_tag=a&type=t", "`type` has no effect"),
            ("unchanged_after=0&unchanged_tag=", "is empty"),
            ("unchanged_after=0&tag=a", "`unchanged_tag`"),
            ("unchanged_tag=a", "has no effect alone"),
            ("atomic=true&unchanged_query=[%7B%7D]", "has no effect alone"),
        ] {
            post(&running, query, ONE, &event(1, "a")).await.refuses(400, words);
        }
        post(&running, "type=t&source=/s&tag=a&unchanged_after=0", PLAIN, "1")
            .await
            .refuses(400, "not their tags");
        let named = post(&running, "unchanged_after=0&unchanged_source=/s", ONE, &event(1, "a")).await;
        assert_eq!((named.status, named.json()), (201, json!({"sequence": 1})));
    });
}

#[test]
fn the_client_loads_and_publishes_by_a_query_and_reads_tags() {
    with_server(|running| async move {
        append(&running, &SCHOOL);
        let (client, tags_of) =
            (running.client(), |json: &str| CloudEvent::read(json).unwrap().tags().unwrap());
        let query = Query::tagged("c2").or(Query::of(Filter::all().event_type("joined")).tag("s 7"));
        let (events, unchanged) = client.load(&Unchanged::matching(query, 0, None)).await.unwrap();
        let events: Vec<_> = events.iter().map(|(number, json)| (*number, tags_of(json).join("|"))).collect();
        assert_eq!(events, [(2, "c1|s 7".into()), (3, "c2|s 7".into())]);

        let numbers = Batcher::new(client.clone()).publish(&[event(1, "c2"), event(2, "c3")]).await;
        assert_eq!(numbers.unwrap(), [7, 8]);
        let new = [event(3, encode_tags(&["c2", "5 %"]).unwrap())];
        let refused = client.publish_if(&unchanged, &new).await;
        assert!(matches!(refused, Err(ClientError::Conflict { sequence: 7 })), "{refused:?}");
        let (events, unchanged) = client.load(&unchanged).await.unwrap();
        assert_eq!(events, [(7, event(1, "c2"))]);
        assert_eq!(client.publish_if(&unchanged, &new).await.unwrap(), 9..10);
        let received = client.subscribe(SubscribeRequest::default().after(8)).recv().await.unwrap();
        let Received::Event { data, .. } = received else { panic!("{received:?}") };
        assert_eq!(tags_of(&data), ["c2", "5 %"]);
        assert!(encode_tags(&[""]).is_err(), "it would look like no tag");

        // None of these may become a condition on the sources alone.
        let other = Filter::all().source("/other");
        for (id, query) in [(4, Filter::all().into()), (5, Query::of(other).or(Query::tagged("c2")))] {
            let elsewhere = [event(id, "").replace("/s", "/new")];
            let refused = client.publish_if(&Unchanged::matching(query, 8, None), &elsewhere).await;
            assert!(matches!(refused, Err(ClientError::Conflict { sequence: 9 })), "{refused:?}");
        }
        let narrow = Unchanged::matching(Filter::all().source("/s").event_type("note"), 6, None);
        assert_eq!(client.publish_if(&narrow, &[event(6, "")]).await.unwrap(), 10..11);
    });
}

#[test]
fn streams_and_pages_leave_out_the_tag_of_a_request() {
    const CALL: &str = "strandline.call:0123456789abcdef0123456789abcdef";
    with_server(|running| async move {
        append(&running, &[("t", &["a", CALL]), ("t", &[CALL]), ("t", &[CALL, CALL])]);
        let expected = [json!("a"), Value::Null, json!(CALL)];
        for query in [String::new(), "last=9".into(), format!("tag={CALL}")] {
            let page = get(&running, &query).await.json();
            let tags = page.as_array().unwrap().iter().map(|event| &event["strandlinetags"]);
            assert!(tags.eq(&expected), "{query}: {page}");
        }
        let mut stream = running.stream("?last_sequence=0", &[]).await;
        for tags in expected {
            assert_eq!(stream.event().await.2["strandlinetags"], tags);
        }
    });
}
