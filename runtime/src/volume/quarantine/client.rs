//! The API client's requests about quarantined files.

use super::{QuarantineConsent, QuarantineReport};
use crate::api::client::{AdminClient, ClientError};

impl AdminClient {
    pub async fn quarantine(&self, module: &str) -> Result<QuarantineReport, ClientError> {
        self.get(&format!("/api/v1/modules/{module}/quarantine")).await
    }

    /// Acknowledges the quarantined files of a module, and returns their number.
    pub async fn acknowledge_quarantine(&self, module: &str) -> Result<u64, ClientError> {
        self.post(&format!("/api/v1/modules/{module}/quarantine/acknowledge"), &()).await
    }

    /// Lets a paused resync, or the initial sync, replace the node's copy.
    pub async fn confirm_resync(
        &self,
        module: &str,
        consent: QuarantineConsent,
    ) -> Result<(), ClientError> {
        let discard = consent == QuarantineConsent::Discard;
        let path = format!("/api/v1/modules/{module}/quarantine/confirm?discard={discard}");
        self.post(&path, &()).await
    }
}
