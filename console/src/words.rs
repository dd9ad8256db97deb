//! Support for texts in English, French, German and Spanish. A text does not compile if it lacks a
//! language, or if one of its translations lacks a placeholder.

use std::time::Duration;

use axum::{
    extract::FromRequestParts,
    http::{
        HeaderMap,
        header::{ACCEPT_LANGUAGE, COOKIE},
        request::Parts,
    },
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum Language {
    #[default]
    En,
    Fr,
    De,
    Es,
}

/// Generates one function for each text. The entry `name(value, ...) "English {value}" "French"
/// "German" "Spanish";` becomes `name(language, value, ...) -> String`.
macro_rules! words {
    ($($name:ident($($value:ident),*) $en:literal $fr:literal $de:literal $es:literal;)*) => {$(
        // The command line uses a few of these functions.
        #[allow(unreachable_pub)]
        pub fn $name(
            language: $crate::words::Language,
            $($value: impl std::fmt::Display),*
        ) -> String {
            use $crate::words::Language;
            // A non-generic inner function, so that the body is compiled once for all value types.
            fn text(language: Language, $($value: &dyn std::fmt::Display),*) -> String {
                match language {
                    Language::En => format!($en, $($value = $value),*),
                    Language::Fr => format!($fr, $($value = $value),*),
                    Language::De => format!($de, $($value = $value),*),
                    Language::Es => format!($es, $($value = $value),*),
                }
            }
            text(language, $(&$value),*)
        }
    )*};
}
pub(crate) use words;

impl Language {
    pub(crate) const ALL: [Self; 4] = [Self::En, Self::Fr, Self::De, Self::Es];

    pub const fn code(self) -> &'static str {
        ["en", "fr", "de", "es"][self as usize]
    }

    pub(crate) const fn own_name(self) -> &'static str {
        ["English", "Français", "Deutsch", "Español"][self as usize]
    }

    /// Returns the language that the user selected on a page, or else the first supported language
    /// in the browser's `Accept-Language`.
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let accepted = headers.get(ACCEPT_LANGUAGE).and_then(|value| value.to_str().ok());
        let wanted = cookie(headers, "havre-language").into_iter();
        let mut wanted = wanted.chain(accepted.unwrap_or_default().split(','));
        let known = |tag: &str| {
            let code = tag.trim().split(['-', ';']).next()?;
            Self::ALL.into_iter().find(|language| language.code().eq_ignore_ascii_case(code))
        };
        wanted.find_map(known).unwrap_or_default()
    }

    /// Formats a number as `4.1` or `4,1`. Numbers from 10 on are rounded to integers.
    fn number(self, number: f64) -> String {
        let text = if number < 9.95 { format!("{number:.1}") } else { format!("{number:.0}") };
        let text = text.trim_end_matches(".0");
        if self == Self::En { text.to_owned() } else { text.replace('.', ",") }
    }

    /// Formats a duration as `4.1 s`, `12 min` or `3 h`.
    pub(crate) fn span(self, span: Duration) -> String {
        match span.as_secs() {
            0..120 => format!("{} s", self.number(span.as_secs_f64())),
            seconds @ 120..7_200 => format!("{} min", seconds / 60),
            seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
            seconds => days(self, seconds / 86_400),
        }
    }

    /// Formats a size as `1.3 GiB`.
    pub(crate) fn bytes(self, count: u64) -> String {
        let power = (count.max(1).ilog2() / 10).min(5);
        let prefix = ["", "Ki", "Mi", "Gi", "Ti", "Pi"][power as usize];
        let unit = if self == Self::Fr { 'o' } else { 'B' };
        format!("{} {prefix}{unit}", self.number(count as f64 / (1u64 << (10 * power)) as f64))
    }
}

words! {
    days(count) "{count} days" "{count} jours" "{count} Tage" "{count} días";
}

pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut pairs = lines.flat_map(|line| line.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

impl<S: Sync> FromRequestParts<S> for Language {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        Ok(Self::of(&parts.headers))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selected_language_takes_precedence_over_the_browser_languages() {
        let mut headers = HeaderMap::new();
        assert_eq!(Language::of(&headers), Language::En);
        headers.insert(ACCEPT_LANGUAGE, "ja, de-CH;q=0.9, en;q=0.8".parse().expect("a header"));
        assert_eq!(Language::of(&headers), Language::De);
        headers.insert(COOKIE, "a=b; havre-language=es".parse().expect("a header"));
        assert_eq!(Language::of(&headers), Language::Es);
    }

    #[test]
    fn amounts_are_formatted_for_each_language() {
        assert_eq!(Language::En.bytes(0), "0 B");
        assert_eq!(Language::Fr.bytes(1536 << 20), "1,5 Gio");
        assert_eq!(Language::En.bytes(100 << 20), "100 MiB");
        assert_eq!(Language::De.span(Duration::from_millis(4_100)), "4,1 s");
        assert_eq!(Language::Es.span(Duration::from_secs(300_000)), "3 días");
    }
}
