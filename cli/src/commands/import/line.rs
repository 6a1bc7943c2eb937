//! Turns a line into an event: a line of `export`, a CloudEvent, or any other JSON.

use std::borrow::Cow;

use serde_json::Value;
use serde_json::value::RawValue;
use strandline_core::storage::OwnedDraft;
use strandline_http::cloud_event::Members;
use strandline_http::tools::time::{Doubt, TimeParser};

use super::imported::{Form, Imported, TagForm};
use super::tags::LineTags;
use super::times;
use crate::input::event_lines::{Defaults, EventLine, parse_value};
use crate::input::exported::ExportedEvent;
use crate::input::own_lines::OwnLine;
use crate::input::values::excerpt::excerpt;
use crate::input::values::explain::Bad;
use crate::input::values::place::InputPlace;

/// The default fields of events, and the names of the JSON members that contain other ones.
pub(crate) struct Fields {
    pub(crate) defaults: Defaults,
    pub(crate) type_member: Option<String>,
    pub(crate) time_member: Option<String>,
    pub(crate) source_member: Option<String>,
    pub(crate) tags_member: Option<String>,
    pub(crate) data_member: Option<String>,
    /// Whether a line may lack `source_member`.
    pub(crate) has_default_source: bool,
    /// Whether a line may lack `type_member`. Otherwise, a misspelled name would go unnoticed.
    pub(crate) has_default_type: bool,
    /// Whether a line may lack `time_member`.
    pub(crate) fills_times: bool,
    pub(crate) times: TimeParser,
}

impl Fields {
    /// Returns the event of a line, or `None` for a blank line.
    pub(crate) fn parse(
        &self,
        place: InputPlace,
        line: &[u8],
        is_first: bool,
    ) -> Result<Option<Imported>, Bad> {
        let may_be_exported = !self.names_members() && OwnLine::is_possible(line);
        let exported = if may_be_exported { serde_json::from_slice(line).ok() } else { None };
        let imported = match exported {
            Some(exported) => of_export(place, &exported).ok_or_else(|| Bad::new(NOT_EXPORTED))?,
            None => {
                let Some(parsed) = parse_value(line, is_first, &self.defaults)? else { return Ok(None) };
                if may_be_exported && !parsed.is_cloud_event() {
                    refuse_broken_export(line)?;
                }

                let needs_members = self.names_members() || parsed.is_cloud_event();
                let members = if needs_members { members_of(line) } else { None };
                let (event, doubt) = self.with_members(&parsed, members.as_ref())?;
                let LineTags { tags, form: tag_form } = self.tags(members.as_ref())?;
                let event = match parsed.tagged()? {
                    Some(cloud_event) if tag_form == TagForm::Absent => event.tagged(cloud_event.tags()),
                    _ => event.tagged(tags),
                };
                // With --tags-field, the event keeps its tags.
                if !self.has_default_type && self.tags_member.is_none() {
                    parsed.refuse_if_own()?;
                }
                let form = match parsed.is_cloud_event() {
                    true => Form::CloudEvent,
                    false if self.data_member.is_some() => Form::Row,
                    false => Form::Plain,
                };
                Imported {
                    place,
                    sequence: None,
                    batch: (1, 1),
                    batch_start: 0,
                    event,
                    form,
                    doubt,
                    tag_form,
                }
            }
        };
        imported.event.check().map_err(Bad::new)?;
        Ok(Some(imported))
    }

    fn names_members(&self) -> bool {
        let Self { type_member, time_member, source_member, tags_member, data_member, .. } = self;
        [type_member, time_member, source_member, tags_member, data_member].into_iter().any(Option::is_some)
    }

    /// Returns the payload in the member `name`. It is copied as text, so that every number keeps its digits.
    fn data<'a>(&self, name: &str, value: &'a RawValue) -> Result<Cow<'a, str>, Bad> {
        let refused = |cause: &dyn std::fmt::Display| {
            Bad::new(format!("the member {name:?}, which --data-field names, is not a payload: {cause}"))
        };
        if value.get() == "null" {
            return Err(refused(&"it is null, and an event without data needs {} there"));
        }
        let mut json = Cow::Borrowed(value.get());
        if json.starts_with('"') {
            // A string such as "42" could be meant as a number or as a string.
            let is_container = |text: &String| text.trim_ascii_start().starts_with(['{', '[']);
            let Some(text) = serde_json::from_str(&json).ok().filter(is_container) else {
                let shown = excerpt(json.as_bytes(), 0);
                return Err(refused(&format_args!("{shown} does not contain a JSON object or array")));
            };
            json = Cow::Owned(text);
        }
        let is_first = false;
        parse_value(json.as_bytes(), is_first, &self.defaults).map_err(|bad| refused(&bad))?;
        Ok(json)
    }

    fn tags(&self, members: Option<&Members<'_>>) -> Result<LineTags, Bad> {
        let Some(name) = &self.tags_member else { return Ok(LineTags::ABSENT) };
        let members =
            members.ok_or_else(|| Bad::new("not a JSON object, so it has no member for --tags-field"))?;
        match find(members, name) {
            Some(value) => LineTags::read(name, value),
            None => Ok(LineTags::ABSENT),
        }
    }

    /// Takes the named fields of an event from its line.
    fn with_members(
        &self,
        parsed: &EventLine<'_>,
        members: Option<&Members<'_>>,
    ) -> Result<(OwnedDraft, Option<Doubt>), Bad> {
        let mut draft = parsed.draft();
        let mut doubt = None;
        let time_member = self.time_member.as_deref().or(parsed.is_cloud_event().then_some("time"));
        let member = |name: &str| find(members?, name).filter(|value| value.get() != "null");
        let missing = |name: &str, flag: &str| match members {
            Some(_) => format!("it has no member {name:?}, which {flag} names"),
            None => "not a JSON object, so it has no members".into(),
        };
        let text = |name: Option<&str>, field: &str, has_default: bool| {
            let Some(name) = name else { return Ok(None) };
            match member(name) {
                Some(value) => text_of(value).map(Some).ok_or_else(|| {
                    Bad::new(format!("the member {name:?}, which --{field}-field names, is not a text"))
                }),
                None if has_default => Ok(None),
                None => {
                    let missing = missing(name, &format!("--{field}-field"));
                    Err(Bad::new(format!("{missing}; --{field} sets a {field} for such lines")))
                }
            }
        };

        let event_type = text(self.type_member.as_deref(), "type", self.has_default_type)?;
        let source = text(self.source_member.as_deref(), "source", self.has_default_source)?;
        draft.event_type = event_type.as_deref().unwrap_or(draft.event_type);
        draft.source = source.as_deref().unwrap_or(draft.source);

        let data;
        if let Some(name) = &self.data_member {
            let value = members.and_then(|members| find(members, name));
            let value = value.ok_or_else(|| Bad::new(missing(name, "--data-field")))?;
            data = self.data(name, value)?;
            draft.payload = data.as_bytes();
        }

        if let Some(name) = time_member {
            if let Some(value) = member(name) {
                let reading = times::read(&self.times, name, value)?;
                draft.timestamp = Some(reading.timestamp());
                doubt = reading.doubt;
            } else if self.time_member.is_some() && !self.fills_times {
                let missing = missing(name, "--time-field");
                return Err(Bad::new(format!("{missing}; --fill-times gives such lines the previous time")));
            }
        }
        Ok((draft.into(), doubt))
    }
}

const NOT_EXPORTED: &str = "it looks like a line of `export`, but its payload or another member is not valid";

fn of_export(place: InputPlace, exported: &ExportedEvent<'_>) -> Option<Imported> {
    let event = exported.draft()?;
    let (part, len) = exported.batch.unwrap_or((1, 1));
    if !(1..=len).contains(&part) {
        return None;
    }
    let batch_start = exported.batch_start.unwrap_or(exported.sequence.wrapping_sub(part as u64 - 1));
    Some(Imported {
        place,
        sequence: Some(exported.sequence),
        batch: (part, len),
        batch_start,
        event,
        form: Form::Exported,
        doubt: None,
        tag_form: TagForm::Certain,
    })
}

/// Refuses a line with the members that every exported event has, because it would become a payload unnoticed.
fn refuse_broken_export(line: &[u8]) -> Result<(), Bad> {
    match OwnLine::of(line) {
        Some(OwnLine::Cat) => Err(Bad::with_remedy(
            "it looks like a line of `cat`, which does not keep every byte; use `export`",
        )),
        Some(OwnLine::Export) => {
            Err(Bad::new(format!("{NOT_EXPORTED}; with --time-field time and --type, it becomes a payload")))
        }
        _ => Ok(()),
    }
}

fn members_of(line: &[u8]) -> Option<Members<'_>> {
    Members::parse(std::str::from_utf8(line).ok()?).ok()
}

/// Finds a member by its name, or by a path such as `t.$date`. A name can contain dots itself.
fn find<'a>(members: &Members<'a>, path: &str) -> Option<&'a RawValue> {
    let inside = |(dot, _)| {
        let outer = members.get(&path[..dot])?;
        let inner_members = Members::parse(outer.get()).ok()?;
        find(&inner_members, &path[dot + 1..])
    };
    members.get(path).or_else(|| path.rmatch_indices('.').find_map(inside))
}

fn text_of(value: &RawValue) -> Option<String> {
    // Refuses objects and arrays before parsing them, because they can be large.
    if value.get().starts_with(['{', '[']) {
        return None;
    }
    match serde_json::from_str(value.get()).ok()? {
        Value::String(text) => Some(text),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use strandline_core::Timestamp;

    use super::*;

    fn parse(members: [Option<&str>; 2], line: &str) -> Result<Imported, Bad> {
        let defaults = Defaults { domain: 1, event_type: "event".into(), source: "import".into() };
        let [type_member, time_member] = members.map(|name| name.map(Into::into));
        let times = TimeParser::new(Timestamp::from_millis(1_800_000_000_000));
        let fields = Fields {
            defaults,
            type_member,
            time_member,
            source_member: None,
            tags_member: None,
            data_member: None,
            has_default_source: false,
            has_default_type: true,
            fills_times: false,
            times,
        };
        fields.parse(InputPlace::FIRST, line.as_bytes(), true).map(Option::unwrap)
    }

    #[test]
    fn times_are_dates_or_numbers_of_any_unit() {
        let time =
            |value| parse([None, Some("t")], &format!(r#"{{"t":{value}}}"#)).ok()?.event.as_draft().timestamp;
        for value in [
            r#""2026-01-02T12:00:00.123Z""#,
            r#""2026-01-02 12:00:00.123 UTC""#,
            "1767355200.123",
            r#""1767355200.123""#,
            "1767355200123",
            "1767355200123000",
            "1767355200123000000",
            r#"{"$date":"2026-01-02T13:00:00.123+01:00"}"#,
            r#"{"$date":{"$numberLong":"1767355200123"}}"#,
            r#""\/Date(1767355200123)\/""#,
        ] {
            assert_eq!(time(value), Some(Timestamp::from_millis(1_767_355_200_123)), "{value}");
        }
        assert_eq!(
            time(r#"{"$date":{"$numberLong":"1000000000"}}"#),
            Some(Timestamp::from_millis(1_000_000_000))
        );
        for value in ["null", r#""soon""#, "[]", "true", r#""inf""#, r#""NaN""#, r#""""#, "1e400"] {
            assert_eq!(time(value), None, "{value}");
        }
    }

    #[test]
    fn a_member_is_found_by_its_name_or_its_path() {
        for (line, wanted) in [
            (r#"{"a":{"b":{"c":"nested"}}}"#, "nested"),
            (r#"{"a":{"b":{"c":"nested"}},"a.b.c":"named"}"#, "named"),
            (r#"{"a.b":{"c":7},"a":{}}"#, "7"),
            (r#"{"a":{"b.c":true}}"#, "true"),
            (r#"{"a":{"b":{"c":null}}}"#, "event"),
            (r#"{"a":[1]}"#, "event"),
            ("1", "event"),
        ] {
            assert_eq!(
                parse([Some("a.b.c"), None], line).unwrap().event.as_draft().event_type,
                wanted,
                "{line}"
            );
        }
    }

    #[test]
    fn other_members_do_not_affect_an_import() {
        let deep = format!("{}{}", "[".repeat(1_000), "]".repeat(1_000));
        for other in [r#""x":"\ud83d""#, r#""\ud83d":1"#, r#""x":1e999"#, &format!(r#""x":{deep}"#)] {
            let line = format!(r#"{{{other},"k":"a","t":1767355200}}"#);
            let event = parse([Some("k"), Some("t")], &line).unwrap().event;
            assert_eq!((event.as_draft().event_type, event.as_draft().payload), ("a", line.as_bytes()));
        }
    }

    #[test]
    fn only_a_line_of_export_is_an_exported_event() {
        let labels = r#""type":"t","source":"s","time":null"#;
        for line in [
            r#"[1,null,2,3,"t","s",4]"#,
            r#"[1,"a",2,3,"b","c","sequence"]"#,
            &format!(r#"{{"specversion":"1.0","id":"1",{labels},"sequence":2,"domain":1}}"#),
            &format!(r#"{{{labels},"sequence":2,"domain":"shop"}}"#),
        ] {
            let imported = parse([None, None], line).unwrap();
            assert_eq!((imported.sequence, imported.event.as_draft().timestamp), (None, None));
            assert_eq!(imported.event.as_draft().payload, line.as_bytes());
        }
        for (member, words) in [("attributes", "line of `cat`"), ("newer", "line of `export`")] {
            let line = format!(r#"{{{labels},"sequence":2,"domain":1,"data":1,"{member}":1}}"#);
            assert!(parse([None, None], &line).unwrap_err().to_string().contains(words));
        }
    }
}
