//! Handles the iSCSI login, which decides whether an initiator is admitted (RFC 7143, 6.3 and
//! 11.12). CHAP authentication is always required.
//!
//! ```text
//! Names -> Method -> Algorithm -> Challenged -> Proven -> Operational -> a session
//!                                                  '-------------------->
//! ```

use super::{
    chap::{ChapChallenge, MD5, binary_value},
    keys::{PORTAL_GROUP, SessionTerms, TEXT_BYTES_MAX, offers, value_of},
    pdu::{PduHeader, field, flag, number, opcode},
};
use crate::volume::block::{DiskAccess, TRANSFER_BYTES_MAX};

/// The login stages. The flags of a login PDU name the current stage and the next stage.
const SECURITY: u8 = 0;
pub(super) const OPERATIONAL: u8 = 1;
pub(super) const FULL_FEATURE: u8 = 3;

/// The reason why a login is refused. Each value holds the status class and the status detail of
/// the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum LoginRefusal {
    #[error("the client violated the iSCSI protocol: connect only iSCSI initiators to this port")]
    Malformed = 0x0200,
    #[error(
        "the initiator must use one-way CHAP with the current secret, which changes whenever the \
         node becomes primary: see `havre volume url`"
    )]
    Unproven = 0x0201,
    #[error("the target on this port has another name: see `havre volume url`")]
    NoSuchTarget = 0x0203,
    #[error("the initiator asked for an unknown version of iSCSI")]
    Version = 0x0205,
    #[error("the request does not name both the initiator and the target")]
    Nameless = 0x0207,
    #[error(
        "a connection cannot be added to an existing session: the initiator must start a new \
         session"
    )]
    NoSuchSession = 0x020a,
    #[error("there are too many sessions: log out of one")]
    TooMany = 0x0302,
}

impl LoginRefusal {
    pub(super) fn of(status: u32) -> Option<Self> {
        use LoginRefusal::*;
        let all = [Malformed, Unproven, NoSuchTarget, Version, Nameless, NoSuchSession, TooMany];
        all.into_iter().find(|refusal| *refusal as u32 == status)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum SessionKind {
    #[default]
    Normal,
    Discovery,
}

/// Identifies a session. A new session replaces any existing session that has the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SessionName {
    initiator: String,
    isid: u64,
    pub(super) kind: SessionKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LoginStep {
    Names,
    Method,
    Algorithm,
    Challenged,
    Proven,
    Operational,
}

#[derive(Debug)]
pub(super) struct IscsiLogin {
    step: LoginStep,
    challenge: ChapChallenge,
    /// The text received so far, if the request continues in the next PDU.
    text: Vec<u8>,
    /// Whether the target has declared its `MaxRecvDataSegmentLength`, which it does only once.
    has_declared: bool,
    pub(super) name: SessionName,
    pub(super) terms: SessionTerms,
}

#[derive(Debug)]
pub(super) struct LoginAnswer {
    pub(super) flags: u8,
    pub(super) text: String,
}

impl LoginAnswer {
    pub(super) const fn is_last(&self) -> bool {
        self.flags & 3 == FULL_FEATURE
    }
}

impl IscsiLogin {
    pub(super) fn new(challenge: ChapChallenge) -> Self {
        Self {
            step: LoginStep::Names,
            challenge,
            text: Vec::new(),
            has_declared: false,
            name: SessionName::default(),
            terms: SessionTerms::DEFAULT,
        }
    }

    pub(super) fn answer(
        &mut self,
        request: &PduHeader,
        data: &[u8],
        access: &DiskAccess,
    ) -> Result<LoginAnswer, LoginRefusal> {
        let (stage, next) = (request.flags() >> 2 & 3, request.flags() & 3);
        self.check(request, stage)?;
        self.text.extend_from_slice(data);
        let mut answer = LoginAnswer { flags: stage << 2, text: String::new() };
        if request.has(flag::CONTINUE) {
            return Ok(answer);
        }
        let text = std::mem::take(&mut self.text);
        let text = String::from_utf8_lossy(&text);
        if self.step == LoginStep::Names {
            self.name = name_in(request, &text, access)?;
            self.step = LoginStep::Method;
            if self.name.kind == SessionKind::Normal {
                answer.text += &format!("TargetPortalGroupTag={PORTAL_GROUP}\0");
            }
        }
        self.step = self.authenticate(&text, access, &mut answer.text)?;
        answer.text += &self.terms.negotiate(&text);
        if stage == OPERATIONAL && !std::mem::replace(&mut self.has_declared, true) {
            answer.text += &format!("MaxRecvDataSegmentLength={TRANSFER_BYTES_MAX}\0");
        }
        if request.has(flag::TRANSIT) && self.step >= LoginStep::Proven {
            if !matches!((stage, next), (SECURITY, OPERATIONAL) | (_, FULL_FEATURE)) {
                return Err(LoginRefusal::Malformed);
            }
            self.step = LoginStep::Operational;
            answer.flags |= flag::TRANSIT | next;
        }
        if answer.text.len() > TEXT_BYTES_MAX { Err(LoginRefusal::Malformed) } else { Ok(answer) }
    }

    fn check(&self, request: &PduHeader, stage: u8) -> Result<(), LoginRefusal> {
        let expected = if self.step == LoginStep::Operational { OPERATIONAL } else { SECURITY };
        let text_bytes = self.text.len() + request.data().len();
        if request.opcode() != opcode::LOGIN || text_bytes > TEXT_BYTES_MAX {
            Err(LoginRefusal::Malformed)
        } else if request.get(field::VERSION_MIN) != 0 {
            Err(LoginRefusal::Version)
        } else if request.get(field::TSIH) != 0 {
            Err(LoginRefusal::NoSuchSession)
        } else if stage == expected {
            Ok(())
        } else if self.step < LoginStep::Proven {
            Err(LoginRefusal::Unproven)
        } else {
            Err(LoginRefusal::Malformed)
        }
    }

    /// Performs one step of the authentication, and returns the next step.
    fn authenticate(
        &self,
        text: &str,
        access: &DiskAccess,
        answer: &mut String,
    ) -> Result<LoginStep, LoginRefusal> {
        let is_offered = |key, value| value_of(text, key).is_some_and(|list| offers(list, value));
        match self.step {
            LoginStep::Method if is_offered("AuthMethod", "CHAP") => {
                *answer += "AuthMethod=CHAP\0";
                Ok(LoginStep::Algorithm)
            }
            LoginStep::Algorithm if is_offered("CHAP_A", MD5) => {
                let ChapChallenge { identifier, value } = self.challenge;
                *answer += &format!("CHAP_A={MD5}\0CHAP_I={identifier}\0CHAP_C={value:#034x}\0");
                Ok(LoginStep::Challenged)
            }
            LoginStep::Challenged if self.is_proof(text, access) => Ok(LoginStep::Proven),
            LoginStep::Proven | LoginStep::Operational => Ok(self.step),
            _ => Err(LoginRefusal::Unproven),
        }
    }

    /// Checks the initiator's CHAP response. Each challenge allows only one attempt, so the
    /// comparison need not run in constant time.
    fn is_proof(&self, text: &str, access: &DiskAccess) -> bool {
        let response = value_of(text, "CHAP_R").and_then(binary_value);
        response == Some(self.challenge.response(&access.secret))
            && value_of(text, "CHAP_N") == Some(&access.user)
            // Mutual CHAP is refused, because the target has no second secret with which to
            // authenticate itself.
            && value_of(text, "CHAP_C").is_none()
    }
}

fn name_in(
    request: &PduHeader,
    text: &str,
    access: &DiskAccess,
) -> Result<SessionName, LoginRefusal> {
    let named = |key| value_of(text, key).ok_or(LoginRefusal::Nameless);
    let kind = match value_of(text, "SessionType").unwrap_or("Normal") {
        "Discovery" => SessionKind::Discovery,
        "Normal" if named("TargetName")?.eq_ignore_ascii_case(&access.target) => {
            SessionKind::Normal
        }
        "Normal" => return Err(LoginRefusal::NoSuchTarget),
        _ => return Err(LoginRefusal::Malformed),
    };
    let initiator = named("InitiatorName")?.to_ascii_lowercase();
    Ok(SessionName { initiator, isid: number(&request.0[field::ISID]), kind })
}
