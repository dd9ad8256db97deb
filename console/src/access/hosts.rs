//! The names and addresses at which browsers reach the nodes.
//!
//! A request for an unknown host name is refused, because another site could point its own name at
//! this node (DNS rebinding). That attack does not work with an IP address, so requests for any IP
//! address are accepted. This is necessary behind NAT.

use std::{collections::BTreeSet, net::IpAddr};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, Uri, header::CONTENT_SECURITY_POLICY},
    middleware::Next,
    response::{IntoResponse, Redirect, Response},
};
use havre_runtime::{api::NodeDescription, network::cluster::ClusterMembership};
use rustls::pki_types::ServerName;

use super::{AccessError, certificate, guard::header, listener::CONTENT_POLICY, words};
use crate::{
    context::{Console, ConsoleState},
    shared::SharedSettings,
    words::Language,
};

const PREFIX: &str = "address/";
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const HTTPS_PORT: u16 = 443;

/// Host and port of `https://HOST[:PORT]`.
#[derive(Debug, PartialEq)]
struct WebOrigin {
    host: String,
    port: u16,
}

impl WebOrigin {
    fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let (host, port) = (uri.host()?, uri.port_u16());
        let whole = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let is_bare = url.strip_prefix("https://")?.trim_end_matches('/') == whole;
        is_bare.then_some(Self { host: normal(host)?, port: port.unwrap_or(HTTPS_PORT) })
    }

    fn of(console: &Console, node: &str) -> Self {
        chosen(&console.shared, node).unwrap_or_else(|| {
            let first = addresses_of(&console.membership, &console.shared, node).into_iter().next();
            let host = first.unwrap_or_else(|| LOOPBACK[0].to_owned());
            Self { host, port: console.ports.console.unwrap_or_default() }
        })
    }

    fn url(&self) -> String {
        match self {
            Self { host, port } if host.contains(':') => format!("https://[{host}]:{port}"),
            Self { host, port } => format!("https://{host}:{port}"),
        }
    }

    /// Returns this origin as a source for the content security policy. Such a policy cannot name
    /// an IPv6 address, nor a host whose name contains an underscore. In these cases the host is
    /// replaced by a wildcard.
    fn in_policy(&self) -> String {
        if self.host.contains([':', '_']) { format!("https://*:{}", self.port) } else { self.url() }
    }
}

/// Normalises a name or address to the form used in certificates. Returns `None` if `host` is
/// neither.
fn normal(host: &str) -> Option<String> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).trim_end_matches('.')).ok()?;
    Some(name.to_str().to_ascii_lowercase())
}

fn chosen(shared: &SharedSettings, node: &str) -> Option<WebOrigin> {
    WebOrigin::parse(&shared.get::<String>(&format!("{PREFIX}{node}"))?)
}

/// Returns whether an `Origin` header names the address that `havre console address` has set for
/// this node.
pub(super) fn is_chosen(console: &Console, origin: &str) -> bool {
    WebOrigin::parse(origin)
        .is_some_and(|it| chosen(&console.shared, console.own_name()) == Some(it))
}

/// Returns the URL at which browsers reach a node: `https://HOST:PORT`.
pub(crate) fn url_of(console: &Console, node: &str) -> String {
    WebOrigin::of(console, node).url()
}

/// Returns the host part of [`url_of`].
pub(super) fn host_of(console: &Console, node: &str) -> String {
    WebOrigin::of(console, node).host
}

/// Sets the URL of a node's console. With `None`, the URL uses the node's first address in
/// `cluster.xml` again.
pub(super) async fn choose(
    console: &Console,
    node: &str,
    url: Option<&str>,
) -> Result<(), AccessError> {
    if console.membership.config().node_named(node).is_none() {
        return Err(AccessError::NoNode(node.to_owned()));
    }
    let origin = url.map(|url| WebOrigin::parse(url).ok_or(AccessError::BadAddress)).transpose()?;
    Ok(console.shared.set(&format!("{PREFIX}{node}"), &origin.map(|origin| origin.url())).await?)
}

/// Returns a node's addresses from `cluster.xml` and from `havre console address`.
pub(super) fn addresses_of(
    own: &ClusterMembership,
    shared: &SharedSettings,
    node: &str,
) -> Vec<String> {
    let id = own.config().node_named(node);
    let members = own.config().lans.iter().flat_map(|lan| &lan.nodes);
    let members = members.filter(|member| Some(member.node) == id);
    let configured = members.flat_map(|member| [Some(&member.addr), member.local_addr.as_ref()]);
    let configured = configured.filter_map(|address| normal(address?));
    configured.chain(chosen(shared, node).map(|origin| origin.host)).collect()
}

/// Returns this machine's host name, the loopback names, and `further`.
pub(super) fn of_this_machine(further: impl Iterator<Item = String>) -> BTreeSet<String> {
    let all = further.chain(LOOPBACK.map(String::from)).chain([NodeDescription::own().host]);
    all.filter_map(|host| normal(&host)).collect()
}

pub(super) fn of_cluster(own: &ClusterMembership, shared: &SharedSettings) -> BTreeSet<String> {
    let nodes = own.node_names();
    let addresses = nodes.iter().flat_map(|node| addresses_of(own, shared, node));
    of_this_machine(addresses.chain(nodes.iter().cloned()))
}

fn is_of_node(console: &Console, node: &str, host: &str) -> bool {
    let cluster_status = console.cluster_status();
    let answer = cluster_status.node(node).and_then(|node| node.answer.as_ref());
    LOOPBACK.contains(&host)
        || node.eq_ignore_ascii_case(host)
        || answer.is_some_and(|answer| answer.about.host.eq_ignore_ascii_case(host))
        || addresses_of(&console.membership, &console.shared, node).iter().any(|own| own == host)
}

/// Returns whether an `Origin` header names the console of one of the nodes.
pub(super) fn is_console(console: &Console, origin: &str) -> bool {
    let Some(origin) = WebOrigin::parse(origin) else { return false };
    console.nodes().iter().any(|node| {
        let ports = [Some(WebOrigin::of(console, node).port), console.ports.console];
        ports.contains(&Some(origin.port)) && is_of_node(console, node, &origin.host)
    })
}

fn is_virtual(console: &Console, address: IpAddr) -> bool {
    console.cluster_status().modules.iter().any(|module| module.addresses().contains(&address))
}

pub(super) async fn check(State(console): ConsoleState, request: Request, next: Next) -> Response {
    let asked = format!("https://{}", header(request.headers(), "host").unwrap_or_default());
    let host = WebOrigin::parse(&asked).map(|origin| origin.host).unwrap_or_default();
    let node = console.own_name();
    if !is_of_node(&console, node, &host) {
        let (address, own) = (host.parse::<IpAddr>().ok(), url_of(&console, node));
        // If the request is addressed to a virtual IP, redirect it to the node's own address.
        // Cookies ignore ports, so the browser would also send the session cookie to the
        // application on the virtual IP.
        if address.is_some_and(|address| is_virtual(&console, address)) {
            return Redirect::to(&(own + super::signin::path_of(request.uri()))).into_response();
        }
        if address.is_none() && !certificate::shown(&console).is_some_and(|one| one.names(&host)) {
            let sentence = words::other_host(Language::of(request.headers()), own, node);
            return (StatusCode::MISDIRECTED_REQUEST, sentence).into_response();
        }
    }
    let mut response = next.run(request).await;
    let nodes = console.nodes().iter().map(|node| WebOrigin::of(&console, node).in_policy());
    let policy = nodes.fold(CONTENT_POLICY.to_owned(), |policy, node| policy + " " + &node);
    if let Ok(policy) = HeaderValue::try_from(policy) {
        response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_a_host_and_a_port_and_nothing_else() {
        let url = |text| WebOrigin::parse(text).map(|origin| origin.url());
        assert_eq!(url("https://Srv-A.example/").as_deref(), Some("https://srv-a.example:443"));
        assert_eq!(url("https://[2001:db8:0::1]:9").as_deref(), Some("https://[2001:db8::1]:9"));
        for bad in ["null", "http://a", "https://a/b", "https://x@a", "https://a;b", "https://a:x"]
        {
            assert_eq!(url(bad), None, "{bad}");
        }
    }
}
