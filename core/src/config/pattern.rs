//! Regular expressions of a configuration: one dialect, checked where they are read and compiled
//! where they are used.
//!
//! Existing files use POSIX extended expressions. The `regex` crate matches those in linear time.
//! It has no back references, which are refused, and another syntax within brackets (POSIX.1-2017
//! XBD 9.3.5), which is translated first. Expressions match bytes, not characters: names of files
//! and processes need not be UTF-8.

use regex::bytes::{Regex, RegexBuilder};

/// Bytes that one compiled expression may take, and as many again for its cache while it matches.
/// Expressions of a thousand characters stay below.
const COMPILED_BYTES_MAX: usize = 128 << 10;

/// Longest name in a bracket expression, such as `alpha` in `[[:alpha:]]`, in characters.
const NAME_MAX: usize = 32;

/// Why a regular expression cannot be used.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum PatternError {
    #[error("{0} is not understood: write the character itself")]
    CollatingElement(String),
    /// Only the last line of the library's message is shown, because the lines before it quote the
    /// translated expression, which the user has not written.
    #[error("{}", .0.to_string().lines().last().unwrap_or_default().trim_start_matches("error: "))]
    Invalid(regex::Error),
}

/// Compiles an expression; the error is one line.
///
/// # Errors
/// It is not an expression, uses back references or look-around, or is too large.
pub fn compile(text: &str) -> Result<Regex, PatternError> {
    let mut builder = RegexBuilder::new(&in_our_words(text)?);
    builder.unicode(false).size_limit(COMPILED_BYTES_MAX).dfa_size_limit(COMPILED_BYTES_MAX);
    builder.build().map_err(PatternError::Invalid)
}

/// Translates the bracket expressions of a POSIX expression into the crate's syntax.
fn in_our_words(text: &str) -> Result<String, PatternError> {
    let mut words = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(place) = rest.find(['\\', '[']) {
        words += &rest[..place];
        rest = &rest[place..];
        let length = if rest.starts_with('[') {
            // An unclosed bracket is left for the crate to refuse.
            let Some((said, length)) = bracket(rest)? else { break };
            words += &said;
            length
        } else {
            let length = rest.chars().take(2).map(char::len_utf8).sum();
            words += &rest[..length];
            length
        };
        rest = &rest[length..];
    }
    Ok(words + rest)
}

/// The translation of what was read, and how many bytes of the text that were.
type Translation = Option<(String, usize)>;

/// Translates the bracket expression with which `text` begins; `None`: it is not closed.
fn bracket(text: &str) -> Result<Translation, PatternError> {
    let mut words = "[".to_owned();
    let mut rest = &text[1..];
    if let Some(negated) = rest.strip_prefix('^') {
        words.push('^');
        rest = negated;
    }
    let mut first = true;
    loop {
        let Some(next) = rest.chars().next() else { return Ok(None) };
        if next == ']' && !first {
            words.push(']');
            return Ok(Some((words, text.len() - rest.len() + 1)));
        }
        let (said, length) = named(rest)?.unwrap_or_else(|| {
            // A `-` makes a range between two characters; as the first or the last it is itself.
            let sign = next == '-' && !first && !rest[1..].starts_with(']');
            (if sign { "-".to_owned() } else { escaped(next) }, next.len_utf8())
        });
        words += &said;
        rest = &rest[length..];
        first = false;
    }
}

/// Translates a named element of a bracket expression: `[:digit:]`, `[.-.]` or `[=a=]`. `\d`, `\w`
/// and `\s` keep the crate's meaning: in POSIX they are a backslash and a letter here, which nobody
/// means.
fn named(text: &str) -> Result<Translation, PatternError> {
    let own = ["\\d", "\\D", "\\w", "\\W", "\\s", "\\S"];
    if let Some(own) = own.into_iter().find(|own| text.starts_with(own)) {
        return Ok(Some((own.to_owned(), own.len())));
    }
    for (begin, end) in [("[:", ":]"), ("[.", ".]"), ("[=", "=]")] {
        let Some(inner) = text.strip_prefix(begin) else { continue };
        // A name has at least one character, which may look like the end: `[...]` names a dot.
        let mut places = inner.char_indices().take(NAME_MAX).skip(1).map(|(at, _)| at);
        let Some(length) = places.find(|at| inner[*at..].starts_with(end)) else { continue };
        let whole = &text[..begin.len() + length + end.len()];
        let mut signs = inner[..length].chars();
        return match (begin, signs.next(), signs.next()) {
            ("[:", ..) => Ok(Some((whole.to_owned(), whole.len()))),
            (_, Some(sign), None) => Ok(Some((escaped(sign), whole.len()))),
            _ => Err(PatternError::CollatingElement(whole.to_owned())),
        };
    }
    Ok(None)
}

fn escaped(sign: char) -> String {
    let means_more = matches!(sign, '\\' | '[' | ']' | '^' | '-' | '&' | '~');
    if means_more { format!("\\{sign}") } else { sign.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn within_brackets_everything_means_what_it_means_in_posix() {
        for (text, matched, refused) in [
            (r"^[\]$", r"\", "]"),
            (r"^[a\.]$", r"\", "b"),
            ("^[[.-.]x]$", "-", "."),
            ("^[[=a=]]$", "a", "="),
            ("^[a&&b]$", "&", "c"),
            ("^[+--]$", ",", "."),
            ("^[a~~b]$", "~", "c"),
            ("^[]x]$", "]", "["),
            ("^[^]x]$", "[", "]"),
            ("^[[x]$", "[", "]"),
            ("^[x-]$", "-", "y"),
            ("^[[:digit:]a-c]$", "b", "d"),
            (r"^[\d.]$", "7", "d"),
            (r"^\[a]$", "[a]", "a"),
        ] {
            let regex = compile(text).expect(text);
            assert!(regex.is_match(matched.as_bytes()), "{text} matches {matched}");
            assert!(!regex.is_match(refused.as_bytes()), "{text} does not match {refused}");
        }
        assert!(compile("[a").is_err());
        assert!(
            compile("[[.hyphen.]]")
                .expect_err("a name")
                .to_string()
                .contains("write the character itself")
        );
    }

    #[test]
    fn extended_expressions_compile_and_faults_are_one_line() {
        let regex = compile("^(tmp|cache)[[:digit:]]+\\.log$").expect("an expression");
        assert!(regex.is_match(b"cache12.log") && !regex.is_match(b"cache.log"));
        assert_eq!(compile("(a").expect_err("unclosed").to_string(), "unclosed group");
        assert!(
            compile("(a)\\1").expect_err("a back reference").to_string().contains("backreferences")
        );
        assert!(
            compile("(a{1000}){1000}").expect_err("too large").to_string().contains("size limit")
        );
        let nested = compile("^(a+)+$").expect("an expression");
        assert!(!nested.is_match(&[&[b'a'; 100_000][..], b"b"].concat()), "and in linear time");
        assert!(compile("\u{e9}t\u{e9}").expect("text").is_match("l'\u{e9}t\u{e9}".as_bytes()));
    }
}
