//! The kinds of checkers. Each has one file, which says everything about it, and one row in the
//! table below, which configuration, rules, simulator, laboratory and reference read.
//!
//! A new kind is a new file, its `mod` line and its row. If no [`Probe`] asks the question that it
//! needs, add one there and its answer to the runtime of each operating system.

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

/// Generates the list of kinds, and the functions that call the file of a checker's kind.
macro_rules! checkers {
    ($($(#[$about:meta])* $Kind:ident($Settings:ident),)*) => {
        /// The kind of a checker, with the settings that only this kind has.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum CheckerKind {
            $($(#[$about])* $Kind($Settings),)*
        }

        /// Every kind, in the order of the reference.
        pub static CHECKERS: &[&CheckerSpec] = &[$($Settings::SPEC),*];

        /// Their elements, for `<check>`.
        pub(super) static ELEMENTS: &[&ElementSpec] = &[$(&$Settings::SPEC.element),*];

        impl CheckerKind {
            /// What is true of every checker of this kind.
            pub const fn spec(&self) -> &'static CheckerSpec {
                match self {
                    $(Self::$Kind(_) => $Settings::SPEC,)*
                }
            }

            /// Reads an element of `<check>`; `None`: it lacks something, which has been reported.
            pub(super) fn read(
                view: ElementReader<'_>,
                report: &mut DiagnosticReport<'_>,
            ) -> Option<Self> {
                $(if view.name() == $Settings::SPEC.class() {
                    return $Settings::read(view, report).map(Self::$Kind);
                })*
                None
            }

            /// The `ident` of a checker for which the file gives none; `None`: it must give one.
            pub(super) fn ident(&self) -> Option<String> {
                match self {
                    $(Self::$Kind(checker) => checker.ident(),)*
                }
            }

            pub(crate) fn probe(&self, asker: &ProbeContext<'_>) -> Probe {
                match self {
                    $(Self::$Kind(checker) => checker.probe(asker),)*
                }
            }
        }
    };
}

// The order is part of a configuration's signature, which two nodes compare: add at the end.
checkers! {
    /// A port accepts connections.
    Tcp(TcpChecker),
    /// A host answers an echo request.
    Ping(PingChecker),
    /// A network card has a link.
    Interface(InterfaceChecker),
    /// An address is set on this node, and on no other host.
    Address(AddressChecker),
    /// A program of the module says that something works.
    Custom(CustomChecker),
    /// Another module is Ready.
    Module(ModuleChecker),
    /// One of several hosts answers an echo request.
    Splitbrain(SplitbrainChecker),
}

/// What each kind implements in its file.
trait CheckerDefinition: Sized {
    const SPEC: &'static CheckerSpec;

    /// Reads its element; `None`: it lacks something, which has been reported.
    fn read(view: ElementReader<'_>, report: &mut DiagnosticReport<'_>) -> Option<Self>;

    fn probe(&self, asker: &ProbeContext<'_>) -> Probe;

    /// The `ident` of a checker for which the file gives none; `None`: it must give one.
    fn ident(&self) -> Option<String> {
        None
    }
}

/// What is true of every checker of one kind.
#[derive(Debug)]
pub struct CheckerSpec {
    /// Its element in `<check>`.
    pub element: ElementSpec,
    /// Its name in the log.
    pub by: &'static str,
    /// What follows when its resource is down, unless the attribute `action` says otherwise.
    pub action: CheckAction,
    /// The generated rule that carries out the action.
    pub rule: CheckerRule,
    /// Whether the operating system reports a change at once, between two probes.
    pub watches: bool,
    /// Whether it may look at the application: failures then do not count during the first period
    /// after a start.
    pub of_application: bool,
    /// How scenario files describe it; `None`: they cannot have it.
    pub scenario: Option<ScenarioSpec>,
}

impl CheckerSpec {
    /// The class of its resources, which is the name of its element.
    pub const fn class(&self) -> &'static str {
        self.element.name
    }
}

/// The generated rule that leads from a resource that is down to an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckerRule {
    /// One for each checker, labelled with this letter and the checker's `ident`: `t_web`.
    Each(char),
    /// A default rule of this name for all checkers of the kind, unless `<failover extends="no">`.
    Together(&'static str),
    /// No rule: the checker only shows a state.
    Nothing,
}

/// A kind of checker in scenario files.
#[derive(Debug)]
pub struct ScenarioSpec {
    /// Its name in scenario files.
    pub kind: &'static str,
    /// When it runs if the scenario does not say.
    pub when: CheckerClass,
    /// Makes its settings for the simulator from its `ident`.
    pub example: fn(&str) -> CheckerKind,
    /// What it looks at in the laboratory, which makes that fail on command.
    pub target: LaboratoryTarget,
}

/// What a checker looks at on the machines of the laboratory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LaboratoryTarget {
    /// A port: the application's, or one outside of the cluster if the checker always runs.
    Port,
    /// A host outside of the cluster.
    Host,
    /// The network card of the network with the checker's name.
    Nic,
    /// The module's virtual address.
    VirtualAddress,
    /// A program of the module.
    Program,
    /// Another module on the same node, with the checker's name.
    Module,
}

/// What a probe needs to know about the module besides the checker's own settings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProbeContext<'m> {
    pub(crate) module: &'m str,
    pub(crate) resource: &'m str,
    /// Whether it is a failure that another host answers for one of the module's addresses.
    pub(crate) exclusive: bool,
}

/// Address of what checkers look at in scenarios; no simulated host has it.
const SIMULATED_HOST: &str = "10.0.0.254";

// Attributes that several kinds have.
const ACTIONS: ValueKind = ValueKind::Choice(&CheckAction::WORDS);
const WHEN: ValueKind = ValueKind::Choice(&["pre", "prim", "second", "both"]);
const INTERVAL: A = A::default("interval", seconds(1, 86_400), "10", "Period of the check.");
const TIMEOUT: A = A::default("timeout", seconds(1, 3_600), "5", "Limit of the check.");
const SHARED: A = A::default(
    "shared",
    ValueKind::OnOff,
    "off",
    "A target that is down from every node does not stop an application that runs; in a mirror, \
     with `when=\"pre\"` and `action=\"wait\"` only (Havre's own attribute).",
);
const IDENT: A = A::required("ident", ValueKind::Name, "Name of its resource.");
