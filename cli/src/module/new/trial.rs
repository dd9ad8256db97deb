//! Generates the `try` folder of a new module, which `havre lab try` reads.

use serde_json::json;

use super::OwnApplication;

pub(super) const CASES: &str = "try/try.toml";

const PREPARE: &str = r#"#!/bin/sh
# Runs as root on each node of the laboratory before the module is installed, with the argument
# "first" or "second". The nodes have the same programs as this machine. Add anything else that the
# application needs here, such as its user, its initial data or an account for the client.
set -e
"#;
const CLIENT_HEAD: &str = r#"#!/bin/sh
# The client of `havre lab try`. It runs on a third machine, and gets each macro as a variable.
#   write N   stores the number, and succeeds only when the application confirms that it is durable
#   read      prints all stored numbers, one on each line
#   ask       succeeds if the application responds; replaces write and read in a farm, or if
#             try.toml has client = "ask"
export N="${2:-}"
case $1 in
"#;
const NO_CHECK: &str = "no command checks that the application responds (--check)";
const CONNECT: &str = r#"exec bash -c ': <"/dev/tcp/$VIRTUAL_IP/$PORT"'"#;
const UNWRITTEN: &str = r#"echo "fill in the command for \"$1\" in try/client" >&2; exit 1"#;

pub(super) fn files(name: &str, own: &OwnApplication) -> Vec<(&'static str, String)> {
    vec![(CASES, cases(name, own)), ("try/prepare", PREPARE.into()), ("try/client", client(own))]
}

/// Returns notes for the user. They say what `havre lab try` cannot test with the generated files,
/// and what the user must fill in.
pub(super) fn gaps(own: &OwnApplication) -> Vec<String> {
    let mut gaps = Vec::new();
    if own.check.is_none() {
        gaps.push(format!("a hang is neither detected nor tested: {NO_CHECK}"));
    }
    if !own.farm && own.write.is_none() {
        gaps.push(String::from(match only_asks(own) {
            true => {
                "data loss is not tested, because try/client only connects; see the comment \
                in that file"
            }
            false => "before you try the module, fill in `write` and `read` in try/client",
        }));
    }
    gaps
}

const fn only_asks(own: &OwnApplication) -> bool {
    own.write.is_none() && !own.ports.is_empty()
}

fn cases(name: &str, own: &OwnApplication) -> String {
    let mut text = format!("[[case]]\nname = \"{name}\"\napplication = \"{name}\"\n");
    if !own.processes.is_empty() {
        // A list of strings has the same syntax in JSON and in TOML.
        text += &format!("processes = {}\n", json!(own.processes));
    }
    if only_asks(own) && !own.farm {
        text += "client = \"ask\"\n";
    }
    if own.check.is_none() {
        text += &format!("skip.hang = \"{NO_CHECK}\"\n");
    }
    text
}

fn client(own: &OwnApplication) -> String {
    let asks = only_asks(own).then_some(CONNECT);
    let mut text = CLIENT_HEAD.to_owned();
    for (verb, command) in
        [("write", own.write.as_deref()), ("read", own.read.as_deref()), ("ask", asks)]
    {
        text.extend(command.map(|command| format!("    {verb})\n        {command}\n        ;;\n")));
    }
    format!("{text}    *) {UNWRITTEN} ;;\nesac\n")
}
