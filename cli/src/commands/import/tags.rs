//! Reads the member of `--tags-field`, and reports the assumption about it.

use serde_json::value::RawValue;

use super::imported::{Imported, TagForm};
use super::list_text::{self, is_integer};
use crate::input::values::excerpt::excerpt;
use crate::input::values::explain::Bad;
use crate::outcome::warn;

pub(super) struct LineTags {
    pub(super) tags: Vec<String>,
    pub(super) form: TagForm,
}

impl LineTags {
    pub(super) const ABSENT: Self = Self { tags: Vec::new(), form: TagForm::Absent };

    /// Reads the value of the member `name`. Nulls and empty strings are not tags.
    pub(super) fn read(name: &str, value: &RawValue) -> Result<Self, Bad> {
        let json = value.get();
        let read = match serde_json::from_str::<String>(json) {
            Ok(text) => Self::of_text(&text),
            Err(_) => json_list(json)
                .or_else(|| Some(vec![json_item(value)?]))
                .map(|tags| Self { tags, form: TagForm::Certain })
                .ok_or("is neither a text nor a list of texts"),
        };
        let mut read = read.map_err(|cause| {
            let value = excerpt(json.as_bytes(), 0);
            Bad::new(format!("the member {name:?}, which --tags-field names, {cause}: {value}"))
        })?;
        read.tags.retain(|tag| !tag.is_empty());
        Ok(read)
    }

    fn of_text(text: &str) -> Result<Self, &'static str> {
        let trimmed = text.trim();
        if let Some(tags) = json_list(trimmed).or_else(|| list_text::parse(trimmed)) {
            let is_certain = tags.iter().all(String::is_empty) || text.contains(['"', '\'', ',']);
            let form = if is_certain { TagForm::Certain } else { TagForm::AssumedList };
            return Ok(Self { tags, form });
        }
        if ["[\"", "['", "('", "{'"].iter().any(|start| trimmed.starts_with(start)) {
            return Err("begins like a list, but is cut off or has an invalid item");
        }
        // A tag can contain any separator, so the string cannot be split.
        let may_be_list = text.contains([',', ';', '|', '"']) || trimmed.ends_with([']', ')', '}']);
        let may_be_null = ["null", "NULL", "None", "nan", "NaN", "\\N"].contains(&trimmed);
        if may_be_list || may_be_null {
            return Err(
                "may be one tag, or a list or a null in an unknown notation, so write the tags as a JSON list",
            );
        }
        Ok(Self { tags: vec![text.into()], form: TagForm::Certain })
    }
}

fn json_list(json: &str) -> Option<Vec<String>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    items.into_iter().map(json_item).collect()
}

fn json_item(value: &RawValue) -> Option<String> {
    match value.get() {
        "null" => Some(String::new()),
        number if is_integer(number) => Some(number.into()),
        other => serde_json::from_str(other).ok(),
    }
}

/// The forms that the input has had so far.
#[derive(Default)]
pub(super) struct TagForms(Vec<TagForm>);

impl TagForms {
    /// Reports the first string that is assumed to be a list.
    pub(super) fn note(&mut self, imported: &Imported) {
        if self.0.contains(&imported.tag_form) {
            return;
        }
        self.0.push(imported.tag_form);
        if imported.tag_form != TagForm::AssumedList {
            return;
        }
        warn(format_args!(
            "{}: the string of --tags-field is in brackets, so it is read as the list {:?}; later lines are read in the same way; if that is wrong, write the tags as a JSON list",
            imported.place,
            imported.event.tags()
        ));
    }

    /// Whether there were events, and all of them lacked the member. Its name is then probably misspelled.
    pub(super) fn is_always_absent(&self) -> bool {
        self.0 == [TagForm::Absent]
    }
}
