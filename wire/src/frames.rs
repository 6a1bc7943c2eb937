//! The form of an answer that has its events as frames of a journal, which a client uses without converting them.
//!
//! | Part | Bytes |
//! |---|---|
//! | [`MAGIC`] | 4 |
//! | the length of the JSON | 4 |
//! | the answer in JSON, with empty lists of events | |
//! | for each read: the number of its events, and 1 if they have positions or else 0 | 4 + 1 |
//! | - for each of these events: its frame | |
//! | - its position, if the events have positions | 24 |
//! | - the position of the end of its batch, if it also continues | 24 |
//!
//! The server encodes each frame again, from the fields that JSON shows. A stored frame also has the id of a request, the
//! identity of an erased event and a link to the previous event, and its checksum may cover only the payload.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use strandline_core::storage::{Bounds, EventDraft, Frame, Layout, OwnedDraft, Position};
use strandline_core::store::{EventPositions, Page, StoreAnswer, position_from_words, position_to_words};
use strandline_core::{EventFraming, Framing as _};

use crate::answer;

/// The `Content-Type` of this form.
pub const MEDIA_TYPE: &str = "application/vnd.strandline.frames";
/// The first bytes of this form. No JSON begins with them.
pub const MAGIC: &[u8] = b"SLFA";

/// The most bytes that follow a frame.
const POSITIONS_BYTES: usize = 48;
/// The bytes that precede the events of a read.
const PAGE_HEAD_BYTES: usize = 5;

/// Whether a value of the header `Accept` names this form, with a version that has all frames of this release.
pub fn is_accepted(accept: &str) -> bool {
    accept.split(',').any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_named = parts.next().is_some_and(|name| name.eq_ignore_ascii_case(MEDIA_TYPE));
        let version = parts.find_map(|part| part.strip_prefix("version=")?.parse().ok());
        is_named && version >= Some(EventFraming::VERSION_MAX)
    })
}

/// Returns the body of an answer. `None` if an event of an old journal breaks the rules for new frames, for example with
/// a source that would turn into tags.
pub fn encode(answer: &StoreAnswer) -> Option<Vec<u8>> {
    let without_events = |page: &Page| Page { frames: Vec::new(), positions: Vec::new(), ..*page };
    let pages = answer.pages.iter().map(without_events).collect();
    let json = answer::encode(&StoreAnswer { pages, ..*answer });

    let head_bytes = MAGIC.len() + size_of::<u32>() + json.len();
    let mut body = BytesMut::with_capacity(head_bytes + answer.pages.iter().map(bytes_max).sum::<usize>());
    body.put_slice(MAGIC);
    body.put_u32_le(json.len().try_into().ok()?);
    body.put_slice(&json);
    for page in &answer.pages {
        put_events(page, &mut body)?;
    }
    Some(body.into())
}

fn bytes_max(page: &Page) -> usize {
    let frames: usize = page.frames.iter().map(Bytes::len).sum();
    PAGE_HEAD_BYTES + frames + POSITIONS_BYTES * page.positions.len()
}

fn put_events(page: &Page, body: &mut BytesMut) -> Option<()> {
    body.put_u32_le(page.frames.len().try_into().ok()?);
    body.put_u8((!page.positions.is_empty()).into());
    for (index, frame) in page.frames.iter().enumerate() {
        put_frame(frame, body)?;
        let Some(positions) = page.positions.get(index) else { continue };
        put_position(positions.own, body);
        if EventFraming::continues(frame) {
            put_position(positions.batch_end, body);
        }
    }
    Some(())
}

fn put_frame(stored: &[u8], body: &mut BytesMut) -> Option<()> {
    let event = EventFraming::decode(stored)?;
    // A client learns only that the event had an identity.
    let identity = event.tags.kept_identity().map(|_| [0; _]);
    let erased = event.is_erased().then(|| OwnedDraft::from(EventDraft::from(event)).erased(identity));
    let draft = erased.as_ref().map_or_else(|| event.into(), OwnedDraft::as_draft);
    EventFraming::measure(draft, usize::MAX).ok()?;

    let mut links = EventFraming::links(stored);
    links.previous = false;
    EventFraming::encode_linked((layout(), links), event.seq, event.timestamp, draft, body);
    Some(())
}

fn put_position(position: Position, body: &mut BytesMut) {
    for word in position_to_words(position) {
        body.put_u64_le(word);
    }
}

fn layout() -> Layout {
    EventFraming::layout(EventFraming::VERSION_MAX)
}

/// Parses a body that begins with [`MAGIC`]. The frames share its memory.
pub(crate) fn parse(mut body: Bytes) -> Result<StoreAnswer, String> {
    let json = take_json(&mut body).ok_or("the answer is incomplete")?;
    let mut answer = answer::parse_json(&json)?;
    for page in &mut answer.pages {
        take_events(page, &mut body).ok_or("an event is incomplete or corrupt")?;
    }
    if !body.is_empty() {
        return Err("more bytes follow the last event".into());
    }
    Ok(answer)
}

fn take_json(body: &mut Bytes) -> Option<Bytes> {
    take(MAGIC.len(), body)?;
    let len = body.try_get_u32_le().ok()?;
    take(len.try_into().ok()?, body)
}

fn take_events(page: &mut Page, body: &mut Bytes) -> Option<()> {
    let count = body.try_get_u32_le().ok()?;
    let has_positions = body.try_get_u8().ok()? != 0;
    page.frames.clear();
    page.positions.clear();
    for _ in 0..count {
        let frame = take_frame(body)?;
        if has_positions {
            let own = take_position(body)?;
            let batch_end = if EventFraming::continues(&frame) { take_position(body)? } else { own };
            page.positions.push(EventPositions { own, batch_end });
        }
        page.frames.push(frame);
    }
    Some(())
}

fn take_frame(body: &mut Bytes) -> Option<Bytes> {
    let Bounds::Len(len) = EventFraming::bounds(body) else { return None };
    let frame = take(len, body)?;
    let Frame::Record(event, _) = EventFraming::check(layout(), &frame) else { return None };
    EventFraming::measure(event.verbatim().into(), usize::MAX).ok()?;
    Some(frame)
}

fn take_position(body: &mut Bytes) -> Option<Position> {
    let mut word = || body.try_get_u64_le().ok();
    position_from_words([word()?, word()?, word()?])
}

fn take(len: usize, body: &mut Bytes) -> Option<Bytes> {
    (len <= body.len()).then(|| body.split_to(len))
}
