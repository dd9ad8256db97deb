//! Finds the modules that move together, because a dependent runs only beside the modules it needs.

use havre_core::{status::NodeStatus, verdict::needed_modules};

use super::{ClusterStatus, ModuleOverview};

/// Returns the modules that must run on `node` before the module `name` can.
pub(crate) fn dependencies<'a>(node: &'a NodeStatus, name: &'a str) -> Vec<&'a str> {
    needed_modules(name, |dependent| {
        let module = node.modules.iter().filter(move |it| it.name == dependent);
        module.flat_map(|it| &it.safeguards).flat_map(|it| &it.dependencies)
    })
}

/// Returns the mirror `name`, and the mirrors of the same two nodes that it needs.
pub(crate) fn with_needed_mirrors<'a>(node: &'a NodeStatus, name: &'a str) -> Vec<&'a str> {
    let peer_of = |name: &str| {
        let mirror = node.modules.iter().find(|it| it.name == name && it.farm.is_none())?;
        Some(mirror.peers.first()?.node)
    };
    let needed = dependencies(node, name).into_iter().filter(|it| peer_of(it) == peer_of(name));
    needed.chain([name]).collect()
}

/// Returns the other mirrors that must have the same two nodes as the mirror `name`, because a
/// chain of dependencies in either direction ties them to it.
pub(crate) fn tied_mirrors<'a>(node: &'a NodeStatus, name: &'a str) -> Vec<&'a str> {
    let needs = |one: &str, other: &str| with_needed_mirrors(node, one).contains(&other);
    needed_modules(name, |known| {
        let names = node.modules.iter().map(|it| &it.name);
        names.filter(move |it| needs(it, known) || needs(known, it))
    })
}

/// Returns the mirrors to switch over in order to move the mirror `name`. The others follow them.
pub(crate) fn leaders<'a>(node: &'a NodeStatus, name: &'a str) -> Vec<&'a str> {
    let mut mirrors = with_needed_mirrors(node, name);
    mirrors.retain(|it| with_needed_mirrors(node, it).len() == 1);
    if mirrors.is_empty() { vec![name] } else { mirrors }
}

/// The mirrors that a switchover of one mirror involves.
pub(crate) struct MirrorGroup {
    /// See [`leaders`].
    pub(crate) leaders: Vec<String>,
    /// The other running mirrors that move with the leaders, or are leaders themselves.
    pub(crate) companions: Vec<String>,
}

impl ClusterStatus {
    /// Returns the group of a mirror as its primary knows it.
    pub(crate) fn group(&self, name: &str) -> MirrorGroup {
        let serving = |name: &str| self.module(name)?.verdict.serving.first();
        let member = || self.module(name)?.members.first();
        let Some(answer) = serving(name).or_else(member).and_then(|it| self.node(it)?.current())
        else {
            return MirrorGroup { leaders: vec![name.to_owned()], companions: Vec::new() };
        };
        let node = &answer.snapshot.node;
        let moved = leaders(node, name);
        let follows = |other: &&String| {
            *other != name
                && serving(other).is_some()
                && leaders(node, other).iter().all(|it| moved.contains(it))
        };
        MirrorGroup {
            companions: node.modules.iter().map(|it| &it.name).filter(follows).cloned().collect(),
            leaders: moved.into_iter().map(str::to_owned).collect(),
        }
    }

    /// A dependent also allows a drill if that drill could clear the verdict of its dependency.
    pub(crate) fn allows_drill(&self, module: &ModuleOverview) -> bool {
        let cause = module.verdict.dependency.as_ref().and_then(|it| self.module(it));
        cause.unwrap_or(module).verdict.allows_drill()
    }
}
