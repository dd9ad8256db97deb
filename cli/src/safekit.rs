//! Translates SafeKit's spellings of commands into Havre's, so that existing scripts continue to
//! work. SafeKit commands that Havre does not offer are refused with a reason.
//!
//! Source: SafeKit 8.2 User's Guide, chapter "Command line interface".

use std::ffi::OsString;

use anyhow::{Result, bail};

/// The options that precede a command and take a value.
const WITH_VALUE: [&str; 3] = ["-H", "--hosts", "--state-dir"];

/// The options of `kill`, which SafeKit writes with a single dash.
const KILL: [&str; 3] = ["-name", "-argregex", "-level"];

/// Pairs of spellings: the first arguments of a SafeKit command, and the Havre arguments that
/// replace them.
pub(super) const SPELLINGS: [(&[&str], &[&str]); 17] = [
    (&["-p"], &["paths"]),
    (&["-r"], &["run", "--"]),
    (&["-E"], &["module", "export", "-m"]),
    (&["primforce"], &["prim", "--force"]),
    (&["logview"], &["log", "-f"]),
    (&["confcheck"], &["config", "check"]),
    (&["confinfo"], &["config", "check"]),
    (&["config", "-m"], &["module", "config", "-m"]),
    (&["config", "-E"], &["module", "export", "-m"]),
    (&["deconfig"], &["module", "deconfig"]),
    (&["prim", "fullsync"], &["prim", "--fullsync"]),
    (&["second", "fullsync"], &["second", "--fullsync"]),
    (&["module", "listid"], &["module", "list"]),
    (&["cluster", "confcheck"], &["config", "check"]),
    (&["cluster", "confinfo"], &["cluster", "state"]),
    (&["dump"], &["snapshot"]),
    (&["rfsverify"], &["verify"]),
];

const OWN_KEYS: &str = "the cluster's keys protect all traffic of every module; `havre cluster \
    init` creates them and `havre cluster renew` renews them";
const NO_WEB_SERVER: &str = "the daemon serves the web console itself, so there is no separate web \
    server: see `havre console` and the ports in `havre daemon --help`";
const NO_CHOICE_OF_SYNC: &str = "a write-intent log records every region before it changes, so \
    every resync copies only those regions; `havre second --fullsync` compares everything";

/// The SafeKit commands that Havre does not offer, each with the reason.
pub(super) const NOT_OFFERED: [(&[&str], &str); 22] = [
    (
        &["-G"],
        "a member never accepts a new membership over the network. Create a bundle for each node \
         with `havre cluster init --replace` (or `cluster renew`), and install each bundle \
         with `havre cluster join`",
    ),
    (
        &["swap", "nosync"],
        "it would promote a copy that lacks acknowledged writes: use `havre swap`",
    ),
    (
        &["secondforce"],
        "Havre never uses clocks to decide which copy is newer: use `havre second` \
        or `second --fullsync`",
    ),
    (&["update"], "`havre module config` applies the changes that are allowed while a module runs"),
    (&["rfssync"], NO_CHOICE_OF_SYNC),
    (&["rfsdiff"], NO_CHOICE_OF_SYNC),
    (&["clean"], "logs and records limit their size automatically"),
    (&["webserver"], NO_WEB_SERVER),
    (&["webservercfg"], NO_WEB_SERVER),
    (&["boot", "webon"], NO_WEB_SERVER),
    (&["boot", "weboff"], NO_WEB_SERVER),
    (&["boot", "webstatus"], NO_WEB_SERVER),
    (&["notification"], "use `havre alarm` to send alarms by e-mail, webhook or SNMP trap"),
    (&["safeagent"], "there is no SNMP agent; use `havre state --json`"),
    (&["boot", "snmpon"], "there is no SNMP agent; use `havre state --json`"),
    (&["boot", "snmpoff"], "there is no SNMP agent; use `havre state --json`"),
    (&["module", "genkey"], OWN_KEYS),
    (&["module", "delkey"], OWN_KEYS),
    (&["cluster", "genkey"], OWN_KEYS),
    (&["cluster", "delkey"], OWN_KEYS),
    (
        &["cluster", "config"],
        "each node has its own secrets. Create a bundle for each node with `havre cluster init \
         --config FILE --node NODE`, and install each bundle with `havre cluster join`",
    ),
    (&["cluster", "deconfig"], "stop the daemon and remove its state directory"),
];

/// Returns the command line with SafeKit's spellings replaced by Havre's. Everything else is
/// unchanged. The first argument is the program's name.
///
/// # Errors
/// Fails for a SafeKit command that Havre does not offer. The error says why, and what to use
/// instead.
pub(super) fn translated(words: impl IntoIterator<Item = OsString>) -> Result<Vec<OsString>> {
    let mut words: Vec<OsString> = words.into_iter().collect();
    if let Some(last) = words.last_mut().filter(|last| cfg!(windows) && *last == "/?") {
        *last = "--help".into();
    }
    let Some(at) = first_command(&words) else { return Ok(words) };
    // One passage of SafeKit's guide uses the form `config -H NODES -E AM`.
    let word = |words: &[OsString], at: usize, text: &str| words.get(at).is_some_and(|w| w == text);
    if word(&words, at, "config") && word(&words, at + 1, "-H") {
        words[at..].rotate_left(1);
        let config = words.pop().expect("it was rotated to the end");
        words.insert((at + 2).min(words.len()), config);
        return translated(words);
    }
    if word(&words, at, "kill") {
        for word in &mut words[at + 1..] {
            let one_dash = |text: &&str| KILL.iter().any(|name| text.starts_with(name));
            let theirs = word.to_str().filter(one_dash).map(|text| format!("-{text}"));
            if let Some(ours) = theirs {
                *word = ours.into();
            }
        }
    }
    let begins = |theirs: &[&str]| (0..theirs.len()).all(|n| word(&words, at + n, theirs[n]));
    if let Some((theirs, why)) = NOT_OFFERED.iter().find(|(theirs, _)| begins(theirs)) {
        bail!("`safekit {}` is not offered: {why}", theirs.join(" "));
    }
    if let Some((theirs, ours)) = SPELLINGS.iter().find(|(theirs, _)| begins(theirs)) {
        words.splice(at..at + theirs.len(), ours.iter().map(OsString::from));
    }
    Ok(words)
}

/// Returns the index of the command, which is the first argument after the global options. SafeKit
/// options that act as commands, such as `-p`, count as commands.
fn first_command(words: &[OsString]) -> Option<usize> {
    let mut at = 1;
    while let Some(word) = words.get(at) {
        match word.to_str() {
            Some(option) if WITH_VALUE.contains(&option) => at += 2,
            Some(option) if option.starts_with("--") => at += 1,
            _ => return Some(at),
        }
    }
    None
}

/// Formats [`SPELLINGS`] and [`NOT_OFFERED`] as a section of the command reference.
pub(super) fn section() -> String {
    let mut text = "\n## SafeKit's words\n\nThe program may also be called `safekit`. Besides the \
        commands that are spelled the same, it\naccepts these:\n\n| SafeKit | Havre \
        |\n|---|---|\n"
        .to_owned();
    for (theirs, ours) in SPELLINGS {
        text += &format!("| `{}` | `{}` |\n", theirs.join(" "), ours.join(" "));
    }
    text += "\nThese are not offered:\n\n| SafeKit | why, and what to use instead |\n|---|---|\n";
    for (theirs, why) in NOT_OFFERED {
        text += &format!("| `{}` | {why} |\n", theirs.join(" "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate_line(line: &str) -> Result<String> {
        let words = translated(line.split(' ').map(OsString::from))?;
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        Ok(words.join(" "))
    }

    #[test]
    fn safekit_spellings_are_translated() {
        for (theirs, ours) in [
            ("safekit -p", "safekit paths"),
            ("safekit -r tool -x a", "safekit run -- tool -x a"),
            ("safekit -H * -E AM", "safekit -H * module export -m AM"),
            ("safekit config -H n1,n2 -E AM", "safekit -H n1,n2 module export -m AM"),
            ("safekit config -H * -m AM", "safekit -H * module config -m AM"),
            ("safekit prim fullsync -m AM", "safekit prim --fullsync -m AM"),
            ("safekit -H n2 second fullsync -m AM", "safekit -H n2 second --fullsync -m AM"),
            ("safekit primforce -m AM", "safekit prim --force -m AM"),
            ("safekit logview -m AM -A", "safekit log -f -m AM -A"),
            ("safekit config -m AM", "safekit module config -m AM"),
            ("safekit deconfig -m AM", "safekit module deconfig -m AM"),
            ("safekit confinfo -m AM", "safekit config check -m AM"),
            ("safekit cluster confcheck c.xml", "safekit config check c.xml"),
            ("safekit module listid", "safekit module list"),
            ("safekit shutdown", "safekit shutdown"),
            (
                "safekit kill -name=java -argregex=-name.x -level=9",
                "safekit kill --name=java --argregex=-name.x --level=9",
            ),
        ] {
            assert_eq!(translate_line(theirs).expect(theirs), ours);
        }
    }

    #[test]
    fn everything_else_stays_as_it_is() {
        for line in [
            "havre",
            "havre --state-dir /x state -m AM",
            "havre prim -m fullsync",
            "havre config check userconfig.xml",
            "havre waitstate -m AM PRIM",
            "havre boot on -m AM",
            "havre get -r custom.x",
            "havre --help",
        ] {
            assert_eq!(translate_line(line).expect(line), line);
        }
    }

    #[test]
    fn what_is_not_offered_is_refused_with_the_reason() {
        let refused = translate_line("safekit -H * -G").expect_err("not offered").to_string();
        assert!(refused.starts_with("`safekit -G` is not offered") && refused.contains("cluster"));
        for (theirs, why) in NOT_OFFERED {
            let refused = translate_line(&format!("safekit {} -m AM", theirs.join(" ")));
            assert!(refused.expect_err("not offered").to_string().ends_with(why));
        }
    }

    #[test]
    fn every_spelling_leads_to_a_command_that_exists() {
        use clap::CommandFactory;
        for (theirs, ours) in SPELLINGS {
            let mut command = crate::CommandLine::command();
            for word in ours.iter().take_while(|word| !word.starts_with('-')) {
                let next = command.find_subcommand(word).cloned();
                command = next.unwrap_or_else(|| panic!("{theirs:?} becomes {ours:?}"));
            }
        }
    }
}
