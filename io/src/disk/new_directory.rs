//! Decides whether a missing directory may be created. A store that a mistake has created is empty, so it would sell
//! every seat again, and acknowledge events that the real store never gets.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use crate::directory::files::directory::DirectoryError;
use crate::disk::address::address_in;

/// Checks that a path exists, or may be created. Needs the path as the user has given it, not an absolute one.
///
/// An existing path always passes, because a directory with any name may contain events.
///
/// # Errors
/// Returns [`DirectoryError::Address`], [`DirectoryError::Placeholder`] or [`DirectoryError::MissingParent`].
pub fn check_new_directory(path: &Path) -> Result<(), DirectoryError> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    if let Some(address) = address_in(path) {
        return Err(DirectoryError::Address { address });
    }
    if let Some(cause) = mistake_in(path) {
        return Err(DirectoryError::Placeholder { path: path.into(), cause });
    }

    // Opening reports why a path cannot be made absolute, or why its parent cannot be reached.
    let Ok(absolute) = std::path::absolute(path) else { return Ok(()) };
    let is_missing =
        |parent: &&Path| parent.metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    match absolute.parent().filter(is_missing) {
        Some(parent) => Err(DirectoryError::MissingParent { path: path.into(), parent: parent.into() }),
        None => Ok(()),
    }
}

/// Returns why a missing path is probably not meant as a directory.
fn mistake_in(path: &Path) -> Option<&'static str> {
    let missing = path.ancestors().take_while(|ancestor| !ancestor.exists());
    let mut names = missing.filter_map(Path::file_name).map(|name| name.to_string_lossy());
    mistake_in_whole(&path.to_string_lossy()).or_else(|| names.find_map(|name| mistake_in_name(&name)))
}

/// Recognises the paths that have a special meaning for other programs. After `/` or `./`, they have none.
fn mistake_in_whole(path: &str) -> Option<&'static str> {
    match path {
        _ if path.starts_with('~') => {
            Some("begins with `~`, which only a shell replaces; write the full path")
        }
        _ if path.starts_with(":memory:") || path.starts_with("file::memory:") => Some(
            "is not a store in memory; for a test, open a temporary directory, or `Directory::in_memory()` in Rust",
        ),
        _ if path.starts_with("file:") => Some("is a URL; write only the path"),
        _ if path == "localhost" || path.parse::<IpAddr>().is_ok() => {
            Some("is a host; the address of a server begins with http:// or https://")
        }
        "-" => Some("stands for a standard stream, which cannot hold a store; name a directory"),
        "None" | "null" | "nil" | "undefined" => Some("looks like a missing setting; set it"),
        _ => None,
    }
}

/// Recognises what a template or a file of settings can leave in one component.
fn mistake_in_name(name: &str) -> Option<&'static str> {
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '"' | '\'');
    if has_variable(name) {
        Some("contains a variable that was not replaced; write its value")
    } else if name.starts_with(is_padding) || name.ends_with(is_padding) {
        Some("has a quote, a space or a line break around a name; remove it")
    } else {
        None
    }
}

/// Whether a name contains `$A`, `${A}`, `$(A)`, `%A%`, `%(A)s`, `{A}`, `{{ A }}` or `<A>`.
fn has_variable(name: &str) -> bool {
    let begins_variable = |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '{' | '(');
    let is_of_shell = name.split('$').skip(1).any(|rest| rest.starts_with(begins_variable));
    // Neither a percent-encoded name nor a GUID in braces has a variable.
    let is_word = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
    let is_of_windows = name.matches('%').count() == 2 && name.ends_with('%');
    let mut in_braces = name.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
    let is_of_format = in_braces.any(|(inner, _)| is_word(inner)) || name.contains("%(");
    let is_of_template = name.contains("{{") || name.split('<').skip(1).any(|rest| rest.contains('>'));
    is_of_shell || is_of_windows || is_of_format || is_of_template
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_is_meant_as_something_else_is_refused_with_its_cause() {
        let variables =
            ["${DATA}", "$DATA", "$(DATA)", "%DATA%", "%(data)s", "{data}", "{{ data }}", "<dir>"];
        let nested = ["./${DATA}", "${DATA}/shop", "shop-$TENANT", "shop-{}", "shop-%TENANT%"];
        for (paths, words) in [
            (&["~", "~/shop", "~ann/shop"][..], "only a shell"),
            (&[":memory:", "file::memory:?cache=shared"], "in memory"),
            (&["file:shop"], "URL"),
            (&["localhost", "10.0.0.1"], "a host"),
            (&["-"], "standard stream"),
            (&["None", "undefined"], "missing setting"),
            (&variables, "a variable"),
            (&nested, "a variable"),
            (&["shop\r", "shop\n", " shop", "shop ", "\"shop\"", "'/var/shop'"], "around a name"),
        ] {
            for path in paths {
                let error = check_new_directory(Path::new(path)).unwrap_err();
                assert!(matches!(error, DirectoryError::Placeholder { .. }), "{path}: {error}");
                assert!(error.to_string().contains(words), "{path}: {error}");
            }
        }
    }

    #[test]
    fn an_unusual_name_may_be_created() {
        for path in [
            "./:memory:",
            "./~",
            "./None",
            "./10.0.0.1",
            "shop~",
            "ann's shop (copy)",
            "prices in US$",
            "100%",
            "caf%C3%A9%20shop",
            "{af9a1c0e-5b7d-2468-8c41-e07b9d2f6a35}",
            "shop/",
        ] {
            assert!(check_new_directory(Path::new(path)).is_ok(), "{path}");
        }
    }

    #[test]
    fn an_existing_directory_passes_with_any_name() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("${DATA}");
        assert!(check_new_directory(&path).is_err());
        std::fs::create_dir(&path).unwrap();
        assert!(check_new_directory(&path).is_ok());
        assert!(check_new_directory(&path.join("shop")).is_ok());
    }
}
