//! `havre config show` prints the settings in effect for this node's modules, including defaults.

use std::{collections::BTreeMap, path::Path, process::ExitCode};

use anyhow::{Context, Result, bail};
use havre_core::config::{
    effective::{self, EffectiveElement, SettingSource},
    text::{self, TEXT_BYTES_MAX},
};
use havre_runtime::{
    api::client::ClientError,
    network::cluster::ClusterMembership,
    packages::{InstalledModule, ModuleFolders, archive::CONFIGURATION, environment},
    system::plain,
    terminal::print,
};

use crate::{DaemonTarget, with_client};

/// Prints the settings of one module, or of all modules if `name` is `None`.
pub(super) fn run(dir: &Path, name: Option<&str>, json: bool) -> Result<ExitCode> {
    let membership = ClusterMembership::load(dir)?;
    let folders = ModuleFolders::of(dir);
    let mut names: Vec<String> = folders.installed()?.into_iter().map(|(name, _)| name).collect();
    names.retain(|name| folders.is_active(name));
    match name {
        Some(name) if names.iter().any(|known| known == name) => names = vec![name.to_owned()],
        Some(name) => bail!("module \"{name}\" is not configured here: see `havre module list`"),
        None if names.is_empty() && !json => {
            bail!("no module is configured here: run `havre setup`")
        }
        None => {}
    }
    // Ask the daemon for the maintenance switches, because they are only in its memory. If the
    // daemon is not running, show the configuration without them.
    let status = with_client(&DaemonTarget::here(dir), async |client| Ok(client.status().await?));
    if let Err(error) = &status
        && !matches!(error.downcast_ref(), Some(ClientError::NotRunning(_)))
    {
        eprintln!("warning: the failover and boot switches are not applied below: {error}");
    }
    let running = status.map(|status| status.node.modules).unwrap_or_default();
    let mut all = BTreeMap::new();
    for name in names {
        let module = folders.active_named(&name, membership.config()).with_context(|| {
            format!("the configuration of {name} has errors: see `havre config check -m {name}`")
        })?;
        let mut settings = settings_of(dir, &module)?;
        settings.resolve(&module.config, module.id);
        if let Some(status) = running.iter().find(|status| status.name == name) {
            settings.apply_switches(&status.checks.switches);
        }
        all.insert(name, settings);
    }
    let mut text = String::new();
    if json {
        text = serde_json::to_string_pretty(&all)? + "\n";
    } else {
        for (name, service) in &all {
            text += &format!("module {name}\n");
            if folders.differs(name)? {
                text += "  (there are edits that `havre module config` has not applied yet)\n";
            }
            describe(&mut text, service, 1);
        }
    }
    print(&text).map(|()| ExitCode::SUCCESS)
}

fn settings_of(dir: &Path, module: &InstalledModule) -> Result<EffectiveElement> {
    let file = module.dir.join(CONFIGURATION);
    let unreadable = || format!("cannot read {}", file.display());
    let text = text::decode(&file, plain::read(&file, TEXT_BYTES_MAX).with_context(unreadable)?)?;
    effective::service(&text, &environment(dir, &module.name)).with_context(unreadable)
}

fn describe(text: &mut String, element: &EffectiveElement, depth: usize) {
    let indent = "  ".repeat(depth);
    *text += &format!("{indent}<{}>\n", element.element);
    for setting in &element.settings {
        let unit = setting.unit.map_or(String::new(), |unit| format!(" {unit}"));
        let value = match setting.source {
            SettingSource::File | SettingSource::Hidden => format!("{}{unit}", setting.value),
            SettingSource::Default => format!("{}{unit} (default)", setting.value),
            SettingSource::Command => {
                format!("{} (set by `havre {}`)", setting.value, setting.name)
            }
            SettingSource::Derived => format!("(default: {})", setting.value),
        };
        *text += &format!("{indent}  {} = {value}\n", setting.name);
    }
    for line in element.text.lines() {
        *text += &format!("{indent}  {}\n", line.trim());
    }
    for child in &element.children {
        describe(text, child, depth + 1);
    }
}
