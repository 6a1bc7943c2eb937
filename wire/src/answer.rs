//! Writes and parses an answer.
//!
//! A position is sent in version 1, which every client can parse. Its digest is a separate member.

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use std::borrow::Cow;
use strandline_core::storage::Position;
use strandline_core::store::erase::erased_id;
use strandline_core::store::{EventPositions, Page, StoreAnswer};
use strandline_core::{EventFraming, Framing as _, Seq};

use super::request::{Bounded, ReceivedEvent};
use super::{Form, SentEvent, frames};

/// The header `Accept` of a client that uses [`parse`]. It states the newest version of frames that the client knows.
pub const ACCEPT: &str = "application/vnd.strandline.frames; version=6, */*";
const _: () = assert!(EventFraming::VERSION_MAX == 6, "`ACCEPT` states the newest version");

/// The JSON of an event or a page is at most this much longer than twice its frames.
const MEMBERS_BYTES: usize = 128;

#[derive(Serialize)]
struct SentAnswer<'a> {
    reads: Vec<SentPage<'a>>,
    cursor: String,
    store: String,
    fresh: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    stored: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    turn: Option<bool>,
}

#[derive(Serialize)]
struct SentPage<'a> {
    #[serde(serialize_with = "serialize_events")]
    events: &'a Page,
    position: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
    cursor: String,
    more: bool,
}

fn serialize_events<S: Serializer>(page: &Page, serializer: S) -> Result<S::Ok, S::Error> {
    let frames = page.frames.iter().enumerate();
    serializer.collect_seq(frames.map(|(index, frame)| sent_event(frame, page.positions.get(index))))
}

fn sent_event<'a>(frame: &'a [u8], positions: Option<&EventPositions>) -> SentEvent<'a> {
    let event = EventFraming::decode(frame).expect("a lookup returns only verified frames");

    let own = positions.map(|positions| positions.own);
    let batch_end = match positions {
        Some(EventPositions { own, batch_end }) if batch_end != own => Some(*batch_end),
        _ => None,
    };

    SentEvent {
        erased_id: erased_id(&event),
        sequence: Some(event.seq.get()),
        continues: Some(EventFraming::continues(frame)),
        position: own.map(sent_position),
        digest: own.and_then(sent_digest),
        batch_end: batch_end.map(sent_position),
        batch_end_digest: batch_end.and_then(sent_digest),
        ..SentEvent::new(event.into(), Form::Readable)
    }
}

fn sent_position(position: Position) -> String {
    position.with_digest(None).to_string()
}

fn sent_digest(position: Position) -> Option<String> {
    position.digest().map(|digest| digest.to_string())
}

/// Returns the most memory that an answer and its body need together, in bytes. JSON is the longer form.
pub fn memory_of(answer: &StoreAnswer) -> usize {
    let frames = answer.pages.iter().flat_map(|page| &page.frames);
    let events: usize = frames.map(|frame| 3 * frame.len() + MEMBERS_BYTES).sum();
    let positions: usize = answer.pages.iter().map(|page| page.positions.len()).sum();
    events + (3 * positions + 2 * answer.pages.len() + 2) * MEMBERS_BYTES
}

/// Returns the body of an answer in JSON.
pub fn encode(answer: &StoreAnswer) -> Vec<u8> {
    let pages = answer.pages.iter().map(|page| SentPage {
        events: page,
        position: sent_position(page.position),
        digest: sent_digest(page.position),
        cursor: page.cursor.to_string(),
        more: page.has_more,
    });
    let sent = SentAnswer {
        reads: pages.collect(),
        cursor: answer.cursor.to_string(),
        store: answer.store.to_string(),
        fresh: answer.is_fresh,
        stored: answer.stored.map(Seq::get),
        conflict: answer.conflict.map(Seq::get),
        turn: answer.has_turn.then_some(true),
    };
    let mut json = Vec::with_capacity(memory_of(answer) / 2);
    serde_json::to_writer(&mut json, &sent).expect("an answer has only strings as keys");
    json.shrink_to_fit();
    json
}

#[derive(Deserialize)]
struct ReceivedAnswer<'a> {
    #[serde(borrow)]
    reads: Vec<ReceivedPage<'a>>,
    cursor: String,
    store: String,
    fresh: bool,
    stored: Option<u64>,
    conflict: Option<u64>,
    #[serde(default)]
    turn: bool,
}

#[derive(Deserialize)]
struct ReceivedPage<'a> {
    events: Vec<StoredEvent>,
    #[serde(borrow)]
    position: Cow<'a, str>,
    digest: Option<String>,
    #[serde(borrow)]
    cursor: Cow<'a, str>,
    more: bool,
}

#[derive(Deserialize)]
struct StoredEvent {
    sequence: u64,
    time: i64,
    domain: u8,
    #[serde(rename = "type")]
    event_type: String,
    source: String,
    tags: Vec<String>,
    text: Option<String>,
    base64: Option<String>,
    #[serde(default)]
    erased: bool,
    erased_id: Option<String>,
    continues: bool,
    position: Option<String>,
    batch_end: Option<String>,
    digest: Option<String>,
    batch_end_digest: Option<String>,
}

/// Parses the body of an answer, in JSON or with [`frames`].
pub fn parse(body: Bytes) -> Result<StoreAnswer, String> {
    if body.starts_with(frames::MAGIC) { frames::parse(body) } else { parse_json(&body) }
}

pub(crate) fn parse_json(json: &[u8]) -> Result<StoreAnswer, String> {
    let received: ReceivedAnswer<'_> = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    Ok(StoreAnswer {
        pages: received.reads.into_iter().map(parse_page).collect::<Result<_, _>>()?,
        cursor: parse_position(&received.cursor)?,
        is_fresh: received.fresh,
        stored: received.stored.map(Seq::new),
        conflict: received.conflict.map(Seq::new),
        has_turn: received.turn,
        store: received.store.parse().map_err(|_| "`store` is not valid")?,
    })
}

fn parse_page(received: ReceivedPage<'_>) -> Result<Page, String> {
    let mut page = Page {
        frames: Vec::with_capacity(received.events.len()),
        position: parse_with_digest(&received.position, received.digest.as_deref())?,
        cursor: parse_position(&received.cursor)?,
        has_more: received.more,
        positions: Vec::new(),
    };
    for event in received.events {
        if let Some(own) = &event.position {
            let own = parse_with_digest(own, event.digest.as_deref())?;
            let batch_end = match &event.batch_end {
                Some(end) => parse_with_digest(end, event.batch_end_digest.as_deref())?,
                None => own,
            };
            page.positions.push(EventPositions { own, batch_end });
        }
        let StoredEvent { sequence, time, domain, event_type, source, tags, text, base64, continues, .. } =
            event;
        let tags = Bounded(tags);
        let fields =
            ReceivedEvent { time: Some(time), domain: Some(domain), event_type, source, tags, text, base64 };
        let draft = fields.into_draft()?;
        // A client learns only that the event had an identity.
        let identity = event.erased_id.map(|_| [0; _]);
        let draft = if event.erased { draft.erased(identity) } else { draft };
        page.push(Seq::new(sequence), &draft, continues).map_err(|error| error.to_string())?;
    }

    if !page.positions.is_empty() && page.positions.len() != page.frames.len() {
        return Err("only some events have a position".into());
    }
    Ok(page)
}

fn parse_with_digest(position: &str, digest: Option<&str>) -> Result<Position, String> {
    let digest = digest.map(str::parse).transpose().map_err(|_| "a digest is not valid")?;
    Ok(parse_position(position)?.with_digest(digest))
}

fn parse_position(text: &str) -> Result<Position, String> {
    text.parse().map_err(|_| "a position is not valid".into())
}
