//! The `<module>` checker verifies that another module is Ready, on this node or on another
//! machine. If the other module's application restarts, this module performs a stopstart (a full
//! stop followed by a start).

use serde::{Deserialize, Serialize};

use super::{
    CheckerDefinition, CheckerKind, CheckerRule, CheckerSpec, INTERVAL, LaboratoryTarget,
    ProbeContext, SHARED, SIMULATED_HOST, ScenarioSpec, TIMEOUT,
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
        "module",
        "Checks that another module is Ready. This module waits while the other module is not \
         Ready, and performs a stopstart when the other module's application restarts.",
    )
    .occurs(ElementOccurrence::Many)
    .attributes(&[
        A::optional(
            "ident",
            ValueKind::Name,
            "the module's name and address",
            "Name of the checker. Its resource is `module.IDENT`.",
        ),
        A::required("name", ValueKind::Name, "Name of the module to check."),
        A::default(
            "when",
            ValueKind::Choice(&["pre"]),
            "pre",
            "When the checker runs. `pre` means as long as the module is not stopped.",
        ),
        SHARED,
    ])
    .children(&[&TO]),
    by: "modulecheck",
    action: CheckAction::Wait,
    rule: CheckerRule::Together("module_failure"),
    watches: false,
    of_application: false,
    scenario: Some(ScenarioSpec {
        kind: "module",
        when: CheckerClass::Pre,
        example: |ident| {
            let to = ModuleLocation { addr: SIMULATED_HOST.to_owned(), port: 9010, secure: false };
            CheckerKind::Module(ModuleChecker { name: ident.to_owned(), to: Some(to) })
        },
        target: LaboratoryTarget::Module,
    }),
};

static TO: E = E::new(
    "to",
    "Specifies the machine on which the other module runs. Without `<to>`, it runs on this node.",
)
.attributes(&[
    A::required("addr", ValueKind::Host, "IP address or host name of that machine."),
    A::default(
        "port",
        ValueKind::Port,
        "9010",
        "Port of the health check on that machine. It is not used with `secure=\"on\"`.",
    ),
    INTERVAL,
    TIMEOUT,
    A::default(
        "secure",
        ValueKind::OnOff,
        "off",
        "With `on`, the checker queries that machine's daemon over TLS instead of its health \
         check. The machine must be a node of this cluster.",
    ),
]);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleChecker {
    pub name: String,
    /// The machine on which the monitored module runs, or `None` for this node.
    pub to: Option<ModuleLocation>,
}

/// The machine on which a monitored module runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleLocation {
    /// The IP address or host name.
    pub addr: String,
    /// The port of the health check. The default is 9010.
    pub port: u16,
    /// Whether to query the node's daemon over TLS. The default is off.
    pub secure: bool,
}

impl CheckerDefinition for ModuleChecker {
    const SPEC: &'static CheckerSpec = &SPEC;

    fn read(view: ElementReader<'_>, _: &mut DiagnosticReport<'_>) -> Option<Self> {
        let place = |to: ElementReader<'_>| {
            Some(ModuleLocation {
                addr: value::host(to.word("addr")?),
                port: to.port("port")?,
                secure: to.is_on("secure"),
            })
        };
        Some(Self { name: view.word("name")?.to_owned(), to: view.child("to").and_then(place) })
    }

    fn probe(&self, _: &ProbeContext<'_>) -> Probe {
        let name = self.name.clone();
        match &self.to {
            Some(ModuleLocation { addr, port, secure }) => {
                Probe::Module { name, addr: addr.clone(), port: *port, secure: *secure }
            }
            None => Probe::Module { name, addr: String::new(), port: 0, secure: false },
        }
    }

    fn ident(&self) -> Option<String> {
        Some(match &self.to {
            Some(to) => format!("{}_{}", self.name, to.addr),
            None => self.name.clone(),
        })
    }
}
