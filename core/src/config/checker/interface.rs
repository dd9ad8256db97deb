//! The `<intf>` checker verifies that a network interface has a link. Such a checker is generated
//! automatically for each network that carries a virtual IP address.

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
    element: E::new(
        "intf",
        "Checks that a network interface has a link. The module waits while the link is down.",
    )
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        IDENT,
        A::default(
            "when",
            ValueKind::Choice(&["pre"]),
            "pre",
            "When the checker runs. `pre` means as long as the module is not stopped.",
        ),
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

static TO: E = E::new("to", "Specifies the network interface to check.")
    .occurs(ElementOccurrence::Once)
    .attributes(&[A::required(
        "local_addr",
        ValueKind::Address,
        "An IP address that selects the interface: the checker uses the interface whose subnet \
         contains this address.",
    )]);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceChecker {
    /// Selects the interface whose subnet contains this address.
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
