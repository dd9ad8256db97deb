//! The `<custom>` checker runs a program that the module provides. The program reports the state of
//! a resource through its exit status or by calling `havre set -r`.

use serde::{Deserialize, Serialize};

use super::{
    ACTIONS, CheckerDefinition, CheckerKind, CheckerRule, CheckerSpec, IDENT, LaboratoryTarget,
    ProbeContext, SHARED, ScenarioSpec, WHEN,
};
use crate::{
    config::{
        error::DiagnosticReport,
        module::{CheckAction, CheckerClass},
        read::ElementReader,
        schema::{AttributeSpec as A, ElementOccurrence, ElementSpec as E, ValueKind, seconds},
    },
    probe::Probe,
};

static SPEC: CheckerSpec = CheckerSpec {
    element: E::new(
        "custom",
        "Runs your own checker program. The resource is up if the program exits with status 0. \
         The program may also set the resource with `havre set -r`.",
    )
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        IDENT,
        A::required(
            "when",
            WHEN,
            "When the checker runs: `pre` as long as the module is not stopped, `prim` on the \
             primary, `second` on the secondary, or `both` on every node that has a role.",
        ),
        A::required(
            "exec",
            ValueKind::Filled,
            "Name of the program in the module's `bin` directory.",
        ),
        A::optional(
            "arg",
            ValueKind::Text,
            "",
            "Arguments for the program. They follow the module name and the resource name.",
        ),
        A::default(
            "action",
            ACTIONS,
            "noaction",
            "Action when the check fails. With `when=\"pre\"`, only `wait` and `noaction` are \
             allowed.",
        ),
        A::default(
            "interval",
            seconds(1, 86_400),
            "10",
            "Pause between the program's exit and its next run (Havre's own attribute).",
        ),
        A::default(
            "timeout",
            ValueKind::WordOr("off", &seconds(1, 86_400)),
            "60",
            "Time within which the program must exit or set its resource. Otherwise the program \
             is killed and the resource is down. With `off`, the program may run indefinitely \
             without reporting (Havre's own attribute).",
        ),
        SHARED,
    ]),
    by: "customcheck",
    action: CheckAction::Nothing,
    rule: CheckerRule::Each('c'),
    watches: false,
    of_application: true,
    scenario: Some(ScenarioSpec {
        kind: "custom",
        when: CheckerClass::Pre,
        example: |_| {
            CheckerKind::Custom(CustomChecker { exec: "check".to_owned(), args: Vec::new() })
        },
        target: LaboratoryTarget::Program,
    }),
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomChecker {
    /// The name of the program in the module's `bin` directory.
    pub exec: String,
    /// The program's arguments. They follow the module name and the resource name.
    pub args: Vec<String>,
}

impl CheckerDefinition for CustomChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, report: &mut DiagnosticReport<'_>) -> Option<Self> {
        let exec = view.word("exec")?.to_owned();
        if exec.split(['/', '\\']).any(|part| part == "..") {
            let message = format!("exec=\"{exec}\" must not contain ..");
            report.error(
                view.at_attribute("exec"),
                message,
                "put the program into the module's bin directory",
            );
        }
        let args = split_arguments(view.text("arg")).unwrap_or_else(|| {
            report.error(
                view.at_attribute("arg"),
                "arg: a quote is not closed",
                "add the closing quote",
            );
            Vec::new()
        });
        Some(Self { exec, args })
    }

    fn probe(&self, context: &ProbeContext<'_>) -> Probe {
        let mut args = vec![context.module.to_owned(), context.resource.to_owned()];
        args.extend(self.args.iter().cloned());
        Probe::Program { exec: self.exec.clone(), args }
    }
}

/// Splits a command line into arguments at white space, except inside `"` or `'` quotes. Returns
/// `None` if a quote is not closed.
fn split_arguments(text: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    let (mut word, mut begun, mut quote) = (String::new(), false, None);
    for character in text.chars() {
        match quote {
            Some(end) if character == end => quote = None,
            Some(_) => word.push(character),
            None if matches!(character, '"' | '\'') => {
                quote = Some(character);
                begun = true;
            }
            None if character.is_whitespace() => {
                if begun {
                    found.push(std::mem::take(&mut word));
                }
                begun = false;
            }
            None => {
                word.push(character);
                begun = true;
            }
        }
    }
    if begun {
        found.push(word);
    }
    quote.is_none().then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_split_at_white_space_outside_quotes() {
        let cut = |text| split_arguments(text).expect("quotes match");
        assert_eq!(cut("  -u a\tb "), ["-u", "a", "b"]);
        assert_eq!(cut("'a b' \"it's\" x'y z' ''"), ["a b", "it's", "xy z", ""]);
        assert_eq!(cut(""), Vec::<String>::new());
        assert_eq!(split_arguments("a 'b"), None);
    }
}
