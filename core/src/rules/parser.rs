//! Parses the text of failover rules. All errors are reported in one pass, each with its position.
//!
//! ```text
//! rules   = { label ":" "if" "(" or ")" "then" what ";" }
//! or      = and { "||" and }              and = unary { "&&" unary }
//! unary   = "!" unary | "(" or ")" | subject ("==" | "!=") state
//! subject = "cluster" "(" ")" | ["local." | "remote."] ["0/" | "1/"] class "." (id | "?" | "*")
//! what    = action ["(" ")"] | class "." id "=" state
//! ```

use std::collections::BTreeSet;

use super::{
    FailoverRule, RULES_MAX, ResourceReference, ResourceSelection, RuleAction, RuleCondition,
    RuleEffect, RuleError,
    lexer::{ERRORS_MAX, Token, TokenKind, split},
    lua,
};
use crate::resource::{ResourceError, ResourceName, ResourceSide, ResourceState};

/// The maximum nesting depth of conditions. The limit is needed because the parser recurses for
/// each level.
const DEPTH_MAX: u32 = 32;

const ACTIONS: [RuleAction; 6] = [
    RuleAction::Stop,
    RuleAction::StopStart,
    RuleAction::Wait,
    RuleAction::Restart,
    RuleAction::Swap,
    RuleAction::Wakeup,
];

/// Parses rules written in language 1, SafeKit's declarative rule syntax.
///
/// # Errors
/// Returns all errors in the text, in order. Rules in Lua are rejected, with advice on what to
/// write instead.
pub fn parse(text: &str) -> Result<Vec<FailoverRule>, Vec<RuleError>> {
    Ok(parse_with_places(text)?.into_iter().map(|(rule, _)| rule).collect())
}

/// A rule, with the line and column of its label. Both start at 1.
pub type PlacedRule = (FailoverRule, (u32, u32));

/// Works like [`parse`], but also returns the position of each rule.
///
/// # Errors
/// The same as for [`parse`].
pub fn parse_with_places(text: &str) -> Result<Vec<PlacedRule>, Vec<RuleError>> {
    if lua::looks_like(text) {
        return Err(lua::refusal(text));
    }
    let mut errors = Vec::new();
    let tokens = split(text, &mut errors);
    let mut parser = Parser { tokens, at: 0 };
    let mut rules = Vec::new();
    let mut labels = BTreeSet::new();
    while parser.peek().kind != TokenKind::End && errors.len() < ERRORS_MAX {
        let start = parser.peek().clone();
        match parser.rule() {
            Ok(rule) => {
                if !labels.insert(rule.label.clone()) {
                    let message = format!("two rules are labelled \"{}\"", rule.label);
                    errors.push(error(&start, message, "give each rule its own label"));
                } else if rules.len() == RULES_MAX {
                    let message = format!("more than {RULES_MAX} rules");
                    errors.push(error(&start, message, "merge some rules with ||"));
                    break;
                }
                rules.push((rule, (start.line, start.column)));
            }
            Err(wrong) => {
                errors.push(wrong);
                parser.skip_rule();
            }
        }
    }
    errors.sort_by_key(|e| (e.line, e.column));
    if errors.is_empty() { Ok(rules) } else { Err(errors) }
}

fn error(at: &Token, message: impl Into<String>, remedy: impl Into<String>) -> RuleError {
    let (message, remedy) = (message.into(), remedy.into());
    RuleError { line: at.line, column: at.column, message, remedy }
}

struct Parser {
    /// The tokens. The last one is always [`TokenKind::End`].
    tokens: Vec<Token>,
    at: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        &self.tokens[self.at]
    }

    fn take(&mut self) -> Token {
        let token = self.tokens[self.at].clone();
        self.at = (self.at + 1).min(self.tokens.len() - 1);
        token
    }

    fn take_if(&mut self, kind: &TokenKind) -> bool {
        let is = self.peek().kind == *kind;
        if is {
            self.take();
        }
        is
    }

    fn expect(&mut self, kind: &TokenKind, remedy: &str) -> Result<Token, RuleError> {
        if self.peek().kind == *kind {
            return Ok(self.take());
        }
        let found = self.peek();
        let message = format!("{} is expected here, not {}", kind.shown(), found.kind.shown());
        Err(error(found, message, remedy))
    }

    fn word(&mut self, what: &str, remedy: &str) -> Result<(Token, String), RuleError> {
        let token = self.take();
        match &token.kind {
            TokenKind::Word(word) => {
                let word = word.clone();
                Ok((token, word))
            }
            other => {
                let message = format!("{what} is expected here, not {}", other.shown());
                Err(error(&token, message, remedy))
            }
        }
    }

    fn keyword(&mut self, wanted: &str) -> Result<(), RuleError> {
        let remedy = "a rule has the form `label: if ( condition ) then action();`";
        let (token, word) = self.word(&format!("\"{wanted}\""), remedy)?;
        if word == wanted {
            return Ok(());
        }
        Err(error(&token, format!("\"{wanted}\" is expected here, not \"{word}\""), remedy))
    }

    /// Skips the rest of an invalid rule, up to and including its semicolon.
    fn skip_rule(&mut self) {
        while !matches!(self.take().kind, TokenKind::Semicolon | TokenKind::End) {}
    }

    fn rule(&mut self) -> Result<FailoverRule, RuleError> {
        let (token, label) = self.word("a label", "begin the rule with: label: if")?;
        if label.contains('.') {
            let remedy = "use letters, digits, - and _";
            return Err(error(&token, format!("\"{label}\" is not a valid label"), remedy));
        }
        self.expect(&TokenKind::Colon, "put a colon after the label")?;
        self.keyword("if")?;
        self.expect(&TokenKind::Open, "put the condition in parentheses")?;
        let when = self.any_of(0)?;
        self.expect(&TokenKind::Close, "close the condition, or join conditions with && or ||")?;
        self.keyword("then")?;
        let then = self.what()?;
        self.expect(&TokenKind::Semicolon, "end the rule with a semicolon")?;
        Ok(FailoverRule { label, when, then })
    }

    fn what(&mut self) -> Result<RuleEffect, RuleError> {
        let names = "stop(), stopstart(), wait(), restart(), swap() or wakeup()";
        let (token, word) = self.word("an action", &format!("write {names}"))?;
        if self.take_if(&TokenKind::Assign) {
            let name: ResourceName = word.parse().map_err(|wrong: ResourceError| {
                error(&token, wrong.to_string(), "write class.id")
            })?;
            // Assignments to resources of class `proc` are still accepted, because the first
            // release accepted them. They have no effect, because the process checker overwrites
            // the state.
            if name.is_own() && name.class() != "proc" {
                let message = format!("{name} is a built-in resource and cannot be assigned");
                return Err(error(&token, message, "assign only to resources of class custom"));
            }
            return Ok(RuleEffect::Assign(name, self.state()?));
        }
        let Some(action) = ACTIONS.into_iter().find(|action| action.word() == word) else {
            return Err(error(
                &token,
                format!("\"{word}\" is not an action"),
                format!("write {names}"),
            ));
        };
        if self.take_if(&TokenKind::Open) {
            self.expect(&TokenKind::Close, "actions take no arguments")?;
        }
        Ok(RuleEffect::Act(action))
    }

    fn state(&mut self) -> Result<ResourceState, RuleError> {
        let (token, word) = self.word("a state", "write up, down, init or unknown")?;
        word.parse().map_err(|wrong: ResourceError| {
            error(&token, wrong.to_string(), "write up, down, init or unknown")
        })
    }

    fn any_of(&mut self, depth: u32) -> Result<RuleCondition, RuleError> {
        let mut parts = vec![self.all_of(depth)?];
        while self.take_if(&TokenKind::Or) {
            parts.push(self.all_of(depth)?);
        }
        Ok(one_or(parts, RuleCondition::Or))
    }

    fn all_of(&mut self, depth: u32) -> Result<RuleCondition, RuleError> {
        let mut parts = vec![self.unary(depth)?];
        while self.take_if(&TokenKind::And) {
            parts.push(self.unary(depth)?);
        }
        Ok(one_or(parts, RuleCondition::And))
    }

    fn unary(&mut self, depth: u32) -> Result<RuleCondition, RuleError> {
        if depth == DEPTH_MAX {
            let message = format!("conditions are nested more than {DEPTH_MAX} deep");
            return Err(error(self.peek(), message, "split the rule into several rules"));
        }
        if self.take_if(&TokenKind::Not) {
            return Ok(RuleCondition::Not(Box::new(self.unary(depth + 1)?)));
        }
        if self.take_if(&TokenKind::Open) {
            let inner = self.any_of(depth + 1)?;
            self.expect(&TokenKind::Close, "close the parenthesis")?;
            return Ok(inner);
        }
        let remedy = "compare a resource with a state: ping.gw == down";
        let (token, word) = self.word("a resource", remedy)?;
        let cluster = word == "cluster" && self.take_if(&TokenKind::Open);
        if cluster {
            self.expect(&TokenKind::Close, "cluster() takes no arguments")?;
        }
        let operator = self.take();
        let equal = match operator.kind {
            TokenKind::Equal => true,
            TokenKind::NotEqual => false,
            TokenKind::Assign => {
                return Err(error(
                    &operator,
                    "\"=\" is an assignment, not a comparison",
                    "write ==",
                ));
            }
            ref other => {
                let message = format!("== or != is expected here, not {}", other.shown());
                return Err(error(&operator, message, remedy));
            }
        };
        let state = self.state()?;
        if cluster {
            return Ok(RuleCondition::Cluster { equal, state });
        }
        Ok(RuleCondition::Compare { reference: reference(&token, &word)?, equal, state })
    }
}

fn one_or(
    mut parts: Vec<RuleCondition>,
    join: fn(Vec<RuleCondition>) -> RuleCondition,
) -> RuleCondition {
    match (parts.len(), parts.pop()) {
        (1, Some(only)) => only,
        (_, last) => {
            parts.extend(last);
            join(parts)
        }
    }
}

fn reference(token: &Token, word: &str) -> Result<ResourceReference, RuleError> {
    let (side, rest) = match word.split_once('.') {
        Some(("local", rest)) => (ResourceSide::Local, rest),
        Some(("remote", rest)) => (ResourceSide::Remote, rest),
        _ => (ResourceSide::Local, word),
    };
    let rest = rest.strip_prefix("0/").or_else(|| rest.strip_prefix("1/")).unwrap_or(rest);
    let pick = match rest.split_once('.') {
        Some((class, "?")) if !class.is_empty() => ResourceSelection::Any,
        Some((class, "*")) if !class.is_empty() => ResourceSelection::All,
        _ => {
            let name: ResourceName = rest.parse().map_err(|wrong: ResourceError| {
                error(token, wrong.to_string(), "write class.id")
            })?;
            ResourceSelection::One(name.id().to_owned())
        }
    };
    let class = rest.split('.').next().unwrap_or_default().to_owned();
    if matches!(class.as_str(), "local" | "remote") {
        let message = format!("\"{class}\" selects a node and is not a resource class");
        return Err(error(token, message, "write class.id, local.class.id or remote.class.id"));
    }
    Ok(ResourceReference { side, class, pick })
}
