//! Splits the text of failover rules into tokens, each with its line and column.

use super::RuleError;

/// The maximum number of errors that are reported for one text.
pub(super) const ERRORS_MAX: usize = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A keyword, a label or the name of a resource.
    Word(String),
    Colon,
    Semicolon,
    Open,
    Close,
    Not,
    And,
    Or,
    Equal,
    NotEqual,
    Assign,
    /// The end of the text.
    End,
}

impl TokenKind {
    /// Returns the token as it is quoted in error messages.
    pub(super) fn shown(&self) -> String {
        match self {
            Self::Word(word) => format!("\"{word}\""),
            Self::Colon => "\":\"".into(),
            Self::Semicolon => "\";\"".into(),
            Self::Open => "\"(\"".into(),
            Self::Close => "\")\"".into(),
            Self::Not => "\"!\"".into(),
            Self::And => "\"&&\"".into(),
            Self::Or => "\"||\"".into(),
            Self::Equal => "\"==\"".into(),
            Self::NotEqual => "\"!=\"".into(),
            Self::Assign => "\"=\"".into(),
            Self::End => "the end".into(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) kind: TokenKind,
    pub(super) line: u32,
    pub(super) column: u32,
}

struct CharacterReader<'t> {
    rest: std::iter::Peekable<std::str::Chars<'t>>,
    line: u32,
    column: u32,
}

impl CharacterReader<'_> {
    fn take(&mut self) -> Option<char> {
        let c = self.rest.next()?;
        if c == '\n' {
            (self.line, self.column) = (self.line + 1, 1);
        } else {
            self.column += 1;
        }
        Some(c)
    }

    fn take_if(&mut self, wanted: char) -> bool {
        self.rest.peek() == Some(&wanted) && self.take().is_some()
    }

    /// Returns the character after the next one, without consuming anything.
    fn second(&self) -> Option<char> {
        self.rest.clone().nth(1)
    }

    fn skip_line(&mut self) {
        while self.rest.peek().is_some_and(|c| *c != '\n') {
            self.take();
        }
    }

    /// Skips to the end of a block comment. Returns `false` if the comment is never closed.
    fn skip_comment(&mut self) -> bool {
        while let Some(c) = self.take() {
            if c == '*' && self.take_if('/') {
                return true;
            }
        }
        false
    }

    fn word(&mut self, first: char) -> String {
        let mut word = String::from(first);
        let mut in_id = false;
        while let Some(&c) = self.rest.peek() {
            // A resource ID allows more characters than a label, because it may be an address, `?`
            // or `*`.
            in_id |= word.ends_with('.');
            let more = self.second().is_some_and(|c| is_word(c) || c == ':');
            let belongs = is_word(c)
                || c == '.'
                || in_id && (c == '?' || c == '*' && word.ends_with('.'))
                || in_id && c == ':' && more
                || c == '/' && matches!(word.rsplit('.').next(), Some("0" | "1"));
            if !belongs {
                break;
            }
            word.push(c);
            self.take();
        }
        word
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '-'
}

/// Splits a text into tokens. Unexpected characters are reported and skipped.
pub(super) fn split(text: &str, errors: &mut Vec<RuleError>) -> Vec<Token> {
    let mut reader = CharacterReader { rest: text.chars().peekable(), line: 1, column: 1 };
    let mut tokens = Vec::new();
    loop {
        let (line, column) = (reader.line, reader.column);
        let mut wrong = |message: String, remedy: &str| {
            if errors.len() < ERRORS_MAX {
                errors.push(RuleError { line, column, message, remedy: remedy.to_owned() });
            }
        };
        let Some(c) = reader.take() else {
            tokens.push(Token { kind: TokenKind::End, line, column });
            return tokens;
        };
        let kind = match c {
            c if c.is_whitespace() => continue,
            '#' => {
                reader.skip_line();
                continue;
            }
            '/' if reader.take_if('/') => {
                reader.skip_line();
                continue;
            }
            '/' if reader.take_if('*') => {
                if !reader.skip_comment() {
                    wrong("a comment is not closed".into(), "close it with */");
                }
                continue;
            }
            ':' => TokenKind::Colon,
            ';' => TokenKind::Semicolon,
            '(' => TokenKind::Open,
            ')' => TokenKind::Close,
            '!' if reader.take_if('=') => TokenKind::NotEqual,
            '!' => TokenKind::Not,
            '=' if reader.take_if('=') => TokenKind::Equal,
            '=' => TokenKind::Assign,
            '&' if reader.take_if('&') => TokenKind::And,
            '|' if reader.take_if('|') => TokenKind::Or,
            '&' | '|' => {
                wrong(format!("a single \"{c}\""), &format!("write {c}{c}"));
                if c == '&' { TokenKind::And } else { TokenKind::Or }
            }
            c if is_word(c) => TokenKind::Word(reader.word(c)),
            c => {
                wrong(format!("unexpected character \"{}\"", c.escape_default()), "remove it");
                continue;
            }
        };
        tokens.push(Token { kind, line, column });
    }
}
