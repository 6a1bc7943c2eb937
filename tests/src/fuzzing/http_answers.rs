//! Parses the answers of a server as the client does: streams of SSE messages, and pages of missed events.

use serde_json::Value;
use serde_json::value::RawValue;
use strandline::core::storage::{Event, EventDraft, Tags};
use strandline::core::{Seq, Timestamp};
use strandline_http::client::Received;
use strandline_http::cloud_event::CloudEvent;
use strandline_http::tools::fuzzing::{SseMessage, deliver, read_page, read_refusal, read_stream};

/// Checks that the messages are those of a simple second parser, in whatever pieces the stream arrives.
pub(super) fn check_stream(stream: &[u8]) {
    let wanted = plain_messages(stream);
    for len in [1, 2 + stream.len() % 13, usize::MAX] {
        assert_eq!(read_stream(stream.chunks(len)), wanted, "in pieces of {len} bytes");
    }
}

/// Returns the complete messages. `None` if a complete line is not UTF-8.
fn plain_messages(stream: &[u8]) -> Option<Vec<SseMessage>> {
    let end = stream.iter().rposition(|byte| b"\r\n".contains(byte)).map_or(0, |last| last + 1);
    let text = str::from_utf8(&stream[..end]).ok()?.replace("\r\n", "\n").replace('\r', "\n");
    let mut blocks: Vec<_> = text.split("\n\n").collect();
    blocks.pop();
    let message = |block: &str| {
        let values = |name: &'static str| {
            let fields = block.lines().map(|line| line.split_once(':').unwrap_or((line, "")));
            fields.filter(move |field| field.0 == name).map(|(_, it)| it.strip_prefix(' ').unwrap_or(it))
        };
        let id = values("id").rfind(|id| !id.contains('\0')).map(str::to_owned);
        let event = values("event").next_back().filter(|name| !name.is_empty()).unwrap_or("message");
        let data: Vec<_> = values("data").collect();
        (!data.is_empty()).then(|| (id, event.to_owned(), data.join("\n")))
    };
    Some(blocks.into_iter().filter_map(message).collect())
}

/// Checks that each element of an accepted page becomes one event or gap, with the stated numbers.
pub(super) fn check_page(page: &[u8]) {
    let Ok(received) = read_page(page) else { return };
    let Ok(sent) = serde_json::from_slice::<Vec<Value>>(page) else { return };
    assert_eq!(received.len(), sent.len());
    for (received, sent) in received.iter().zip(sent) {
        match received {
            Received::Event { sequence, data, .. } => {
                assert_eq!(sent["strandlineseq"].as_str().map(str::parse), Some(Ok(*sequence)));
                assert!(!data.contains(['\r', '\n']), "{data:?}");
                assert_eq!(content(data), Some(without_number(sent)));
            }
            Received::Gap(gap) => {
                assert_eq!(sent["type"], "strandline.gap");
                assert!(sent["data"].get("resume_after").is_none_or(|it| *it == gap.resume_after), "{sent}");
            }
            Received::AwaitingAck { .. } => panic!("a page contains {received:?}"),
        }
    }
}

/// Checks that the answer of a proxy becomes one short line without markup.
pub(super) fn check_refusal(body: &[u8]) {
    if serde_json::from_slice::<&RawValue>(body).is_err() {
        let line = read_refusal(body).to_string();
        assert!(
            line.chars().count() < 400 && !line.contains(|c: char| c == '<' || c.is_control()),
            "{line:?}"
        );
    }
}

/// Checks that a subscriber receives a published event unchanged and with its tags, from a stream and from a
/// page.
pub(super) fn check_delivery(draft: EventDraft<'_>, is_cloud_event: bool) {
    let EventDraft { domain, event_type, source, tags, payload, .. } = draft;
    let stored = Event {
        seq: Seq::new(7),
        timestamp: Timestamp::default(),
        domain,
        event_type,
        source,
        tags,
        payload,
    };
    let (stream, page) = deliver(stored);
    let messages = read_stream([&*stream]).expect("a valid stream");
    let [(id, name, streamed)] = &messages[..] else { panic!("one event became {messages:?}") };
    assert_eq!((id.as_deref(), name.as_str()), (Some("7"), event_type));
    let event = CloudEvent::read(streamed).expect("a subscriber receives CloudEvents");
    assert_eq!((&*event.event_type, &*event.source), (event_type, source));
    assert_eq!(event.tags().expect("valid tags"), Vec::from_iter(tags));
    // The library can store the same payload with other tags.
    let (untagged, _) = deliver(Event { tags: Tags::NONE, ..stored });
    let untagged = read_stream([&*untagged]).expect("a valid stream");
    assert_eq!(CloudEvent::read(&untagged[0].2).map(|event| event.tags()), Some(Ok(Vec::new())));
    let delivered = if is_cloud_event { streamed } else { event.data().expect("JSON is data").get() };
    assert_eq!(delivered.trim(), String::from_utf8_lossy(payload).replace(['\r', '\n'], " ").trim());

    let fetched = read_page(&page).expect("a valid page");
    let [Received::Event { sequence: 7, event_type, data }] = &fetched[..] else {
        panic!("one event became {fetched:?}");
    };
    assert_eq!((event_type, content(data)), (name, content(streamed)), "the page and the stream differ");
}

/// Returns an event without the number that a page adds. `None` if `Value` cannot represent it.
fn content(json: &str) -> Option<Value> {
    serde_json::from_str(json).ok().map(without_number)
}

fn without_number(mut event: Value) -> Value {
    event["strandlineseq"] = Value::Null;
    event
}
