//! Parses the `key=value` text of iSCSI logins and negotiates the session parameters (RFC 7143,
//! sections 6 and 13).

use crate::volume::block::{DiskAccess, TRANSFER_BYTES_MAX};

/// The maximum length of a text in either direction. It equals the amount of data that a PDU may
/// carry before negotiation.
pub(super) const TEXT_BYTES_MAX: usize = 8192;
pub(super) const PORTAL_GROUP: u16 = 1;

pub(super) fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('\0').filter_map(|pair| pair.split_once('='))
}

pub(super) fn value_of<'a>(text: &'a str, wanted: &str) -> Option<&'a str> {
    pairs(text).find(|(key, _)| *key == wanted).map(|(_, value)| value)
}

pub(super) fn offers(list: &str, wanted: &str) -> bool {
    list.split(',').any(|value| value == wanted)
}

/// The negotiated parameters that affect the target's behaviour.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionTerms {
    /// The maximum amount of data in one PDU to the initiator.
    pub(super) segment_bytes_max: usize,
    /// The maximum amount of data in one sequence of PDUs, in either direction.
    pub(super) burst_bytes_max: usize,
}

impl SessionTerms {
    pub(super) const DEFAULT: Self =
        Self { segment_bytes_max: TEXT_BYTES_MAX, burst_bytes_max: 256 << 10 };

    /// Processes the offers in a login request, and returns the text of the reply.
    pub(super) fn negotiate(&mut self, text: &str) -> String {
        // Handle this key first, because `FirstBurstLength` must not exceed it.
        if let Some(bytes) = value_of(text, "MaxBurstLength").and_then(length) {
            self.burst_bytes_max = bytes.min(TRANSFER_BYTES_MAX);
        }
        let answer = |(key, value)| Some(format!("{key}={}\0", self.answer(key, value)?));
        pairs(text).filter_map(answer).collect()
    }

    /// Returns the reply to one key. Returns `None` if the key is a declaration or belongs to
    /// authentication.
    fn answer(&mut self, key: &str, value: &str) -> Option<String> {
        let answer = match key {
            "InitiatorName" | "InitiatorAlias" | "TargetName" | "SessionType" | "AuthMethod"
            | "CHAP_A" | "CHAP_N" | "CHAP_R" => return None,
            "MaxRecvDataSegmentLength" => {
                let Some(bytes) = length(value) else { return Some("Reject".into()) };
                self.segment_bytes_max = bytes;
                return None;
            }
            "MaxBurstLength" | "FirstBurstLength" => {
                let bytes = length(value).map(|bytes| bytes.min(self.burst_bytes_max));
                return Some(bytes.map_or("Reject".into(), |bytes| bytes.to_string()));
            }
            "HeaderDigest" | "DataDigest" if offers(value, "None") => "None",
            "ImmediateData" if matches!(value, "Yes" | "No") => value,
            "DefaultTime2Wait" if numerical(value).is_some() => value,
            "HeaderDigest" | "DataDigest" | "ImmediateData" | "DefaultTime2Wait" | "IFMarkInt"
            | "OFMarkInt" => "Reject",
            "InitialR2T" | "DataPDUInOrder" | "DataSequenceInOrder" => "Yes",
            "IFMarker" | "OFMarker" => "No",
            "MaxConnections" | "MaxOutstandingR2T" => "1",
            "ErrorRecoveryLevel" | "DefaultTime2Retain" => "0",
            _ => "NotUnderstood",
        };
        Some(answer.into())
    }
}

/// Returns the reply to a text request within a session.
pub(super) fn answer_text(text: &str, access: &DiskAccess) -> String {
    let DiskAccess { target, portal, .. } = access;
    let answer = |(key, value): (&str, &str)| match key {
        "SendTargets" if matches!(value, "All" | "") || value.eq_ignore_ascii_case(target) => {
            format!("TargetName={target}\0TargetAddress={portal},{PORTAL_GROUP}\0")
        }
        "SendTargets" => String::new(),
        _ => format!("{key}=NotUnderstood\0"),
    };
    pairs(text).map(answer).collect()
}

fn numerical(value: &str) -> Option<usize> {
    match value.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => usize::from_str_radix(digits, 16).ok(),
        _ => value.parse().ok(),
    }
}

fn length(value: &str) -> Option<usize> {
    numerical(value).filter(|bytes| (512..1 << 24).contains(bytes))
}
