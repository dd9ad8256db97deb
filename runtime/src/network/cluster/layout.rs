//! Stores the cluster's layout after a membership change, and issues the bundle of a machine that
//! joins through such a change.

use std::path::Path;

use havre_core::{
    config::{cluster::ClusterConfig, layout::ClusterLayout},
    ids::NodeId,
    reconfiguration::LayoutRecord,
};

use super::{
    Bundle, ClusterError, ClusterMembership,
    authority::{self, ClusterCa},
    path_in, read_bundle,
};
use crate::{network::seal::witness_key, system::store::write_private};

impl ClusterMembership {
    /// Returns this member's durable state of membership changes.
    pub fn layout_record(&self) -> LayoutRecord {
        let unchanged = || LayoutRecord::of(ClusterLayout(self.config.clone()));
        self.bundle.layout.as_deref().cloned().unwrap_or_else(unchanged)
    }

    /// Replaces the layout in the membership of a node, durably.
    ///
    /// # Errors
    /// The membership cannot be read or written.
    pub fn store_layout(state_dir: &Path, record: LayoutRecord) -> Result<(), ClusterError> {
        let copy = state_dir.join("cluster").join("cluster.xml");
        write_private(&copy, record.applied.0.xml().as_bytes())
            .map_err(|source| ClusterError::Io { path: copy, source })?;
        store_in(&path_in(state_dir), record)
    }

    /// Issues the bundle of the machine that joins with `layout`, if there is one. Adds the CA that
    /// has issued the machine's certificate to the layout, so that the other members trust it.
    ///
    /// # Errors
    /// The operating system's random number generator fails.
    pub fn invite(
        &self,
        layout: &mut ClusterLayout,
        now_ms: u64,
    ) -> Result<Option<Bundle>, ClusterError> {
        let revision = layout.id().revision;
        let mut arrivals = layout.0.history.arrivals.iter_mut();
        let Some((&member, arrival)) = arrivals.find(|(_, it)| it.revision == revision) else {
            return Ok(None);
        };
        // The key of the cluster's own CA was never stored, so the machine gets a CA of its own.
        let issuer = ClusterCa::create(self.cluster(), authority::year_of(now_ms))?;
        let mut key = witness_key(&self.bundle.key);
        if member != NodeId::WITNESS {
            arrival.authority = issuer.certificate().to_owned();
            (arrival.beside, key) = (digest(&self.bundle.authority), self.bundle.key.clone());
        }
        let certificate = issuer.issue(&certified_name(&layout.0, member))?;
        Ok(Some(Bundle {
            cluster: self.cluster(),
            name: layout.0.name_of(member).to_owned(),
            cluster_xml: layout.0.xml(),
            key,
            authority: self.bundle.authority.clone(),
            certificate: certificate.pem,
            private_key: certificate.key_pem,
            run_floor: now_ms,
            key_floor: self.bundle.key_floor,
            earlier: Vec::new(),
            layout: Some(Box::new(LayoutRecord::of(layout.clone()))),
        }))
    }

    /// Returns the cluster's CA `authority`, followed by the CAs of the nodes that joined while
    /// that CA was in use.
    pub(super) fn trusted_with(&self, authority: &str) -> String {
        let arrivals = self.config.history.arrivals.values();
        let arrivals = arrivals.filter(|arrival| arrival.beside == digest(authority));
        arrivals.fold(authority.to_owned(), |all, arrival| all + "\n" + &arrival.authority)
    }
}

/// Replaces the layout in an installed membership file, durably.
pub(crate) fn store_in(file: &Path, record: LayoutRecord) -> Result<(), ClusterError> {
    let (cluster_xml, layout) = (record.applied.0.xml(), Some(Box::new(record)));
    let bundle = Bundle { cluster_xml, layout, ..read_bundle(file)? };
    write_private(file, bundle.text().expose().as_bytes())
        .map_err(|source| ClusterError::Io { path: file.to_owned(), source })
}

/// Returns the name for which a member's certificate is issued. It includes the revision in which
/// the machine joined, so the certificate of a replaced machine names no member.
pub(super) fn certified_name(cluster: &ClusterConfig, member: NodeId) -> String {
    match cluster.history.arrivals.get(&member) {
        Some(arrival) => format!("{} {}", cluster.name_of(member), arrival.revision),
        None => cluster.name_of(member).to_owned(),
    }
}

fn digest(authority: &str) -> u64 {
    let hash = blake3::hash(authority.as_bytes());
    u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}
