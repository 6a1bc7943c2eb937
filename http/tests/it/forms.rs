//! Tests the rarer forms of valid CloudEvents, and the encodings of bodies.

use serde_json::{Value, json};

use crate::server::{ADMIN, Running, with_server};

const STRUCTURED: &str = "Content-Type: application/cloudevents+json";

fn event(id: usize, members: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/s","type":"t",{members}}}"#)
}

async fn newest(running: &Running) -> Value {
    let page = running.send("GET", "/v1/events?last=1", &["Accept: application/cloudevents-batch+json"], b"");
    page.await.json()[0].take()
}

#[test]
fn null_attributes_and_extreme_values_are_accepted() {
    with_server(|running| async move {
        let deep = format!(r#""data":{}{}"#, "[".repeat(100), "]".repeat(100));
        let members = [
            r#""time":null,"subject":null,"dataschema":null,"datacontenttype":null,"x":null"#,
            r#""data_base64":null"#,
            r#""data":1,"data_base64":null"#,
            r#""data":null,"data_base64":"AA==""#,
            r#""data_base64":"""#,
            r#""time":"9999-12-31T23:59:59Z""#,
            r#""time":"2016-12-31T23:59:60.1234567890123Z""#,
            r#""a":-0,"b":-2147483648,"c":2147483647,"d":"","0":false"#,
            &deep,
        ];
        for (id, members) in members.into_iter().enumerate() {
            let answer = running.publish(&event(id, members)).await;
            assert_eq!(answer.status, 201, "{members}: {answer:?}");
        }
        for members in [r#""x":2147483648"#, r#""x":1.0"#, r#""x":1e2"#] {
            running.publish(&event(99, members)).await.refuses(400, "`x`");
        }
    });
}

#[test]
fn a_binary_body_is_data_only_if_its_meaning_stays_the_same() {
    with_server(|running| async move {
        let cases: [(Option<&str>, &[u8], &str, Value); 13] = [
            (None, b"hello", "data_base64", json!("aGVsbG8=")),
            (None, b"\x01\xff", "data_base64", json!("Af8=")),
            (Some(""), b"1", "data", json!(1)),
            (Some("application/vnd.a+JSON; charset=\"UTF-8\""), b"\xef\xbb\xbf[1]", "data", json!([1])),
            (Some("model/json"), b"[1]", "data", json!([1])),
            (Some("model/json"), b"[", "data_base64", json!("Ww==")),
            (Some("application/json; charset=utf-16"), b"\xff\xfe1\0", "data_base64", json!("//4xAA==")),
            (Some("text/plain; charset=utf-16le"), b"a\0", "data_base64", json!("YQA=")),
            (Some("text/plain; charset=ISO-8859-1"), b"\xc3\xa4", "data", json!("ä")),
            (Some("text/plain; charset=latin1"), b"\xe4", "data_base64", json!("5A==")),
            (Some("text/csv; charset=Shift_JIS"), b"a", "data", json!("a")),
            (Some("text/plain; charset=ISO-8859-1"), b"a", "data", json!("a")),
            (Some("application/gzip"), b"\x1f\x8b", "data_base64", json!("H4s=")),
        ];
        for (id, (content_type, body, member, data)) in cases.into_iter().enumerate() {
            let (id, content_type) =
                (format!("ce-id: {id}"), content_type.map(|it| format!("Content-Type: {it}")));
            let mut headers = vec!["ce-specversion: 1.0", "ce-source: /s", "ce-type: t", &id];
            headers.extend(content_type.as_deref());
            let answer = running.send("POST", "/v1/events", &headers, body).await;
            assert_eq!(answer.status, 201, "{id}: {answer:?}");
            assert_eq!(newest(&running).await[member], data, "{id}");
        }
    });
}

#[test]
fn every_json_body_can_have_a_byte_order_mark_and_other_forms_are_named() {
    with_server(|running| async move {
        let _stream = running.stream("?subscription=d", &[]).await;
        for (path, header, body) in [
            ("/v1/events", STRUCTURED, event(1, r#""data":1"#)),
            (
                "/v1/events",
                "Content-Type: application/cloudevents-batch+json",
                format!("[{}]", event(2, r#""data":1"#)),
            ),
            ("/v1/events?type=t&source=s", "Content-Type: application/json", "1 ".into()),
            ("/v1/subscriptions/d/ack", ADMIN, r#"{"sequence":1,"force":true}"#.into()),
            ("/v1/compact", ADMIN, r#"{"max_age_ms":1,"dry_run":true}"#.into()),
        ] {
            let answer = running.send("POST", path, &[header], format!("\u{feff}{body}").as_bytes()).await;
            assert!((200..300).contains(&answer.status), "{path}: {answer:?}");
            assert_eq!(newest(&running).await["data"], 1);
            let wide: Vec<u8> = body.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for (body, words) in [
                ([b"\xff\xfe", &*wide].concat(), "not valid UTF-8 at byte 0"),
                (wide, "at line 1 column 2"),
                (b"\x1f\x8b\x08\0".to_vec(), "not valid UTF-8 at byte 1"),
            ] {
                running.send("POST", path, &[header], &body).await.refuses(400, words);
            }
        }
    });
}
