//! A machine's membership of a cluster: its identity, the secrets that it shares with the other
//! members, and how they are created and installed.
//!
//! `havre cluster init` creates the cluster's key and CA (certificate authority). It also creates
//! one *bundle* for each other node and for the witness. A bundle is a file with the configuration,
//! keys and certificates of one member. A technician copies each bundle to its machine, where
//! `havre cluster join` installs it. Because bundles contain secrets, the files have mode 0600.
//!
//! Two files are installed in `STATE/cluster`: `membership.json` is the bundle, and `cluster.xml`
//! is a copy of the configuration for people to read.

pub mod authority;
pub mod bundle;
pub mod change;
pub(crate) mod layout;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use havre_core::{
    config::{
        cluster::{self, ClusterConfig},
        error::ConfigErrors,
        layout::ClusterLayout,
    },
    ids::{ClusterId, NodeId},
    reconfiguration::LayoutRecord,
};
use thiserror::Error;

pub use self::bundle::{Bundle, BundleError};
use self::{
    authority::{CertificateError, ClusterCa},
    bundle::WITNESS_NAME,
    change::KeyChange,
};
use crate::{
    network::{
        redacted::Redacted,
        seal::{ClusterKey, KEY_BYTES, MemberIdentity, witness_key},
        transport::tls::{StreamSecurity, TlsError},
    },
    system::store::{create_private_dir, write_private},
};

/// The reason why a cluster cannot be created or joined, or its membership cannot be read.
#[derive(Debug, Error)]
pub enum ClusterError {
    #[error("{0}")]
    Config(#[from] ConfigErrors),
    #[error(
        "\"{name}\" is not a node of cluster.xml, which names {}; use --node with one of them",
        .known.join(", ")
    )]
    UnknownNode {
        name: String,
        /// The nodes of `cluster.xml`, without the witness.
        known: Vec<String>,
    },
    #[error("cluster.xml: \"{WITNESS_NAME}\" is reserved for the witness; rename that node")]
    ReservedName,
    #[error(
        "this machine is already \"{name}\" of cluster {cluster}; to make it a member of \
         another cluster, stop the daemon and add --replace"
    )]
    Member { name: String, cluster: String },
    #[error(
        "{}: this machine belongs to no cluster yet; run `havre cluster init` on the first \
         node, or `havre cluster join BUNDLE` on the others",
        .0.display()
    )]
    NotMember(PathBuf),
    #[error("this bundle is for \"{bundle}\", not for \"{wanted}\"; use havre-{wanted}.bundle")]
    OtherNode {
        /// The member for which the bundle was issued.
        bundle: String,
        wanted: String,
    },
    #[error(
        "this bundle or its key is older than what is installed here; use the bundle of the \
         latest renewal, or run `havre cluster renew --keys` on one node and join with its bundles"
    )]
    Outdated,
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("{}: {source}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        source: io::Error,
    },
    #[error("the operating system's random number generator failed")]
    Randomness,
}

/// This machine's membership: its bundle, and the configuration and node id derived from the
/// bundle.
#[derive(Debug, Clone)]
pub struct ClusterMembership {
    bundle: Bundle,
    config: ClusterConfig,
    names: Vec<String>,
    node: NodeId,
    /// The key change that is in progress, if any.
    change: Option<Arc<KeyChange>>,
}

/// The id and key of a cluster.
struct ClusterSecret {
    id: ClusterId,
    key: ClusterKey,
}

impl ClusterMembership {
    /// Reads the membership that is installed in a state directory.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`] if no membership is installed, or another error if it is
    /// unusable.
    pub fn load(state_dir: &Path) -> Result<Self, ClusterError> {
        match Self::read(&path_in(state_dir)) {
            Err(ClusterError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Err(ClusterError::NotMember(state_dir.to_owned()))
            }
            read => read,
        }
    }

    /// Reads an installed membership file, including any key change in progress.
    ///
    /// # Errors
    /// The file cannot be read or is invalid.
    pub(crate) fn read(file: &Path) -> Result<Self, ClusterError> {
        let mut membership = Self::of(read_bundle(file)?)?;
        let changes = !membership.bundle.earlier.is_empty();
        membership.change = changes.then(|| KeyChange::recorded_in(file));
        Ok(membership)
    }

    /// Builds a membership from a bundle, without installing it.
    ///
    /// # Errors
    /// The bundle's `cluster.xml` is invalid or does not list the bundle's node.
    pub fn of(bundle: Bundle) -> Result<Self, ClusterError> {
        let config = match &bundle.layout {
            Some(record) => record.applied.0.clone(),
            None => cluster::parse(Path::new("cluster.xml"), &bundle.cluster_xml)?.value,
        };
        let node = node_of(&config, &bundle.name)?;
        Ok(Self { bundle, names: config.node_names(), config, node, change: None })
    }

    /// Checks that this membership may be installed in a state directory.
    ///
    /// # Errors
    /// This machine already belongs to another cluster or has another member name. Neither is an
    /// error if `replace` is set.
    pub fn check_installable(&self, state_dir: &Path, replace: bool) -> Result<(), ClusterError> {
        match Self::load(state_dir) {
            Ok(old)
                if !replace && (old.cluster() != self.cluster() || old.name() != self.name()) =>
            {
                let cluster = format!("{:016x}", old.cluster().0);
                Err(ClusterError::Member { name: old.name().to_owned(), cluster })
            }
            _ => Ok(()),
        }
    }

    /// Installs this membership durably. If it contains new keys for the same cluster, a key change
    /// begins, and the old keys stay valid until [`finish_change`](Self::finish_change). If
    /// `replace` is set, the old keys are dropped immediately.
    ///
    /// # Errors
    /// [`check_installable`](Self::check_installable) fails, or the files cannot be written.
    pub fn install(&self, state_dir: &Path, replace: bool) -> Result<(), ClusterError> {
        self.check_installable(state_dir, replace)?;
        let path = path_in(state_dir);
        let dir = state_dir.join("cluster");
        let failed = |path: &Path| {
            let path = path.to_owned();
            |source| ClusterError::Io { path, source }
        };
        create_private_dir(&dir).map_err(failed(&dir))?;
        let copy = dir.join("cluster.xml");
        write_private(&copy, self.bundle.cluster_xml.as_bytes()).map_err(failed(&copy))?;
        let text = self.following(&path, replace).text();
        write_private(&path, text.expose().as_bytes()).map_err(failed(&path))
    }

    /// Returns whether this membership renews `installed`, which belongs to the same machine.
    ///
    /// # Errors
    /// [`ClusterError::Outdated`] if it is an earlier bundle for the same member, or has a key
    /// that this member has replaced.
    pub fn renews(&self, installed: &Self) -> Result<bool, ClusterError> {
        let differs = self.is_other_bundle_of(installed);
        let (new, old) = (&self.bundle, &installed.bundle);
        let has_replaced_key = new.key != old.key && new.key_floor < old.key_floor;
        if differs && (new.run_floor < old.run_floor || has_replaced_key) {
            return Err(ClusterError::Outdated);
        }
        Ok(differs)
    }

    fn is_other_bundle_of(&self, other: &Self) -> bool {
        (self.cluster(), self.name()) == (other.cluster(), other.name())
            && self.bundle.certificate != other.bundle.certificate
    }

    /// Returns the bundle that is to replace the membership in `file`. Unless `replace` is set, the
    /// result also contains the old keys.
    pub(crate) fn following(&self, file: &Path, replace: bool) -> Bundle {
        match read_bundle(file) {
            Ok(installed) if !replace => self.bundle.clone().after(&installed),
            _ => self.bundle.clone(),
        }
    }

    /// Finishes a key change on this machine, so that the old keys and certificates are no longer
    /// accepted. A running daemon notices within seconds. Returns whether a key change was in
    /// progress.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`], or the file cannot be written.
    pub fn finish_change(state_dir: &Path) -> Result<bool, ClusterError> {
        Self::load(state_dir)?;
        change::finish(&path_in(state_dir))
    }

    /// Returns whether a key change is in progress. If so, the old keys are still valid here.
    pub fn changes(&self) -> bool {
        self.change.is_some()
    }

    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    /// Returns the names of all nodes, including this node.
    pub fn node_names(&self) -> &[String] {
        &self.names
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the member's name, which is `witness` for the witness.
    pub fn name(&self) -> &str {
        &self.bundle.name
    }

    pub fn cluster(&self) -> ClusterId {
        self.bundle.cluster
    }

    /// Returns the lowest run number that this member may use. A run lasts from one start of the
    /// daemon to its exit. Run numbers must increase, and normally come from the clock. The floor
    /// is the bundle's creation time in milliseconds since 1970, so it does not depend on this
    /// machine's clock.
    pub fn run_floor(&self) -> u64 {
        self.bundle.run_floor
    }

    /// Returns the identity and keys with which this member seals datagrams. During a key change,
    /// the identity includes the old keys.
    pub fn identity(&self) -> MemberIdentity {
        let with = |key: &ClusterKey| {
            if self.node == NodeId::WITNESS {
                MemberIdentity::of_witness(self.cluster(), key.clone())
            } else {
                MemberIdentity::of_node(self.cluster(), self.node, key)
            }
        };
        let identity = with(&self.bundle.key).with_arrivals(&self.config);
        let Some(change) = &self.change else { return identity };
        // A renewal of only the certificates repeats the key.
        let mut keys = vec![&self.bundle.key];
        keys.extend(self.bundle.earlier.iter().map(|earlier| &earlier.key));
        keys.dedup();
        identity.changed(keys.into_iter().skip(1).map(with).collect(), Arc::clone(change))
    }

    /// Returns the TLS configuration that protects this node's streams.
    ///
    /// # Errors
    /// A certificate is expired or damaged.
    pub fn stream_security(&self) -> Result<StreamSecurity, ClusterError> {
        let Bundle { authority, certificate, private_key, .. } = &self.bundle;
        let names = self.config.nodes.clone();
        let members = self.config.lans.iter().flat_map(|lan| &lan.nodes);
        let member_addresses = members.filter_map(|member| member.addr.parse().ok()).collect();
        let mut security = StreamSecurity::new(
            &self.trusted_with(authority),
            certificate,
            private_key,
            names,
            self.name(),
        )?;
        if let Some(change) = &self.change {
            let earlier = self.bundle.earlier.iter().map(|earlier| change::EarlierKeys {
                authority: self.trusted_with(&earlier.authority),
                ..earlier.clone()
            });
            security = security.changed(&Vec::from_iter(earlier), Arc::clone(change))?;
        }
        let certified = |node| (node, layout::certified_name(&self.config, node));
        Ok(security
            .at(member_addresses)
            .certifying(self.config.node_ids().map(certified).collect()))
    }

    pub fn bundle(&self) -> &Bundle {
        &self.bundle
    }
}

/// The result of creating a cluster or renewing its certificates.
#[derive(Debug)]
pub struct NewCluster {
    /// The membership of the node on which the command runs.
    pub own: ClusterMembership,
    /// The bundles for the other nodes and for the witness.
    pub others: Vec<Bundle>,
}

/// Creates the keys and certificates of a new cluster. `name` is the local node. `now_ms` is the
/// current time in milliseconds since 1970, which determines when the certificates expire.
///
/// # Errors
/// The configuration is invalid or does not list the node `name`.
pub fn create(
    file: &Path,
    cluster_xml: &str,
    name: &str,
    now_ms: u64,
) -> Result<NewCluster, ClusterError> {
    let config = cluster::parse(file, cluster_xml)?.value;
    if config.node_named(WITNESS_NAME).is_some() {
        return Err(ClusterError::ReservedName);
    }
    node_of(&config, name)?;
    let id = ClusterId(u64::from_be_bytes(random()?));
    let key: ClusterKey = Redacted::new(random::<KEY_BYTES>()?);
    issue(&config, cluster_xml, ClusterSecret { id, key }, name, now_ms)
}

/// Creates a new CA and issues a new certificate to every member. `own` is this node's current
/// membership. The cluster's id and key do not change, so every machine that has the key remains a
/// member.
///
/// # Errors
/// The operating system's random number generator fails.
pub fn renew(own: &ClusterMembership, now_ms: u64) -> Result<NewCluster, ClusterError> {
    reissue(own, own.bundle.key.clone(), now_ms)
}

/// Like [`renew`], but also generates a new cluster key. A machine that does not receive a new
/// bundle is thereby excluded from the cluster.
///
/// # Errors
/// The operating system's random number generator fails.
pub fn renew_keys(own: &ClusterMembership, now_ms: u64) -> Result<NewCluster, ClusterError> {
    reissue(own, Redacted::new(random::<KEY_BYTES>()?), now_ms)
}

fn reissue(
    own: &ClusterMembership,
    key: ClusterKey,
    now_ms: u64,
) -> Result<NewCluster, ClusterError> {
    let Bundle { cluster, cluster_xml, name, run_floor, .. } = own.bundle();
    let kept_floor = (key == own.bundle.key).then_some(own.bundle.key_floor);
    let secret = ClusterSecret { id: *cluster, key };
    let mut made = issue(own.config(), cluster_xml, secret, name, now_ms)?;
    // The new bundles must count as newer even if this machine's clock was set back.
    for bundle in made.others.iter_mut().chain([&mut made.own.bundle]) {
        bundle.run_floor = now_ms.max(run_floor.saturating_add(1));
        bundle.key_floor = kept_floor.unwrap_or(bundle.run_floor);
    }
    Ok(made)
}

/// Creates a new CA and issues one bundle for each member.
fn issue(
    config: &ClusterConfig,
    cluster_xml: &str,
    ClusterSecret { id, key }: ClusterSecret,
    name: &str,
    now_ms: u64,
) -> Result<NewCluster, ClusterError> {
    let authority = ClusterCa::create(id, authority::year_of(now_ms))?;
    let mut own = None;
    let mut others = Vec::new();
    let witness = config.witness.iter().map(|_| NodeId::WITNESS);
    let record = || Box::new(LayoutRecord::of(ClusterLayout(config.clone())));
    for node in config.node_ids().chain(witness) {
        let member = config.name_of(node);
        let certificate = authority.issue(&layout::certified_name(config, node))?;
        let key = if member == WITNESS_NAME { witness_key(&key) } else { key.clone() };
        let bundle = Bundle {
            cluster: id,
            name: member.to_owned(),
            cluster_xml: cluster_xml.to_owned(),
            key,
            authority: authority.certificate().to_owned(),
            certificate: certificate.pem,
            private_key: certificate.key_pem,
            run_floor: now_ms,
            key_floor: now_ms,
            earlier: Vec::new(),
            layout: config.history.founding.is_some().then(record),
        };
        if member == name {
            own = Some(ClusterMembership::of(bundle)?);
        } else {
            others.push(bundle);
        }
    }
    let own = own.expect("the name was looked up in this configuration");
    Ok(NewCluster { own, others })
}

/// Reads a bundle file. If `wanted` is given, the bundle must have been issued for that member.
///
/// # Errors
/// The file cannot be read, is damaged, or is meant for another node.
pub fn open_bundle(path: &Path, wanted: Option<&str>) -> Result<ClusterMembership, ClusterError> {
    let bundle = read_bundle(path)?;
    match wanted {
        Some(wanted) if wanted != bundle.name => {
            Err(ClusterError::OtherNode { bundle: bundle.name, wanted: wanted.to_owned() })
        }
        _ => ClusterMembership::of(bundle),
    }
}

fn node_of(config: &ClusterConfig, name: &str) -> Result<NodeId, ClusterError> {
    if name == WITNESS_NAME {
        return Ok(NodeId::WITNESS);
    }
    config.node_named(name).ok_or_else(|| ClusterError::UnknownNode {
        name: name.to_owned(),
        known: config.node_names(),
    })
}

fn read_bundle(path: &Path) -> Result<Bundle, ClusterError> {
    /// A bundle holds a few certificates and `cluster.xml`, which has at most 1 MiB.
    const MIB_MAX: usize = 16;
    let text = crate::system::plain::read_text(path, MIB_MAX)
        .map_err(|source| ClusterError::Io { path: path.to_owned(), source })?;
    Ok(Bundle::parse(path, &text)?)
}

pub(crate) fn path_in(state_dir: &Path) -> PathBuf {
    state_dir.join("cluster").join("membership.json")
}

/// Returns `N` bytes from the operating system's random number generator.
pub fn random<const N: usize>() -> Result<[u8; N], ClusterError> {
    use ring::rand::SecureRandom;
    let mut bytes = [0; N];
    ring::rand::SystemRandom::new().fill(&mut bytes).map_err(|_| ClusterError::Randomness)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
