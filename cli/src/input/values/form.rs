//! Tells JSON Lines from JSON over several lines.

use std::io;

use super::window::Window;
use crate::input::json_text::{Scan, has_content, is_one_value, outline, scan};

/// The layout of the values in an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// All values so far look the same in both forms, as numbers and `{}` do.
    Unknown,
    /// Each line is one value.
    Lines,
    /// A value can have several lines, and the elements of such an array are values.
    Indented,
}

/// Recognises the form by the line that ends at `end`. If its value is unfinished, it is either a torn record or
/// the beginning of indented JSON. The next two lines decide, because two whole records never continue a value.
pub(super) fn recognise(window: &mut Window, mut end: usize, max: usize) -> io::Result<Form> {
    let first = window.text()[..end].trim_ascii();
    let is_object = first.starts_with(b"{");
    // A word such as `NaN` in an array of objects says nothing about the form.
    let scan = if first.starts_with(b"[{") { outline } else { scan };
    match scan(&window.text()[..window.text().len().min(end + 1)]) {
        _ if !is_object && !first.starts_with(b"[") => return Ok(Form::Unknown),
        Scan::Whole(_) if is_one_value(first) && !has_content(first) => return Ok(Form::Unknown),
        Scan::Whole(_) if is_one_value(first) => return Ok(Form::Lines),
        // Text such as `[INFO] started` can precede either form.
        Scan::Whole(_) | Scan::Invalid(..) => return Ok(if is_object { Form::Lines } else { Form::Unknown }),
        Scan::Unfinished => {}
    }

    let is_only_bracket = first.len() == 1;
    let mut records = 0;
    while records < 2 {
        let start = end + 1;
        if start > window.text().len() {
            return Ok(if is_only_bracket && !is_object { Form::Indented } else { Form::Lines });
        }
        let Some(next) = window.line_end(start, max)? else { return Ok(Form::Indented) };
        let line = &window.text()[start..next];
        end = next;
        if line.trim_ascii().is_empty() {
            continue;
        }

        let may_be_record =
            is_one_value(line) || is_object && line.starts_with(b"{") && !line.trim_ascii().ends_with(b",");
        let is_element = !is_object && line.trim_ascii().ends_with(b"},");
        let is_indented = is_only_bracket && (is_element || matches!(line, [b' ' | b'\t', ..]));
        match scan(&window.text()[..end]) {
            Scan::Whole(_) => return Ok(Form::Indented),
            _ if is_indented => return Ok(Form::Indented),
            Scan::Invalid(..) => return Ok(Form::Lines),
            Scan::Unfinished if may_be_record => records += 1,
            Scan::Unfinished => return Ok(Form::Indented),
        }
    }
    // Both lines continue the value, but they can be torn records too.
    Ok(if is_object { Form::Lines } else { Form::Indented })
}

/// Whether the line that ends at `end` is a whole value, and the next one begins an object. A nested value would
/// be followed by a comma or a closing bracket.
pub(super) fn precedes_record(window: &mut Window, end: usize, max: usize) -> io::Result<bool> {
    if end == window.text().len() || !is_one_value(&window.text()[..end]) {
        return Ok(false);
    }
    let Some(next) = window.line_end(end + 1, max)? else { return Ok(false) };
    let (_, first) = first_token(&window.text()[end + 1..next]);
    Ok(first == Some(b'{'))
}

/// Returns the least indentation of a brace in the lines after the one that ends at `end`, or `least` if none has
/// less. In an input without its beginning, objects with more indentation are nested ones.
pub(super) fn outermost_indent(
    window: &mut Window,
    mut end: usize,
    mut least: usize,
    max: usize,
) -> io::Result<usize> {
    while least > 0 && end < window.text().len() {
        let Some(next) = window.line_end(end + 1, max.min(1 << 20))? else { break };
        if let (indent, Some(b'{' | b'}')) = first_token(&window.text()[end + 1..next]) {
            least = least.min(indent);
        }
        end = next;
    }
    Ok(least)
}

/// Returns the indentation of a line, and its first other byte.
pub(super) fn first_token(line: &[u8]) -> (usize, Option<u8>) {
    let indent = line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
    (indent, line.get(indent).copied())
}
