//! Finds the code that belongs to a text from a daemon of 0.2.0 or earlier, which sends no codes.
//!
//! This is the only file that decides anything by matching English text. The phrases are those of
//! the older releases and must not be edited. The command line of those releases looks for the same
//! phrases, so the messages of this release still contain them.

use super::{ReasonCode, RefusalCode};

const REFUSALS: [(&str, RefusalCode); 4] = [
    ("start it there first", RefusalCode::NoPrimaryYet),
    ("is not an order", RefusalCode::UnknownCommand),
    ("such a change needs a stop", RefusalCode::NeedsStop),
    ("try again when it has settled", RefusalCode::NotReady),
];

const REASONS: &[(&str, ReasonCode)] = &[
    ("not started yet", ReasonCode::NotStarted),
    ("daemon started", ReasonCode::DaemonStarted),
    ("the daemon was restarted", ReasonCode::DaemonRestarted),
    ("the daemon was restarted while the application ran", ReasonCode::RestartedBesideApplication),
    ("goes on after a restart of the daemon", ReasonCode::ResumesAfterRestart),
    ("start", ReasonCode::Start),
    ("ready to start", ReasonCode::ReadyToStart),
    ("started", ReasonCode::Started),
    ("could not start", ReasonCode::CouldNotStart),
    ("stop", ReasonCode::Stop),
    ("forcestop", ReasonCode::ForceStop),
    ("stopped", ReasonCode::Stopped),
    ("stopped by force", ReasonCode::StoppedByForce),
    ("stopstart", ReasonCode::StopStart),
    ("swap", ReasonCode::Swap),
    ("restart", ReasonCode::Restart),
    ("restarted", ReasonCode::Restarted),
    ("asking for quorum", ReasonCode::AsksForQuorum),
    ("no heartbeat of the primary", ReasonCode::NoHeartbeatOfPrimary),
    ("the primary stopped", ReasonCode::PrimaryStopped),
    ("ordered by an administrator", ReasonCode::Commanded),
    ("this copy is up to date", ReasonCode::UpToDate),
    ("could not become primary", ReasonCode::CouldNotBecomePrimary),
    ("the record could not be written", ReasonCode::RecordNotWritten),
    ("the right to run was lost", ReasonCode::LeaseLost),
    ("the other node is primary", ReasonCode::OtherIsPrimary),
    ("the primary is heard again", ReasonCode::PrimaryHeardAgain),
    ("the primary goes on alone", ReasonCode::PrimaryContinuesAlone),
    ("the primary went on alone", ReasonCode::PrimaryContinuedAlone),
    ("resynchronising", ReasonCode::Resynchronising),
    ("resynchronising again", ReasonCode::ResynchronisingAgain),
    ("making it durable", ReasonCode::FlushingCopy),
    ("left behind", ReasonCode::LeftBehind),
    ("synchronised", ReasonCode::Synchronised),
    ("no heartbeat", ReasonCode::NoHeartbeat),
    ("the secondary left", ReasonCode::SecondaryLeft),
    ("goes on without the secondary", ReasonCode::ContinuesAlone),
    ("the secondary is resynchronised", ReasonCode::SecondaryResyncs),
    ("the secondary holds everything", ReasonCode::SecondaryCaughtUp),
    ("the secondary is synchronised", ReasonCode::SecondarySynchronised),
    ("the secondary does not confirm what is sent to it", ReasonCode::SecondaryDoesNotAnswer),
    ("the application cannot run here: failback to the other node", ReasonCode::Failback),
];

/// The code of a refusal.
pub fn refusal_code(text: &str) -> RefusalCode {
    let known = REFUSALS.iter().find(|(phrase, _)| text.contains(phrase));
    known.map_or(RefusalCode::Other, |(_, code)| *code)
}

/// The code of a state reason.
pub fn reason_code(text: &str) -> ReasonCode {
    let known = REASONS.iter().find(|(known, _)| *known == text);
    known.map_or(ReasonCode::Other, |(_, code)| *code)
}

/// Whether the problem of a module is a resync that waits for a confirmation.
pub fn is_paused_resync(problem: &str) -> bool {
    problem.contains("havre quarantine confirm")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{CommandRefusal, StateReason};

    #[test]
    fn older_releases_still_recognise_the_texts_by_which_they_decide() {
        let refusal = CommandRefusal::NobodyToFollow("node2".to_owned()).refusal("db");
        assert_eq!(refusal_code(&refusal.text), refusal.code);
        for reason in [
            StateReason::NotStarted,
            StateReason::DaemonStarted,
            StateReason::Stop,
            StateReason::Stopped,
            StateReason::StoppedByForce,
            StateReason::CouldNotStart,
        ] {
            assert_eq!(reason_code(&reason.to_string()), reason.code());
        }
    }
}
