//! Finds the modules that move together, because a dependent runs only beside the modules it needs.

use havre_core::{status::NodeStatus, verdict::needed_modules};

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

/// Returns the mirrors to switch over in order to move the mirror `name`. The others follow them.
pub(crate) fn leaders<'a>(node: &'a NodeStatus, name: &'a str) -> Vec<&'a str> {
    let mut mirrors = with_needed_mirrors(node, name);
    mirrors.retain(|it| with_needed_mirrors(node, it).len() == 1);
    if mirrors.is_empty() { vec![name] } else { mirrors }
}

/// Returns the other mirrors that move whenever the mirror `name` is moved.
pub(crate) fn companions<'a>(node: &'a NodeStatus, name: &'a str) -> Vec<&'a str> {
    let moved = leaders(node, name);
    let others = node.modules.iter().map(|it| it.name.as_str()).filter(|it| *it != name);
    others.filter(|other| leaders(node, other).iter().any(|it| moved.contains(it))).collect()
}
