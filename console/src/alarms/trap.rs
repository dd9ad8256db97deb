//! Sends alarms as SNMPv2c traps. Traps are not acknowledged, so "sent" means only that the packet
//! has left this node.

use async_snmp::{Auth, Client, Oid, VarBind};
use havre_core::{time::Instant, verdict::Protection};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{channel::host_and_port, failure::AlarmFailure, message::AlarmMessage, words};
use crate::words::Language;

const PORT: u16 = 162;
/// The default root OID. Havre has no enterprise number, so it uses a subtree of `netSnmpPlaypen`.
/// That OID is free for local use.
pub const OID_DEFAULT: &str = "1.3.6.1.4.1.8072.9999.9999.9452";
/// The maximum length of each text, so that a trap fits into one Ethernet frame.
const TEXT_BYTES_MAX: usize = 450;

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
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

impl TrapTarget {
    pub(super) fn shown(&self, l: Language) -> Result<String, AlarmFailure> {
        host_and_port(&self.receiver, PORT)?;
        Ok(words::trap_to(l, &self.receiver, self.root()?))
    }

    pub(super) async fn send(
        &self,
        message: &AlarmMessage,
        now: Instant,
    ) -> Result<(), AlarmFailure> {
        let (root, text) = (self.root()?, message.lines.join(" "));
        let module = message.module.as_deref().unwrap_or_default();
        let protection = message.protection.map_or("test", Protection::word);
        let texts = [module, protection, &message.node, &message.title, &text];
        let values = (1..).zip(texts).map(|(number, text)| {
            let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
            VarBind::new(root.child(1).child(number).child(0), text.into())
        });
        let values = values.collect();
        let community = if self.community.is_empty() { "public" } else { &self.community };
        let client = Client::builder(host_and_port(&self.receiver, PORT)?, Auth::v2c(community));
        let client = client.connect().await.map_err(AlarmFailure::unreachable)?;
        // The uptime is in hundredths of a second, and wraps around.
        let uptime = (now.as_nanos() / 10_000_000) as u32;
        let sent = client.send_trap(&root.child(0).child(1), uptime, values).await;
        sent.map_err(AlarmFailure::unreachable)
    }

    fn root(&self) -> Result<Oid, AlarmFailure> {
        let root = Oid::parse(if self.oid.is_empty() { OID_DEFAULT } else { &self.oid }).ok();
        let root = root.filter(|root| root.validate_for_wire().is_ok());
        root.ok_or_else(|| AlarmFailure::Oid(self.oid.clone()))
    }
}
