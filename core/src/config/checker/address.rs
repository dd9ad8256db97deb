//! The `<ip>` checker verifies that an IP address is set on this node and on no other host. Such a
//! checker is generated automatically for each virtual IP address.

use serde::{Deserialize, Serialize};

use super::{
    CheckerDefinition, CheckerKind, CheckerRule, CheckerSpec, IDENT, INTERVAL, LaboratoryTarget,
    ProbeContext, SIMULATED_HOST, ScenarioSpec,
};
use crate::{
    config::{
        error::DiagnosticReport,
        module::{CheckAction, CheckerClass},
        read::ElementReader,
        schema::{AttributeSpec as A, ElementOccurrence, ElementSpec as E, ValueKind},
        value,
    },
    probe::Probe,
};

static SPEC: CheckerSpec = CheckerSpec {
    element: E::new(
        "ip",
        "Checks that an IP address is set on this node. In a module that is not a farm, also \
         checks that no other host uses the address. A failure triggers a stopstart.",
    )
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        IDENT,
        A::optional(
            "when",
            ValueKind::Choice(&["prim", "both"]),
            "`prim`, in a farm `both`",
            "When the checker runs: `prim` on the primary, or `both` on every node that has a \
             role.",
        ),
    ])
    .children(&[&TO]),
    by: "ipcheck",
    action: CheckAction::StopStart,
    rule: CheckerRule::Together("ip_failure"),
    watches: true,
    of_application: false,
    scenario: Some(ScenarioSpec {
        kind: "address",
        when: CheckerClass::Prim,
        example: |_| CheckerKind::Address(AddressChecker { addr: SIMULATED_HOST.to_owned() }),
        target: LaboratoryTarget::VirtualAddress,
    }),
};

static TO: E =
    E::new("to", "Specifies the IP address to check.").occurs(ElementOccurrence::Once).attributes(
        &[A::required("addr", ValueKind::Host, "IP address or host name to check."), INTERVAL],
    );

/// Checks that an IP address is set on this node. In a module that is not a farm, also checks that
/// no other host responds on the address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChecker {
    /// The IP address or host name.
    pub addr: String,
}

impl CheckerDefinition for AddressChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, _: &mut DiagnosticReport<'_>) -> Option<Self> {
        Some(Self { addr: value::host(view.child("to")?.word("addr")?) })
    }

    fn probe(&self, context: &ProbeContext<'_>) -> Probe {
        Probe::Address { addr: self.addr.clone(), exclusive: context.exclusive }
    }
}
