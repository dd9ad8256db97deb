//! Parses `<vhost>`, which gives the application a virtual host name.

use crate::config::read::ElementReader;

/// A `<virtualhostname>` element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VirtualHostName {
    pub name: String,
    /// The file that scripts source to get the name. It is empty if the attribute is missing.
    pub envfile: String,
    pub when: VirtualHostRole,
}

/// The `when` attribute of `<virtualhostname>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VirtualHostRole {
    Primary,
    Secondary,
    Both,
}

pub(super) fn build(service: ElementReader<'_>) -> Vec<VirtualHostName> {
    let views = service.children("vhost").flat_map(|vhost| vhost.children("virtualhostname"));
    let read = |view: ElementReader<'_>| {
        let when = match view.word("when") {
            Some("second") => VirtualHostRole::Secondary,
            Some("both") => VirtualHostRole::Both,
            _ => VirtualHostRole::Primary,
        };
        let envfile = view.word("envfile").unwrap_or_default().to_owned();
        Some(VirtualHostName { name: view.word("name")?.to_owned(), envfile, when })
    };
    views.filter_map(read).collect()
}
