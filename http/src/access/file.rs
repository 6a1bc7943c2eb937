//! Parses an access file. No error quotes the file, because a token can be in any column.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use super::{Digest, Grant, Role};

/// The minimum length of a token, in bytes.
const TOKEN_BYTES_MIN: usize = 16;
/// The maximum length of a name, in characters. Logs show names, so a generated token must not pass as one.
const NAME_CHARS_MAX: usize = 30;

/// The named tokens of a server, for [`Server::set_access`](crate::Server::set_access). Create it with [`str::parse`]
/// from the text of an access file, which has the line `NAME ROLE TOKEN` for each token.
///
/// The roles are `read`, `write` and `admin`. A `#` at the start of a word begins a comment.
///
/// ```
/// let text = "
///     support  read   3f9a1c0e5b7d2468  # until March
///     billing  write  8c41e07b9d2f6a35
/// ";
/// let access: strandline_http::Access = text.parse()?;
/// # Ok::<_, strandline_http::AccessError>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Access {
    grants: BTreeMap<Digest, Grant>,
}

/// The reason why a text is not an [`Access`] or a secret. It contains no part of that text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub struct AccessError(Fault);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error("it has no token; add a line with NAME ROLE TOKEN")]
    Empty,
    #[error("line {0}: {1}")]
    Line(usize, LineFault),
    #[error(
        "the secret could be guessed; generate one of at least {TOKEN_BYTES_MIN} visible ASCII characters"
    )]
    Secret,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum LineFault {
    #[error("it has a carriage return inside; end each line with LF or CRLF")]
    CarriageReturn,
    #[error("it needs three words, but has {0}; write NAME ROLE TOKEN, and begin a comment with #")]
    Words(usize),
    #[error("the second word is not `read`, `write` or `admin`; write NAME ROLE TOKEN")]
    Role,
    #[error("the first word is not a name; use up to {NAME_CHARS_MAX} letters, digits and signs of -_.@/:+")]
    Name,
    #[error("the third word is not a valid token; use at least {TOKEN_BYTES_MIN} visible ASCII characters")]
    Token,
    #[error(
        "the third word looks like a placeholder or a quotation; write the token itself, or generate a new one"
    )]
    Placeholder,
    #[error("line {0} has the same token; give each line its own")]
    Repeated(usize),
}

/// A valid line.
struct Entry<'a> {
    grant: Grant,
    token: &'a str,
}

impl Access {
    /// Returns the access for the secret of a server without tokens. Logs call it `secret`.
    pub(crate) fn of_secret(secret: &str) -> Result<Self, AccessError> {
        if !Self::is_token(secret) || Self::is_placeholder(secret) {
            return Err(AccessError(Fault::Secret));
        }
        let grant = Grant { name: "secret".into(), role: Role::Admin };
        Ok(Self { grants: BTreeMap::from([(Digest::of(secret), grant)]) })
    }

    pub(super) fn grant(&self, digest: &Digest) -> Option<&Grant> {
        self.grants.get(digest)
    }
}

#[doc(hidden)]
impl Access {
    /// Returns the access for one token that has all rights. Logs call it `token-file`. A placeholder gets none.
    #[must_use]
    pub fn of_token(token: &str) -> Self {
        if Self::is_placeholder(token) {
            tracing::error!(
                "the token looks like a placeholder, so the server refuses every client; generate one"
            );
            return Self { grants: BTreeMap::new() };
        }
        let grant = Grant { name: "token-file".into(), role: Role::Admin };
        Self { grants: BTreeMap::from([(Digest::of(token), grant)]) }
    }

    /// Returns whether a server can require this token.
    #[must_use]
    pub fn is_token(text: &str) -> bool {
        text.len() >= TOKEN_BYTES_MIN && text.bytes().all(|byte| byte.is_ascii_graphic())
    }

    /// Returns whether a token looks like the placeholder of a template, which is easy to guess.
    #[must_use]
    pub fn is_placeholder(token: &str) -> bool {
        let is_variable =
            token.starts_with(['"', '\'', '$', '<']) || token.contains("${") || token.contains("{{");
        let signs = [("%", "%"), ("@", "@"), ("__", "__"), ("{", "}")];
        let is_enclosed = signs.iter().any(|(start, end)| token.starts_with(start) && token.ends_with(end));
        let letters = token.to_ascii_lowercase().replace(['-', '_'], "");
        let words = ["changeme", "replaceme", "placeholder", "yourtoken", "strandlinetoken"];
        is_variable || is_enclosed || words.iter().any(|word| letters.contains(word))
    }

    /// Returns the first token with the highest role in the text of an access file.
    ///
    /// # Errors
    /// Returns an [`AccessError`] if the text is not valid.
    pub fn strongest_token(text: &str) -> Result<&str, AccessError> {
        let entries = entries(text)?;
        let strongest = entries.iter().rev().max_by_key(|entry| entry.grant.role);
        strongest.map(|entry| entry.token).ok_or(AccessError(Fault::Empty))
    }
}

impl FromStr for Access {
    type Err = AccessError;

    fn from_str(text: &str) -> Result<Self, AccessError> {
        let entries = entries(text)?;
        if entries.is_empty() {
            return Err(AccessError(Fault::Empty));
        }
        let grants = entries.into_iter().map(|entry| (Digest::of(entry.token), entry.grant)).collect();
        Ok(Self { grants })
    }
}

/// Shows only the names and the roles.
impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.grants.values()).finish()
    }
}

fn entries(text: &str) -> Result<Vec<Entry<'_>>, AccessError> {
    let mut entries = Vec::new();
    let mut line_of_token = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()) {
        let refuse = |fault| AccessError(Fault::Line(number, fault));
        let Some(entry) = parse_line(line).map_err(refuse)? else { continue };
        if let Some(earlier) = line_of_token.insert(entry.token, number) {
            return Err(refuse(LineFault::Repeated(earlier)));
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Returns `None` for an empty line or a comment.
fn parse_line(line: &str) -> Result<Option<Entry<'_>>, LineFault> {
    // An editor can show two lines here, and a comment would then hide a token.
    if line.trim_end().contains('\r') {
        return Err(LineFault::CarriageReturn);
    }
    // Each of several joined files can begin with a byte order mark.
    let line = line.trim_start_matches('\u{feff}');
    let words: Vec<_> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
    let (name, role, token) = match *words {
        [] => return Ok(None),
        [name, role, token] => (name, role, token),
        _ => return Err(LineFault::Words(words.len())),
    };

    let role = Role::ALL.into_iter().find(|known| known.label() == role).ok_or(LineFault::Role)?;
    let is_of_name = |c: char| c.is_alphanumeric() || "-_.@/:+".contains(c);
    if name.chars().count() > NAME_CHARS_MAX || !name.chars().all(is_of_name) {
        return Err(LineFault::Name);
    }
    if !Access::is_token(token) {
        return Err(LineFault::Token);
    }
    if Access::is_placeholder(token) {
        return Err(LineFault::Placeholder);
    }
    Ok(Some(Entry { grant: Grant { name: name.into(), role }, token }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn comments_empty_lines_tabs_crlf_and_byte_order_marks_change_nothing() {
        let plain = format!("josé read {TOKEN}\njosé admin with#inside-0123456");
        let decorated = format!(
            "\u{feff}# tokens\r\n\r\n \tjosé\tread  {TOKEN}\t# until March\r\n\u{feff}josé admin with#inside-0123456\r\n#"
        );
        let access: Access = decorated.parse().unwrap();
        assert_eq!(Ok(&access), plain.parse().as_ref());
        assert_eq!(access.grant(&Digest::of(TOKEN)), Some(&Grant { name: "josé".into(), role: Role::Read }));
        assert_eq!(access.grant(&Digest::of("with#inside-0123456")).unwrap().role, Role::Admin);
        assert!(!format!("{access:?}").contains("0123456"));
    }

    #[test]
    fn an_error_names_the_line_and_quotes_nothing() {
        for (line, words) in [
            (TOKEN.to_string(), "needs three words, but has 1"),
            (format!("a read #{TOKEN}"), "needs three words, but has 2"),
            (format!("a read {TOKEN} expires"), "needs three words, but has 4"),
            (format!("# old\rb read {TOKEN}"), "carriage return"),
            (format!("a {TOKEN} read"), "second word"),
            (format!("a Admin {TOKEN}"), "second word"),
            (format!("{TOKEN} admin billing-in-production"), "first word"),
            (format!("a\u{1b}[2J read {TOKEN}"), "first word"),
            ("a read 0123456789abcde".into(), "third word"),
            (format!("a read {TOKEN}ä"), "third word"),
            (format!("a read \"{TOKEN}\""), "a quotation"),
            ("a read ${BILLING_TOKEN_VALUE}".into(), "a placeholder"),
            ("a read prod-${BILLING_TOKEN}".into(), "a placeholder"),
            ("a read %BILLING_TOKEN_VALUE%".into(), "a placeholder"),
            ("a read change-me-before-use".into(), "a placeholder"),
            ("b admin 0123456789-first".into(), "line 2 has the same token"),
        ] {
            let text = format!("# first\nfirst read 0123456789-first\n{line}\n");
            let error = text.parse::<Access>().unwrap_err();
            assert!(error.to_string().starts_with("line 3: "), "{error}");
            assert!(error.to_string().contains(words), "{error}");
            assert!(!format!("{error} {error:?}").contains("0123"), "{error}");
        }
    }

    #[test]
    fn a_file_without_a_token_is_refused() {
        for text in ["", "\u{feff}", " \r\n", &format!("# a admin {TOKEN}\n")] {
            assert_eq!(text.parse::<Access>(), Err(AccessError(Fault::Empty)));
        }
    }

    #[test]
    fn the_strongest_token_is_the_first_one_with_the_highest_role() {
        let text = format!("a read {TOKEN}a\nb write {TOKEN}b\nc write {TOKEN}c\nd read {TOKEN}d");
        assert_eq!(Access::strongest_token(&text), Ok(&*format!("{TOKEN}b")));
    }
}
