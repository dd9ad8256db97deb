//! The client's requests about checkers: resources, maintenance switches, classes, loop guard.

use havre_core::{
    checks_record::{LoopStatus, MaintenanceSwitch},
    resource::{ResourceName, ResourceState},
};
use hyper::Method;

use super::{AdminClient, ClientError, read};
use crate::api::routes::checks::LoopCommand;

impl AdminClient {
    /// Sets a resource; `(by, history)` say who does so (`None`: the caller), and whether the
    /// change is kept in the history.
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
    ) -> Result<(), ClientError> {
        let path = format!("/api/v1/modules/{module}/switch?name={}&on={on}", switch.word());
        self.request(Method::POST, &path).await.map(drop)
    }

    /// Switches the checkers of a class on or off.
    pub async fn class(&self, module: &str, class: &str, on: bool) -> Result<(), ClientError> {
        let path = format!("/api/v1/modules/{module}/class?name={}&on={on}", escaped(class));
        self.request(Method::POST, &path).await.map(drop)
    }

    /// Reads or changes the loop guard; `by` says who counts a detection (`None`: the caller).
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

/// A parameter for the query of a URL; nothing if it has no value.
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
