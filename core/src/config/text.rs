//! Decodes the bytes of a configuration file into text, without parsing it. The file may be in
//! UTF-8 or in UTF-16, which Windows editors use. It may also be in a code page, if its XML
//! declaration names that code page.

use std::{ops::Range, path::Path};

use crate::config::{
    error::{ConfigErrors, DiagnosticReport, TextPosition},
    xml::position::LineIndex,
};

mod pages;

/// The maximum size of a configuration file, in bytes. Real files have a few thousand bytes.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// The maximum length of an XML declaration, in characters.
const DECLARATION_MAX: usize = 200;

/// Decodes a configuration file. `file` is the name to use in diagnostics. If the file had to be
/// converted to UTF-8, its XML declaration is updated to say so.
///
/// # Errors
/// Fails if the file has more than [`TEXT_BYTES_MAX`] bytes or an unknown encoding. For an unknown
/// encoding, the error gives the position of the first byte that is not UTF-8.
pub fn decode(file: &Path, bytes: Vec<u8>) -> Result<String, ConfigErrors> {
    let mut report = DiagnosticReport::new(file);
    if bytes.len() > TEXT_BYTES_MAX {
        too_large(&mut report);
        return Err(ConfigErrors(report.into_diagnostics()));
    }
    let bytes = match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => return Ok(text),
        Ok(text) => text.into_bytes(),
        Err(error) => error.into_bytes(),
    };
    if let Some(text) = from_utf_16(&bytes).or_else(|| from_code_page(&bytes)) {
        return Ok(as_utf_8(text));
    }
    let good = match std::str::from_utf8(&bytes) {
        Ok(text) => text.find('\0').unwrap_or(text.len()),
        Err(error) => error.valid_up_to(),
    };
    let begin = String::from_utf8_lossy(&bytes[..good]);
    let at = LineIndex::new(&begin).position(begin.len());
    let wide = bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]);
    let byte = bytes.get(good).copied().unwrap_or_default();
    let (message, remedy) = if wide || byte == 0 {
        let remedy = "save it as UTF-8, or: iconv -f UTF-16 -t UTF-8 OLD > NEW";
        ("the file is UTF-16 with invalid characters, or is not a text file".to_owned(), remedy)
    } else {
        let remedy = "save it as UTF-8, or: iconv -f ISO-8859-1 -t UTF-8 OLD > NEW";
        (format!("the byte 0x{byte:02x} is not UTF-8"), remedy)
    };
    report.error(at, message, remedy);
    Err(ConfigErrors(report.into_diagnostics()))
}

/// Decodes UTF-16 text that begins with a byte order mark or with `<`.
fn from_utf_16(bytes: &[u8]) -> Option<String> {
    let (little, rest) = match bytes {
        [0xff, 0xfe, rest @ ..] => (true, rest),
        [0xfe, 0xff, rest @ ..] => (false, rest),
        [b'<', 0, ..] => (true, bytes),
        [0, b'<', ..] => (false, bytes),
        _ => return None,
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    let units = pairs.iter().map(|pair| match little {
        true => u16::from_le_bytes(*pair),
        false => u16::from_be_bytes(*pair),
    });
    let text: Result<String, _> = char::decode_utf16(units).collect();
    text.ok().filter(|text| !text.contains('\0'))
}

/// Decodes text in the code page that its XML declaration names.
fn from_code_page(bytes: &[u8]) -> Option<String> {
    let begin: String = bytes.iter().take(DECLARATION_MAX).map(|byte| char::from(*byte)).collect();
    let text = pages::text(&begin[declared_encoding(&begin)?], bytes)?;
    (!text.contains(['\0', '\u{fffd}'])).then_some(text)
}

/// Returns the byte range of the encoding name in the XML declaration: `<?xml version="1.0"
/// encoding="HERE"?>`.
fn declared_encoding(text: &str) -> Option<Range<usize>> {
    let end =
        text.find("?>").filter(|_| text.trim_start_matches('\u{feff}').starts_with("<?xml"))?;
    let text = &text[..end];
    let at = text.find("encoding")? + "encoding".len();
    let value = text[at..].trim_start().strip_prefix('=')?.trim_start();
    let quote = value.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    let from = end - value.len() + 1;
    Some(from..from + value[1..].find(quote)?)
}

fn as_utf_8(mut text: String) -> String {
    if let Some(place) = declared_encoding(&text) {
        text.replace_range(place, "UTF-8");
    }
    text
}

/// Reports a file that is too large to be read.
pub(crate) fn too_large(report: &mut DiagnosticReport<'_>) {
    let message = format!("the file has more than {TEXT_BYTES_MAX} bytes");
    let at = TextPosition { line: 1, column: 1 };
    report.error(at, message, "this cannot be a configuration file");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(bytes: &[u8]) -> String {
        decode(Path::new("u.xml"), bytes.to_vec()).expect_err("no text").to_string()
    }

    #[test]
    fn utf_8_is_returned_unchanged() {
        let text = "\u{feff}<!-- caf\u{e9} -->";
        assert_eq!(decode(Path::new("u.xml"), text.as_bytes().to_vec()).as_deref(), Ok(text));
    }

    #[test]
    fn unknown_encodings_are_reported_with_the_position_and_a_conversion_command() {
        assert_eq!(
            refused(b"<safe>\n<!-- \xc3\xa9 caf\xe9 -->"),
            "u.xml:2:11: error: the byte 0xe9 is not UTF-8 (save it as UTF-8, or: iconv -f \
             ISO-8859-1 -t UTF-8 OLD > NEW)"
        );
        // Three cases: UTF-16 that ends in the middle of a character, an unknown code page, and a
        // byte that the declared code page does not define.
        assert!(refused(b"\xff\xfe<\0s").contains("is UTF-16"));
        for page in ["x-none", "windows-1252"] {
            let text = format!("<?xml version='1.0' encoding='{page}'?><safe/>");
            let error_text = refused(&[text.as_bytes(), b"\x81"].concat());
            assert!(error_text.contains("the byte 0x81 is not UTF-8"), "{error_text}");
        }
    }

    #[test]
    fn files_from_windows_are_read_in_their_own_encoding() {
        let text = |page: &str| {
            format!("<?xml version=\"1.0\" encoding=\"{page}\"?>\r\n<a b=\"\u{e9}\"/>")
        };
        let read = |bytes: Vec<u8>| decode(Path::new("u.xml"), bytes);
        let wide = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        for marked in ["\u{feff}", ""] {
            let utf_16 = format!("{marked}{}", text("UTF-16"));
            for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(read(wide(&utf_16, bytes)), Ok(text("UTF-8")));
            }
        }
        for page in ["windows-1252", "ISO-8859-1"] {
            let bytes = text(page).chars().map(|c| u8::try_from(c).expect("Latin")).collect();
            assert_eq!(read(bytes), Ok(text("UTF-8")));
        }
        // An editor has saved the file as UTF-8 without updating the declaration.
        assert_eq!(read(text("windows-1252").into_bytes()), Ok(text("windows-1252")));
    }

    #[test]
    fn a_file_that_is_too_large_is_refused() {
        let found = refused(&vec![b' '; TEXT_BYTES_MAX + 1]);
        assert!(found.starts_with("u.xml:1:1: error: the file has more than 1048576"), "{found}");
    }
}
