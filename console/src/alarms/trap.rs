//! Sends alarms as SNMPv2c or SNMPv3 traps. Traps are not acknowledged, so "sent" means only that
//! the packet has left this node. [`MIB`] describes the content.

use std::{ops::RangeInclusive, time::Duration};

use async_snmp::{
    Auth, AuthProtocol, AuthoritativeEngine, Client, Oid, PersistedAuthoritativeEngine,
    PrivProtocol, UsmConfig, VarBind,
};
use havre_core::verdict::Protection;
use havre_runtime::events::time::now_ms;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::warn;

use super::{
    AlarmState, channel::host_and_port, failure::AlarmFailure, message::AlarmMessage, words,
};
use crate::{access::secrets, context::Console, words::Language};

pub const MIB: &str = include_str!("../../monitoring/HAVRE-MIB.txt");
const PORT: u16 = 162;
/// The default root OID. Havre has no enterprise number, so it uses a subtree of `netSnmpPlaypen`.
/// That OID is free for local use.
pub const OID_DEFAULT: &str = "1.3.6.1.4.1.8072.9999.9999.9452";
/// The maximum length of each text, so that a trap fits into one Ethernet frame.
const TEXT_BYTES_MAX: usize = 450;
/// Source: RFC 3414, 2.4 (`msgUserName`) and 11.2.
const USER_BYTES: RangeInclusive<usize> = 1..=32;
const PASSWORD_BYTES_MIN: usize = 8;
/// The start of an engine ID: Net-SNMP's enterprise number, and the format "octets" (RFC 3411, 5).
const ENGINE_PREFIX: [u8; 5] = [0x80, 0x00, 0x1f, 0x88, 0x05];
const BOOTS_RECORD: &str = "snmp-boots";
const BOOTS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrapTarget {
    /// `HOST` or `HOST:PORT`.
    pub receiver: String,
    /// The SNMP community. If empty, `public` is used.
    #[serde(default)]
    pub community: String,
    /// The root of the trap's OIDs. If empty, the default is used.
    #[serde(default)]
    pub oid: String,
}

/// An SNMPv3 manager. Its traps are always authenticated and encrypted (authPriv).
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SecureTrapTarget {
    /// `HOST` or `HOST:PORT`.
    pub receiver: String,
    pub user: String,
    #[serde(default)]
    pub auth: TrapAuthentication,
    #[serde(default)]
    pub auth_password: String,
    #[serde(default)]
    pub privacy: TrapPrivacy,
    #[serde(default)]
    pub privacy_password: String,
    /// The root of the trap's OIDs. If empty, the default is used.
    #[serde(default)]
    pub oid: String,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum TrapAuthentication {
    Sha224,
    #[default]
    Sha256,
    Sha384,
    Sha512,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum TrapPrivacy {
    #[default]
    Aes128,
    Aes256,
}

impl TrapTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        host_and_port(&self.receiver, PORT)?;
        Ok(words::trap_to(l, &self.receiver, root(&self.oid)?))
    }

    pub(super) async fn send(
        &self,
        console: &Console,
        message: &AlarmMessage,
    ) -> Result<(), AlarmFailure> {
        let community = if self.community.is_empty() { "public" } else { &self.community };
        let client = Client::builder(host_and_port(&self.receiver, PORT)?, Auth::v2c(community));
        let client = client.connect().await.map_err(AlarmFailure::unreachable)?;
        send(console, &client, &self.oid, message).await
    }
}

impl SecureTrapTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        host_and_port(&self.receiver, PORT)?;
        let shortest = self.auth_password.len().min(self.privacy_password.len());
        if !USER_BYTES.contains(&self.user.len()) || shortest < PASSWORD_BYTES_MIN {
            return Err(AlarmFailure::SnmpUser);
        }
        Ok(words::trap_to(l, &self.receiver, format!("SNMPv3, {}", root(&self.oid)?)))
    }

    pub(super) async fn send(
        &self,
        console: &Console,
        message: &AlarmMessage,
    ) -> Result<(), AlarmFailure> {
        let auth = match self.auth {
            TrapAuthentication::Sha224 => AuthProtocol::Sha224,
            TrapAuthentication::Sha256 => AuthProtocol::Sha256,
            TrapAuthentication::Sha384 => AuthProtocol::Sha384,
            TrapAuthentication::Sha512 => AuthProtocol::Sha512,
        };
        let privacy = match self.privacy {
            TrapPrivacy::Aes128 => PrivProtocol::Aes128,
            TrapPrivacy::Aes256 => PrivProtocol::Aes256Blumenthal,
        };
        let user = UsmConfig::new(self.user.clone());
        let user = user.auth_priv(auth, &self.auth_password, privacy, &self.privacy_password);
        let user = user.map_err(AlarmFailure::refused)?;
        let engine = console.state::<AlarmState>().engine.get_or_try_init(|| start_engine(console));
        let client = Client::builder(host_and_port(&self.receiver, PORT)?, user)
            .local_authoritative_engine(engine.await?.clone());
        let client = client.connect().await.map_err(AlarmFailure::unreachable)?;
        send(console, &client, &self.oid, message).await
    }
}

async fn send(
    console: &Console,
    client: &Client<async_snmp::UdpHandle>,
    oid: &str,
    message: &AlarmMessage,
) -> Result<(), AlarmFailure> {
    let (root, text) = (root(oid)?, message.lines.join(" "));
    let module = message.module.as_deref().unwrap_or_default();
    let protection = message.protection.map_or("test", Protection::word);
    let texts = [module, protection, &message.node, &message.title, &text, &message.cluster];
    let values = (1..).zip(texts).map(|(number, text)| {
        let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
        VarBind::new(root.child(1).child(number).child(0), text.into())
    });
    let values = values.collect();
    // The uptime is in hundredths of a second, and wraps around.
    let uptime = ((console.api.clock)().as_nanos() / 10_000_000) as u32;
    let sent = client.send_trap(&root.child(0).child(1), uptime, values).await;
    sent.map_err(AlarmFailure::unreachable)
}

fn root(oid: &str) -> Result<Oid, AlarmFailure> {
    let root = Oid::parse(if oid.is_empty() { OID_DEFAULT } else { oid }).ok();
    let root = root.filter(|root| root.validate_for_wire().is_ok());
    root.ok_or_else(|| AlarmFailure::Oid(oid.to_owned()))
}

fn engine_id(console: &Console, node: &str) -> Vec<u8> {
    let hash = blake3::hash(format!("{} {node}", console.membership.cluster().0).as_bytes());
    [&ENGINE_PREFIX, &hash.as_bytes()[..8]].concat()
}

/// Returns a node's SNMPv3 engine ID in hexadecimal. The manager needs it to accept the node's
/// traps. A server that replaces a node under the same name gets the same ID.
pub(super) fn engine_id_text(console: &Console, node: &str) -> String {
    let digits = engine_id(console, node).into_iter().map(|byte| format!("{byte:02x}"));
    format!("0x{}", String::from_iter(digits))
}

/// Starts the SNMP engine. A manager drops traps unless the engine's count of boots rises at every
/// start (RFC 3414, 2.2.2). The count is at least the number of minutes since 1970, so that it also
/// rises on a replaced server, and when a full disk keeps it from being stored.
async fn start_engine(console: &Console) -> Result<AuthoritativeEngine, AlarmFailure> {
    let stored = timeout(BOOTS_TIMEOUT, secrets::load(console.state_dir(), BOOTS_RECORD)).await;
    let boots = stored.ok().flatten().unwrap_or(1_u32).max((now_ms() / 60_000) as u32);
    let previous = PersistedAuthoritativeEngine::new(engine_id(console, console.own_name()), boots);
    let engine = previous.and_then(|it| AuthoritativeEngine::restart(it, |_| Ok::<(), !>(())));
    let engine = engine.map_err(AlarmFailure::refused)?;
    let boots = engine.engine_boots();
    let storing = secrets::store(console.state_dir(), BOOTS_RECORD, &boots);
    if let Ok(Err(error)) = timeout(BOOTS_TIMEOUT, storing).await {
        warn!(%error, "cannot store the boot count of the SNMP engine");
    }
    Ok(engine)
}
