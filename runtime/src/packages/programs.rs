//! Warns about a module's programs that will not run. There are two cases. The configuration may
//! name a program that is missing from `bin`. Or a file in `bin` may look like a script, but not
//! have the name that Havre calls.

use std::{fs, path::Path};

use havre_core::{
    config::{
        checker::CheckerKind,
        error::{Diagnostic, Severity},
        module::ModuleConfig,
        text::TEXT_BYTES_MAX,
    },
    effect::ScriptName,
};

use super::fit::finding;
use crate::{
    packages::{archive::is_batch_file, fit::ConfigText},
    system::{host::HostSystem, plain},
};

/// Returns the warnings. Returns none if `file` is not inside a module's folder.
pub(super) fn check(
    file: &Path,
    text: &str,
    config: &ModuleConfig,
    system: HostSystem,
) -> Vec<Diagnostic> {
    let folder = file.parent().filter(|conf| conf.ends_with("conf")).and_then(Path::parent);
    let Some(bin) = folder.map(|folder| folder.join("bin")).filter(|bin| bin.is_dir()) else {
        return Vec::new();
    };
    let warn = |word: &str, message: String, remedy: &str| {
        finding(ConfigText { file, text }, word, Severity::Warning, message, remedy)
    };
    let lacks = |name: &str| system.find_program(&bin, name).is_none();
    let checkers = config.checks.checkers.iter().filter_map(|checker| match &checker.kind {
        CheckerKind::Custom(custom) if lacks(&custom.exec) => Some(&custom.exec),
        _ => None,
    });
    let mut found: Vec<_> = checkers
        .map(|exec| {
            let message = format!("exec=\"{exec}\": bin has no such file, so that checker fails");
            warn(exec, message, "put the program into bin, or correct its name")
        })
        .collect();
    if config.user.is_some() {
        let files = fs::read_dir(&bin).into_iter().flatten().flatten();
        let names = files.filter_map(|entry| entry.file_name().into_string().ok());
        found.extend(names.filter_map(|name| {
            if is_batch_file(&name) && has_misread_letters(&bin.join(&name)) {
                let message =
                    format!("bin/{name} contains non-ASCII UTF-8 text, which cmd.exe misreads");
                return Some(warn("<user", message, "write `chcp 65001 >nul` before that text"));
            }
            let script = meant(&name).filter(|script| lacks(script))?;
            let script = if system == HostSystem::Windows {
                format!("{script}.cmd")
            } else {
                script.to_owned()
            };
            let message = format!("bin/{name} never runs, because Havre looks for bin/{script}");
            Some(warn("<user", message, &format!("rename the file to {script}")))
        }));
    }
    found
}

fn has_misread_letters(path: &Path) -> bool {
    let bytes = plain::read(path, TEXT_BYTES_MAX).unwrap_or_default();
    let text = String::from_utf8(bytes).unwrap_or_default();
    !text.trim_start_matches('\u{feff}').is_ascii() && !text.contains("65001")
}

/// Guesses which script a misnamed file was meant to be, and returns that script's name.
fn meant(name: &str) -> Option<&'static str> {
    let plain = name.to_lowercase().replace('-', "_");
    let plain = plain.split('.').next()?;
    let script = ScriptName::ALL.iter().map(|script| script.file_name());
    script.into_iter().find(|script| *script == plain)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use havre_core::config::{cluster, module};

    use super::*;

    #[test]
    fn programs_that_will_not_run_are_reported() {
        const CLUSTER: &str = r#"<cluster><lans><lan name="default"><node name="a" addr="10.0.0.1"/>
            <node name="b" addr="10.0.0.2"/></lan></lans></cluster>"#;
        const MODULE: &str = r#"<safe><service mode="mirror"><heart><heartbeat name="default"/>
            </heart><check><custom ident="door" when="prim" exec="check_dor" action="restart"/>
            </check><user/></service></safe>"#;
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = folder.path().join("conf/userconfig.xml");
        let bin = folder.path().join("bin");
        let cluster = cluster::parse(&file, CLUSTER).expect("the cluster is correct").value;
        let config = module::parse(&file, MODULE, &cluster, &BTreeMap::new());
        let config = config.expect("the module is correct").value;
        let messages = || {
            check(&file, MODULE, &config, HostSystem::Linux)
                .iter()
                .map(|d| d.message.clone())
                .collect()
        };
        assert_eq!(messages(), [""; 0], "nothing is checked outside a module's folder");

        fs::create_dir(&bin).expect("makes bin");
        for script in ["check_door", "start-prim", "stop_prim", "Stop_Prim.sh"] {
            fs::write(bin.join(script), "").expect("writes a script");
        }
        let mut found: Vec<String> = messages();
        found.sort();
        assert_eq!(
            found,
            [
                "bin/start-prim never runs, because Havre looks for bin/start_prim",
                "exec=\"check_dor\": bin has no such file, so that checker fails",
            ]
        );

        for script in ["check_dor.ps1", "start_prim.cmd"] {
            fs::write(bin.join(script), "").expect("writes a script");
        }
        let found = check(&file, MODULE, &config, HostSystem::Windows);
        assert!(
            found.iter().map(|one| &one.remedy).eq(["rename the file to stop_prim.cmd"; 2]),
            "{found:?}"
        );

        for (text, warnings) in [("cd Données", 1), ("chcp 65001\ncd Données", 0)] {
            fs::write(bin.join("stop_prim.cmd"), text).expect("writes a script");
            assert_eq!(check(&file, MODULE, &config, HostSystem::Windows).len(), warnings);
        }
    }
}
