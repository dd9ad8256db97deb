//! Sets the values of macros at installation: `havre module install X.safe --set NAME=VALUE`.
//!
//! Only the values are replaced. The rest of the text stays as its author wrote it.

use super::ModuleError;

/// Returns `text` with the named macros set to the given values.
///
/// # Errors
/// [`ModuleError::NoMacro`] if the text does not define one of the macros.
pub fn filled(text: &str, values: &[(String, String)]) -> Result<String, ModuleError> {
    let mut text = text.to_owned();
    for (name, value) in values {
        let places = macros(&text);
        let known = || places.iter().map(|(name, _)| name.clone()).collect();
        let place = places.iter().find(|(known, _)| known == name).map(|(_, place)| place.clone());
        let Some(place) = place else {
            return Err(ModuleError::NoMacro { name: name.clone(), known: known() });
        };
        text.replace_range(place, &escaped(value));
    }
    Ok(text)
}

/// Repeats one line of `text` for each value in the comma-separated `list`. The repeated line is
/// the one that contains both `element` and `sample`. In each copy, `sample` is replaced by the
/// value. Other lines that contain `element` are removed.
pub fn repeated(text: &str, element: &str, sample: &str, list: &str) -> String {
    let lines = |line: &str| match (line.contains(element), line.contains(sample)) {
        (false, _) => line.to_owned(),
        (true, false) => String::new(),
        (true, true) => list.split(',').map(|entry| line.replace(sample, entry)).collect(),
    };
    text.split_inclusive('\n').map(lines).collect()
}

/// Escapes a value for use in an XML attribute with either kind of quotes.
pub fn escaped(value: &str) -> String {
    value.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;").replace('\'', "&apos;")
}

/// Returns the name of each macro in a configuration, and the byte range of its value.
pub fn macros(text: &str) -> Vec<(String, std::ops::Range<usize>)> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(start) = text[at..].find('<').map(|offset| at + offset) {
        let rest = &text[start..];
        let end = if rest.starts_with("<!--") {
            rest.find("-->").map(|end| end + 3)
        } else {
            element_end(rest)
        };
        let Some(end) = end else { break };
        if rest.starts_with("<macro") {
            let element = &rest[..end];
            if let (Some(name), Some(value)) =
                (attribute(element, "name"), attribute(element, "value"))
            {
                let place = start + value.start..start + value.end;
                found.push((element[name].to_owned(), place));
            }
        }
        at = start + end;
    }
    found
}

/// Returns the length of the tag at the start of `text`, up to the first `>` outside an attribute
/// value.
fn element_end(text: &str) -> Option<usize> {
    let mut quote = None;
    for (index, c) in text.char_indices() {
        match (quote, c) {
            (None, '>') => return Some(index + 1),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            _ => {}
        }
    }
    None
}

/// Returns the byte range of an attribute's value, without its quotes.
fn attribute(element: &str, name: &str) -> Option<std::ops::Range<usize>> {
    let mut at = 0;
    while let Some(found) = element[at..].find(name).map(|offset| at + offset) {
        at = found + name.len();
        let stands_alone = element[..found].ends_with(char::is_whitespace);
        let rest = element[at..].trim_start();
        let Some(rest) = rest.strip_prefix('=').filter(|_| stands_alone) else { continue };
        let rest = rest.trim_start();
        let quote = rest.chars().next().filter(|c| matches!(c, '"' | '\''))?;
        let start = element.len() - rest.len() + 1;
        let length = element[start..].find(quote)?;
        return Some(start..start + length);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str, name: &str, value: &str) -> Result<String, ModuleError> {
        filled(text, &[(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn values_of_macros_are_replaced_and_nothing_else_is() {
        let text = "<!-- <macro name=\"IP\" value=\"old\"/> -->\n<safe>\n  \
                    <macro value='a>b' name = \"IP\"/>\n  <macro name=\"X\" value=\"\"/>\n</safe>";
        let done = set(text, "IP", "10.0.0.1").expect("it has one");
        assert_eq!(done, text.replace("a>b", "10.0.0.1"));
        let done = set(text, "X", "a<\"&'b").expect("it has one");
        assert_eq!(done, text.replace("value=\"\"", "value=\"a&lt;&quot;&amp;&apos;b\""));
    }

    #[test]
    fn the_error_for_an_unknown_macro_lists_the_known_ones() {
        let text = "<safe><macro name=\"IP\" value=\"\"/><macro name=\"DIR\" value=\"\"/></safe>";
        let error = set(text, "VIP", "x").expect_err("there is none").to_string();
        assert!(error.contains("VIP") && error.contains("IP, DIR"), "{error}");
        for broken in ["<macro", "<macro name=\"IP", "<macro name=IP value=1>", "<!-- <macro", ""] {
            set(broken, "IP", "x").expect_err("there is none").to_string();
        }
    }
}
