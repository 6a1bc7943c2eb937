//! The one way in for `record`, `import` and `pub`: JSON values from files and pipes, in any common form.
//!
//! The bytes pass through `raw`, `decode`, `splitter` and `reader`. This module joins several inputs.

mod decode;
pub(crate) mod excerpt;
pub(crate) mod explain;
mod form;
#[cfg(any(test, feature = "fuzzing"))]
#[allow(unreachable_pub, reason = "only the feature `fuzzing` exports it")]
pub(crate) mod in_memory;
pub(crate) mod options;
pub(crate) mod place;
mod raw;
pub(crate) mod reader;
mod splitter;
#[cfg(test)]
mod tests;
mod window;

use std::collections::{HashSet, VecDeque};
use std::io::{self, ErrorKind, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::anyhow;
use clap::Args;

use crate::input::json_text::has_content;
use crate::outcome::{Failure, cannot_run, warn};
use crate::output::progress::Progress;
use crate::platform::{is_device, is_stream, stdin};
use explain::Bad;
use options::Options;
use place::{InputPlace, Position};
use raw::{Raw, Signalled};
use reader::{Item, Reader};

/// The name of standard input among files.
const STDIN: &str = "-";

/// The flags that choose the input.
#[derive(Args)]
#[group(skip)]
pub(crate) struct InputFlags {
    /// Files to read in order; the default, and `-`, is standard input
    ///
    /// A file has JSON Lines, indented JSON, or an array over several lines, whose elements become events. It
    /// can be UTF-8, or UTF-16 with a byte order mark, and can be compressed with gzip.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Make each element an event also if an array has only one line
    #[arg(long)]
    split_arrays: bool,
    /// Skip everything before this line, or with 83:5 before the fifth value of line 83
    #[arg(long, value_name = "LINE", value_parser = Position::parse, overrides_with = "from_line")]
    from_line: Option<Position>,
    /// Skip the files before this one; --from-line then applies to it
    #[arg(long, value_name = "FILE", overrides_with = "from_file", allow_hyphen_values = true)]
    from_file: Option<PathBuf>,
}

/// The next step of an [`Input`].
pub(crate) enum Step<'a> {
    /// A line or a value that should be an event. Only the first one shows the form of an input.
    Value {
        place: InputPlace,
        text: &'a [u8],
        is_first: bool,
    },
    Bad(InputPlace, Bad),
    /// Text without a record, from a salvage. If it is cut, the next such step continues it.
    Unreadable {
        place: InputPlace,
        text: &'a [u8],
        is_cut: bool,
    },
    /// The input has no more text at the moment.
    Pause,
    End,
}

/// The place at which the input cannot be read further, and the reason.
#[derive(Debug)]
pub(crate) struct Halt {
    pub(crate) place: InputPlace,
    error: io::Error,
}

impl Halt {
    pub(crate) fn by_signal(place: InputPlace) -> Self {
        Self { place, error: io::Error::other(Signalled) }
    }

    /// Returns the failure, with the message that `describe` makes of the reason.
    pub(crate) fn failure(&self, describe: impl FnOnce(&dyn std::fmt::Display) -> String) -> Failure {
        let Self { error, .. } = self;
        if error.kind() == ErrorKind::InvalidData || error.get_ref().is_some_and(|it| it.is::<Signalled>()) {
            return Failure::problem(anyhow!(describe(error)));
        }
        Failure::cannot_run(anyhow!(describe(&format_args!("the input cannot be read: {error}"))))
    }
}

/// The values of all inputs.
pub(crate) struct Input {
    /// The inputs that are not open yet.
    waiting: VecDeque<InputPlace>,
    /// The open input, and the position at which it is used.
    place: InputPlace,
    reader: Option<Reader>,
    options: Options,
    progress: Arc<Progress>,
    /// The number of items that the open input has had.
    count: u64,
    last_skipped: Position,
    /// Whether an item of the open input was not skipped.
    has_started: bool,
    begins_with_array: bool,
    has_hinted: bool,
    has_paused: bool,
    /// Whether all inputs are files, so that reading never waits for another program.
    pub(crate) has_only_files: bool,
}

impl Input {
    /// Checks all files, so that a wrong name stops a command before it stores anything.
    pub(crate) fn check(flags: &InputFlags, options: Options, shows_progress: bool) -> Result<Self, Failure> {
        let mut waiting = VecDeque::new();
        let mut names = HashSet::new();
        let mut total = Some(0);
        for path in &flags.files {
            let refused = |error| Failure::cannot_run(error).at(path);
            if !names.insert(path) {
                return Err(refused(io::Error::other("the file is named twice; name it once")));
            }
            if waiting.is_empty() && flags.from_file.as_ref().is_some_and(|from| from != path) {
                continue;
            }
            let len = length(path).map_err(refused)?;
            total = total.zip(len).map(|(total, len)| total + len);
            // The path is leaked, because the places of events refer to it until the command ends.
            let file = Some(&*Box::leak(path.clone().into_boxed_path()));
            let has_other_files = flags.files.len() > 1;
            waiting.push_back(InputPlace { file, has_other_files, ..InputPlace::FIRST });
        }

        match &flags.from_file {
            Some(from) if waiting.is_empty() => {
                let from = from.display();
                return Err(cannot_run!(
                    "--from-file {from}: name this file as an argument too, with the same spelling"
                ));
            }
            None if waiting.is_empty() => {
                total = length(Path::new(STDIN)).unwrap_or_default();
                waiting.push_back(InputPlace::FIRST);
            }
            _ => {}
        }
        waiting[0].position = flags.from_line.unwrap_or(Position::FIRST);

        // A progress bar would disturb typed input.
        let is_typed = waiting.iter().any(|place| path_of(place).is_none()) && io::stdin().is_terminal();
        Ok(Self {
            place: waiting[0],
            waiting,
            reader: None,
            options: Options { splits_arrays: flags.split_arrays, ..options },
            progress: Arc::new(Progress::of_reading(total, shows_progress && !is_typed)),
            count: 0,
            last_skipped: Position { line: 0, value: 0 },
            has_started: false,
            begins_with_array: false,
            has_hinted: false,
            has_paused: true,
            has_only_files: total.is_some(),
        })
    }

    /// Describes the form of the open input.
    pub(crate) fn form(&self) -> String {
        self.reader.as_ref().map(Reader::form).unwrap_or_default()
    }

    /// Returns a place after all returned values, and not after any other.
    pub(crate) fn place(&self) -> InputPlace {
        let position = self.reader.as_ref().map_or(Position::FIRST, Reader::position);
        InputPlace { position: position.max(self.place.position), ..self.place }
    }

    pub(crate) fn next(&mut self) -> Result<Step<'_>, Halt> {
        let (position, item) = loop {
            let Some(reader) = &mut self.reader else {
                let Some(next) = self.waiting.front() else { return Ok(Step::End) };
                let had_paused = self.has_paused;
                self.has_paused = true;
                // The first read of a pipe can take any time.
                if !had_paused && !path_of(next).is_some_and(Path::is_file) {
                    return Ok(Step::Pause);
                }
                self.open()?;
                continue;
            };
            match reader.next() {
                Ok(Some((position, item))) => {
                    self.has_paused = false;
                    self.count += 1;
                    let start = self.place.position;
                    match item {
                        Item::SkippedThrough { line, may_have_values } => {
                            let hides_start = position < start && start.line <= line && may_have_values;
                            if hides_start && !self.options.skips {
                                break (start, Item::Bad(Bad::around_start(position.line, line)));
                            }
                            let is_worth_reporting = line > position.line || may_have_values;
                            if hides_start || position >= start && is_worth_reporting {
                                warn(format_args!("the text that was left out ends with line {line}"));
                            }
                        }
                        _ if position < start => {
                            self.last_skipped = position;
                            if position.line == start.line && reader.has_lines() && !reader.has_found_more() {
                                break (start, Item::Bad(Bad::start_in_whole_line()));
                            }
                        }
                        _ if !self.has_started && start.value > 1 && self.last_skipped.line < start.line => {
                            let reason = "no value begins in that line, so the lines of the input have changed; \
                                restore its layout, or find the line of the first missing value";
                            let error = io::Error::new(ErrorKind::InvalidData, reason);
                            return Err(Halt { place: self.place, error });
                        }
                        item => break (position, item),
                    }
                }
                Ok(None) => self.close(),
                // The first pause after a value is too short to count.
                Err(error) if decode::is_pause(&error) && !self.has_paused => self.has_paused = true,
                Err(error) if decode::is_pause(&error) => return Ok(Step::Pause),
                Err(error) => return Err(Halt { place: self.place(), error }),
            }
        };

        let place = InputPlace { position, ..self.place };
        let is_first = self.count == 1;
        self.has_started = true;
        if is_first && let Item::Value(text) = &item {
            self.notice_array(text.clone());
        }
        let reader = self.reader.as_ref().expect("the item is from an open input");
        Ok(match item {
            Item::Value(text) => Step::Value { place, text: reader.text(text), is_first },
            Item::Bad(bad) => Step::Bad(place, bad),
            Item::Unreadable { text, is_cut } => Step::Unreadable { place, text: reader.text(text), is_cut },
            Item::SkippedThrough { .. } => unreachable!("the loop reports it"),
        })
    }

    fn open(&mut self) -> Result<(), Halt> {
        self.place = self.waiting.pop_front().expect("an input waits");
        let raw = Raw::open(path_of(&self.place), Arc::clone(&self.progress));
        let reader = raw.and_then(|raw| Reader::new(Box::new(raw), self.options));
        self.reader = Some(reader.map_err(|error| Halt { place: self.place, error })?);
        self.count = 0;
        self.has_started = false;
        self.begins_with_array = false;
        Ok(())
    }

    fn close(&mut self) {
        if self.begins_with_array && self.count == 1 {
            self.hint_at_splitting();
        }
        if !self.has_started && self.place.position > Position::FIRST {
            warn(format_args!("the input has nothing from {} on", self.place));
        }
        self.reader = None;
        self.has_paused = false;
    }

    /// Gives the hint if the first value is an array of objects. Other arrays get it only if nothing follows.
    fn notice_array(&mut self, text: std::ops::Range<usize>) {
        let Some(reader) = self.reader.as_ref().filter(|reader| reader.has_lines()) else { return };
        let text = reader.text(text).trim_ascii();
        self.begins_with_array =
            text.starts_with(b"[") && has_content(text) && super::json_text::is_one_value(text);
        if self.begins_with_array && text[1..].trim_ascii_start().starts_with(b"{") {
            self.hint_at_splitting();
        }
    }

    fn hint_at_splitting(&mut self) {
        if !self.has_hinted {
            self.has_hinted = true;
            warn(
                "an array on one line is one event; to make each of its elements an event, use --split-arrays",
            );
        }
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        self.progress.finish();
    }
}

/// Returns the path of an input, or `None` for standard input.
fn path_of(place: &InputPlace) -> Option<&'static Path> {
    place.file.filter(|file| file.as_os_str() != STDIN)
}

/// Checks that an input can be read. Returns its length, unless it is a pipe.
fn length(path: &Path) -> io::Result<Option<u64>> {
    let is_stdin = path.as_os_str() == STDIN;
    if is_device(path) || (is_stdin && is_stream(&stdin()?)?) {
        return Ok(None);
    }
    let file = if is_stdin { stdin()?.metadata()? } else { path.metadata()? };
    if file.is_dir() {
        return Err(io::Error::other("this is a directory; name the files in it"));
    }
    if file.is_file() && !is_stdin {
        std::fs::File::open(path)?;
    }
    Ok(file.is_file().then_some(file.len()))
}
