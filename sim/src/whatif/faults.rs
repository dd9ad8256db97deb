//! Lists the faults that can strike a site's module.

use std::time::Duration;

use havre_core::{
    config::module::{CheckerClass, QuorumPolicy},
    effect::ModuleCommand,
    probe::Probe,
};

use super::SiteModule;
use crate::{
    disk::{DiskArea, DiskFaults},
    net::HostId,
    plan::{CheckStep, DiskStep, PlanAction, ScriptFault, ScriptKind, Selector},
};

pub(super) const KILL: &str = "kill";
pub(super) const HANG: &str = "hang";
/// The application itself. It fails together with the subjects of the checkers that notice.
const APPLICATION: &str = "application";
/// The delay after which the service manager restarts a daemon that has crashed.
const RESTART: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultScope {
    /// The fault ends all activity of this host, so no other fault of the host matters.
    WholeHost(HostId),
    PartOfHost(HostId),
    Network,
    /// The fault is tried only alone.
    Alone,
}

#[derive(Debug, Clone)]
pub(super) struct SiteFault {
    pub(super) code: String,
    pub(super) description: String,
    pub(super) actions: Vec<PlanAction>,
    scope: FaultScope,
}

impl SiteFault {
    /// Returns the node on which the fault happens.
    pub(super) fn node(&self) -> Option<HostId> {
        let (FaultScope::WholeHost(host) | FaultScope::PartOfHost(host)) = self.scope else {
            return None;
        };
        Some(host).filter(|host| *host != HostId::W)
    }

    /// Returns whether the two faults together are more than one of them.
    pub(super) fn combines_with(&self, other: &Self) -> bool {
        use FaultScope::{Alone, PartOfHost, WholeHost};
        match (self.scope, other.scope) {
            (Alone, _) | (_, Alone) => false,
            (WholeHost(one), WholeHost(two) | PartOfHost(two))
            | (PartOfHost(one), WholeHost(two)) => one != two,
            _ => true,
        }
    }
}

struct FaultList<'a> {
    module: &'a SiteModule,
    faults: Vec<SiteFault>,
}

/// Returns the faults that apply to the module.
pub(super) fn of(module: &SiteModule) -> Vec<SiteFault> {
    let mut list = FaultList { module, faults: Vec::new() };
    if module.config.farm.is_some() {
        list.of_server(HostId::A, "first");
        list.of_server(HostId::B, "second");
    } else {
        list.of_server(HostId::A, "primary");
        list.of_server(HostId::B, "secondary");
        list.of_mirror();
    }
    list.of_application();
    list.of_networks();
    let back_after = Some(Duration::ZERO);
    let outage = PlanAction::PowerCut { who: Selector::All, in_write: false, back_after };
    let text = "All servers reboot after a power cut (plus their boot time)";
    list.add("power-cut-all", text.to_owned(), FaultScope::Alone, vec![outage]);
    list.faults
}

fn fails(host: HostId, what: &str) -> PlanAction {
    PlanAction::Check { who: Selector::Host(host), what: what.to_owned(), to: CheckStep::Fails }
}

fn power_cut(host: HostId) -> PlanAction {
    PlanAction::PowerCut { who: Selector::Host(host), in_write: false, back_after: None }
}

impl FaultList<'_> {
    fn add(&mut self, code: &str, description: String, scope: FaultScope, act: Vec<PlanAction>) {
        self.faults.push(SiteFault { code: code.to_owned(), description, actions: act, scope });
    }

    /// Returns the steps that fail the subjects of the checkers that `notices` selects.
    fn failing(&self, host: HostId, notices: fn(&CheckerClass, &Probe) -> bool) -> Vec<PlanAction> {
        let checkers = self.module.checkers().into_iter();
        let noticing = checkers.filter(|it| notices(&it.class, &it.probe));
        noticing.map(|it| fails(host, it.resource.as_str())).collect()
    }

    fn of_server(&mut self, host: HostId, role: &str) {
        let (name, who) = (self.module.name_of(host), Selector::Host(host));
        let (whole, part) = (FaultScope::WholeHost(host), FaultScope::PartOfHost(host));
        let mut cable = self.failing(host, |class, probe| match probe {
            Probe::Interface { .. } => true,
            Probe::Module { .. } => *class == CheckerClass::Pre,
            _ => false,
        });
        cable.push(PlanAction::Isolate(who));
        let mut add = |code: &str, text: String, scope, actions| {
            self.add(&format!("{code}-{role}"), text, scope, actions);
        };
        add("power-cut", format!("{name} loses power"), whole, vec![power_cut(host)]);
        add(
            "freeze",
            format!("{name} freezes"),
            whole,
            vec![PlanAction::Pause { who, span: None }],
        );
        add("cable", format!("{name} loses all its networks"), part, cable);
        let crash = PlanAction::Crash { who, back_after: Some(RESTART) };
        add("daemon-crash", format!("Havre crashes on {name}"), part, vec![crash]);
        let (disk, all) = (DiskFaults { area: DiskArea::Data, ..DiskFaults::default() }, 1_000_000);
        let failed =
            DiskFaults { read_error_ppm: all, write_error_ppm: all, flush_error_ppm: all, ..disk };
        for (code, verb, fault) in [
            ("failed-disk", "fails", failed),
            ("hanging-disk", "hangs", DiskFaults { hangs: true, ..disk }),
            ("full-disk", "is full", DiskFaults { full: true, ..disk }),
        ] {
            if self.module.config.rfs.is_some() {
                let action = PlanAction::Disk { who, fault: DiskStep::Faults(fault), span: None };
                let text = format!("The data disk of {name} {verb}");
                self.add(&format!("{code}-{role}"), text, part, vec![action]);
            }
        }
    }

    fn of_mirror(&mut self) {
        let (who, secondary) = (Selector::Host(HostId::A), self.module.name_of(HostId::B));
        if self.module.config.quorum == QuorumPolicy::Lease {
            let (text, scope) = ("The witness loses power", FaultScope::WholeHost(HostId::W));
            self.add("power-cut-witness", text.to_owned(), scope, vec![power_cut(HostId::W)]);
        }
        let swap = PlanAction::Command { who, command: ModuleCommand::Swap };
        let text = "The application is switched over".to_owned();
        self.add("swap", text, FaultScope::PartOfHost(HostId::A), vec![swap.clone()]);
        let (who, kind) = (Selector::Host(HostId::B), ScriptKind::Start);
        let script = PlanAction::Script { who, kind, fault: ScriptFault::Fail, times: u32::MAX };
        let mut actions = self.failing(HostId::B, is_about_application);
        actions.extend([fails(HostId::B, APPLICATION), script, swap]);
        let text = format!("The start on {secondary} fails in a switchover");
        self.add("failed-start", text, FaultScope::PartOfHost(HostId::B), actions);
        self.of_power_cuts();
    }

    fn of_power_cuts(&mut self) {
        let reboot = |host| PlanAction::PowerCut {
            who: Selector::Host(host),
            in_write: false,
            back_after: Some(Duration::ZERO),
        };
        let primary = self.module.name_of(HostId::A);
        let text = format!("All servers lose power, and {primary} does not boot again");
        let actions = vec![power_cut(HostId::A), reboot(HostId::B), reboot(HostId::W)];
        self.add("power-cut-kills-primary", text, FaultScope::Alone, actions);
        let (who, kind, fault) = (Selector::Nodes, ScriptKind::Start, ScriptFault::Fail);
        let mut actions = Vec::from([HostId::A, HostId::B, HostId::W].map(reboot));
        for host in HostId::DATA {
            actions.extend(self.failing(host, is_about_application));
            actions.push(fails(host, APPLICATION));
        }
        actions.push(PlanAction::Script { who, kind, fault, times: 1 });
        let text = "After a power cut, the first start fails on both servers".to_owned();
        self.add("failed-starts-at-boot", text, FaultScope::Alone, actions);
    }

    fn of_application(&mut self) {
        let (name, scope) = (self.module.name_of(HostId::A), FaultScope::PartOfHost(HostId::A));
        let mut kill = self.failing(HostId::A, is_about_application);
        // The kernel still accepts connections for a process that hangs.
        let mut hang = self.failing(HostId::A, |class, probe| {
            is_about_application(class, probe) && matches!(probe, Probe::Program { .. })
        });
        [&mut kill, &mut hang].into_iter().for_each(|it| it.push(fails(HostId::A, APPLICATION)));
        hang.push(fails(HostId::A, crate::direct::HUNG_APPLICATION));
        self.add(KILL, format!("The application dies on {name}"), scope, kill);
        self.add(HANG, format!("The application hangs on {name}"), scope, hang);
    }

    fn of_networks(&mut self) {
        let (from, to) = (Selector::Host(HostId::A), Selector::Host(HostId::B));
        let [one, two] = HostId::DATA.map(|host| self.module.name_of(host));
        let cut = |net| vec![PlanAction::Cut { from, to, both: true, net }];
        let text = format!("{one} and {two} cannot reach each other");
        self.add("partition", text, FaultScope::Network, cut(None));
        let networks = self.module.config.networks();
        if networks.len() > 1 {
            let card = PlanAction::Cut { from, to: Selector::All, both: true, net: Some(0) };
            let text = format!("The card for the clients of {one} hangs with its link up");
            self.add("card", text, FaultScope::PartOfHost(HostId::A), vec![card]);
        }
        for (net, (name, _)) in (0..2).zip(&networks).filter(|_| networks.len() > 1) {
            let text = format!("The network {name} fails between {one} and {two}");
            self.add(&format!("network-{}", net + 1), text, FaultScope::Network, cut(Some(net)));
        }
    }
}

/// Returns whether a checker notices that the application is not running.
fn is_about_application(class: &CheckerClass, probe: &Probe) -> bool {
    use Probe::{Processes, Program, Service, Tcp};
    matches!(class, CheckerClass::Prim | CheckerClass::Both)
        && matches!(probe, Processes { .. } | Service { .. } | Tcp { .. } | Program { .. })
}
