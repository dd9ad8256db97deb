//! Decodes the output of programs. Windows' own programs use the console's code page, which for a
//! new console is the machine's OEM code page. Most other programs use UTF-8.

use windows_sys::Win32::Globalization::{CP_OEMCP, MultiByteToWideChar};

/// Decodes each line as UTF-8 if it is valid UTF-8, and otherwise with the OEM code page. This
/// works because text in a code page is hardly ever valid UTF-8.
pub fn decode(bytes: &[u8]) -> String {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.map(|line| decode_line(line, CP_OEMCP)).collect()
}

fn decode_line(line: &[u8], page: u32) -> String {
    let line = line.strip_prefix(b"\xff\xfe").unwrap_or(line);
    let text = str::from_utf8(line).map_or_else(|_| convert(line, page), str::to_owned);
    // A few tools print UTF-16. Removing the zeros makes its ASCII characters readable.
    text.replace(['\0', '\u{feff}'], "")
}

fn convert(bytes: &[u8], page: u32) -> String {
    let mut units = vec![0; bytes.len()];
    let room = i32::try_from(bytes.len()).unwrap_or(i32::MAX);
    // SAFETY: both buffers have at least `room` elements.
    let made =
        unsafe { MultiByteToWideChar(page, 0, bytes.as_ptr(), room, units.as_mut_ptr(), room) };
    match usize::try_from(made) {
        Ok(made @ 1..) => String::from_utf16_lossy(&units[..made]),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_pages_and_unicode_become_the_same_text() {
        assert_eq!(decode_line(b"d\x82marr\x82", 850), "d\u{e9}marr\u{e9}");
        assert_eq!(decode_line("d\u{e9}marr\u{e9}".as_bytes(), 850), "d\u{e9}marr\u{e9}");
        assert_eq!(decode_line(b"\x93\xfa\x96\x7b", 932), "\u{65e5}\u{672c}");
        assert_eq!(decode(b"\xff\xfeo\0k\0\n\0"), "ok\n");
    }
}
