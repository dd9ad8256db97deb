//! Turns the parser's "did you mean" suggestion into an edit of the text.

use std::ops::Range;

use havre_core::config::{
    edit::offset_of,
    error::{Diagnostic, TextPosition},
    suggest::nearest,
};

pub(super) struct TextCorrection<'a> {
    /// The position of the misspelt word, in the UTF-16 units that browsers use.
    pub(super) place: Range<usize>,
    pub(super) word: &'a str,
}

fn is_separator(c: char) -> bool {
    !c.is_alphanumeric() && !"_-.".contains(c)
}

/// Returns the correction for a finding. Returns `None` if there is no suggestion, or if the
/// misspelt word is somewhere else, such as in a macro.
pub(super) fn of<'a>(text: &str, finding: &'a Diagnostic) -> Option<TextCorrection<'a>> {
    let word = finding.suggestion.as_deref()?;
    let mut start = offset_of(text, TextPosition { line: finding.line, column: finding.column })?;
    let tag = text[start..].split(['>', '\n']).next()?;
    for piece in tag.split_inclusive(is_separator) {
        let typed = piece.trim_end_matches(is_separator);
        let is_named = finding.message.split(is_separator).any(|named| named == typed);
        if is_named && typed != word && nearest(typed, [word]).is_some() {
            let from = text[..start].encode_utf16().count();
            return Some(TextCorrection { place: from..from + typed.encode_utf16().count(), word });
        }
        start += piece.len();
    }
    None
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, path::Path};

    use havre_core::config::{cluster, module};

    use super::*;

    const CLUSTER: &str = r#"<cluster><lans><lan name="default"><node name="a" addr="10.0.0.1"/>
        <node name="b" addr="10.0.0.2"/></lan></lans></cluster>"#;
    const RIGHT: &str = r#"<safe><macro name="PULSE" value="700"/>
        <!-- é🦀 --><service mode="mirror"><heart pulse="%PULSE%"><heartbeat name="default"/>
        </heart></service></safe>"#;

    #[test]
    fn applying_the_suggestion_restores_the_correct_text() {
        let file = Path::new("userconfig.xml");
        let cluster = cluster::parse(file, CLUSTER).expect("a cluster").value;
        for (right, wrong) in [
            ("pulse=", "puls="),
            ("mirror", "miror"),
            ("<heartbeat", "<hearbeat"),
            ("</heart>", "</haert>"),
            ("%PULSE%", "%PULS%"),
            ("default", "defualt"),
        ] {
            let text = RIGHT.replace(right, wrong);
            let errors = module::parse(file, &text, &cluster, &BTreeMap::new()).expect_err(wrong);
            let correction = errors.0.iter().find_map(|finding| of(&text, finding)).expect(wrong);
            let mut units: Vec<u16> = text.encode_utf16().collect();
            units.splice(correction.place, correction.word.encode_utf16());
            assert_eq!(String::from_utf16_lossy(&units), RIGHT);
        }
    }
}
