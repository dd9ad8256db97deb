//! Compiles the regular expressions in a configuration. The same function validates an expression
//! when the file is parsed, and compiles it later when names are matched.
//!
//! Existing SafeKit files use POSIX extended regular expressions. Havre matches them in linear time
//! with the `regex` crate, which differs from POSIX in two ways. The crate has no back references,
//! so they are rejected. It also has a different syntax inside brackets, so POSIX bracket
//! expressions (POSIX.1-2017 XBD 9.3.5) are translated first.
//!
//! Expressions match bytes and not characters, because file names and process names need not be
//! UTF-8.

use regex::bytes::{Regex, RegexBuilder};

/// The maximum size of one compiled expression, in bytes. The same limit applies separately to the
/// expression's cache during matching. Expressions of a thousand characters stay below this limit.
const COMPILED_BYTES_MAX: usize = 128 << 10;

/// The maximum number of characters in a name inside a bracket expression, such as `alpha` in
/// `[[:alpha:]]`.
const NAME_MAX: usize = 32;

/// The reason why a regular expression cannot be used.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum PatternError {
    #[error("{0} is not supported: write the character itself")]
    CollatingElement(String),
    /// Only the last line of the `regex` crate's message is shown. The earlier lines quote the
    /// translated expression, which is not what the user wrote.
    #[error("{}", .0.to_string().lines().last().unwrap_or_default().trim_start_matches("error: "))]
    Invalid(regex::Error),
}

/// Compiles a POSIX extended regular expression. An error displays as a single line.
///
/// # Errors
/// Fails if the expression is malformed, uses back references or look-around, or is too large.
pub fn compile(text: &str) -> Result<Regex, PatternError> {
    let mut builder = RegexBuilder::new(&translate(text)?);
    builder.unicode(false).size_limit(COMPILED_BYTES_MAX).dfa_size_limit(COMPILED_BYTES_MAX);
    builder.build().map_err(PatternError::Invalid)
}

/// Translates the bracket expressions of a POSIX expression into the crate's syntax.
fn translate(text: &str) -> Result<String, PatternError> {
    let mut translated = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(place) = rest.find(['\\', '[']) {
        translated += &rest[..place];
        rest = &rest[place..];
        let length = if rest.starts_with('[') {
            // Leave an unclosed bracket as it is, so that the crate reports it.
            let Some((piece, length)) = bracket(rest)? else { break };
            translated += &piece;
            length
        } else {
            let length = rest.chars().take(2).map(char::len_utf8).sum();
            translated += &rest[..length];
            length
        };
        rest = &rest[length..];
    }
    Ok(translated + rest)
}

/// The translated text, and the number of input bytes that it replaces.
type Translation = Option<(String, usize)>;

/// Translates the bracket expression at the start of `text`. Returns `None` if the bracket is not
/// closed.
fn bracket(text: &str) -> Result<Translation, PatternError> {
    let mut translated = "[".to_owned();
    let mut rest = &text[1..];
    if let Some(negated) = rest.strip_prefix('^') {
        translated.push('^');
        rest = negated;
    }
    let mut first = true;
    loop {
        let Some(next) = rest.chars().next() else { return Ok(None) };
        if next == ']' && !first {
            translated.push(']');
            return Ok(Some((translated, text.len() - rest.len() + 1)));
        }
        let (piece, length) = named(rest)?.unwrap_or_else(|| {
            // A `-` between two characters denotes a range. In first or last position it is a
            // literal.
            let sign = next == '-' && !first && !rest[1..].starts_with(']');
            (if sign { "-".to_owned() } else { escaped(next) }, next.len_utf8())
        });
        translated += &piece;
        rest = &rest[length..];
        first = false;
    }
}

/// Translates a named element of a bracket expression, such as `[:digit:]`, `[.-.]` or `[=a=]`.
///
/// `\d`, `\w` and `\s` keep the meaning that they have in the crate. Inside brackets, POSIX would
/// read each as a backslash and a letter, which is never what the author intends.
fn named(text: &str) -> Result<Translation, PatternError> {
    let own = ["\\d", "\\D", "\\w", "\\W", "\\s", "\\S"];
    if let Some(own) = own.into_iter().find(|own| text.starts_with(own)) {
        return Ok(Some((own.to_owned(), own.len())));
    }
    for (begin, end) in [("[:", ":]"), ("[.", ".]"), ("[=", "=]")] {
        let Some(inner) = text.strip_prefix(begin) else { continue };
        // Skip the first character of the name, because it may look like the closing delimiter:
        // `[...]` names a dot.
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
    let is_special = matches!(sign, '\\' | '[' | ']' | '^' | '-' | '&' | '~');
    if is_special { format!("\\{sign}") } else { sign.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bracket_expressions_follow_posix() {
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
    fn extended_expressions_compile_and_errors_are_one_line() {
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
        assert!(
            !nested.is_match(&[&[b'a'; 100_000][..], b"b"].concat()),
            "matching takes linear time"
        );
        assert!(compile("\u{e9}t\u{e9}").expect("text").is_match("l'\u{e9}t\u{e9}".as_bytes()));
    }
}
