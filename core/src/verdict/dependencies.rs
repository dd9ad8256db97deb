//! An application is no better protected than the mirrors that it needs.

use super::{NodeStatement, Protection, Verdict, VerdictCause, evidence::Report};
use crate::status::WaitReason;

/// Lowers the verdict `own` of a running mirror to the worst verdict of its dependencies.
pub(super) fn limit(own: Verdict, module: &str, statements: &[NodeStatement<'_>]) -> Verdict {
    let ([node], Protection::Protected | Protection::Unprotected) =
        (&own.serving[..], own.protection)
    else {
        let awaited = needed_mirrors(module, statements).find(|name| {
            blames(&own.cause, name)
                && Verdict::without_dependencies(name, statements).serving.is_empty()
        });
        return Verdict { dependency: awaited.map(str::to_owned), ..own };
    };
    let worst = needed_mirrors(module, statements)
        .map(|name| (name, Verdict::without_dependencies(name, statements)))
        .filter(|(name, it)| {
            it.protection > own.protection
                || it.protection == own.protection && blames(&own.cause, name)
        })
        .max_by_key(|(_, it)| it.protection);
    let Some((name, worst)) = worst else { return own };
    let (protection, finding) = match worst.protection {
        Protection::Protected | Protection::Unprotected => (worst.protection, "is not protected"),
        Protection::NotRunning => (worst.protection, "does not work"),
        Protection::Unknown | Protection::RunsTwice => (Protection::Unknown, "may not work"),
    };
    // A choice between this module's own copies must stay in view.
    if own.choice.is_some() {
        return Verdict { protection, ..own };
    }
    let problem = format!("the module {name}, which this application needs, {finding}");
    let cause = VerdictCause::Trouble { node: node.clone(), problem };
    Verdict {
        protection,
        cause,
        responsible: worst.responsible,
        dependency: Some(name.to_owned()),
        ..own
    }
}

/// Returns whether the cause is the checker of the module `name`.
fn blames(cause: &VerdictCause, name: &str) -> bool {
    let (VerdictCause::CheckFails { resources, .. }
    | VerdictCause::Waits { reason: WaitReason::Rule { resources, .. }, .. }) = cause
    else {
        return false;
    };
    resources
        .iter()
        .any(|it| it.split(' ').next().and_then(|it| it.strip_prefix("module.")) == Some(name))
}

/// Returns the mirrors that `module` needs, directly or through others.
fn needed_mirrors<'a>(
    module: &'a str,
    statements: &[NodeStatement<'a>],
) -> impl Iterator<Item = &'a str> {
    let safeguards = |name: &'a str| {
        statements.iter().filter_map(move |it| Report::of(name, *it)?.module.safeguards.as_ref())
    };
    let direct = |dependent| {
        let names = safeguards(dependent).flat_map(|it| &it.dependencies);
        names.filter(|name| safeguards(name).next().is_some())
    };
    needed_modules(module, direct).into_iter()
}

/// Returns all modules that `module` needs, given the `direct` needs of each. Cycles are allowed.
pub fn needed_modules<'a, Names: Iterator<Item = &'a String>>(
    module: &'a str,
    direct: impl Fn(&'a str) -> Names,
) -> Vec<&'a str> {
    let (mut found, mut visited) = (vec![module], 0);
    while let Some(&dependent) = found.get(visited) {
        for name in direct(dependent) {
            if !found.contains(&name.as_str()) {
                found.push(name);
            }
        }
        visited += 1;
    }
    found.split_off(1)
}
