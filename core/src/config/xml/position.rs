//! Converts byte offsets to lines and columns.

use crate::config::error::TextPosition;

/// A running count of characters is stored for every block of this many bytes.
const STRIDE: usize = 256;

/// An index that finds the line and column of a byte offset without rescanning the whole text.
#[derive(Debug)]
pub(crate) struct LineIndex<'a> {
    text: &'a str,
    starts: Vec<usize>,
    /// The number of characters that begin before each multiple of [`STRIDE`]. Without these
    /// counts, a file that is one long line would be rescanned for every lookup.
    counts: Vec<usize>,
}

impl<'a> LineIndex<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        let ends = text.bytes().enumerate().filter(|&(_, byte)| byte == b'\n');
        let starts = std::iter::once(0).chain(ends.map(|(offset, _)| offset + 1)).collect();
        let mut counts = vec![0];
        for chunk in text.as_bytes().chunks(STRIDE) {
            counts.push(counts[counts.len() - 1] + characters(chunk));
        }
        Self { text, starts, counts }
    }

    /// Returns the line and column of the character that contains the byte at `offset`. An offset
    /// beyond the text maps to the end of the text.
    pub(crate) fn position(&self, offset: usize) -> TextPosition {
        let mut offset = offset.min(self.text.len());
        while !self.text.is_char_boundary(offset) {
            offset -= 1;
        }
        let line = self.starts.partition_point(|&start| start <= offset);
        let start = self.starts[line - 1];
        let column = self.before(offset) - self.before(start) + 1;
        let small = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        TextPosition { line: small(line), column: small(column) }
    }

    /// Returns the number of characters before a byte offset.
    fn before(&self, offset: usize) -> usize {
        let chunk = offset / STRIDE;
        self.counts[chunk] + characters(&self.text.as_bytes()[chunk * STRIDE..offset])
    }
}

/// Returns the number of UTF-8 characters that begin in these bytes.
fn characters(bytes: &[u8]) -> usize {
    let continues = |byte: u8| byte & 0b1100_0000 == 0b1000_0000;
    bytes.iter().filter(|byte| !continues(**byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_count_characters_and_lines_end_at_line_feeds() {
        let index = LineIndex::new("é<a>\r\n\t<b/>");
        let at = |offset| (index.position(offset).line, index.position(offset).column);
        assert_eq!(at(0), (1, 1));
        assert_eq!(at(1), (1, 1), "an offset inside a character maps to that character");
        assert_eq!(at(2), (1, 2));
        assert_eq!(at(7), (2, 1));
        assert_eq!(at(8), (2, 2));
        assert_eq!(at(999), (2, 6));
    }

    #[test]
    fn columns_in_long_lines_match_a_plain_character_count() {
        let text = "a\n".to_owned() + &"é<€x".repeat(300) + "\nb";
        let index = LineIndex::new(&text);
        for (offset, _) in text.char_indices().chain([(text.len(), ' ')]) {
            let start = text[..offset].rfind('\n').map_or(0, |at| at + 1);
            let counted = text[start..offset].chars().count() + 1;
            assert_eq!(index.position(offset).column as usize, counted, "{offset}");
        }
    }
}
