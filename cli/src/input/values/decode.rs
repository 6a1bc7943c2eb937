//! Recognises the compression and the encoding of an input by its first bytes, and turns it into UTF-8.

use std::io::{self, BufRead as _, BufReader, Cursor, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE};
use flate2::bufread::GzDecoder;

pub(super) type Bytes = Box<dyn Read + Send>;

/// Whether a read has failed only because the input has no bytes at the moment.
pub(super) fn is_pause(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

const BUFFER_BYTES: usize = 64 << 10;
/// The number of bytes that can be needed to recognise a form.
const HEAD_BYTES: usize = 512;
const GZIP: &[u8] = b"\x1f\x8b";

/// The forms that are refused: the place and the bytes by which they are known, their name, and the remedy.
const OTHERS: &[(usize, &[u8], &str, &str)] = &[
    (0, GZIP, "compressed with gzip", "pipe it through `zcat`"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", "pipe it through `zstdcat`"),
    // `pzstd` begins with a skippable frame.
    (1, b"\x2a\x4d\x18", "compressed with zstd", "pipe it through `zstdcat`"),
    (0, b"\x1f\x9d", "compressed with compress", "pipe it through `zcat`"),
    (0, b"\x78\x9c", "compressed with zlib", "pipe it through `pigz -dz`"),
    (0, b"\x5d\0\0\x80\0", "compressed with lzma", "pipe it through `xzcat`"),
    (0, b"\x02\x21\x4c\x18", "compressed with lz4", "pipe it through `lz4cat`"),
    (0, b"\xfd7zXZ\0", "compressed with xz", "pipe it through `xzcat`"),
    (4, b"1AY&SY", "compressed with bzip2", "pipe it through `bzcat`"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", "pipe it through `lz4cat`"),
    (0, b"PK\x03\x04", "a zip archive", "unpack it with `unzip -p`"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive", "unpack it with `7z x -so`"),
    (257, b"ustar\0", "a tar archive", "unpack it with `tar -xOf`"),
    (257, b"ustar  \0", "a tar archive", "unpack it with `tar -xOf`"),
    (0, b"\xff\xfe\0\0", "UTF-32", "pipe it through `iconv -f UTF-32 -t UTF-8`"),
    (0, b"\0\0\xfe\xff", "UTF-32", "pipe it through `iconv -f UTF-32 -t UTF-8`"),
    (0, b"SQLite format 3\0", "an SQLite database", "export its rows with `sqlite3 -json`"),
    (0, b"PAR1\x15", "a Parquet file", "export its rows as JSON"),
    (0, b"Obj\x01", "an Avro file", "export its records as JSON"),
    (0, b"PCPJ", "a file of a journal", "print its events with `strandline export`"),
    (0, b"PRYJ", "a file of a journal", "print its records with `strandline cat`"),
];

/// Returns the input as UTF-8, and the names of the layers that it had. An input in another form is
/// [`ErrorKind::InvalidData`].
pub(super) fn decode(input: Bytes) -> io::Result<(Bytes, Vec<&'static str>)> {
    let mut layers = Vec::new();
    let (mut head, mut input) = peek(input);
    if head.starts_with(GZIP) {
        layers.push("gzip");
        let compressed = BufReader::with_capacity(BUFFER_BYTES, input);
        (head, input) = peek(Box::new(Gzip { member: GzDecoder::new(compressed), is_padded: false }));
    }
    if let Some((name, remedy)) = other_form(&head) {
        let shown = super::excerpt::excerpt(head.get(..16).unwrap_or(&head), 0);
        let twice = if head.starts_with(GZIP) { " twice" } else { "" };
        let message = format!("the input is {name}{twice}, and begins with {shown}; {remedy}");
        return Err(io::Error::new(ErrorKind::InvalidData, message));
    }
    if let Some(encoding) = utf16(&head) {
        layers.push("UTF-16");
        let text = BufReader::with_capacity(BUFFER_BYTES, input);
        let decoder = encoding.new_decoder();
        input = Box::new(Utf16 { text, decoder, has_met_invalid: false, has_ended: false });
    }
    Ok((input, layers))
}

/// Returns the first bytes, and the whole input. Does not wait for more if a slow writer has sent enough.
fn peek(mut input: Bytes) -> (Vec<u8>, Bytes) {
    let mut head = Vec::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut failure = None;
    while head.len() < HEAD_BYTES && failure.is_none() {
        match input.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => head.extend(buffer.iter().take(read)),
            Err(error) if !is_pause(&error) => failure = Some(error),
            Err(_) if head.len() >= 8 || head.contains(&b'\n') => break,
            Err(_) => {}
        }
    }
    let rest = if failure.is_some() { Box::new(Failed(failure)) } else { input };
    (head.clone(), Box::new(Cursor::new(head).chain(rest)))
}

/// Returns an error that occurred after the first bytes.
struct Failed(Option<io::Error>);

impl Read for Failed {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(self.0.take().unwrap_or_else(|| ErrorKind::Other.into()))
    }
}

/// Returns the name of the form that begins with these bytes, and how to convert it.
pub(super) fn other_form(head: &[u8]) -> Option<(&'static str, &'static str)> {
    let has = |at: usize, magic| head.get(at..).is_some_and(|rest| rest.starts_with(magic));
    let found = OTHERS.iter().find(|(at, magic, ..)| has(*at, magic));
    // Valid text can have the bytes of bzip2.
    let found = found.filter(|(at, ..)| *at != 4 || head.starts_with(b"BZh"));
    if let Some(&(.., name, remedy)) = found {
        return Some((name, remedy));
    }
    match head {
        [1..=127, 0, 0, 0, 1..=127, 0, 0, 0, ..] => {
            Some(("UTF-32", "pipe it through `iconv -f UTF-32LE -t UTF-8`"))
        }
        [0, 0, 0, 1..=127, 0, 0, 0, 1..=127, ..] => {
            Some(("UTF-32", "pipe it through `iconv -f UTF-32BE -t UTF-8`"))
        }
        _ => None,
    }
}

/// Recognises UTF-16 by its byte order mark, or by two ASCII characters.
fn utf16(head: &[u8]) -> Option<&'static Encoding> {
    match head {
        [0xff, 0xfe, ..] | [1..=127, 0, 1..=127, 0, ..] => Some(UTF_16LE),
        [0xfe, 0xff, ..] | [0, 1..=127, 0, 1..=127, ..] => Some(UTF_16BE),
        _ => None,
    }
}

/// Decompresses all members of a gzip file, and explains the errors.
struct Gzip {
    member: GzDecoder<BufReader<Bytes>>,
    /// Whether zeros have followed the member. If another member follows them, they may be one that a crash
    /// has erased.
    is_padded: bool,
}

impl Read for Gzip {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.read_member(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            let input = self.member.get_mut();
            match input.fill_buf()? {
                [] => return Ok(0),
                rest @ [0, ..] => {
                    let zeros = rest.iter().take_while(|byte| **byte == 0).count();
                    input.consume(zeros);
                    self.is_padded = true;
                }
                [0x1f, ..] if !self.is_padded => {
                    let empty = BufReader::<Bytes>::with_capacity(0, Box::new(io::empty()));
                    self.member = GzDecoder::new(std::mem::replace(input, empty));
                }
                _ => {
                    let message = "the gzip data is sound up to here, but other bytes follow it; \
                        if files were joined, name each of them, or else get another copy";
                    return Err(io::Error::new(ErrorKind::InvalidData, message));
                }
            }
        }
    }
}

impl Gzip {
    fn read_member(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.member.read(buffer).map_err(|error| {
            let message = match error.kind() {
                ErrorKind::UnexpectedEof => "the gzip data ends too early; get a complete copy".into(),
                ErrorKind::InvalidInput | ErrorKind::InvalidData => format!(
                    "the gzip data is corrupt ({error}), so earlier lines may be wrong too; get another copy"
                ),
                _ => return error,
            };
            io::Error::new(ErrorKind::InvalidData, message)
        })
    }
}

/// Decodes UTF-16. An invalid unit becomes a byte that is invalid in UTF-8, so that only its line is refused. The
/// usual replacement character would change the text without a report.
struct Utf16 {
    text: BufReader<Bytes>,
    decoder: Decoder,
    has_met_invalid: bool,
    has_ended: bool,
}

impl Read for Utf16 {
    fn read(&mut self, mut buffer: &mut [u8]) -> io::Result<usize> {
        assert!(buffer.len() >= 4, "the buffer holds any character");
        while !self.has_ended {
            if std::mem::take(&mut self.has_met_invalid) {
                return io::Write::write(&mut buffer, &[0xff]);
            }
            let text = self.text.fill_buf()?;
            let is_last = text.is_empty();
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(text, buffer, is_last);
            self.text.consume(read);
            self.has_met_invalid = matches!(result, DecoderResult::Malformed(..));
            self.has_ended = is_last && result == DecoderResult::InputEmpty;
            if written > 0 {
                return Ok(written);
            }
        }
        Ok(0)
    }
}
