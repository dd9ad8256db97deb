//! Creates the module for one application by adapting a generic module.
//!
//! Each command that the user supplies becomes a separate script, so that its text needs no
//! quoting.

use anyhow::Result;
use havre_runtime::packages::{
    archive::{CONFIGURATION, Package, PackedFile},
    fill::{self, escaped},
};

use super::{OwnApplication, configuration, trial};

/// The user's start command runs as a transient systemd service with this name.
const COMMAND_SERVICE: &str = "havre-app-%SAFEMODULE%";

pub(super) fn adapted(mut package: Package, name: &str, own: &OwnApplication) -> Result<Package> {
    let mut texts = trial::files(name, own);
    texts.push((CONFIGURATION, userconfig(&configuration(&package), own)?));
    texts.push(("README.md", readme(name, own)));
    for (path, purpose, command) in commands(own) {
        texts.push((path, format!("#!/bin/sh\n# This {purpose}.\n{command}\n")));
    }
    if own.start.is_some() {
        let names: Vec<String> = macros(own).into_iter().map(|(name, _)| name).collect();
        let functions = include_str!("commands.sh").replace("@VARIABLES@", &names.join(" "));
        texts.push(("bin/application.sh", functions));
        texts.push(("bin/confcheck", include_str!("confcheck.sh").to_owned()));
    }
    for (path, text) in texts {
        let file = PackedFile { executable: text.starts_with("#!"), bytes: text.into_bytes() };
        package.files.insert(path.to_owned(), file);
    }
    Ok(package)
}

/// Returns the script path, the purpose and the text of each command that the user supplied.
fn commands(own: &OwnApplication) -> impl Iterator<Item = (&'static str, &'static str, &String)> {
    let all = [
        ("bin/start_command", "starts the application, as root", &own.start),
        (
            "bin/stop_command",
            "stops the application; any remaining processes get SIGTERM",
            &own.stop,
        ),
        ("bin/check_command", "succeeds while the application responds", &own.check),
    ];
    all.into_iter().filter_map(|(path, purpose, command)| Some((path, purpose, command.as_ref()?)))
}

/// Returns a numbered macro for each value, such as `PORT`, `PORT2` and `PORT3`.
fn numbered(name: &str, values: &[impl ToString]) -> Vec<(String, String)> {
    let names = [name.to_owned()].into_iter().chain((2..).map(|number| format!("{name}{number}")));
    names.zip(values.iter().map(ToString::to_string)).collect()
}

/// Returns the macros that the user's commands get as environment variables.
fn macros(own: &OwnApplication) -> Vec<(String, String)> {
    let address = own.address.map_or("VIRTUAL_IP_TO_BE_DEFINED".to_owned(), |ip| ip.to_string());
    let address = Vec::from_iter(own.has_address().then(|| ("VIRTUAL_IP".to_owned(), address)));
    [address, numbered("DIRECTORY", &own.directories), numbered("PORT", &own.ports)].concat()
}

pub(super) fn userconfig(generic: &str, own: &OwnApplication) -> Result<String> {
    let body = generic.find("<safe>").expect("the generic modules are configurations");
    let mut text = format!("<!DOCTYPE safe>\n{}", &generic[body..]);
    let mut values = macros(own);
    let services = own.start.as_ref().map_or(own.services.join(","), |_| COMMAND_SERVICE.into());
    values.push(("SERVICES".to_owned(), services));
    if own.check.is_some() && cfg!(unix) {
        values.push(("CHECK".to_owned(), "\"$SAFEUSERBIN/check_command\"".to_owned()));
    }
    for (name, _) in &values {
        if !text.contains(&format!("<macro name=\"{name}\"")) {
            insert(&mut text, "<service ", &format!("  <macro name=\"{name}\" value=\"\"/>"));
        }
        if !text.contains(&format!("<var name=\"{name}\"")) {
            insert(
                &mut text,
                "</user>",
                &format!("      <var name=\"{name}\" value=\"%{name}%\"/>"),
            );
        }
    }
    let used = |macros: Vec<(String, String)>| {
        macros.iter().map(|(name, _)| format!("%{name}%")).collect::<Vec<_>>().join(",")
    };
    let directories = used(numbered("DIRECTORY", &own.directories));
    text = fill::repeated(&text, "<replicated ", "%DIRECTORY%", &directories);
    text = fill::repeated(&text, "<rule ", "80", &used(numbered("PORT", &own.ports)));
    add_checkers(&mut text, own);
    Ok(fill::filled(&text, &values)?)
}

fn add_checkers(text: &mut String, own: &OwnApplication) {
    // In a farm, check the loopback address. A connection to the virtual IP address could reach any
    // node.
    let (role, address) = if own.farm { ("both", "127.0.0.1") } else { ("prim", "%VIRTUAL_IP%") };
    for (port, _) in numbered("PORT", &own.ports) {
        let ident = port.to_lowercase();
        let checker = format!(
            r#"      <tcp ident="{ident}" when="{role}" action="restart">
        <to addr="{address}" port="%{port}%"/>
      </tcp>"#
        );
        insert(text, "</check>", &checker);
    }
    if !own.processes.is_empty() {
        insert(text, "<check>", "    <errd polltimer=\"10\">\n    </errd>");
    }
    for name in own.processes.iter().map(|name| escaped(name)) {
        let watched = format!(r#"      <proc name="{name}" class="{role}" action="restart"/>"#);
        insert(text, "</errd>", &watched);
    }
}

/// Inserts `lines` before the last line that contains `tag`.
pub(super) fn insert(text: &mut String, tag: &str, lines: &str) {
    let at = text.rfind(tag).and_then(|at| text[..at].rfind('\n'));
    text.insert_str(at.expect("the generic modules have this tag"), &format!("\n{lines}"));
}

fn readme(name: &str, own: &OwnApplication) -> String {
    let (about, start) = match own.farm {
        true => ("A farm: every node runs the application", "havre -H \"*\" start -m @NAME@"),
        false => (
            "A mirror: one node runs the application, and its files are replicated to the other",
            "havre prim -m @NAME@      # on the node that has the correct data\nhavre second -m \
             @NAME@    # on the other node, whose files are replaced",
        ),
    };
    let rows = commands(own).map(|(path, purpose, _)| format!("| `{path}` | {purpose} |\n"));
    include_str!("README.template")
        .replace("@ABOUT@", about)
        .replace("@VALUES@", if own.address.is_none() { " --set VIRTUAL_IP=..." } else { "" })
        .replace("@START@", start)
        .replace("@COMMANDS@\n", &rows.collect::<String>())
        .replace("@NAME@", name)
}
