//! Checks the folders and virtual IP addresses that a change adds to a module. The facts come from
//! the set-up's survey of each node.

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use havre_core::{
    config::module::ModuleConfig,
    replication::quarantine::{CopyReplacement, CopySize},
};
use havre_runtime::api::client::{AdminClient, ClientError};
use serde::Deserialize;
use serde_json::json;

use super::{FindingSubject, PreflightFindings, words};
use crate::{machine::AddressUse, page::parts::Tone, words::Language};

pub(crate) const SURVEY: &str = "/api/v1/setup/survey";
pub(crate) const REPAIR: &str = "/api/v1/setup/repair";
/// Folders that must not be replicated, because overwriting one would break the receiving server.
const SYSTEM_FOLDERS: &str = "/etc /lib /lib64 /root /run /tmp /usr /usr/lib /usr/lib64 /usr/local \
    /usr/share /var /var/cache /var/lib /var/log /var/run /var/spool";
/// System folders that must not be replicated, either as a whole or in part.
const SYSTEM_TREES: &str = "/bin /boot /dev /proc /sbin /sys /usr/bin /usr/sbin /lib/modules \
    /lib/systemd /usr/lib/modules /usr/lib/systemd /etc/apt /etc/network /etc/NetworkManager \
    /etc/netplan /etc/pam.d /etc/security /etc/ssh /etc/sudoers.d /etc/systemd /var/lib/apt \
    /var/lib/dnf /var/lib/dpkg /var/lib/rpm /var/lib/systemd";

/// Returns whether a folder belongs to Linux itself.
pub(crate) fn is_system_folder(path: &Path) -> bool {
    SYSTEM_FOLDERS.split(' ').any(|own| path == Path::new(own))
        || SYSTEM_TREES.split(' ').any(|own| path.starts_with(own))
}

#[derive(Default)]
pub(in crate::settings) struct NewResources {
    pub(in crate::settings) folders: Vec<String>,
    /// Each address, and whether the configuration names its network interface.
    addresses: Vec<(IpAddr, bool)>,
}

/// The part of a survey that is needed here.
#[derive(Deserialize)]
struct ResourceSurvey {
    addresses: BTreeMap<IpAddr, AddressUse>,
    folders: BTreeMap<String, FolderContent>,
}

#[derive(Deserialize)]
struct FolderContent {
    files: u64,
    bytes: u64,
    more: bool,
    free_bytes: u64,
}

impl FolderContent {
    const fn size(&self) -> CopySize {
        CopySize { files: self.files, bytes: self.bytes, is_partial: self.more }
    }
}

impl NewResources {
    pub(in crate::settings) fn between(old: &ModuleConfig, new: &ModuleConfig) -> Self {
        fn folders(config: &ModuleConfig) -> impl Iterator<Item = &Path> {
            config.rfs.iter().flat_map(|rfs| &rfs.directories).map(|one| one.dir.as_path())
        }
        fn addresses(config: &ModuleConfig) -> impl Iterator<Item = (IpAddr, bool)> {
            let nics = config.interfaces.iter();
            nics.flat_map(|nic| nic.addresses.iter().map(|one| (one.addr, nic.name.is_some())))
        }
        // A folder that overlaps a replicated one is left out, because the daemon must not read its
        // own mounts.
        let is_new =
            |dir: &&Path| folders(old).all(|it| !dir.starts_with(it) && !it.starts_with(dir));
        Self {
            folders: folders(new).filter(is_new).map(|dir| dir.display().to_string()).collect(),
            addresses: addresses(new)
                .filter(|it| addresses(old).all(|old| old.0 != it.0))
                .collect(),
        }
    }

    /// Adds the findings. `primary` is the node whose files would be kept, if that is known.
    pub(in crate::settings) async fn check(
        &self,
        l: Language,
        nodes: &[(String, AdminClient)],
        primary: Option<&String>,
        found: &mut PreflightFindings,
    ) {
        if self.folders.is_empty() && self.addresses.is_empty() {
            return;
        }
        if let Some(path) = self.folders.iter().find(|path| is_system_folder(Path::new(path))) {
            return nodes
                .iter()
                .for_each(|(node, _)| found.refuse(node, words::of_system(l, path)));
        }
        let addresses: Vec<_> = self.addresses.iter().map(|one| one.0).collect();
        let request = json!({ "values": {}, "folders": self.folders, "addresses": addresses });
        let mut surveys = BTreeMap::new();
        // Ask one node at a time, because two nodes that probe an address would see each other.
        for (node, client) in nodes {
            match client.post::<ResourceSurvey>(SURVEY, &request).await {
                Ok(survey) => drop(surveys.insert(node, survey)),
                Err(ClientError::UnknownRoute) => {}
                Err(error) => found.refuse(node, error.to_string()),
            }
        }
        for (node, survey) in &surveys {
            for (address, has_interface) in &self.addresses {
                match survey.addresses.get(address) {
                    Some(AddressUse::Taken) => found.refuse(node, words::address_taken(l, address)),
                    Some(AddressUse::Outside) if !has_interface => {
                        found.refuse(node, words::address_outside(l, address));
                    }
                    _ => {}
                }
            }
            for path in &self.folders {
                let kept = primary.and_then(|it| Some((it, surveys.get(it)?.folders.get(path))));
                folder(l, (node, survey.folders.get(path)), kept, path, found);
            }
        }
    }
}

/// A node, and its copy of a folder if it has one.
type NodeCopy<'a> = (&'a String, Option<&'a FolderContent>);

fn folder(
    l: Language,
    (node, copy): NodeCopy<'_>,
    kept: Option<NodeCopy<'_>>,
    path: &str,
    found: &mut PreflightFindings,
) {
    let Some(copy) = copy else {
        let subject = FindingSubject::MissingFolder(path.to_owned());
        return found.add(node, Tone::Bad, subject, words::no_folder(l, path));
    };
    let amount = |size: CopySize| {
        words::amount(l, if size.is_partial { "> " } else { "" }, size.files, l.bytes(size.bytes))
    };
    let Some((primary, incoming)) = kept.filter(|(primary, _)| *primary != node) else { return };
    let (replaced, incoming) = (copy.size(), incoming.map(FolderContent::size).unwrap_or_default());
    let lacking = incoming.bytes.saturating_sub(replaced.bytes).saturating_sub(copy.free_bytes);
    if lacking > 0 {
        found.refuse(node, words::no_room(l, path, l.bytes(lacking)));
    } else if !replaced.is_empty() {
        let mut text =
            words::is_replaced(l, path, amount(replaced), primary, amount(incoming), node);
        let free_bytes = Some(copy.free_bytes);
        let sides =
            CopyReplacement { replaced, incoming: Some(incoming), free_bytes, is_related: false };
        if sides.concern().is_some() {
            text = format!("{text} {}", words::will_pause(l));
        }
        found.add(node, Tone::Warn, FindingSubject::Other, text);
    }
}
