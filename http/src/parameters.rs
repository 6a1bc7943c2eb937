//! Parses the query and the headers of a request. An unknown parameter is refused, because a misspelt one
//! would otherwise have no effect.

use axum::http::HeaderMap;
use form_urlencoded::Serializer;
use strandline_core::Seq;
use strandline_core::storage::Filter;

use crate::problem::Problem;

/// The parameters of a query, in their order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Parses a query. Refuses parameters that are not in `known`.
    pub(crate) fn parse(query: Option<&str>, known: &[&str]) -> Result<Self, Problem> {
        let Some(query) = query.map(str::as_bytes) else { return Ok(Self::default()) };
        check_text(query)?;
        let pairs: Vec<(String, String)> = form_urlencoded::parse(query).into_owned().collect();
        if let Some((name, _)) = pairs.iter().find(|(name, _)| !known.contains(&&**name)) {
            let remedy = match known {
                [] => "remove it".to_string(),
                known => format!("use {}", known.join(", ")),
            };
            return Err(Problem::bad(format!("there is no parameter `{name}`; {remedy}")));
        }
        Ok(Self(pairs))
    }

    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| &**value)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }

    /// Returns the value of a parameter that may be present only once.
    pub(crate) fn one(&self, name: &str) -> Result<Option<&str>, Problem> {
        let mut all = self.all(name);
        match (all.next(), all.next()) {
            (value, None) => Ok(value),
            (_, Some(_)) => {
                Err(Problem::bad(format!("the parameter `{name}` is present twice; send it once")))
            }
        }
    }

    /// Returns all values of a parameter, none of which may be empty.
    pub(crate) fn texts(&self, name: &str) -> Result<Vec<&str>, Problem> {
        let values: Vec<_> = self.all(name).collect();
        if values.contains(&"") {
            return Err(Problem::bad(format!("the parameter `{name}` is empty; set a value, or remove it")));
        }
        Ok(values)
    }

    /// Returns the value of a required parameter. The error ends with `hint`, which names a remedy.
    pub(crate) fn required(&self, name: &str, hint: &str) -> Result<&str, Problem> {
        let value = self.one(name)?.filter(|value| !value.is_empty());
        value.ok_or_else(|| Problem::bad(format!("the parameter `{name}` is missing; {hint}")))
    }

    /// Returns the domain of the published events, by default 1.
    pub(crate) fn domain(&self) -> Result<u8, Problem> {
        self.one("domain")?.map_or(Ok(1), domain)
    }

    /// Returns the filter from the parameters `domain`, `source` and `type`. Each of them can be present
    /// several times.
    pub(crate) fn filter(&self) -> Result<Filter, Problem> {
        let mut filter = Filter::all();
        for value in self.all("domain") {
            filter = filter.domain(domain(value)?);
        }
        for value in self.all("source") {
            filter = filter.source(not_empty("source", value)?);
        }
        for value in self.all("type") {
            filter = filter.event_type(not_empty("type", value)?);
        }
        Ok(filter)
    }
}

/// Writes the parameters that [`Parameters::filter`] reads.
pub(crate) fn write_filter(query: &mut Serializer<'_, String>, filter: &Filter) {
    query.extend_pairs(filter.event_types().map(|value| ("type", value)));
    query.extend_pairs(filter.sources().map(|value| ("source", value)));
    query.extend_pairs(filter.domains().map(|value| ("domain", value.to_string())));
}

/// Refuses an empty value. No event has an empty type or source, so the stream would never deliver anything.
fn not_empty<'a>(name: &str, value: &'a str) -> Result<&'a str, Problem> {
    if value.is_empty() {
        let detail =
            format!("the parameter `{name}` is empty; set a value, or remove it to get every {name}");
        return Err(Problem::bad(detail));
    }
    Ok(value)
}

/// Refuses a query that is not valid UTF-8 after percent-decoding. The parser would replace the invalid bytes
/// with other text.
fn check_text(query: &[u8]) -> Result<(), Problem> {
    let digit = |at: Option<&u8>| at.and_then(|digit| char::from(*digit).to_digit(16));
    let mut bytes = Vec::with_capacity(query.len());
    let mut at = 0;
    while let Some(byte) = query.get(at) {
        let escaped = match (byte, digit(query.get(at + 1)), digit(query.get(at + 2))) {
            (b'%', Some(high), Some(low)) => u8::try_from(high * 16 + low).ok(),
            _ => None,
        };
        bytes.push(escaped.unwrap_or(*byte));
        at += if escaped.is_some() { 3 } else { 1 };
    }
    str::from_utf8(&bytes).is_ok().ok_or_else(|| Problem::bad("the query is not percent-encoded UTF-8"))
}

/// Decodes a percent-encoded value. `None` if the result is not valid UTF-8.
pub(crate) fn unescaped(value: &[u8]) -> Option<String> {
    String::from_utf8(strandline_core::remote::percent_decode(value)?).ok()
}

fn domain(value: &str) -> Result<u8, Problem> {
    let number = value.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| Problem::bad(format!("`{value}` is not a domain; use a number from 1 to 255")))
}

/// Parses a sequence number from the parameter or header `name`.
pub(crate) fn sequence(name: &str, value: &str) -> Result<Seq, Problem> {
    let is_digits = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
    if is_digits
        && let Ok(number) = value.parse::<u64>()
        && number <= Seq::LAST.get()
    {
        return Ok(Seq::new(number));
    }

    // The error repeats only the start of a long value.
    let shown: String = value.chars().take(40).collect();
    Err(Problem::bad(format!(
        "`{shown}` is not a sequence number for {name}; use the id of the last processed event, or 0 for all retained events"
    )))
}

/// Returns the value of a header, or `None` if the header is missing. Refuses a header that is present twice,
/// because a proxy and this server could use different values.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    // A request has few headers, so this is faster than parsing and hashing the name.
    let mut values =
        headers.iter().filter(|(own, _)| own.as_str().eq_ignore_ascii_case(name)).map(|(_, value)| value);
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::bad(format!("the header `{name}` is present twice; send it once")));
    }
    let text = value.to_str().map_err(|_| {
        Problem::bad(format!("the header `{name}` contains characters other than visible ASCII"))
    })?;
    Ok(Some(text))
}

/// Returns the path that a proxy has removed from the request, without a final slash.
pub(crate) fn prefix(headers: &HeaderMap) -> Result<&str, Problem> {
    let prefix = header(headers, "Strandline-Prefix")?.unwrap_or_default().trim_end_matches('/');
    // Two slashes would start the name of another host.
    let is_path = prefix.starts_with('/') && !prefix.starts_with("//");
    if prefix.is_empty() || (is_path && !prefix.contains([' ', '\t', '\\', '?', '#'])) {
        return Ok(prefix);
    }
    Err(Problem::bad("the header `Strandline-Prefix` is not a path; set it to one such as /bus"))
}
