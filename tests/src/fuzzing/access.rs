//! Parses access files.

use strandline_http::Access;
use strandline_http::tools::fuzzing::role_of;

/// A valid line, whose token must never appear in an error.
const SECRET_LINE: &str = "fuzzer read Zq7-secret-of-the-fuzzer";

pub(super) fn run(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    match text.parse::<Access>() {
        Ok(access) => check_grants(&text, &access),
        Err(error) => check_error(&text, &error.to_string()),
    }
    for joined in [format!("{text}{SECRET_LINE}"), format!("{SECRET_LINE}{text}")] {
        let described = format!("{:?}", joined.parse::<Access>().map_err(|error| error.to_string()).err());
        assert!(!described.contains("Zq7"), "{described}");
    }
}

/// Returns the words of a line before its comment.
fn words_of(line: &str) -> Vec<&str> {
    let words =
        line.trim_start_matches('\u{feff}').split(char::is_whitespace).filter(|word| !word.is_empty());
    words.take_while(|word| !word.starts_with('#')).collect()
}

/// Each line grants its role to its token, and no other word of the file opens the server.
fn check_grants(text: &str, access: &Access) {
    let lines: Vec<_> = text.split('\n').map(words_of).filter(|words| !words.is_empty()).collect();
    assert!(!lines.is_empty(), "a file without a token was accepted");
    for words in &lines {
        let [_name, role, token] = words[..] else { panic!("{words:?} was accepted") };
        assert!(token.len() >= 16 && token.is_ascii(), "a weak token was accepted");
        assert_eq!(role_of(access, token), Some(role));
    }
    for word in text.split(char::is_whitespace) {
        let is_token = lines.iter().any(|words| words[2] == word);
        assert_eq!(role_of(access, word).is_some(), is_token, "{word:?}");
    }
    assert_eq!(text.replace('\n', "\r\n").parse().as_ref(), Ok(access));
}

/// An error names the first bad line.
fn check_error(text: &str, error: &str) {
    let Some(rest) = error.strip_prefix("line ") else {
        assert!(text.split('\n').all(|line| words_of(line).is_empty()), "{error}");
        return;
    };
    let number: usize = rest.split(':').next().and_then(|number| number.parse().ok()).expect("a number");
    let up_to = |count| text.split_inclusive('\n').take(count).collect::<String>();
    let error_of = |text: String| text.parse::<Access>().err().map(|error| error.to_string());
    assert_eq!(error_of(up_to(number)).as_deref(), Some(error));
    assert!(error_of(up_to(number - 1)).is_none_or(|earlier| !earlier.starts_with("line ")), "{error}");
}
