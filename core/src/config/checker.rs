//! The kinds of checker. A checker monitors one thing, such as a port or a host, and reports the
//! result as the state of a resource that failover rules can read.
//!
//! Each kind is fully defined in one file and has one row in the table below. The configuration
//! parser, the rules, the simulator, the laboratory and the reference manual all read that table.
//!
//! To add a kind, add its file, its `mod` line and its row. If no existing [`Probe`] performs the
//! test that the kind needs, add a probe and implement it in the runtime of each operating system.

use serde::{Deserialize, Serialize};

use super::{
    error::DiagnosticReport,
    module::{CheckAction, CheckerClass},
    read::ElementReader,
    schema::{AttributeSpec as A, ElementSpec, ValueKind, seconds},
};
use crate::probe::Probe;

mod address;
mod custom;
mod interface;
mod module;
mod ping;
mod splitbrain;
mod tcp;

pub use address::AddressChecker;
pub use custom::CustomChecker;
pub use interface::InterfaceChecker;
pub use module::{ModuleChecker, ModuleLocation};
pub use ping::PingChecker;
pub use splitbrain::SplitbrainChecker;
pub(super) use splitbrain::splitbrain_hosts;
pub use tcp::TcpChecker;

/// Generates the list of checker kinds. Also generates the functions that dispatch to each kind's
/// implementation.
macro_rules! checkers {
    ($($(#[$about:meta])* $Kind:ident($Settings:ident),)*) => {
        /// The kind of a checker, with the settings that are specific to that kind.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum CheckerKind {
            $($(#[$about])* $Kind($Settings),)*
        }

        /// All checker kinds, in the order of the reference manual.
        pub static CHECKERS: &[&CheckerSpec] = &[$($Settings::SPEC),*];

        /// The XML elements of all checker kinds, which are the children of `<check>`.
        pub(super) static ELEMENTS: &[&ElementSpec] = &[$(&$Settings::SPEC.element),*];

        impl CheckerKind {
            /// Returns the properties that all checkers of this kind share.
            pub const fn spec(&self) -> &'static CheckerSpec {
                match self {
                    $(Self::$Kind(_) => $Settings::SPEC,)*
                }
            }

            /// Reads a child element of `<check>`. Returns `None` if a required part is missing, in
            /// which case an error has already been reported.
            pub(super) fn read(
                view: ElementReader<'_>,
                report: &mut DiagnosticReport<'_>,
            ) -> Option<Self> {
                $(if view.name() == $Settings::SPEC.class() {
                    return $Settings::read(view, report).map(Self::$Kind);
                })*
                None
            }

            /// Returns the default `ident`, or `None` if the file must specify one.
            pub(super) fn ident(&self) -> Option<String> {
                match self {
                    $(Self::$Kind(checker) => checker.ident(),)*
                }
            }

            pub(crate) fn probe(&self, context: &ProbeContext<'_>) -> Probe {
                match self {
                    $(Self::$Kind(checker) => checker.probe(context),)*
                }
            }
        }
    };
}

// Add new kinds at the end. The order affects the configuration's signature, which the nodes
// compare.
checkers! {
    /// Checks that a TCP port accepts connections.
    Tcp(TcpChecker),
    /// Checks that a host replies to an ICMP echo request.
    Ping(PingChecker),
    /// Checks that a network interface has a link.
    Interface(InterfaceChecker),
    /// Checks that an IP address is set on this node and on no other host.
    Address(AddressChecker),
    /// Runs a checker program that the module provides.
    Custom(CustomChecker),
    /// Checks that another module is Ready.
    Module(ModuleChecker),
    /// Checks that at least one of several hosts replies to an ICMP echo request.
    Splitbrain(SplitbrainChecker),
}

/// The trait that each checker kind implements in its file.
trait CheckerDefinition: Sized {
    const SPEC: &'static CheckerSpec;

    /// Reads the checker's element. Returns `None` if a required part is missing, in which case an
    /// error has already been reported.
    fn read(view: ElementReader<'_>, report: &mut DiagnosticReport<'_>) -> Option<Self>;

    fn probe(&self, context: &ProbeContext<'_>) -> Probe;

    /// Returns the default `ident`, or `None` if the file must specify one.
    fn ident(&self) -> Option<String> {
        None
    }
}

/// The properties that all checkers of one kind share.
#[derive(Debug)]
pub struct CheckerSpec {
    /// The kind's element inside `<check>`.
    pub element: ElementSpec,
    /// The kind's name in the log.
    pub by: &'static str,
    /// The default action when the resource is down. The `action` attribute overrides it.
    pub action: CheckAction,
    /// The generated rule that carries out the action.
    pub rule: CheckerRule,
    /// Whether the operating system reports changes immediately, between two probes.
    pub watches: bool,
    /// Whether the checker's target may be the application itself, which needs time to start. If
    /// so, failures are ignored during the first interval after a start.
    pub of_application: bool,
    /// The kind's description for scenario files, or `None` if scenarios cannot use this kind.
    pub scenario: Option<ScenarioSpec>,
}

impl CheckerSpec {
    /// Returns the resource class of this kind, which is the name of its element.
    pub const fn class(&self) -> &'static str {
        self.element.name
    }
}

/// The failover rule that is generated to trigger the action when a checker's resource is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckerRule {
    /// One rule per checker. Its label consists of this letter and the checker's `ident`, as in
    /// `t_web`.
    Each(char),
    /// One default rule with this label for all checkers of the kind. `<failover extends="no">`
    /// removes the rule.
    Together(&'static str),
    /// No rule is generated. The checker only reports a state.
    Nothing,
}

/// Describes how scenario files (the test scripts of the simulator and the laboratory) use a
/// checker kind.
#[derive(Debug)]
pub struct ScenarioSpec {
    /// The kind's name in scenario files.
    pub kind: &'static str,
    /// The checker's default class, which says in which states of the module it runs. A scenario
    /// may override it.
    pub when: CheckerClass,
    /// Builds the checker's settings for the simulator from its `ident`.
    pub example: fn(&str) -> CheckerKind,
    /// The target that the checker monitors in the laboratory. The laboratory can make that target
    /// fail on command.
    pub target: LaboratoryTarget,
}

/// The target that a checker monitors on the laboratory's machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LaboratoryTarget {
    /// The application's port, or a port outside the cluster if the checker runs in every state.
    Port,
    /// A host outside the cluster.
    Host,
    /// The node's interface on one network. The network has the same name as the checker.
    Nic,
    /// The module's virtual IP address.
    VirtualAddress,
    /// A checker program that the module provides.
    Program,
    /// Another module on this node. That module has the same name as the checker.
    Module,
}

/// The facts about the module that a probe needs in addition to the checker's settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProbeContext<'m> {
    pub(crate) module: &'m str,
    pub(crate) resource: &'m str,
    /// Whether the module's virtual IP addresses must be on this node only. If so, a response from
    /// another host on one of them counts as a failure.
    pub(crate) exclusive: bool,
}

/// The target address of checkers in simulated scenarios. No simulated host has this address.
const SIMULATED_HOST: &str = "10.0.0.254";

// Attributes that several kinds share.
const ACTIONS: ValueKind = ValueKind::Choice(&CheckAction::WORDS);
const WHEN: ValueKind = ValueKind::Choice(&["pre", "prim", "second", "both"]);
const INTERVAL: A = A::default("interval", seconds(1, 86_400), "10", "Time between two checks.");
const TIMEOUT: A = A::default(
    "timeout",
    seconds(1, 3_600),
    "5",
    "A check fails if it gets no reply within this time.",
);
const SHARED: A = A::default(
    "shared",
    ValueKind::OnOff,
    "off",
    "With `on`, this node waits only if the other node can still reach the target. A running \
     application is then not stopped when the target is down for both nodes. Allowed only in a \
     mirror, with `when=\"pre\"` and `action=\"wait\"` (Havre's own attribute).",
);
const IDENT: A = A::required(
    "ident",
    ValueKind::Name,
    "Name of the checker. Rules and the status refer to its resource as `ELEMENT.IDENT`, for \
     example `tcp.web`.",
);
