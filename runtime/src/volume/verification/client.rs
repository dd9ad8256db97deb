//! The API client's requests about the verification of a module's copies.

use super::{VerificationReport, VerifyCommand};
use crate::api::client::{AdminClient, ClientError};

impl AdminClient {
    pub async fn verification(&self, module: &str) -> Result<VerificationReport, ClientError> {
        self.get(&format!("/api/v1/modules/{module}/verification")).await
    }

    pub async fn command_verification(
        &self,
        module: &str,
        command: VerifyCommand,
    ) -> Result<(), ClientError> {
        let path = format!("/api/v1/modules/{module}/verification?order={}", command.word());
        self.post(&path, &()).await
    }
}
