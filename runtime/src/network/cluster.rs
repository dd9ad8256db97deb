//! Membership of a cluster: who this node is, the secrets it shares, and how it got them.
//!
//! `havre cluster init` makes the cluster's key and certificate authority, and one *bundle* per
//! other node and for the witness. A technician copies each bundle to its machine, where
//! `havre cluster join` installs it. A bundle holds secrets: files are of mode 0600.
//!
//! Installed in `STATE/cluster`: `membership.json` (the bundle) and `cluster.xml` (a copy to
//! read).

pub mod authority;
pub mod bundle;
pub mod change;

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use havre_core::{
    config::{
        cluster::{self, ClusterConfig},
        error::ConfigErrors,
    },
    ids::{ClusterId, NodeId},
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

/// Why a cluster cannot be made, joined or read.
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
        /// The member that the bundle is for.
        bundle: String,
        wanted: String,
    },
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
    #[error("the operating system gives no random numbers")]
    Randomness,
}

/// The membership of this machine: its bundle, and what follows from it.
#[derive(Debug, Clone)]
pub struct ClusterMembership {
    bundle: Bundle,
    config: ClusterConfig,
    node: NodeId,
    /// The change of keys that is under way.
    change: Option<Arc<KeyChange>>,
}

/// The number of a cluster and its key.
struct ClusterSecret {
    id: ClusterId,
    key: ClusterKey,
}

impl ClusterMembership {
    /// Reads the membership of a state directory.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`], or what is installed cannot be used.
    pub fn load(state_dir: &Path) -> Result<Self, ClusterError> {
        match Self::read(&path_in(state_dir)) {
            Err(ClusterError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                Err(ClusterError::NotMember(state_dir.to_owned()))
            }
            read => read,
        }
    }

    /// Reads an installed membership, with the change of keys that may be under way.
    ///
    /// # Errors
    /// It cannot be read or used.
    pub(crate) fn read(file: &Path) -> Result<Self, ClusterError> {
        let mut membership = Self::of(read_bundle(file)?)?;
        let changes = membership.bundle.earlier.is_some();
        membership.change = changes.then(|| KeyChange::told_in(file));
        Ok(membership)
    }

    /// The membership that a bundle gives, before it is installed.
    ///
    /// # Errors
    /// Its configuration is wrong, or does not name its node.
    pub fn of(bundle: Bundle) -> Result<Self, ClusterError> {
        let config = cluster::parse(Path::new("cluster.xml"), &bundle.cluster_xml)?.value;
        let node = node_of(&config, &bundle.name)?;
        Ok(Self { bundle, config, node, change: None })
    }

    /// Checks whether it may be installed in a state directory.
    ///
    /// # Errors
    /// This machine is a member of another cluster, or another member, and `replace` is not set.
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

    /// Installs it, durably. New keys of the same cluster are a change: the old ones stay valid
    /// until [`finish_change`](Self::finish_change), unless `replace` is set.
    ///
    /// # Errors
    /// As [`check_installable`](Self::check_installable), or the disk fails.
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

    /// The bundle to write over the membership in `file`: unless `replace` is set, it keeps the old
    /// keys as well.
    pub(crate) fn following(&self, file: &Path, replace: bool) -> Bundle {
        match read_bundle(file) {
            Ok(installed) if !replace => self.bundle.clone().after(&installed),
            _ => self.bundle.clone(),
        }
    }

    /// Ends a change of keys on this machine: it does not accept the old keys and certificates any
    /// more. A running daemon notices within seconds. Returns whether there was a change.
    ///
    /// # Errors
    /// [`ClusterError::NotMember`], or the disk fails.
    pub fn finish_change(state_dir: &Path) -> Result<bool, ClusterError> {
        Self::load(state_dir)?;
        change::finish(&path_in(state_dir))
    }

    /// Whether keys from before a change are still valid here.
    pub fn changes(&self) -> bool {
        self.change.is_some()
    }

    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Its name; `witness` for the witness.
    pub fn name(&self) -> &str {
        &self.bundle.name
    }

    pub fn cluster(&self) -> ClusterId {
        self.bundle.cluster
    }

    /// The lowest number that a run of this member may have: it lies above all runs from before the
    /// bundle was made, even if this machine's clock is wrong.
    pub fn run_floor(&self) -> u64 {
        self.bundle.run_floor
    }

    /// The name and keys with which this member seals datagrams; during a change, the old keys too.
    pub fn identity(&self) -> MemberIdentity {
        let with = |key: &ClusterKey| {
            if self.node == NodeId::WITNESS {
                MemberIdentity::of_witness(self.cluster(), key.clone())
            } else {
                MemberIdentity::of_node(self.cluster(), self.node, key)
            }
        };
        let identity = with(&self.bundle.key);
        match (&self.bundle.earlier, &self.change) {
            (Some(earlier), Some(change)) if earlier.key != self.bundle.key => {
                identity.changed(with(&earlier.key), Arc::clone(change))
            }
            _ => identity,
        }
    }

    /// The certificates that protect the streams of this node.
    ///
    /// # Errors
    /// A certificate is expired or damaged.
    pub fn stream_security(&self) -> Result<StreamSecurity, ClusterError> {
        let Bundle { authority, certificate, private_key, .. } = &self.bundle;
        let names = self.config.nodes.clone();
        let members = self.config.lans.iter().flat_map(|lan| &lan.nodes);
        let homes = members.filter_map(|member| member.addr.parse().ok()).collect();
        let mut security =
            StreamSecurity::new(authority, certificate, private_key, names, self.name())?;
        if let (Some(earlier), Some(change)) = (&self.bundle.earlier, &self.change) {
            security = security.changed(earlier, Arc::clone(change))?;
        }
        Ok(security.at(homes))
    }

    pub fn bundle(&self) -> &Bundle {
        &self.bundle
    }
}

/// What making or renewing a cluster gives.
#[derive(Debug)]
pub struct NewCluster {
    /// The membership of the node on which the command runs.
    pub own: ClusterMembership,
    /// Bundles of the other nodes and of the witness.
    pub others: Vec<Bundle>,
}

/// Makes the secrets of a new cluster. `name` is the node on which this runs; `now_ms` the
/// milliseconds since 1970, from which the end of the certificates follows.
///
/// # Errors
/// The configuration is wrong, or does not name `name`.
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

/// Makes new certificates for every member of the cluster of `own`, under a new authority. The
/// cluster's number and key stay, so every machine that has the key remains a member.
///
/// # Errors
/// The operating system gives no randomness.
pub fn renew(own: &ClusterMembership, now_ms: u64) -> Result<NewCluster, ClusterError> {
    let Bundle { cluster, key, cluster_xml, name, .. } = own.bundle();
    issue(own.config(), cluster_xml, ClusterSecret { id: *cluster, key: key.clone() }, name, now_ms)
}

/// As [`renew`], and with a new key, so that a machine that gets no bundle is shut out.
///
/// # Errors
/// The operating system gives no randomness.
pub fn renew_keys(own: &ClusterMembership, now_ms: u64) -> Result<NewCluster, ClusterError> {
    let Bundle { cluster, cluster_xml, name, .. } = own.bundle();
    let key: ClusterKey = Redacted::new(random::<KEY_BYTES>()?);
    issue(own.config(), cluster_xml, ClusterSecret { id: *cluster, key }, name, now_ms)
}

/// One bundle for each member, all under a new authority.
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
    let witness = config.witness.iter().map(|_| WITNESS_NAME);
    for member in config.nodes.iter().map(String::as_str).chain(witness) {
        let certificate = authority.issue(member)?;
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
            earlier: None,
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

/// Reads a bundle file meant for `wanted`, or for whomever it names.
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
        known: config.nodes.clone(),
    })
}

fn read_bundle(path: &Path) -> Result<Bundle, ClusterError> {
    let text = fs::read_to_string(path)
        .map_err(|source| ClusterError::Io { path: path.to_owned(), source })?;
    Ok(Bundle::parse(path, &text)?)
}

fn path_in(state_dir: &Path) -> PathBuf {
    state_dir.join("cluster").join("membership.json")
}

/// Bytes from the operating system's generator.
pub fn random<const N: usize>() -> Result<[u8; N], ClusterError> {
    use ring::rand::SecureRandom;
    let mut bytes = [0; N];
    ring::rand::SystemRandom::new().fill(&mut bytes).map_err(|_| ClusterError::Randomness)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
