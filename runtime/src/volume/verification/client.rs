//! The client's requests about the verification of a module's copies.

use super::{VerificationReport, VerifyOrder};
use crate::api::client::{AdminClient, ClientError};

impl AdminClient {
    pub async fn verification(&self, module: &str) -> Result<VerificationReport, ClientError> {
        self.get(&format!("/api/v1/modules/{module}/verification")).await
    }

    pub async fn order_verification(
        &self,
        module: &str,
        order: VerifyOrder,
    ) -> Result<(), ClientError> {
        let path = format!("/api/v1/modules/{module}/verification?order={}", order.word());
        self.post(&path, &()).await
    }
}
