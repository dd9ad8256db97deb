//! Extracts the string literals from a Rust file.

/// Returns the values of the string literals in `source`. Comments and the tests at the end of the
/// file are skipped, because they may still quote a message that the program no longer has.
pub(super) fn literals(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next().filter(|_| !begins_tests(rest)) {
        rest = if let Some((value, after)) = raw(rest).or_else(|| quoted(rest)) {
            found.push(value);
            after
        } else {
            after_comment_or_quote(rest).unwrap_or(&rest[first.len_utf8()..])
        };
    }
    found
}

fn begins_tests(text: &str) -> bool {
    let item = text.strip_prefix("#[cfg(test)]").and_then(|rest| rest.lines().nth(1));
    item.is_some_and(|line| line.starts_with("mod ") && line.ends_with('{'))
}

/// Skips the comment, or the character literal of a double quote, at the start of `text`.
fn after_comment_or_quote(text: &str) -> Option<&str> {
    let marks = [("//", "\n"), ("/*", "*/"), ("'\"", "'"), ("'\\\"", "'")];
    marks.into_iter().find_map(|(open, close)| {
        Some(text.strip_prefix(open)?.split_once(close).map_or("", |(_, after)| after))
    })
}

/// Returns the value of the raw literal at the start of `text`, and the text after it.
fn raw(text: &str) -> Option<(String, &str)> {
    let text = text.strip_prefix('r')?;
    let (hashes, text) = text.split_at(text.find(|c| c != '#')?);
    let (value, after) = text.strip_prefix('"')?.split_once(&format!("\"{hashes}"))?;
    Some((value.to_owned(), after))
}

/// Returns the value of the ordinary literal at the start of `text`, and the text after it. Escaped
/// line breaks and tabs become blanks, and numeric escapes stay as they are written.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut chars = text.strip_prefix('"')?.chars();
    let mut value = String::new();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => match chars.next()? {
                '\r' | '\n' => chars = chars.as_str().trim_start().chars(),
                'n' | 'r' | 't' => value.push(' '),
                escaped @ ('"' | '\'' | '\\') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_continued_lines_are_decoded() {
        let source = "f(\"a \\\n    \\\"é\\\"\\nb\\\\\", r#\"c \"d\" \\\"#, \"http://e\")";
        assert_eq!(literals(source), ["a \"é\" b\\", "c \"d\" \\", "http://e"]);
    }

    #[test]
    fn comments_characters_and_tests_are_skipped() {
        let source = "#[cfg(test)]\nmod more;\n// \"a\"\n/* \"b\" */ f('\"', \"c\", '\\\"');\n\
                      #[cfg(test)]\nmod tests {\n\"d\"\n}";
        assert_eq!(literals(source), ["c"]);
    }
}
