//! The actions that an operator can perform on an application. Each action has a label, a
//! description of its consequences, the commands that it sends, and an equivalent command line.
//!
//! The nodes decide whether a command is allowed. The console does not repeat their rules.

use havre_core::{
    effect::ModuleCommand,
    status::{DrainState, Phase, State},
    verdict::{DataChoice, Protection},
};
use havre_runtime::api::{client::escaped, command::word_of};
use maud::{Html, html};

use super::{refusal, words};
use crate::{
    card,
    cluster_status::{ClusterStatus, ModuleOverview},
    page,
    visit::{AccountRole, Visit},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActionKind {
    Move,
    Restart,
    Start,
    StartAll,
    Stop,
    StopAll,
    ForceStop,
    /// Stops the secondary, then starts it with a full resync.
    CopyAgain,
    Drain,
    Undrain,
}

/// Each action, with its name in URL paths and the first command that it sends.
const KINDS: [(ActionKind, &str, ModuleCommand); 10] = [
    (ActionKind::Move, "move", ModuleCommand::Swap),
    (ActionKind::Restart, "restart", ModuleCommand::Restart),
    (ActionKind::Start, "start", ModuleCommand::Start),
    (ActionKind::StartAll, "start-all", ModuleCommand::Start),
    (ActionKind::Stop, "stop", ModuleCommand::Stop),
    (ActionKind::StopAll, "stop-all", ModuleCommand::Stop),
    (ActionKind::ForceStop, "force-stop", ModuleCommand::ForceStop),
    (ActionKind::CopyAgain, "copy-again", ModuleCommand::Stop),
    (ActionKind::Drain, "drain", ModuleCommand::Drain { stop: false }),
    (ActionKind::Undrain, "undrain", ModuleCommand::Undrain),
];

impl ActionKind {
    pub(super) fn named(word: &str) -> Option<Self> {
        KINDS.iter().find(|(_, known, _)| *known == word).map(|(kind, ..)| *kind)
    }

    fn row(self) -> &'static (Self, &'static str, ModuleCommand) {
        KINDS.iter().find(|(kind, ..)| *kind == self).expect("each kind has its row")
    }

    pub(super) fn command(self) -> ModuleCommand {
        self.row().2
    }

    pub(super) fn is_for_all(self) -> bool {
        matches!(self, Self::StartAll | Self::StopAll)
    }

    /// Returns whether the action runs without a confirmation page.
    fn is_harmless(self) -> bool {
        matches!(self, Self::Start | Self::StartAll | Self::Undrain)
    }

    pub(super) fn is_rare(self) -> bool {
        matches!(self, Self::ForceStop | Self::CopyAgain)
    }
}

/// An action as the console currently offers it to one user.
pub(crate) struct ActionOffer<'a> {
    visit: &'a Visit,
    cluster_status: &'a ClusterStatus,
    module: &'a ModuleOverview,
    pub(super) kind: ActionKind,
    /// The server that the action applies to. Empty if the action applies to all servers.
    node: &'a str,
}

impl<'a> ActionOffer<'a> {
    pub(crate) fn new(
        visit: &'a Visit,
        cluster_status: &'a ClusterStatus,
        module: &'a ModuleOverview,
        kind: ActionKind,
        node: &'a str,
    ) -> Self {
        Self { visit, cluster_status, module, kind, node }
    }

    pub(super) fn all(
        visit: &'a Visit,
        cluster_status: &'a ClusterStatus,
        module: &'a ModuleOverview,
    ) -> Vec<Self> {
        let mut all = Vec::new();
        let mut offer = |kind, node| all.push(Self::new(visit, cluster_status, module, kind, node));
        if let Some(reserve) =
            Self::reserve(module).filter(|_| card::is_mirror(cluster_status, module))
        {
            offer(ActionKind::Move, reserve);
            if module.installed.as_ref().is_some_and(|installed| installed.config.rfs.is_some()) {
                offer(ActionKind::CopyAgain, reserve);
            }
        }
        let awaits_start = |node: &str| {
            let status = cluster_status.status(node, &module.name);
            status.is_some_and(|status| status.state == State::Stop && !status.stays_stopped())
        };
        for node in &module.members {
            let status = cluster_status.status(node, &module.name);
            if card::is_stopped(cluster_status, module, node) {
                offer(ActionKind::Start, node);
                if awaits_start(node) {
                    offer(ActionKind::Stop, node);
                }
                continue;
            }
            match status.and_then(|status| status.farm.as_ref()).map(|farm| farm.drain) {
                Some(DrainState::No) => offer(ActionKind::Drain, node),
                Some(_) => offer(ActionKind::Undrain, node),
                None => {}
            }
            if status.is_some_and(|status| status.application) {
                offer(ActionKind::Restart, node);
            }
            offer(ActionKind::Stop, node);
            offer(ActionKind::ForceStop, node);
        }
        let at_rest =
            module.members.iter().all(|node| card::is_stopped(cluster_status, module, node));
        offer(if at_rest { ActionKind::StartAll } else { ActionKind::StopAll }, "");
        if at_rest && module.members.iter().any(|node| awaits_start(node)) {
            offer(ActionKind::StopAll, "");
        }
        all
    }

    /// Returns the standby server of a pair. Returns `None` unless exactly one server runs the
    /// application.
    pub(super) fn reserve(module: &ModuleOverview) -> Option<&str> {
        let [primary] = &module.verdict.serving[..] else { return None };
        module.members.iter().find(|node| *node != primary).map(String::as_str)
    }

    /// Returns whether the module is blocked until an operator chooses which server's data to keep.
    pub(crate) fn waits_for_choice(module: &ModuleOverview) -> bool {
        matches!(module.verdict.choice, Some(DataChoice::FirstStart | DataChoice::Diverged))
    }

    /// Returns the nodes that the command is meant for.
    fn nodes(&self) -> impl Iterator<Item = &'a String> {
        self.module.members.iter().filter(|node| self.kind.is_for_all() || *node == self.node)
    }

    /// Returns the nodes that would accept the command.
    pub(super) fn accepting_nodes(&self) -> Vec<String> {
        self.nodes().filter(|node| self.refusal_of(node).is_none()).cloned().collect()
    }

    /// Returns the reason why the action is not possible now, or `None` if it is possible.
    pub(super) fn refusal(&self) -> Option<String> {
        let l = self.visit.language;
        if !self.visit.may(AccountRole::Control) {
            return Some(page::words::may_only_look(l));
        }
        if matches!(self.kind, ActionKind::Move | ActionKind::CopyAgain)
            && Self::reserve(self.module) != Some(self.node)
        {
            return Some(words::has_changed(l));
        }
        // A full resync needs both nodes to respond. The secondary is stopped first, and only the
        // primary can confirm that it has noticed this stop.
        let is_unresponsive =
            |node: &&String| self.cluster_status.status(node, &self.module.name).is_none();
        if self.kind == ActionKind::CopyAgain
            && let Some(node) = self.module.members.iter().find(is_unresponsive)
        {
            return Some(words::does_not_answer(l, node));
        }
        // "Stop everywhere" must reach every running node, because a secondary that is left running
        // would take over.
        let is_running_unreachable = |node: &&String| {
            is_unresponsive(node)
                && card::seen(self.cluster_status, self.module, node)
                    .is_some_and(|s| s.0 != State::Stop)
        };
        let unasked =
            self.nodes().find(is_running_unreachable).filter(|_| self.kind == ActionKind::StopAll);
        let unable =
            unasked.or_else(|| self.nodes().next().filter(|_| self.accepting_nodes().is_empty()));
        self.refusal_of(unable?)
    }

    fn refusal_of(&self, node: &str) -> Option<String> {
        let l = self.visit.language;
        let Some(status) = self.cluster_status.status(node, &self.module.name) else {
            return Some(words::does_not_answer(l, node));
        };
        let known = status.commands.iter().find(|known| known.command == self.kind.command())?;
        known.refusal.as_ref().map(|why| refusal::sentence(l, node, why))
    }

    pub(super) fn label(&self) -> String {
        let (l, node) = (self.visit.language, self.node);
        match self.kind {
            ActionKind::Move => words::move_to(l, node),
            ActionKind::Restart => words::restart(l, node),
            ActionKind::Start => words::start(l, node),
            ActionKind::StartAll => words::start_all(l),
            ActionKind::Stop => words::stop(l, node),
            ActionKind::StopAll => words::stop_all(l),
            ActionKind::ForceStop => words::force_stop(l, node),
            ActionKind::CopyAgain => words::copy_again(l, node),
            ActionKind::Drain => words::drain(l, node),
            ActionKind::Undrain => words::undrain(l, node),
        }
    }

    pub(super) fn consequence(&self) -> String {
        let (l, node) = (self.visit.language, self.node);
        match self.kind {
            ActionKind::Move => words::moving(l, node),
            ActionKind::Restart => words::restarting(l, node),
            ActionKind::Start | ActionKind::StartAll => words::starting(l),
            ActionKind::Stop => self.stopping(),
            ActionKind::StopAll => words::away_until_started(l),
            ActionKind::ForceStop => format!("{} {}", words::forcing(l), self.stopping()),
            ActionKind::CopyAgain => words::copying(l, node),
            ActionKind::Drain => words::draining(l, node),
            ActionKind::Undrain => words::undraining(l, node),
        }
    }

    fn stopping(&self) -> String {
        let (l, verdict) = (self.visit.language, &self.module.verdict);
        let others = verdict.serving.iter().filter(|node| *node != self.node).count();
        let follows = |node: &&str| {
            card::seen(self.cluster_status, self.module, node)
                == Some((State::Second, Phase::Ready))
        };
        match (others, Self::reserve(self.module).filter(follows)) {
            (0, Some(other)) if verdict.protection == Protection::Protected => {
                words::other_takes_over(l, other, self.node)
            }
            (0, Some(other)) => words::other_may_not(l, other),
            (0, None) => words::away_until_started(l),
            _ if others == verdict.serving.len() => words::unnoticed(l, self.node),
            _ => words::others_go_on(l, self.node),
        }
    }

    pub(super) fn command(&self) -> String {
        let (name, word) = (&self.module.name, word_of(self.kind.command()));
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let hosts = match self.node {
            "" => "\"*\"".to_owned(),
            node if node.chars().all(is_plain) => node.to_owned(),
            node => format!("'{}'", node.replace('\'', r"'\''")),
        };
        let line = |words: &str| format!("havre -H {hosts} {words} -m {name}");
        match self.kind {
            ActionKind::Move => format!("havre swap -m {name}"),
            ActionKind::Drain | ActionKind::Undrain => line(&format!("farm {word}")),
            ActionKind::CopyAgain => format!(
                "{}; {}; sleep 1; {}",
                line(word),
                line("waitstop"),
                line("second --fullsync")
            ),
            _ => line(word),
        }
    }

    pub(super) fn path(&self) -> String {
        let (name, word) = (&self.module.name, self.kind.row().1);
        format!("/modules/{name}/actions/{word}?node={}", escaped(self.node))
    }

    pub(super) fn button(&self) -> Html {
        html! {
            @if self.refusal().is_some() {
                button disabled { (self.label()) }
            } @else if self.kind.is_harmless() {
                form id=(self.path()) method="post" action=(self.path()) {
                    button.main { (self.label()) }
                }
            } @else {
                a.btn href=(self.path()) { (self.label()) "…" }
            }
        }
    }

    /// Renders the button. If the button is disabled, the reason appears beside it.
    pub(crate) fn explained(&self) -> Html {
        html! { (self.button()) @if let Some(why) = self.refusal() { span.help { (why) } } }
    }
}
