//! Warns about process checkers that would never run. A checker's `class` says in which module
//! states the checker runs. Any word is a legal class, but the checkers of a custom class run only
//! after `havre errd enable`. A misspelt class therefore leaves its process unmonitored.

use std::{fs, path::Path};

use havre_core::config::{
    error::{Diagnostic, Severity},
    module::{CheckerClass, ModuleConfig},
    suggest,
    text::TEXT_BYTES_MAX,
};

use super::finding;
use crate::{packages::fit::ConfigText, system::plain};

/// The built-in classes. `second` comes before its prefix `sec`, so that the longer name matches
/// first.
const BUILT_IN: [&str; 5] = ["prim", "second", "both", "pre", "sec"];

/// Warns about each custom class that no script enables. If the module's scripts are not available,
/// warns only about classes that resemble a built-in class.
pub(super) fn check(file: &Path, text: &str, config: &ModuleConfig) -> Vec<Diagnostic> {
    let folder = file.parent().filter(|conf| conf.ends_with("conf")).and_then(Path::parent);
    let bin = folder.map(|folder| folder.join("bin"));
    let warning = |name: &str, class: &str| {
        let meant = meant(class);
        if bin.as_ref().map_or(meant.is_none(), |bin| is_enabled_in(bin, class)) {
            return None;
        }
        let message = format!(
            "class=\"{class}\" is not a built-in class: {name} is not watched until a script or \
             an operator runs `havre errd enable {class}`"
        );
        let remedy = match meant {
            Some(meant) => format!("did you mean \"{meant}\"?"),
            None => format!("enable it in a script, or write one of {}", BUILT_IN.join(", ")),
        };
        let written = ['"', '\''].map(|quote| format!("class={quote}{class}{quote}"));
        let written = written.iter().map(String::as_str).find(|written| text.contains(written));
        let found = finding(
            ConfigText { file, text },
            written.unwrap_or(class),
            Severity::Warning,
            message,
            &remedy,
        );
        Some(Diagnostic { suggestion: meant.map(str::to_owned), ..found })
    };
    let watched = config.checks.errd.iter().flat_map(|errd| &errd.procs);
    let warnings = watched.filter_map(|process| match &process.class {
        CheckerClass::User(class) => warning(&process.name, class),
        _ => None,
    });
    warnings.collect()
}

fn meant(class: &str) -> Option<&'static str> {
    let lower = class.to_lowercase();
    let begins_with = || BUILT_IN.into_iter().find(|known| lower.starts_with(known));
    suggest::nearest(class, BUILT_IN).or_else(begins_with)
}

fn is_enabled_in(bin: &Path, class: &str) -> bool {
    fs::read_dir(bin).into_iter().flatten().flatten().any(|script| {
        let mut bytes = plain::read(&script.path(), TEXT_BYTES_MAX).unwrap_or_default();
        // A PowerShell script may be in UTF-16.
        bytes.retain(|byte| *byte != 0);
        String::from_utf8_lossy(&bytes).lines().any(|line| enables(line, class))
    })
}

/// Returns whether a script line enables `class`. A variable in place of the class counts as a
/// match, because its value is not known here.
fn enables(line: &str, class: &str) -> bool {
    let words = line.split([' ', '\t', ';', '"', '\'']).filter(|word| !word.is_empty());
    let code = words.take_while(|word| !word.starts_with('#') && !word.eq_ignore_ascii_case("rem"));
    let mut command = code.skip_while(|word| *word != "errd").skip_while(|word| *word != "enable");
    let mut before = "";
    command.any(|word| {
        let is_module = std::mem::replace(&mut before, word) == "-m";
        !is_module && (word == class || word.starts_with(['$', '%']))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use havre_core::config::{cluster, module};

    use super::*;

    const CLUSTER: &str = r#"<cluster><lans><lan name="default"><node name="a" addr="10.0.0.1"/>
        <node name="b" addr="10.0.0.2"/></lan></lans></cluster>"#;

    /// Returns the remedies that are suggested for a module with this class and start script.
    fn remedies(class: &str, script: &str) -> String {
        let folder = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(folder.path().join("bin")).expect("the directory is writable");
        fs::write(folder.path().join("bin/start_prim"), script).expect("writes");
        let file = folder.path().join("conf/userconfig.xml");
        let text = format!(
            "<safe><service mode='mirror'><heart><heartbeat \
             name='default'/></heart><user/><errd><proc name='shopd' class='{class}' \
             action='restart'/></errd></service></safe>"
        );
        let cluster = cluster::parse(&file, CLUSTER).expect("the cluster is correct").value;
        let config = module::parse(&file, &text, &cluster, &BTreeMap::new()).expect("it is legal");
        check(&file, &text, &config.value).into_iter().map(|found| found.remedy).collect()
    }

    #[test]
    fn a_misspelt_class_gets_a_suggestion() {
        assert_eq!(remedies("prim", ""), "");
        for (class, meant) in [("primary", "prim"), ("Prim", "prim"), ("secondary", "second")] {
            assert_eq!(remedies(class, ""), format!("did you mean \"{meant}\"?"));
        }
    }

    #[test]
    fn a_custom_class_is_reported_unless_a_script_enables_it() {
        for (script, is_reported) in [
            ("", true),
            ("# havre errd enable night", true),
            ("havre errd enable day -m \"$SAFEMODULE\"", true),
            ("havre errd disable night", true),
            ("\"$SAFE/safekit\" errd enable night -m shop\r\n", false),
            ("havre errd enable -m shop \"$class\"", false),
        ] {
            assert_eq!(!remedies("night", script).is_empty(), is_reported, "{script}");
        }
    }
}
