//! Tables of code pages, for XML files from Windows and from older systems. Each table lists the
//! characters of the bytes from 0x80 upwards. A byte that the code page does not define maps to
//! U+FFFD.
//!
//! As in browsers, ISO-8859-1 is decoded as windows-1252, which has letters where ISO-8859-1 has
//! control characters (WHATWG Encoding Standard, section 4.2).
//!
//! Generated with Python's codecs: `bytes(range(128, 256)).decode(NAME, "replace")`.

/// One pair for each code page: its possible names in an XML declaration, and the characters of the
/// bytes from 0x80 upwards.
const PAGES: [(&[&str], &str); 8] = [
    (
        &["windows-1250", "cp1250", "x-cp1250"],
        "€\u{fffd}‚\u{fffd}„…†‡\u{fffd}‰Š‹ŚŤŽŹ\
         \u{fffd}‘’“”•–—\u{fffd}™š›śťžź\
         \u{a0}ˇ˘Ł¤Ą¦§¨©Ş«¬\u{ad}®Ż\
         °±˛ł´µ¶·¸ąş»Ľ˝ľż\
         ŔÁÂĂÄĹĆÇČÉĘËĚÍÎĎ\
         ĐŃŇÓÔŐÖ×ŘŮÚŰÜÝŢß\
         ŕáâăäĺćçčéęëěíîď\
         đńňóôőö÷řůúűüýţ˙",
    ),
    (
        &["windows-1251", "cp1251", "x-cp1251"],
        "ЂЃ‚ѓ„…†‡€‰Љ‹ЊЌЋЏ\
         ђ‘’“”•–—\u{fffd}™љ›њќћџ\
         \u{a0}ЎўЈ¤Ґ¦§Ё©Є«¬\u{ad}®Ї\
         °±Ііґµ¶·ё№є»јЅѕї\
         АБВГДЕЖЗИЙКЛМНОП\
         РСТУФХЦЧШЩЪЫЬЭЮЯ\
         абвгдежзийклмноп\
         рстуфхцчшщъыьэюя",
    ),
    (
        &[
            "windows-1252",
            "cp1252",
            "x-cp1252",
            "iso-8859-1",
            "iso8859-1",
            "latin1",
            "latin-1",
            "us-ascii",
            "ascii",
        ],
        "€\u{fffd}‚ƒ„…†‡ˆ‰Š‹Œ\u{fffd}Ž\u{fffd}\
         \u{fffd}‘’“”•–—˜™š›œ\u{fffd}žŸ\
         \u{a0}¡¢£¤¥¦§¨©ª«¬\u{ad}®¯\
         °±²³´µ¶·¸¹º»¼½¾¿\
         ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏ\
         ÐÑÒÓÔÕÖ×ØÙÚÛÜÝÞß\
         àáâãäåæçèéêëìíîï\
         ðñòóôõö÷øùúûüýþÿ",
    ),
    (
        &["windows-1253", "cp1253"],
        "€\u{fffd}‚ƒ„…†‡\u{fffd}‰\u{fffd}‹\u{fffd}\u{fffd}\u{fffd}\u{fffd}\
         \u{fffd}‘’“”•–—\u{fffd}™\u{fffd}›\u{fffd}\u{fffd}\u{fffd}\u{fffd}\
         \u{a0}΅Ά£¤¥¦§¨©\u{fffd}«¬\u{ad}®―\
         °±²³΄µ¶·ΈΉΊ»Ό½ΎΏ\
         ΐΑΒΓΔΕΖΗΘΙΚΛΜΝΞΟ\
         ΠΡ\u{fffd}ΣΤΥΦΧΨΩΪΫάέήί\
         ΰαβγδεζηθικλμνξο\
         πρςστυφχψωϊϋόύώ\u{fffd}",
    ),
    (
        &["windows-1254", "cp1254", "iso-8859-9", "latin5"],
        "€\u{fffd}‚ƒ„…†‡ˆ‰Š‹Œ\u{fffd}\u{fffd}\u{fffd}\
         \u{fffd}‘’“”•–—˜™š›œ\u{fffd}\u{fffd}Ÿ\
         \u{a0}¡¢£¤¥¦§¨©ª«¬\u{ad}®¯\
         °±²³´µ¶·¸¹º»¼½¾¿\
         ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏ\
         ĞÑÒÓÔÕÖ×ØÙÚÛÜİŞß\
         àáâãäåæçèéêëìíîï\
         ğñòóôõö÷øùúûüışÿ",
    ),
    (
        &["windows-1257", "cp1257"],
        "€\u{fffd}‚\u{fffd}„…†‡\u{fffd}‰\u{fffd}‹\u{fffd}¨ˇ¸\
         \u{fffd}‘’“”•–—\u{fffd}™\u{fffd}›\u{fffd}¯˛\u{fffd}\
         \u{a0}\u{fffd}¢£¤\u{fffd}¦§Ø©Ŗ«¬\u{ad}®Æ\
         °±²³´µ¶·ø¹ŗ»¼½¾æ\
         ĄĮĀĆÄÅĘĒČÉŹĖĢĶĪĻ\
         ŠŃŅÓŌÕÖ×ŲŁŚŪÜŻŽß\
         ąįāćäåęēčéźėģķīļ\
         šńņóōõö÷ųłśūüżž˙",
    ),
    (
        &["iso-8859-2", "latin2", "latin-2"],
        "\u{80}\u{81}\u{82}\u{83}\u{84}\u{85}\u{86}\u{87}\u{88}\u{89}\u{8a}\u{8b}\u{8c}\
         \u{8d}\u{8e}\u{8f}\
         \u{90}\u{91}\u{92}\u{93}\u{94}\u{95}\u{96}\u{97}\u{98}\u{99}\u{9a}\u{9b}\u{9c}\
         \u{9d}\u{9e}\u{9f}\
         \u{a0}Ą˘Ł¤ĽŚ§¨ŠŞŤŹ\u{ad}ŽŻ\
         °ą˛ł´ľśˇ¸šşťź˝žż\
         ŔÁÂĂÄĹĆÇČÉĘËĚÍÎĎ\
         ĐŃŇÓÔŐÖ×ŘŮÚŰÜÝŢß\
         ŕáâăäĺćçčéęëěíîď\
         đńňóôőö÷řůúűüýţ˙",
    ),
    (
        &["iso-8859-15", "latin9", "latin-9"],
        "\u{80}\u{81}\u{82}\u{83}\u{84}\u{85}\u{86}\u{87}\u{88}\u{89}\u{8a}\u{8b}\u{8c}\
         \u{8d}\u{8e}\u{8f}\
         \u{90}\u{91}\u{92}\u{93}\u{94}\u{95}\u{96}\u{97}\u{98}\u{99}\u{9a}\u{9b}\u{9c}\
         \u{9d}\u{9e}\u{9f}\
         \u{a0}¡¢£€¥Š§š©ª«¬\u{ad}®¯\
         °±²³Žµ¶·ž¹º»ŒœŸ¿\
         ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏ\
         ÐÑÒÓÔÕÖ×ØÙÚÛÜÝÞß\
         àáâãäåæçèéêëìíîï\
         ðñòóôõö÷øùúûüýþÿ",
    ),
];

/// Decodes `bytes` with the named code page. Returns `None` if the code page is unknown.
pub(super) fn text(name: &str, bytes: &[u8]) -> Option<String> {
    let known = |names: &&[&str]| names.iter().any(|known| known.eq_ignore_ascii_case(name));
    let (_, upper) = PAGES.iter().find(|(names, _)| known(names))?;
    let upper: Vec<char> = upper.chars().collect();
    let letter = |byte: &u8| match byte.checked_sub(0x80) {
        None => char::from(*byte),
        Some(place) => upper[usize::from(place)],
    };
    Some(bytes.iter().map(letter).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_page_has_128_characters_and_known_letters() {
        assert!(PAGES.iter().all(|(_, upper)| upper.chars().count() == 128));
        for (name, byte, letter) in [
            ("Windows-1252", 0x80, '\u{20ac}'),
            ("ISO-8859-1", 0xe9, '\u{e9}'),
            ("iso-8859-15", 0xa4, '\u{20ac}'),
            ("windows-1251", 0xc0, '\u{410}'),
            ("iso-8859-2", 0xb1, '\u{105}'),
        ] {
            let expected = format!("<{letter}");
            assert_eq!(text(name, &[b'<', byte]).as_deref(), Some(expected.as_str()), "{name}");
        }
        assert_eq!(text("EBCDIC-CP-US", b""), None);
    }
}
