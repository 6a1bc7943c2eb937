//! Formats output for people: aligned tables, and JSON without characters that control a terminal.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::io::{self, BufWriter, IsTerminal as _, StdoutLock, Write};
use std::sync::LazyLock;

use serde::Serialize;
use strandline::tools::{controls_terminal, shell_quoted};

/// The size of the buffer for standard output.
const OUTPUT_BUFFER_BYTES: usize = 64 * 1024;
/// The number of spaces between two columns.
const GAP: usize = 2;

/// Prints rows in columns. Each column is as wide as its widest cell. Lines have no trailing spaces.
pub(crate) fn print_table<const N: usize>(rows: &[[String; N]], out: &mut impl Write) -> io::Result<()> {
    let rows: Vec<_> = rows.iter().map(|row| row.each_ref().map(|cell| printable(cell))).collect();
    let width_of = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width_of);

    for row in &rows {
        let mut line = String::new();
        for (width, cell) in widths.iter().zip(row) {
            let missing = width - cell.chars().count();
            line.push_str(cell);
            line.push_str(&" ".repeat(missing + GAP));
        }
        writeln!(out, "{}", line.trim_end())?;
    }
    Ok(())
}

/// Prints each text after its label, in two columns.
pub(crate) fn print_labelled(rows: Vec<(&str, String)>, out: &mut impl Write) -> io::Result<()> {
    print_table(&Vec::from_iter(rows.into_iter().map(|(label, text)| [label.into(), text])), out)
}

/// Escapes the characters that would control a terminal or start a line, in text from a user, a file or
/// another program.
pub(crate) fn printable(text: &str) -> String {
    let shown = |c: char| if controls_terminal(c) { c.escape_unicode().to_string() } else { c.to_string() };
    text.chars().map(shown).collect()
}

/// Returns a path as one word of a shell command, which the user can copy, and which no program takes for a
/// flag.
pub(crate) fn shell_word(path: &(impl AsRef<OsStr> + ?Sized)) -> String {
    let path = path.as_ref();
    let folder = if path.as_encoded_bytes().starts_with(b"-") { "./" } else { "" };
    format!("{folder}{}", shell_quoted(path))
}

/// Returns standard output for a report or a JSON document. Each complete line is written at once.
pub(crate) fn stdout() -> Output<StdoutLock<'static>> {
    // Asking costs a system call, and `sub` can call this for each line.
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    Output { is_escaped: *IS_TERMINAL, out: io::stdout().lock() }
}

/// Prints a value as one line of JSON on standard output.
pub(crate) fn print_json(value: &impl Serialize) -> io::Result<()> {
    let line = serde_json::to_string(value)? + "\n";
    let mut out = stdout();
    out.write_all(line.as_bytes())?;
    out.flush()
}

/// Prints a document as JSON, or else lets `print_text` print it for people.
pub(crate) fn print_report(
    document: &impl Serialize,
    is_json: bool,
    print_text: impl FnOnce(&mut Output<StdoutLock<'static>>) -> io::Result<()>,
) -> io::Result<()> {
    let mut out = stdout();
    if is_json {
        return print_json(document);
    }
    print_text(&mut out)?;
    out.flush()
}

/// Standard output. On a terminal, it escapes the control characters of JSON. Pipes and files get the
/// recorded text. The formats `payload` and `hex` are never changed.
pub(crate) struct Output<W = BufWriter<StdoutLock<'static>>> {
    out: W,
    is_escaped: bool,
}

impl Output {
    pub(super) fn buffered(is_json: bool) -> Self {
        let out = io::stdout().lock();
        let is_escaped = is_json && out.is_terminal();
        Self { out: BufWriter::with_capacity(OUTPUT_BUFFER_BYTES, out), is_escaped }
    }
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.write_all(data).map(|()| data.len())
    }

    #[inline]
    fn write_all(&mut self, data: &[u8]) -> io::Result<()> {
        // `serde_json` writes whole characters only.
        if self.is_escaped
            && let Ok(text) = std::str::from_utf8(data)
        {
            return self.out.write_all(escape_for_terminal(text).as_bytes());
        }
        self.out.write_all(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Escapes every character that could control a terminal, except for line feeds. The JSON value stays the
/// same: in a string, an escape means the same character. Outside of strings, JSON allows no control
/// characters except white space.
fn escape_for_terminal(json: &str) -> Cow<'_, str> {
    if !json.contains(is_unsafe) {
        return json.into();
    }
    let mut escaped = String::with_capacity(json.len() + 16);
    for c in json.chars() {
        match c {
            // JSON allows an unescaped tab or carriage return only between tokens, where a space means the
            // same.
            '\t' | '\r' => escaped.push(' '),
            c if is_unsafe(c) => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    escaped.push_str(&format!("\\u{unit:04x}"));
                }
            }
            c => escaped.push(c),
        }
    }
    escaped.into()
}

fn is_unsafe(c: char) -> bool {
    controls_terminal(c) && c != '\n'
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &str = "{\"a\":\t\"\u{9b}31m \u{7f} \u{202e} ä 😀 \\u001b\"\r\n}";

    #[test]
    fn control_characters_are_escaped_and_the_value_stays_the_same() {
        let escaped = escape_for_terminal(JSON);
        assert_eq!(escaped, "{\"a\": \"\\u009b31m \\u007f \\u202e ä 😀 \\u001b\" \n}");
        let value = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(value(&escaped), value(JSON));
    }

    #[test]
    fn output_that_is_not_a_terminal_is_not_escaped() {
        for (is_escaped, expected) in
            [(true, escape_for_terminal(JSON).into_owned()), (false, JSON.to_string())]
        {
            let mut output = Output { out: Vec::new(), is_escaped };
            output.write_all(JSON.as_bytes()).unwrap();
            assert_eq!(String::from_utf8(output.out).unwrap(), expected);
        }
    }

    #[test]
    #[cfg_attr(windows, ignore = "the shells of Windows have other quotes, which the library tests")]
    fn a_shell_reads_a_quoted_path_as_one_word() {
        for (path, word) in
            [("a/b-1.x", "a/b-1.x"), ("my dir", "'my dir'"), ("it's", r"'it'\''s'"), ("", "''")]
        {
            assert_eq!(shell_word(path), word);
        }
    }

    #[test]
    #[cfg(unix)] // Needs bash, and paths of any bytes.
    fn a_shell_reads_any_path_back_and_no_program_takes_it_for_a_flag() {
        use std::os::unix::ffi::OsStrExt as _;
        let paths: [&[u8]; 6] =
            [b"-r f", b"$(x)`y`;*", b"a\nb'\\c\x1b1", b"\xff", "\u{202e}ä".as_bytes(), b"~"];
        for path in paths {
            let word = shell_word(OsStr::from_bytes(path));
            assert_eq!(printable(&word), word);
            let shell =
                std::process::Command::new("bash").args(["-c", &format!("printf %s {word}")]).output();
            let Ok(read) = shell else { return strandline_testkit::skip("bash is missing") };
            let folder: &[u8] = if path[0] == b'-' { b"./" } else { b"" };
            assert_eq!(read.stdout, [folder, path].concat(), "{word}");
        }
    }

    #[test]
    fn a_cell_cannot_control_the_terminal_or_start_a_row() {
        let rows = [["\x1b\n\u{202e}", "x"], ["a", "y"]].map(|row| row.map(str::to_string));
        let mut out = Vec::new();
        print_table(&rows, &mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            format!("\\u{{1b}}\\u{{a}}\\u{{202e}}  x\n{:21}y\n", "a")
        );
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["a", "bb", "c"], ["äää", "b", ""]].map(|row| row.map(str::to_string));
        let mut out = Vec::new();
        print_table(&rows, &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "a    bb  c\näää  b\n");
    }
}
