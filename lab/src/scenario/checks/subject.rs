//! Gives each checker of a scenario something real to monitor, called its *subject*. Also writes
//! the module configuration that points the checker at that subject.
//!
//! A checker's *class* says in which states of the module the checker runs.
//!
//! | checker | subject |
//! |---|---|
//! | `process`, `tcp` of class `prim` | the application's process or port |
//! | `process`, `tcp` of other classes | a helper program, run by that class's start script |
//! | `tcp` of class `pre`, `ping` | a service or an address on a machine outside the cluster |
//! | `interface` | the cable of the network that the checker names |
//! | `address` | the virtual IP address |
//! | `custom` | a script that fails while a certain file exists |
//! | `module` | another module on the same node |
//! | `service` | a unit of the machine's own systemd |

use std::{collections::BTreeMap, fmt::Write as _, net::Ipv4Addr, path::Path, time::Duration};

use havre_core::config::{
    checker::LaboratoryTarget,
    module::{CheckerClass, CheckerConfig, ProcConfig, StartFailure},
    schema::{AttributePresence, AttributeSpec, ElementSpec},
};
use havre_sim::plan::ClusterSetup;

use crate::machines::{Lab, address_v4, cluster::ModuleSpec, services};

/// The port of the services on the machine outside the cluster.
pub(super) const OUTSIDE_PORT: u16 = 7_200;
/// The port of the first helper program.
const HELPER_PORT: u16 = 7_100;
/// The machine outside the cluster gets a separate address for each checker that monitors it. The
/// last byte of that address is this value plus the checker's number.
const OUTSIDE_HOST: u8 = 150;
/// The maximum number of checkers. Each checker may need its own address on the machine outside the
/// cluster, and only this many addresses are available.
pub(in crate::scenario) const SUBJECTS_MAX: usize = 50;
/// The minimum timeout of a checker in the laboratory, where many machines share the CPUs.
const LIMIT_MIN: Duration = Duration::from_secs(2);
/// The shortest period that a configuration accepts.
const PERIOD_MIN: Duration = Duration::from_secs(1);

/// The thing that a checker monitors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CheckerSubject {
    /// The application itself.
    Application,
    /// A helper program that runs next to the application. The string is the name of the helper's
    /// data file.
    Helper(String),
    /// An address of the machine outside the cluster, and whether a service listens there.
    Outside {
        addr: Ipv4Addr,
        service: bool,
    },
    /// The cable of this network.
    Cable(u8),
    VirtualAddress,
    /// A script of the module.
    Program,
    /// Another module on the same node. The string is that module's name.
    Neighbour(String),
    /// A unit of systemd.
    Service(String),
    /// The laboratory cannot provide the subject. The text gives the reason.
    Nothing(&'static str),
}

/// The checkers of a scenario, translated for the laboratory.
#[derive(Debug, Clone, Default)]
pub(in crate::scenario) struct CheckerSetup {
    /// The subject of each checker, by resource name.
    pub(super) subjects: BTreeMap<String, CheckerSubject>,
    /// The XML attributes for `<service>`.
    pub(in crate::scenario) service: String,
    /// The XML elements that go inside `<service>`.
    pub(in crate::scenario) elements: String,
    /// Additional scripts of the module.
    pub(in crate::scenario) scripts: Vec<(String, String)>,
    /// The text that goes at the beginning of the module's `start_prim` and `stop_prim`.
    pub(in crate::scenario) services: [String; 2],
}

impl CheckerSetup {
    /// Translates the checkers of a setup. `application` is the port of the application.
    pub(in crate::scenario) fn new(
        setup: &ClusterSetup,
        program: &Path,
        application: u16,
        scale: f64,
    ) -> Self {
        let mut found = Self { service: restart_limit_attributes(setup, scale), ..Self::default() };
        let helpers = HelperPrograms { program, application, started: Vec::new() };
        let mut writer = CheckerWriter { setup, helpers, scale, number: 0 };
        let checks = &setup.checks;
        if let Some(errd) = &checks.errd {
            let _ = write!(found.elements, "<errd polltimer=\"{}\">", writer.period(errd.poll));
            for proc in &errd.procs {
                writer.write_process_checker(proc, &mut found);
            }
            found.elements.push_str("</errd>");
        }
        if !checks.checkers.is_empty() {
            found.elements.push_str("<check>");
            for checker in &checks.checkers {
                writer.write_checker(checker, &mut found);
            }
            found.elements.push_str("</check>");
        }
        if !checks.checkers.is_empty() || !checks.failover.rules.is_empty() {
            found.elements.push_str(&writer.rules());
        }
        found.scripts.extend(writer.helpers.scripts());
        found.services = ["start", "stop"].map(|verb| found.for_services(verb));
        found
    }

    /// Returns whether a machine outside the cluster is needed.
    pub(in crate::scenario) fn needs_target(&self) -> bool {
        let outside = |subject: &CheckerSubject| matches!(subject, CheckerSubject::Outside { .. });
        self.subjects.values().any(outside)
    }

    /// Returns the other modules that checkers monitor.
    pub(in crate::scenario) fn neighbours(&self) -> Vec<ModuleSpec> {
        let names = self.subjects.values().filter_map(|subject| match subject {
            CheckerSubject::Neighbour(name) => Some(name),
            _ => None,
        });
        let nothing = || "#!/bin/sh\nexit 0\n".to_owned();
        let scripts = || ["start_both", "stop_both"].map(|name| (name.to_owned(), nothing()));
        names
            .map(|name| ModuleSpec {
                name: name.clone(),
                userconfig: "<!DOCTYPE safe>\n<safe><service mode=\"light\" boot=\"on\"><user/>\
                             </service></safe>"
                    .to_owned(),
                scripts: scripts().to_vec(),
            })
            .collect()
    }

    fn service_names(&self) -> Vec<&str> {
        let name = |subject: &'_ CheckerSubject| matches!(subject, CheckerSubject::Service(_));
        let names = self.subjects.iter().filter(|(_, subject)| name(subject));
        names.filter_map(|(resource, _)| resource.strip_prefix("proc.")).collect()
    }

    /// Returns the systemd units that checkers monitor.
    pub(in crate::scenario) fn units(&self) -> Vec<(String, String)> {
        let text = "[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/sleep infinity\n";
        let unit = |name| (format!("{name}.service"), text.to_owned());
        self.service_names().into_iter().map(unit).collect()
    }

    /// Returns the first lines of a start or stop script. These lines start or stop the systemd
    /// units. If the script is called with `-Services LIST`, it acts on the listed units and exits.
    /// Otherwise it acts on all units and continues.
    fn for_services(&self, verb: &str) -> String {
        let names = self.service_names().join(" ");
        if names.is_empty() {
            return String::new();
        }
        format!(
            "case \"$*\" in *-Services*)\n    for listed; do :; done\n    \
             systemctl {verb} $(echo \"$listed\" | tr , ' ')\n    exit ;;\nesac\n\
             systemctl {verb} {names}\n"
        )
    }
}

/// Returns the attributes of `<service>` that configure the restart limit.
fn restart_limit_attributes(setup: &ClusterSetup, scale: f64) -> String {
    let limit = &setup.restart_limit;
    let seconds = |span: Duration| span.mul_f64(scale).as_secs();
    let retry = limit.retry.map_or("off".to_owned(), |retry| seconds(retry).max(1).to_string());
    let failure = match limit.on_start_failure {
        StartFailure::Stop => "stop",
        StartFailure::Failover => "failover",
        StartFailure::Ignore => "ignore",
    };
    format!(
        " maxloop=\"{}\" loop_interval=\"{}s\" maxloop_retry=\"{retry}\" \
         onstartfailure=\"{failure}\"",
        limit.maxloop,
        seconds(limit.interval)
    )
}

/// The helper programs that run next to the application.
struct HelperPrograms<'p> {
    program: &'p Path,
    application: u16,
    /// The class, name and port of each helper.
    started: Vec<(&'static str, String, u16)>,
}

impl HelperPrograms<'_> {
    fn add(&mut self, class: &CheckerClass, name: String) -> Option<u16> {
        let class = match class {
            CheckerClass::Both => "both",
            CheckerClass::Second => "second",
            CheckerClass::Sec => "sec",
            CheckerClass::Pre | CheckerClass::Prim | CheckerClass::User(_) => return None,
        };
        let port = HELPER_PORT + u16::try_from(self.started.len()).ok()?;
        self.started.push((class, name, port));
        Some(port)
    }

    fn scripts(&self) -> Vec<(String, String)> {
        let mut texts: BTreeMap<String, String> = BTreeMap::new();
        for (class, name, port) in &self.started {
            let start = texts.entry(format!("start_{class}")).or_insert("#!/bin/sh\n".into());
            let program = self.program.display();
            let _ = writeln!(
                start,
                "{program} ledger \"$SAFEUSERVAR/{name}\" 127.0.0.1:{port} &\n\
                 echo $! >\"$SAFEUSERVAR/{name}.pid\""
            );
            let stop = texts.entry(format!("stop_{class}")).or_insert("#!/bin/sh\n".into());
            let _ = writeln!(stop, "kill \"$(cat \"$SAFEUSERVAR/{name}.pid\")\" 2>/dev/null || :");
        }
        texts.into_iter().collect()
    }
}

struct CheckerWriter<'p> {
    setup: &'p ClusterSetup,
    helpers: HelperPrograms<'p>,
    scale: f64,
    /// The number of checkers written so far.
    number: usize,
}

impl CheckerWriter<'_> {
    fn period(&self, span: Duration) -> String {
        format!("{}ms", span.mul_f64(self.scale).max(PERIOD_MIN).as_millis())
    }

    fn write_process_checker(&mut self, proc: &ProcConfig, found: &mut CheckerSetup) {
        let (subject, expressions) = if proc.service {
            let missing = services::is_possible().err();
            let subject =
                missing.map_or(CheckerSubject::Service(proc.name.clone()), CheckerSubject::Nothing);
            (subject, String::new())
        } else {
            self.process(proc)
        };
        let action = proc.action.word();
        let services = proc
            .restart_services
            .as_ref()
            .map_or_else(String::new, |services| format!(" restart_services=\"{services}\""));
        let service = if proc.service { "yes" } else { "no" };
        let (name, class) = (&proc.name, &proc.class);
        let _ = write!(
            found.elements,
            "<proc name=\"{name}\" service=\"{service}\"{expressions} class=\"{class}\" \
             action=\"{action}\"{services} start_after=\"{}\"/>",
            proc.start_after
        );
        found.subjects.insert(format!("proc.{name}"), subject);
    }

    /// Returns the subject of a process checker, and the XML attributes that identify the process
    /// by regular expressions.
    fn process(&mut self, proc: &ProcConfig) -> (CheckerSubject, String) {
        let command = self.helpers.program.file_name().unwrap_or_default().to_string_lossy();
        let by_line = |line: &str| format!(" nameregex=\"^{command}$\" argregex=\"{line}\"");
        if proc.class == CheckerClass::Prim {
            let line = format!("/ledger 0\\.0\\.0\\.0:{}$", self.helpers.application);
            return (CheckerSubject::Application, by_line(&line));
        }
        let name = format!("helper-{}", proc.name);
        let line = format!("/{name} 127");
        match self.helpers.add(&proc.class, name.clone()) {
            Some(_) => (CheckerSubject::Helper(name), by_line(&line)),
            None => {
                (CheckerSubject::Nothing("no script starts a process of that class"), String::new())
            }
        }
    }

    fn write_checker(&mut self, checker: &CheckerConfig, found: &mut CheckerSetup) {
        self.number += 1;
        let spec = checker.kind.spec();
        let Some(scenario) = &spec.scenario else { return };
        let (subject, mut values) = self.choose_subject(checker, scenario.target, found);
        let limit = checker.timeout.mul_f64(self.scale).max(LIMIT_MIN).as_millis();
        values.extend([
            ("ident", checker.ident.clone()),
            ("when", checker.when.to_string()),
            ("action", checker.action.word().to_owned()),
            ("shared", if checker.shared { "on" } else { "off" }.to_owned()),
            ("interval", self.period(checker.interval)),
            ("timeout", format!("{limit}ms")),
        ]);
        found.elements.push_str(&element(&spec.element, &values));
        found.subjects.insert(checker.resource(), subject);
    }

    /// Returns the subject of a checker, and the attributes that point the checker at it.
    fn choose_subject(
        &mut self,
        checker: &CheckerConfig,
        target: LaboratoryTarget,
        found: &mut CheckerSetup,
    ) -> (CheckerSubject, Vec<(&'static str, String)>) {
        let own = u8::try_from(self.number.min(SUBJECTS_MAX)).expect("bounded above");
        let outside = address_v4(0, OUTSIDE_HOST + own);
        let ident = &checker.ident;
        match target {
            LaboratoryTarget::Port => {
                let (addr, port, subject) = self.port(checker, outside);
                (subject, vec![("addr", addr.to_string()), ("port", port.to_string())])
            }
            LaboratoryTarget::Host => {
                let subject = CheckerSubject::Outside { addr: outside, service: false };
                (subject, vec![("addr", outside.to_string())])
            }
            LaboratoryTarget::Nic => {
                let nets = self.setup.nets.clamp(1, 2);
                let network = (0..nets).find(|net| *ident == format!("net{net}"));
                let none = CheckerSubject::Nothing("no network of the cluster has that name");
                let addr = Lab::machine_v4(network.unwrap_or(0), 0);
                (
                    network.map_or(none, CheckerSubject::Cable),
                    vec![("local_addr", addr.to_string())],
                )
            }
            LaboratoryTarget::VirtualAddress => {
                (CheckerSubject::VirtualAddress, vec![("addr", Lab::virtual_v4(0).to_string())])
            }
            LaboratoryTarget::Program => {
                let text = "#!/bin/sh\n[ ! -e \"$SAFEUSERVAR/fails-$2\" ] && exit 0\n\
                            echo the site is gone\nexit 1\n";
                found.scripts.push((format!("check-{ident}"), text.to_owned()));
                // Use a long timeout, so that a program which starts late on a busy host does not
                // count as failed.
                let limit = ("timeout", "60".to_owned());
                (CheckerSubject::Program, vec![("exec", format!("check-{ident}")), limit])
            }
            LaboratoryTarget::Module => {
                (CheckerSubject::Neighbour(ident.clone()), vec![("name", ident.clone())])
            }
        }
    }

    /// Returns the address and port to which a checker connects, and the subject that listens
    /// there.
    fn port(
        &mut self,
        checker: &CheckerConfig,
        outside: Ipv4Addr,
    ) -> (Ipv4Addr, u16, CheckerSubject) {
        if checker.when == CheckerClass::Pre {
            let subject = CheckerSubject::Outside { addr: outside, service: true };
            return (outside, OUTSIDE_PORT, subject);
        }
        let name = format!("helper-{}", checker.ident);
        let (port, subject) = match self.helpers.add(&checker.when, name.clone()) {
            Some(port) => (port, CheckerSubject::Helper(name)),
            None => (self.helpers.application, CheckerSubject::Application),
        };
        (Ipv4Addr::LOCALHOST, port, subject)
    }

    fn rules(&self) -> String {
        let failover = &self.setup.checks.failover;
        let text: Vec<String> = failover.rules.iter().map(ToString::to_string).collect();
        let extends = if failover.extends { "yes" } else { "no" };
        let [period, handle_time] = [failover.period, failover.handle_time]
            .map(|span| span.mul_f64(self.scale).as_millis());
        format!(
            "<failover extends=\"{extends}\" period=\"{period}ms\" \
             handle_time=\"{handle_time}ms\"><![CDATA[\n{}\n]]></failover>",
            text.join("\n")
        )
    }
}

/// Returns an XML element with every attribute that has an entry in `values`. If a name occurs
/// twice, its first value is used. A child element is included if one of its required attributes
/// has a value.
fn element(spec: &ElementSpec, values: &[(&str, String)]) -> String {
    let value = |name: &str| values.iter().find(|(known, _)| *known == name);
    let given = spec.attributes.iter().filter_map(|attribute| value(attribute.name));
    let given: String = given.map(|(name, value)| format!(" {name}=\"{value}\"")).collect();
    let needed =
        |a: &AttributeSpec| a.presence == AttributePresence::Required && value(a.name).is_some();
    let inside = spec.children.iter().filter(|child| child.attributes.iter().any(needed));
    let inside: String = inside.map(|child| element(child, values)).collect();
    format!("<{0}{given}>{inside}</{0}>", spec.name)
}

#[cfg(test)]
mod tests;
