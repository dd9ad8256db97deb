//! Detects failover rules written in Lua and rejects them. The error message shows the equivalent
//! rule in language 1, the declarative rule syntax that Havre supports.
//!
//! Lua is rejected because a Lua program can do anything. Nobody could tell from the configuration
//! how it behaves in a failure, or how much time and memory it needs. The Lua forms in SafeKit's
//! documentation are just tables of conditions, which language 1 can express too. See
//! docs/user/checkers.md.

use super::RuleError;

/// Returns whether the text appears to be written in Lua.
pub(super) fn looks_like(text: &str) -> bool {
    let start = text.trim_start();
    start.starts_with("--") || text.contains("if_then") || text.contains("Rules.disable")
}

/// Returns one error for each Lua rule in the text, with the equivalent rule in language 1. If no
/// rule is recognised, returns a single generic error.
pub(super) fn refusal(text: &str) -> Vec<RuleError> {
    let mut errors = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let found = translated(line).or_else(|| disabled(line));
        let Some((offset, remedy)) = found else { continue };
        let column = line[..offset].chars().count() + 1;
        errors.push(RuleError {
            line: u32::try_from(number + 1).unwrap_or(u32::MAX),
            column: u32::try_from(column).unwrap_or(u32::MAX),
            message: "rules in Lua are not supported".to_owned(),
            remedy,
        });
    }
    if errors.is_empty() {
        errors.push(RuleError {
            line: 1,
            column: 1,
            message: "rules in Lua are not supported".to_owned(),
            remedy: "write each rule in the form `label: if (class.id == down) then action();`"
                .to_owned(),
        });
    }
    errors
}

/// Translates `label = if_then("resource", "state", Action.verb)` into language 1. Returns the
/// offset of the call in `line` and the remedy.
fn translated(line: &str) -> Option<(usize, String)> {
    let call = line.find("if_then")?;
    let (head, rest) = line.split_at(call);
    let inner = rest.split_once('(')?.1.split(')').next()?;
    let parts: Vec<&str> =
        inner.split(',').map(|part| part.trim().trim_matches(['"', '\''])).collect();
    let [resource, state, action] = parts.as_slice() else { return None };
    let action = action.strip_prefix("Action.")?.to_lowercase();
    let head = head.trim_end().trim_end_matches('=').trim_end();
    let word = |c: char| c.is_alphanumeric() || c == '_';
    let label = head.rsplit(|c| !word(c)).next().filter(|l| !l.is_empty()).unwrap_or("rule");
    Some((call, format!("write: {label}: if ({resource} == {state}) then {action}();")))
}

/// Recognises `Rules.disable("label")`. Returns the offset of the call in `line` and the remedy.
fn disabled(line: &str) -> Option<(usize, String)> {
    let call = line.find("Rules.disable")?;
    let label = line[call..].split(['"', '\'']).nth(1)?;
    let remedy = format!(
        "to disable {label}, set action=\"noaction\" on its checker, or replace the default rule \
         by writing your own rule with that label"
    );
    Some((call, remedy))
}
