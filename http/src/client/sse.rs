//! Parses a stream of server-sent events that arrives in pieces of any length.

use memchr::memchr2;

/// One message of a stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Message {
    /// The `id` field, if the message has one.
    pub(crate) id: Option<String>,
    /// The `event` field, or `message` if there is none. Empty if the message has no data, and only sets the id.
    pub(crate) event: String,
    pub(crate) data: String,
}

/// The maximum length of a line, and of the data of one message, in bytes. The server never sends more.
const LENGTH_MAX: usize = 48 << 20;

/// The reason why a stream is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SseError {
    #[error("a message has more than {LENGTH_MAX} bytes")]
    TooLong,
    #[error("a line is not UTF-8")]
    NotText,
}

/// A parser of one stream.
#[derive(Debug, Default)]
pub(crate) struct Parser {
    /// The current line, which is incomplete.
    line: Vec<u8>,
    /// Whether the last line ended with CR. A following LF belongs to the same line end.
    after_cr: bool,
    message: Message,
    has_data: bool,
    /// The pause before a reconnect that the server requested, in milliseconds.
    pub(crate) retry_ms: Option<u64>,
}

impl Parser {
    /// Parses the next bytes. Returns the messages that are complete.
    pub(crate) fn feed(&mut self, mut bytes: &[u8]) -> Result<Vec<Message>, SseError> {
        let mut messages = Vec::new();
        while let Some(&first) = bytes.first() {
            if std::mem::take(&mut self.after_cr) && first == b'\n' {
                bytes = &bytes[1..];
            }
            let (text, rest) = bytes.split_at(memchr2(b'\n', b'\r', bytes).unwrap_or(bytes.len()));
            if self.line.len() + text.len() > LENGTH_MAX {
                return Err(SseError::TooLong);
            }
            self.line.extend_from_slice(text);
            let Some((&line_end, later)) = rest.split_first() else { break };

            self.after_cr = line_end == b'\r';
            let line = std::mem::take(&mut self.line);
            self.parse_line(&line, &mut messages)?;
            // Reuse the buffer for the next line.
            self.line = line;
            self.line.clear();
            bytes = later;
        }
        Ok(messages)
    }

    fn parse_line(&mut self, line: &[u8], messages: &mut Vec<Message>) -> Result<(), SseError> {
        let line = std::str::from_utf8(line).map_err(|_| SseError::NotText)?;
        if line.is_empty() {
            let message = std::mem::take(&mut self.message);
            if std::mem::take(&mut self.has_data) {
                let event = if message.event.is_empty() { "message".into() } else { message.event };
                messages.push(Message { event, ..message });
            } else if message.id.is_some() {
                messages.push(Message { id: message.id, ..Message::default() });
            }
            return Ok(());
        }

        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "id" if !value.contains('\0') => self.message.id = Some(value.to_string()),
            "event" => self.message.event = value.to_string(),
            "data" => self.append_data(value)?,
            "retry" => self.retry_ms = value.parse().ok().or(self.retry_ms),
            // The parser ignores comments, which start with a colon, and unknown fields.
            _ => {}
        }
        Ok(())
    }

    fn append_data(&mut self, value: &str) -> Result<(), SseError> {
        if self.message.data.len() + value.len() > LENGTH_MAX {
            return Err(SseError::TooLong);
        }
        if self.has_data {
            self.message.data.push('\n');
        }
        self.has_data = true;
        self.message.data.push_str(value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(parser: &mut Parser, pieces: &[&[u8]]) -> Vec<(Option<String>, String, String)> {
        let messages = pieces.iter().flat_map(|piece| parser.feed(piece).unwrap());
        messages.map(|message| (message.id, message.event, message.data)).collect()
    }

    #[test]
    fn a_stream_can_be_split_at_any_byte() {
        let stream = "retry: 250\n\nid: 7\nevent: t\ndata: {\"a\":\ndata: \"ä\"}\n\n: heartbeat\n\nid:8\ndata:x\r\ndata\r\n\r\nevent: e\rdata:  y\r\rdata: never ended\n";
        let wanted = vec![
            (Some("7".to_string()), "t".to_string(), "{\"a\":\n\"ä\"}".to_string()),
            (Some("8".into()), "message".into(), "x\n".into()),
            (None, "e".into(), " y".into()),
        ];
        let bytes = stream.as_bytes();
        for at in 0..=bytes.len() {
            let mut parser = Parser::default();
            let (before, after) = bytes.split_at(at);
            assert_eq!(all(&mut parser, &[before, after]), wanted, "split at {at}");
            assert_eq!(parser.retry_ms, Some(250));
        }
        let each: Vec<_> = bytes.chunks(1).collect();
        assert_eq!(all(&mut Parser::default(), &each), wanted);
    }

    #[test]
    fn invalid_lines_are_refused_and_unknown_fields_ignored() {
        assert_eq!(Parser::default().feed(b"data: \xff\n"), Err(SseError::NotText));
        let lines = b"id: 1\n\nevent: nothing\n\nunknown: x\ndata: y\nretry: soon\n\n";
        let found = all(&mut Parser::default(), &[lines]);
        let position = (Some("1".to_string()), String::new(), String::new());
        assert_eq!(found, [position, (None, "message".to_string(), "y".to_string())]);
        let mut parser = Parser::default();
        let piece = [b'x'; 1 << 20];
        let fed = (0..49).map(|_| parser.feed(&piece)).find(Result::is_err);
        assert_eq!(fed, Some(Err(SseError::TooLong)));
    }
}
