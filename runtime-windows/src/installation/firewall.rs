//! The firewall rule "Havre". The rule names the program instead of its ports, so it stays valid
//! when the ports change.
//!
//! Sources: Microsoft, "netsh advfirewall", and KB 947709 for the arguments. The exit code is not
//! documented. That `show rule` fails for a missing rule is taken from scripts that rely on it.

use std::{
    os::windows::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use windows_sys::Win32::System::Threading::CREATE_NO_WINDOW;

use crate::{daemon::service::NAME, win32::codepage};

/// Returns whether the rule exists.
pub fn has_rule() -> bool {
    netsh("show", "").is_ok()
}

/// Lets the addresses `from` reach `program`. Without `from`, an existing rule stays as it is, and
/// a new rule admits the local subnet.
pub fn allow(program: &Path, from: Option<&str>) -> Result<()> {
    let addresses = address_list(from.unwrap_or("LocalSubnet"))?;
    if !has_rule() {
        let program = program.display();
        netsh("add", &format!(r#"dir=in action=allow program="{program}" remoteip={addresses}"#))
    } else if from.is_some() {
        netsh("set", &format!("new remoteip={addresses}"))
    } else {
        Ok(())
    }
}

pub fn remove_rule() -> Result<()> {
    if has_rule() { netsh("delete", "") } else { Ok(()) }
}

/// Joins the addresses in `text` with commas. Refuses any character that netsh could take for the
/// start of another argument.
fn address_list(text: &str) -> Result<String> {
    let list = Vec::from_iter(text.split([',', ' ']).filter(|one| !one.is_empty())).join(",");
    ensure!(
        !list.is_empty() && list.chars().all(|c| c.is_ascii_alphanumeric() || ".:/-,".contains(c)),
        "{text:?} is no list for the firewall: name addresses, networks, LocalSubnet or Any"
    );
    Ok(list)
}

fn netsh(verb: &str, rest: &str) -> Result<()> {
    let windows = std::env::var_os("SystemRoot").context("SystemRoot is not set")?;
    let line = format!("advfirewall firewall {verb} rule name={NAME} {rest}");
    let line = line.trim_end();
    // Pass the line as it is, because the documentation quotes only the value in `program="..."`.
    let done = Command::new(Path::new(&windows).join(r"System32\netsh.exe"))
        .raw_arg(line)
        .creation_flags(CREATE_NO_WINDOW)
        .stdin(Stdio::null())
        .output()
        .context("cannot run netsh")?;
    // After the reason, netsh prints its whole usage.
    let printed = codepage::decode(&done.stdout);
    let reason = printed.trim().lines().next().unwrap_or_default();
    ensure!(done.status.success(), "`netsh {line}` failed: {reason}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_addresses_cannot_add_arguments() {
        let list = address_list("192.0.2.0/24, 2001:db8::1 Any").expect("addresses");
        assert_eq!(list, "192.0.2.0/24,2001:db8::1,Any");
        for wrong in ["", " ,", "Any action=block", "\"Any\"", "Any\n"] {
            assert!(address_list(wrong).is_err(), "{wrong:?}");
        }
    }
}
