//! Reads bytes as UTF-8, or names the form that they have instead. The command line shares this module, which
//! is not a part of the stable API.

/// The form of bytes that are not UTF-8 text. The message continues "the file is".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotUtf8 {
    /// Text in this encoding.
    #[error("in {0}; convert it with `iconv -f {0} -t UTF-8`")]
    Encoded(&'static str),
    /// The output of this program.
    #[error("compressed with {0}; decompress it first")]
    Compressed(&'static str),
    /// Any other bytes. The number is the offset of the first invalid one.
    #[error("not valid UTF-8 at byte {0}; convert it to UTF-8")]
    Invalid(usize),
}

/// Returns the text without a byte order mark.
///
/// # Errors
/// Returns [`NotUtf8`] if the bytes are compressed, or have another encoding.
pub fn utf8_text(bytes: &[u8]) -> Result<&str, NotUtf8> {
    use NotUtf8::{Compressed, Encoded, Invalid};
    Err(match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Encoded("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Encoded("UTF-16"),
        [1..0x80, 0, 1..0x80, 0, ..] => Encoded("UTF-16LE"),
        [0, 1..0x80, 0, 1..0x80, ..] => Encoded("UTF-16BE"),
        [0x1f, 0x8b, ..] => Compressed("gzip"),
        [0x78, 0x01 | 0x9c | 0xda, ..] => Compressed("zlib"),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compressed("zstd"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => Compressed("xz"),
        [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', b'S', b'Y', ..] => Compressed("bzip2"),
        [b'P', b'K', 3, 4, ..] => Compressed("zip"),
        _ => match str::from_utf8(bytes) {
            Ok(text) => return Ok(text.strip_prefix('\u{feff}').unwrap_or(text)),
            Err(error) => Invalid(error.valid_up_to()),
        },
    })
}
