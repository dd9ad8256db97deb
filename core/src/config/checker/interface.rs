//! `<intf>`: checks that a network card has a link. Each network with a virtual address gets such a
//! checker by itself.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{
    CheckerDefinition, CheckerKind, CheckerRule, CheckerSpec, IDENT, LaboratoryTarget,
    ProbeContext, SHARED, ScenarioSpec,
};
use crate::{
    config::{
        error::DiagnosticReport,
        module::{CheckAction, CheckerClass},
        read::ElementReader,
        schema::{AttributeSpec as A, ElementOccurrence, ElementSpec as E, ValueKind},
    },
    probe::Probe,
};

static SPEC: CheckerSpec = CheckerSpec {
    element: E::new("intf", "Watches a network card.")
        .occurs(ElementOccurrence::Many)
        .attributes(&[
            IDENT,
            A::default("when", ValueKind::Choice(&["pre"]), "pre", "In which role."),
            SHARED,
        ])
        .children(&[&TO]),
    by: "intfcheck",
    action: CheckAction::Wait,
    rule: CheckerRule::Together("interface_failure"),
    watches: true,
    of_application: false,
    scenario: Some(ScenarioSpec {
        kind: "interface",
        when: CheckerClass::Pre,
        example: |_| CheckerKind::Interface(InterfaceChecker { local_addr: [10, 0, 0, 1].into() }),
        target: LaboratoryTarget::Nic,
    }),
};

static TO: E =
    E::new("to", "Which card.").occurs(ElementOccurrence::Once).attributes(&[A::required(
        "local_addr",
        ValueKind::Address,
        "The card whose network contains this address.",
    )]);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceChecker {
    /// The card is the one whose network contains this address.
    pub local_addr: IpAddr,
}

impl CheckerDefinition for InterfaceChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, _: &mut DiagnosticReport<'_>) -> Option<Self> {
        Some(Self { local_addr: view.child("to")?.address("local_addr")? })
    }

    fn probe(&self, _: &ProbeContext<'_>) -> Probe {
        Probe::Interface { local_addr: self.local_addr }
    }
}
