//! The API client's requests that concern checkers: resources, maintenance switches, checker
//! classes and the restart limit.

use havre_core::{
    checks::DRILL_DETECTOR,
    checks_record::{LoopStatus, MaintenanceSwitch},
    resource::{ResourceName, ResourceState},
};
use hyper::Method;

use super::{AdminClient, ClientError, read};
use crate::api::{CommandReceipt, routes::checks::LoopCommand};

impl AdminClient {
    /// Sets the state of a resource. `by` names the author of the change. If `by` is `None`, the
    /// author is the caller. If `history` is true, the change is recorded in the resource's
    /// history.
    pub async fn set_resource(
        &self,
        module: &str,
        resource: &ResourceName,
        state: ResourceState,
        (by, history): (Option<&str>, bool),
    ) -> Result<(), ClientError> {
        let name = escaped(resource.as_str());
        let by = named("&by=", by);
        let path = format!(
            "/api/v1/modules/{module}/resource?name={name}&state={state}&history={history}{by}"
        );
        self.request(Method::POST, &path).await.map(drop)
    }

    pub async fn switch(
        &self,
        module: &str,
        switch: MaintenanceSwitch,
        on: bool,
    ) -> Result<CommandReceipt, ClientError> {
        let path = format!("/api/v1/modules/{module}/switch?name={}&on={on}", switch.word());
        self.request_receipt(&path).await
    }

    /// Switches a class of checkers on or off. A class, such as `prim`, groups the checkers that
    /// run in the same module states.
    pub async fn class(
        &self,
        module: &str,
        class: &str,
        on: bool,
    ) -> Result<CommandReceipt, ClientError> {
        let path = format!("/api/v1/modules/{module}/class?name={}&on={on}", escaped(class));
        self.request_receipt(&path).await
    }

    /// Makes the verdict remember that the application has died on this node after its start.
    pub async fn report_failed_start(&self, module: &str) -> Result<(), ClientError> {
        self.restart_limit(module, LoopCommand::IncLoop, Some(DRILL_DETECTOR)).await.map(drop)
    }

    /// Reads or changes the restart limit. `by` names the checker that reports a failure. If `by`
    /// is `None`, the failure is attributed to the caller.
    pub async fn restart_limit(
        &self,
        module: &str,
        verb: LoopCommand,
        by: Option<&str>,
    ) -> Result<LoopStatus, ClientError> {
        let by = named("&by=", by);
        let path = format!("/api/v1/modules/{module}/loop?verb={}{by}", verb.word());
        read(&self.request(Method::POST, &path).await?)
    }
}

/// Formats a URL query parameter. Returns an empty string if `value` is `None`.
pub(super) fn named(key: &str, value: Option<&str>) -> String {
    value.map_or(String::new(), |value| format!("{key}{}", escaped(value)))
}

/// Percent-encodes a text for the query of a URL (RFC 3986, section 2.1).
pub fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}
