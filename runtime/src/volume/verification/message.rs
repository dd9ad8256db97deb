//! The messages that the source and the target exchange during a verification, and the record that
//! both nodes store.

use std::time::Duration;

use havre_core::replication::{StoreFailure, stream::HEADER_BYTES_MAX};
use havre_replication::{
    ReplicationError,
    verify::{CopyDifference, ItemDescription, VerifyQuestion, walk::VerifyProgress},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VerificationRecord {
    /// Whether a verification run is due regardless of the schedule. This is true at first, and
    /// from the start of each run until its end. It also becomes true when the secondary has a
    /// release that is too old to verify.
    pub(super) is_owed: bool,
    /// Whether the run reads at full speed, because an administrator is waiting for it.
    pub(super) is_urgent: bool,
    /// When the last run ended or was stopped, in milliseconds since 1970.
    pub(super) ended_ms: u64,
    /// When a run last completed, in milliseconds since 1970.
    pub(super) completed_ms: Option<u64>,
    pub(super) progress: VerifyProgress,
}

impl Default for VerificationRecord {
    fn default() -> Self {
        let progress = VerifyProgress::default();
        Self { is_owed: true, is_urgent: false, ended_ms: 0, completed_ms: None, progress }
    }
}

/// The body of a `StreamElement::Verify`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum VerifyRequest {
    Describe {
        number: u64,
        question: VerifyQuestion,
    },
    /// The target replaces its own record with this record.
    Results(VerificationRecord),
    /// The target repairs these differences in the next resync that its control loop starts.
    Repair(Vec<CopyDifference>),
}

/// The body of a `ToSource::Verified`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum VerifyReply {
    Described {
        number: u64,
        description: ItemDescription,
    },
    /// The result of storing the repair request durably.
    RepairNoted(Result<(), StoreFailure>),
    /// The target cannot detect every out-of-band write, and needs a run at this interval. `None`
    /// withdraws that demand.
    Demand(Option<Duration>),
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    bincode::serde::encode_to_vec(message, format())
        .expect("bincode supports every type in the message")
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ReplicationError> {
    let decoded = bincode::serde::decode_from_slice(body, format());
    decoded
        .map(|(message, _)| message)
        .map_err(|error| ReplicationError::Verification(error.into()))
}

/// Returns the bincode configuration. Its size limit applies to the decoded value in memory, which
/// is larger than the encoded message.
fn format() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<{ 8 * HEADER_BYTES_MAX }>()
}

#[cfg(test)]
mod tests {
    use havre_core::replication::record::Location;
    use havre_replication::verify::{DifferenceKind, VerifiedItem, walk::CopyVerifier};
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_encoding_of_messages_is_stable() {
        let file = Location::new(1, *b"db");
        let question = VerifiedItem::Content { file: file.clone(), range: 0..9 }.exactly();
        let difference =
            CopyDifference { place: file, kind: DifferenceKind::Content, offset: None };
        let requests = [
            (
                VerifyRequest::Describe { number: 7, question },
                &b"\0\x07\x02\x01\x02db\0\x09\x01"[..],
            ),
            (
                VerifyRequest::Results(VerificationRecord::default()),
                b"\x01\x01\0\0\0\0\0\0\0\0\0\0",
            ),
            (VerifyRequest::Repair(vec![difference]), b"\x02\x01\x01\x02db\0\0"),
        ];
        for (request, bytes) in requests {
            assert_eq!(encode(&request), bytes);
            assert_eq!(decode(bytes).ok(), Some(request));
        }
        let reply = VerifyReply::Described { number: 7, description: ItemDescription::Absent };
        assert_eq!(encode(&reply), b"\0\x07\0");
    }

    #[test]
    fn the_stored_record_keeps_the_position_of_a_run() {
        let mut verifier = CopyVerifier::new(VerifyProgress::default(), Default::default());
        verifier.start(vec![VerifiedItem::Entry { place: Location::new(0, *b"\xff") }.exactly()]);
        let record = VerificationRecord { progress: verifier.saved(), ..Default::default() };
        let text = serde_json::to_string(&record).expect("it is plain");
        assert_eq!(serde_json::from_str::<VerificationRecord>(&text).expect("it is read"), record);
    }

    proptest! {
        #[test]
        fn any_bytes_decode_without_panic(bytes: Vec<u8>) {
            let (_, _) = (decode::<VerifyRequest>(&bytes), decode::<VerifyReply>(&bytes));
        }
    }
}
