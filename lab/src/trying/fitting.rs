//! Adapts a module to the laboratory. The module gets the laboratory's addresses, short timeouts,
//! and a stop script that reports when it has finished. Everything else stays as the module's
//! author wrote it.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use havre_core::config::{
    self, cluster, edit,
    module::{self, ModuleConfig, ReplicatedKind, ServiceMode},
};
use havre_runtime::packages::{
    archive::{CONFIGURATION, Package},
    fill, places,
};

use super::{
    SiteArguments,
    description::{CaseDescription, ClientKind, DescribedModule},
    site::MACHINES,
    watch,
};
use crate::machines::{
    CLIENT_HOST, address_v4, address_v6,
    servers::{ServerSpec, cluster_xml, processes::ProcessSelection},
};

pub(super) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of heartbeats per timeout. It matches a farm's default, which replaces the leader
/// after this many missed heartbeats.
const PULSES_PER_TIMEOUT: u32 = 20;
const WAIT_LIMIT_S: u16 = 120;
const FIRST_VIRTUAL_HOST: u8 = 100;

#[derive(Debug)]
pub(super) struct FittedModule {
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) case: CaseDescription,
    pub(super) package: Package,
    pub(super) config: ModuleConfig,
    pub(super) servers: ServerSpec,
    /// The module's macros, which are passed to the programs in `try` as environment variables.
    pub(super) macros: BTreeMap<String, String>,
    pub(super) processes: ProcessSelection,
    pub(super) client: ClientKind,
    pub(super) timeout: Duration,
    pub(super) grace_period: Duration,
}

impl FittedModule {
    pub(super) fn new(
        module: &DescribedModule,
        case: &CaseDescription,
        arguments: &SiteArguments,
    ) -> Result<Self> {
        ensure!(arguments.root.is_dir(), "--root {}: no such folder", arguments.root.display());
        let mut values = Vec::from_iter(case.values.clone());
        for given in &arguments.set {
            let (name, value) = given.split_once('=').context("--set: write NAME=VALUE")?;
            values.push((name.to_owned(), value.to_owned()));
        }
        let mut package = module.package.clone();
        let file =
            package.files.get_mut(CONFIGURATION).context("the module has no configuration file")?;
        let text = config::text::decode(Path::new(CONFIGURATION), file.bytes.clone())?;
        let timeout = HEARTBEAT_TIMEOUT.mul_f64(arguments.scale);
        let text =
            with_short_timeouts(with_laboratory_addresses(fill::filled(&text, &values)?), timeout);
        file.bytes = text.clone().into_bytes();
        watch::report_stops(&mut package);

        let places = places(Path::new("/var/lib/havre"), &module.name);
        let mut known =
            BTreeMap::from(places.map(|(n, p)| (n.to_owned(), p.display().to_string())));
        known.insert("SAFEMODULE".to_owned(), module.name.clone());
        let macros = config::names(&text, &known);
        let lans = lans(&text, &macros);
        let cluster = cluster::parse(Path::new("cluster.xml"), &cluster_xml(&MACHINES, &lans))?;
        let config = module::parse(Path::new(CONFIGURATION), &text, &cluster.value, &known)?.value;
        ensure!(config.service.mode != ServiceMode::Light, "only mirrors and farms can be tried");
        let directories = config.rfs.iter().flat_map(|rfs| &rfs.directories);
        let data: Vec<PathBuf> = directories.map(|directory| directory.dir.clone()).collect();
        let usual = if data.is_empty() { ClientKind::Ask } else { ClientKind::Write };
        let (root, disk_bytes) = (arguments.root.clone(), arguments.disk << 30);
        let grace_period = Duration::from_secs(case.grace_period.unwrap_or(WAIT_LIMIT_S).into());
        Ok(Self {
            name: module.name.clone(),
            path: module.path.clone(),
            case: case.clone(),
            processes: processes(case, &config)?,
            client: case.client.unwrap_or(usual),
            servers: ServerSpec { root, data, lans, disk_bytes },
            grace_period: grace_period.mul_f64(arguments.scale),
            package,
            config,
            macros,
            timeout,
        })
    }

    pub(super) fn is_farm(&self) -> bool {
        self.config.service.mode == ServiceMode::Farm
    }

    /// Returns the directories that hold the image of a block volume.
    pub(super) fn volumes(&self) -> &[PathBuf] {
        let kind = self.config.rfs.as_ref().map(|rfs| rfs.disk.kind);
        if kind == Some(ReplicatedKind::Block) { &self.servers.data } else { &[] }
    }

    /// Returns the addresses at which clients reach the service: the first virtual IP address, or
    /// the nodes' addresses if the module has no virtual IP.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        match self.config.interfaces.iter().flat_map(|interface| &interface.addresses).next() {
            Some(first) => vec![first.addr],
            None => vec![address_v4(0, 1).into(), address_v4(0, 2).into()],
        }
    }
}

fn processes(case: &CaseDescription, config: &ModuleConfig) -> Result<ProcessSelection> {
    let mut names = case.processes.clone();
    if names.is_empty() {
        let services = havre_runtime::system::watchdog::services_of(config);
        if !services.is_empty() {
            return Ok(ProcessSelection::OfServices(services));
        }
        let watched = config.checks.errd.iter().flat_map(|errd| &errd.procs);
        names.extend(watched.map(|watched| watched.name.clone()));
    }
    ensure!(
        !names.is_empty(),
        "cannot tell which processes belong to the application: list them in try/try.toml, under \
         [[case]]: processes = [\"NAME\"]"
    );
    Ok(ProcessSelection::Named(names))
}

/// Returns the names of the networks that the module uses.
fn lans(text: &str, macros: &BTreeMap<String, String>) -> Vec<String> {
    let mut lans = Vec::new();
    for element in edit::elements(text).unwrap_or_default() {
        let name = element.value("name").map(|name| config::expanded(name, macros));
        if matches!(element.spec.name, "heartbeat" | "lan" | "flow") {
            lans.extend(name.filter(|name| !lans.contains(name)));
        }
    }
    if lans.is_empty() { ServerSpec::default().lans } else { lans }
}

/// Replaces the addresses of the module's real network with laboratory addresses, everywhere in the
/// configuration.
fn with_laboratory_addresses(mut text: String) -> String {
    let mut hosts = FIRST_VIRTUAL_HOST..CLIENT_HOST;
    let macros = config::names(&text, &BTreeMap::new());
    let elements = edit::elements(&text).unwrap_or_default();
    let mut seen = Vec::new();
    for (before, element) in elements.iter().zip(elements.iter().skip(1)) {
        let (attribute, host) = match (before.spec.name, element.spec.name) {
            (_, "virtual_addr") => ("addr", hosts.next()),
            // The laboratory's switch stands in for the router of the real network.
            ("ping", "to") => ("addr", Some(CLIENT_HOST)),
            ("intf", "to") => ("local_addr", Some(0)),
            _ => continue,
        };
        let (Some(old), Some(host)) = (element.value(attribute), host) else { continue };
        if seen.contains(&old) {
            continue;
        }
        seen.push(old);
        let is_v6 = config::expanded(old, &macros).contains(':');
        let new: IpAddr =
            if is_v6 { address_v6(0, host).into() } else { address_v4(0, host).into() };
        let name = old.strip_circumfix('%', '%');
        let set = name.and_then(|n| fill::filled(&text, &[(n.to_owned(), new.to_string())]).ok());
        text = set.unwrap_or_else(|| {
            let quoted =
                |text: String, q| text.replace(&format!("{q}{old}{q}"), &format!("{q}{new}{q}"));
            ['"', '\''].into_iter().fold(text.clone(), quoted)
        });
    }
    set_all(set_all(text, "interface", "name", None), "virtual_addr", "netmask", None)
}

fn with_short_timeouts(text: String, timeout: Duration) -> String {
    let [pulse, timeout] =
        [timeout / PULSES_PER_TIMEOUT, timeout].map(|time| format!("{}ms", time.as_millis()));
    let settings = [
        ("heart", "pulse", Some(pulse.as_str())),
        ("heart", "timeout", Some(timeout.as_str())),
        ("heartbeat", "pulse", None),
        ("heartbeat", "timeout", None),
        ("farm", "pulse", Some(pulse.as_str())),
    ];
    settings.into_iter().fold(text, |text, (kind, name, value)| set_all(text, kind, name, value))
}

/// Sets an attribute on every element of a kind, or removes the attribute if `value` is `None`.
fn set_all(text: String, kind: &str, attribute: &str, value: Option<&str>) -> String {
    let elements = edit::elements(&text).unwrap_or_default();
    // Work backwards, because an edit shifts the positions of all later elements.
    let elements = elements.iter().rev().filter(|element| element.spec.name == kind);
    elements.fold(text, |text, element| element.with(&text, attribute, value).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_replaced_everywhere_including_in_checkers() {
        let text = |[one, two, router]: [&str; 3], nic: &str| {
            format!(
                "<safe><macro name='IP' value='{one}'/><service><vip><interface_list>\
                 <interface{nic}><real_interface><virtual_addr addr='%IP%'/>\
                 <virtual_addr addr=\"{two}\"/></real_interface></interface></interface_list></vip>\
                 <check><tcp><to addr='{two}'/></tcp><tcp><to addr='127.0.0.1'/></tcp>\
                 <ping><to addr='{router}'/></ping></check></service></safe>"
            )
        };
        let site = text(["192.0.2.9", "2001:db8::9", "gateway"], " name='eth0'");
        assert_eq!(
            with_laboratory_addresses(site),
            text(["10.77.0.100", "fd77::65", "10.77.0.254"], "")
        );
    }
}
