//! Stores the messages that streams still have to send. All streams share them within one limit, so that
//! clients that read nothing cannot fill the memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::storage::Event;
use strandline_core::store::EventIds;
use tokio::time::Instant;

use super::message::encode_event;

/// The maximum total length of idle messages, in bytes. An idle message is in no queue, but other streams may
/// need it a little later. The newest idle message stays even if it alone exceeds the maximum.
const IDLE_BYTES_MAX: usize = 4 << 20;
/// The maximum length of the bytes that a connection gets at once: several messages, or a part of a longer
/// one.
const PIECE_BYTES_MAX: usize = 16 << 10;
/// After this time without reading, a client loses its stream if another stream needs the memory.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The messages of all streams.
#[derive(Debug)]
pub(crate) struct MessageCache {
    bytes_max: usize,
    ids: EventIds,
    state: Mutex<CacheContents>,
}

#[derive(Debug, Default)]
struct CacheContents {
    messages: BTreeMap<Seq, CachedMessage>,
    /// The length of all messages, in bytes.
    bytes: usize,
    /// The messages that no queue contains. They can be dropped when memory is needed.
    idle: BTreeSet<Seq>,
    idle_bytes: usize,
    /// The queues that are not empty.
    queues: BTreeMap<u64, Unsent>,
    next_queue: u64,
}

#[derive(Debug)]
struct CachedMessage {
    bytes: Bytes,
    /// The number of queues that contain this message.
    queues: usize,
}

/// The messages that one stream still has to send.
#[derive(Debug)]
struct Unsent {
    messages: VecDeque<Seq>,
    /// How many bytes of the first message were already sent.
    sent: usize,
    /// The time when the client last read something, or when an empty queue got its first message.
    since: Instant,
}

/// The memory is full. The messages of this stream were evicted or not accepted, and the client has to
/// reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NoRoom;

/// The handle of one stream to its queue in the [`MessageCache`]. Dropping the handle removes the queue.
#[derive(Debug)]
pub(crate) struct Queue {
    cache: Arc<MessageCache>,
    id: u64,
    is_empty: bool,
}

impl MessageCache {
    pub(crate) fn new(bytes_max: usize, ids: EventIds) -> Arc<Self> {
        Arc::new(Self { bytes_max, ids, state: Mutex::default() })
    }

    /// Creates an empty queue for a new stream.
    pub(crate) fn queue(self: &Arc<Self>) -> Queue {
        let mut state = self.lock();
        state.next_queue += 1;
        Queue { cache: Arc::clone(self), id: state.next_queue, is_empty: true }
    }

    fn lock(&self) -> MutexGuard<'_, CacheContents> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Adds the messages of events, and returns their number. Each event is encoded once for all streams,
    /// without holding the lock.
    pub(crate) fn push<'a>(
        &mut self,
        events: impl Iterator<Item = Event<'a>> + Clone,
    ) -> Result<u64, NoRoom> {
        let state = self.cache.lock();
        let new: Vec<_> = events.clone().filter(|event| !state.messages.contains_key(&event.seq)).collect();
        drop(state);

        let encoded: Vec<_> =
            new.iter().map(|event| (event.seq, encode_event(event, self.cache.ids))).collect();
        let mut encoded = encoded.into_iter().peekable();

        let mut state = self.cache.lock();
        let mut count = 0;
        for event in events {
            let found = encoded.next_if(|(seq, _)| *seq == event.seq);
            if !state.messages.contains_key(&event.seq) {
                // `found` is `None` if the message still existed at the first check, but was dropped since.
                // Encode the event now.
                let bytes = found.map_or_else(|| encode_event(&event, self.cache.ids), |(_, bytes)| bytes);
                if !state.make_room(bytes.len(), self.cache.bytes_max) {
                    return Err(NoRoom);
                }
                state.insert(event.seq, bytes);
            }
            state.enqueue(self.id, event.seq);
            self.is_empty = false;
            count += 1;
        }
        Ok(count)
    }

    /// Removes and returns the next bytes. `None` if everything was sent.
    pub(crate) fn next_piece(&mut self) -> Result<Option<Bytes>, NoRoom> {
        if self.is_empty {
            return Ok(None);
        }
        let mut state = self.cache.lock();
        let parts = state.next_parts(self.id).ok_or(NoRoom)?;
        self.is_empty = !state.queues.contains_key(&self.id);
        drop(state);
        Ok(Some(joined(parts)))
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        if !self.is_empty {
            self.cache.lock().remove_queue(self.id);
        }
    }
}

impl CacheContents {
    fn insert(&mut self, seq: Seq, bytes: Bytes) {
        self.bytes += bytes.len();
        self.idle_bytes += bytes.len();
        self.idle.insert(seq);
        self.messages.insert(seq, CachedMessage { bytes, queues: 0 });
    }

    fn enqueue(&mut self, queue: u64, seq: Seq) {
        let Some(message) = self.messages.get_mut(&seq) else { return };
        message.queues += 1;
        if self.idle.remove(&seq) {
            self.idle_bytes -= message.bytes.len();
        }
        let since = Instant::now();
        let empty = || Unsent { messages: VecDeque::new(), sent: 0, since };
        self.queues.entry(queue).or_insert_with(empty).messages.push_back(seq);
    }

    /// Removes and returns the next bytes of a queue, from one or several messages. `None` if the queue was
    /// evicted.
    fn next_parts(&mut self, queue: u64) -> Option<Vec<Bytes>> {
        let mut pending = self.queues.remove(&queue)?;
        pending.since = Instant::now();
        let mut parts = Vec::new();
        let mut room = PIECE_BYTES_MAX;
        while let Some(seq) = pending.messages.front().copied() {
            let message = self.messages.get(&seq)?;
            let rest = message.bytes.get(pending.sent..).unwrap_or_default();
            if rest.len() > room && !parts.is_empty() {
                break;
            }
            if rest.len() > room {
                // Copy the part. A slice would keep the whole message in memory until the connection has sent
                // it.
                parts.push(Bytes::copy_from_slice(rest.get(..room).unwrap_or_default()));
                pending.sent += room;
                break;
            }
            room -= rest.len();
            parts.push(if pending.sent == 0 { message.bytes.clone() } else { Bytes::copy_from_slice(rest) });
            pending.sent = 0;
            pending.messages.pop_front();
            self.release(seq);
        }

        if !pending.messages.is_empty() {
            self.queues.insert(queue, pending);
        }
        Some(parts)
    }

    fn remove_queue(&mut self, queue: u64) {
        let Some(pending) = self.queues.remove(&queue) else { return };
        for seq in pending.messages {
            self.release(seq);
        }
    }

    /// Notes that one queue no longer contains this message.
    fn release(&mut self, seq: Seq) {
        let Some(message) = self.messages.get_mut(&seq) else { return };
        message.queues -= 1;
        if message.queues == 0 {
            self.idle_bytes += message.bytes.len();
            self.idle.insert(seq);
            while self.idle_bytes > IDLE_BYTES_MAX && self.idle.len() > 1 {
                self.drop_oldest_idle();
            }
        }
    }

    /// Drops the idle message with the lowest number. Only streams that are far behind may still need it.
    fn drop_oldest_idle(&mut self) {
        let Some(seq) = self.idle.pop_first() else { return };
        let Some(message) = self.messages.remove(&seq) else { return };
        self.idle_bytes -= message.bytes.len();
        self.bytes -= message.bytes.len();
    }

    /// Makes room for a message. If necessary, it evicts the queues of clients that read nothing. Returns
    /// whether the message fits.
    fn make_room(&mut self, len: usize, bytes_max: usize) -> bool {
        if self.has_room(len, bytes_max) {
            return true;
        }

        let now = Instant::now();
        let queues = self.queues.iter().map(|(id, pending)| (pending.since, *id));
        let mut stalled: Vec<_> = queues.filter(|(since, _)| *since + STALLED_AFTER <= now).collect();
        stalled.sort_unstable();
        for (_, queue) in stalled {
            self.remove_queue(queue);
            if self.has_room(len, bytes_max) {
                return true;
            }
        }
        false
    }

    /// Drops idle messages until a message of `len` bytes fits. Returns whether it does.
    fn has_room(&mut self, len: usize, bytes_max: usize) -> bool {
        while self.bytes + len > bytes_max && !self.idle.is_empty() {
            self.drop_oldest_idle();
        }
        self.bytes + len <= bytes_max
    }
}

/// Joins parts into one piece.
fn joined(parts: Vec<Bytes>) -> Bytes {
    match <[Bytes; 1]>::try_from(parts) {
        Ok([one]) => one,
        Err(parts) => parts.concat().into(),
    }
}

#[cfg(test)]
mod tests {
    use strandline_core::Timestamp;

    use super::*;

    fn push(queue: &mut Queue, seq: u64, len: usize) -> Result<(), NoRoom> {
        let payload = vec![b'x'; len];
        let (timestamp, seq) = (Timestamp::from_millis(0), Seq::new(seq));
        let event = Event {
            seq,
            timestamp,
            domain: 1,
            event_type: "t",
            source: "s",
            tags: strandline::Tags::NONE,
            payload: &payload,
        };
        queue.push(std::iter::once(event)).map(drop)
    }

    fn drain(queue: &mut Queue) -> Vec<Bytes> {
        std::iter::from_fn(|| queue.next_piece().unwrap()).collect()
    }

    #[test]
    fn streams_share_a_message_and_get_it_in_pieces() {
        let cache = MessageCache::new(1 << 20, EventIds::default());
        let (mut one, mut other) = (cache.queue(), cache.queue());
        push(&mut one, 1, 90_000).unwrap();
        push(&mut one, 2, 10).unwrap();
        let of_one = cache.lock().bytes;
        push(&mut other, 1, 90_000).unwrap();
        push(&mut other, 2, 10).unwrap();
        assert_eq!(cache.lock().bytes, of_one);
        let pieces = drain(&mut one);
        assert!(pieces.iter().all(|piece| piece.len() <= PIECE_BYTES_MAX));
        let text = String::from_utf8(pieces.concat()).unwrap();
        assert_eq!(text.len(), of_one);
        assert!(text.starts_with("id: 1\n") && text.contains("\n\nid: 2\n") && text.ends_with("\n\n"));
        assert_eq!(drain(&mut other).concat(), text.as_bytes());
    }

    #[test]
    fn messages_that_no_stream_needs_are_dropped() {
        let cache = MessageCache::new(64 << 20, EventIds::default());
        let mut queue = cache.queue();
        for seq in 1..=10 {
            push(&mut queue, seq, 1 << 20).unwrap();
        }
        assert!(cache.lock().bytes > 10 << 20);
        drop(queue);
        let state = cache.lock();
        assert!(state.bytes <= IDLE_BYTES_MAX && state.bytes == state.idle_bytes, "{}", state.bytes);
        assert!(state.queues.is_empty() && state.messages.contains_key(&Seq::new(10)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_is_evicted_if_others_need_the_memory() {
        let cache = MessageCache::new(100_000, EventIds::default());
        let (mut stalled, mut slow, mut other) = (cache.queue(), cache.queue(), cache.queue());
        push(&mut stalled, 1, 30_000).unwrap();
        push(&mut slow, 2, 30_000).unwrap();
        assert_eq!(push(&mut other, 3, 30_000), Err(NoRoom), "no client has stalled yet");
        tokio::time::advance(STALLED_AFTER).await;
        slow.next_piece().unwrap().unwrap();
        push(&mut other, 3, 30_000).unwrap();
        assert_eq!(stalled.next_piece(), Err(NoRoom));
        assert!(drain(&mut slow).concat().ends_with(b"\n\n"));
        assert!(cache.lock().bytes <= 100_000);
    }
}
