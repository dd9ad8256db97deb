//! Creates a cluster from this machine and the machines that it invites. It is the equivalent of
//! `havre cluster init` on this machine and `havre cluster join` on the others.
//!
//! The decisive step is when this machine installs its own bundle (its keys and certificates).
//! Before that step, no machine has joined and the set-up can be repeated. After that step, the
//! other machines finish joining on their own.

use std::{net::IpAddr, path::Path};

use futures_util::future::join_all;
use havre_core::ids::ClusterId;
use havre_runtime::{
    api::NodeDescription,
    events::time::now_ms,
    network::cluster::{self, Bundle, ClusterMembership, NewCluster, bundle::WITNESS_NAME},
};
use tracing::warn;

use super::{
    code::SetupCode,
    handshake::{self, HandshakeError, ProvenMachine},
    invitation::InvitationStep,
    words,
};
use crate::{
    access,
    access::accounts,
    setup::{SetupRefusal, SetupResult, blocking},
    shared::SharedSettings,
    visit::AccountRole,
    words::Language,
};

/// The maximum length of a node name. Even with a number appended, the name must fit into one DNS
/// label in a certificate.
const NAME_CHARS_MAX: usize = 40;

#[derive(Clone)]
pub struct InvitedMachine {
    address: String,
    code: SetupCode,
}

pub struct ClusterFounding<'a> {
    pub state_dir: &'a Path,
    /// The console port, which is the same on every machine.
    pub port: u16,
    pub language: Language,
    pub servers: Vec<InvitedMachine>,
    pub witness: Option<InvitedMachine>,
    /// The name and password of the first account.
    pub admin: (&'a str, &'a str),
}

impl InvitedMachine {
    pub fn typed(l: Language, address: &str, code: &str) -> SetupResult<Self> {
        let address = host_in(address).ok_or_else(|| words::bad_address(l, address))?.to_owned();
        let code = SetupCode::typed(code).ok_or_else(|| words::wrong_code(l, &address))?;
        Ok(Self { address, code })
    }

    /// Gives the machine its bundle, which it stores but does not install yet. `port` is the
    /// console's port.
    pub(crate) async fn offer(&self, l: Language, port: u16, bundle: &Bundle) -> SetupResult<()> {
        let bundle = bundle.text().expose().clone();
        self.visit(l, port, Some(InvitationStep::Offer { bundle })).await.map(drop)
    }

    /// Tells the machine to install the bundle that it was offered.
    pub(crate) async fn confirm(
        &self,
        l: Language,
        port: u16,
        cluster: ClusterId,
    ) -> SetupResult<()> {
        self.visit(l, port, Some(InvitationStep::Confirm { cluster: cluster.0 })).await.map(drop)
    }

    async fn visit(
        &self,
        l: Language,
        port: u16,
        step: Option<InvitationStep>,
    ) -> SetupResult<ProvenMachine> {
        let Self { address, code } = self;
        let visited = handshake::visit((address, port), code, step).await;
        Ok(visited.map_err(|error| match error {
            HandshakeError::Unreachable(why) => words::unreachable(l, address, why, port),
            HandshakeError::WrongCode => words::wrong_code(l, address),
            HandshakeError::NotWaiting => words::not_waiting(l, address),
            HandshakeError::Refused(why) => crate::setup::words::failed_on(l, address, why),
        })?)
    }
}

/// Extracts the host from a typed address. Users may also paste the whole URL that `havre setup`
/// prints, such as `https://192.0.2.12:9452`.
pub(crate) fn host_in(typed: &str) -> Option<&str> {
    let text = typed.trim().trim_start_matches("https://").trim_end_matches('/');
    let host = match text.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?.0,
        None if text.parse::<IpAddr>().is_ok() => text,
        None => text.split(':').next()?,
    };
    let is_plain = host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c));
    (is_plain && !host.is_empty()).then_some(host)
}

impl ClusterFounding<'_> {
    /// Creates the cluster, and returns the `Set-Cookie` value of the admin's first session.
    pub async fn run(&self) -> SetupResult<String> {
        let l = self.language;
        accounts::check(self.admin.0, self.admin.1).map_err(|error| error.sentence(l))?;
        let cookie = self.until_installed().await;
        let (cluster, cookie) = cookie.map_err(|why| words::nothing_joined(l, why))?;
        let confirming: Vec<_> =
            self.invited().map(|machine| machine.confirm(l, self.port, cluster)).collect();
        for error in join_all(confirming).await.into_iter().filter_map(Result::err) {
            warn!(%error, "cannot confirm the join to an invited machine; that machine will join \
                as soon as it reaches this node");
        }
        Ok(cookie)
    }

    /// Returns the invited machines in the order of their bundles.
    fn invited(&self) -> impl Iterator<Item = &InvitedMachine> {
        self.servers.iter().chain(&self.witness)
    }

    async fn until_installed(&self) -> SetupResult<(ClusterId, String)> {
        let NewCluster { own, others } = self.create(&self.greet().await?)?;
        own.check_installable(self.state_dir, false).map_err(SetupRefusal::quoting)?;
        for (machine, bundle) in self.invited().zip(others) {
            machine.offer(self.language, self.port, &bundle).await?;
        }
        let cookie = self.first_admin(&own).await.map_err(SetupRefusal::quoting)?;
        let (cluster, dir) = (own.cluster(), self.state_dir.to_owned());
        blocking(move || own.install(&dir, false)).await?;
        Ok((cluster, cookie))
    }

    async fn greet(&self) -> SetupResult<Vec<ProvenMachine>> {
        let mut all = Vec::new();
        for machine in self.invited() {
            let proven = machine.visit(self.language, self.port, None).await?;
            // Compare the setup codes to detect a machine that was named twice. Comparing addresses
            // would not be enough, because one machine may have several.
            let is_twice = self.invited().take(all.len()).any(|other| other.code == machine.code);
            if is_twice || proven.address == proven.own_address || proven.address.is_loopback() {
                return Err(words::named_twice(self.language, &machine.address).into());
            }
            all.push(proven);
        }
        Ok(all)
    }

    fn create(&self, proven: &[ProvenMachine]) -> SetupResult<NewCluster> {
        let (servers, witness) = proven.split_at(self.servers.len());
        let second = servers.first().ok_or_else(|| words::needs_second(self.language))?;
        let mut all = vec![(NodeDescription::own().host, second.own_address)];
        all.extend(servers.iter().map(|server| (server.host.clone(), server.address)));
        let names = node_names(all.iter().map(|(host, _)| host.as_str()));
        let mut xml = "<cluster>\n  <lans>\n    <lan name=\"default\">\n".to_owned();
        for (name, (_, address)) in names.iter().zip(&all) {
            xml += &format!("      <node name=\"{name}\" addr=\"{address}\"/>\n");
        }
        xml += "    </lan>\n  </lans>\n";
        xml.extend(witness.iter().map(|one| format!("  <witness addr=\"{}\"/>\n", one.address)));
        xml += "</cluster>\n";
        cluster::create(Path::new("cluster.xml"), &xml, &names[0], now_ms())
            .map_err(SetupRefusal::quoting)
    }

    async fn first_admin(&self, own: &ClusterMembership) -> anyhow::Result<String> {
        let ((name, password), shared) = (self.admin, SharedSettings::open(self.state_dir, own)?);
        accounts::create(&shared, name, AccountRole::Admin, password).await?;
        Ok(access::hand_over(self.state_dir, own, &shared, name).await?)
    }
}

/// Derives node names from host names by removing the domains. If the results are not unique, all
/// names are numbered.
fn node_names<'a>(hosts: impl Iterator<Item = &'a str>) -> Vec<String> {
    let plain = |host: &str| {
        let characters = host.chars().take_while(|c| *c != '.');
        let characters =
            characters.filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(NAME_CHARS_MAX);
        let name = characters.collect::<String>().trim_matches('-').to_ascii_lowercase();
        let is_useless = ["localhost", WITNESS_NAME].contains(&name.as_str());
        if is_useless || !name.contains(char::is_alphabetic) { "server".to_owned() } else { name }
    };
    let names: Vec<String> = hosts.map(plain).collect();
    if (0..names.len()).all(|at| !names[..at].contains(&names[at])) {
        return names;
    }
    names.iter().zip(1..).map(|(name, number)| format!("{name}-{number}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_names_become_distinct_plain_names() {
        let names = |hosts: &str| node_names(hosts.split(' ')).join(" ");
        assert_eq!(names("SRV-A.example.org \"/><b>"), "srv-a b");
        assert_eq!(names("db db db-1"), "db-1 db-2 db-1-3");
        assert_eq!(names("witness localhost 東京"), "server-1 server-2 server-3");
    }

    #[test]
    fn an_address_is_read_as_it_was_printed_or_typed() {
        assert_eq!(host_in(" https://192.0.2.1:9452/ "), Some("192.0.2.1"));
        assert_eq!(host_in("https://[2001:db8::1]:9452"), host_in("2001:db8::1"));
        assert_eq!([host_in(""), host_in("a b")], [None, None]);
    }
}
