//! The page on which an operator chooses which server's data to keep.
//!
//! A choice may be needed at the first start, after a split brain, when a copy is inconsistent,
//! when a server is lost, and when the quorum is lost. The module's verdict says whether there is
//! anything to choose. [`facts`] reports what each copy contains, and [`procedure`] sends the
//! commands that apply the choice.

pub(crate) mod facts;
pub mod last_resort;
mod page;
mod procedure;
pub mod scan;
pub(crate) mod witness;
mod words;

use std::time::Duration;

use axum::{
    Form,
    extract::Path,
    http::StatusCode,
    routing::{get, post},
};
use havre_core::{
    status::{Arbiter, ModuleStatus},
    verdict::DataChoice,
};
use havre_runtime::system::tasks;
use serde::Deserialize;

use self::procedure::ChosenData;
use crate::{
    cluster_status::ClusterStatus,
    page::{
        answer::{FormAnswer, FormRefusal, FormResult},
        parts::{Tone, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

const PATH: &str = "/modules/{name}/data";
/// If the procedure takes longer than this, the browser gets a reply and the procedure continues in
/// the background.
const ANSWER_LIMIT: Duration = Duration::from_secs(25);

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, PATH, get(page::show));
    table.page(AccountRole::Control, PATH, post(choose));
    facts::routes(table);
    last_resort::routes(table);
    witness::routes(table);
}

/// A mirror for which an operator can choose the data to keep.
struct OpenChoice<'a> {
    module: &'a str,
    kind: DataChoice,
    /// Each node with its status. The status is `None` if the node is not responding.
    copies: [(&'a str, Option<&'a ModuleStatus>); 2],
}

impl<'a> OpenChoice<'a> {
    fn of(cluster_status: &'a ClusterStatus, name: &str) -> Option<Self> {
        let module = cluster_status.module(name)?;
        let [one, other] = &module.members[..] else { return None };
        let has_heartbeat = |node: &str| {
            Some(cluster_status.status(node, name)?.peers.iter().any(|peer| peer.alive))
        };
        let confirmed = |node: &str| Some(cluster_status.node(node)?.current()?.confirmed);
        let copies = [(one, other), (other, one)].map(|(node, peer)| {
            // The cluster status keeps a dead node's last report for a few seconds. Ignore a node's
            // report if its peer has reported since then that the heartbeats have stopped.
            let died = (has_heartbeat(node), has_heartbeat(peer)) == (Some(true), Some(false))
                && confirmed(node) < confirmed(peer);
            (node.as_str(), cluster_status.status(node, name).filter(|_| !died))
        });
        Some(Self { module: &module.name, kind: module.verdict.choice?, copies })
    }

    /// Returns a hash of the facts that the choice depends on. If the hash changes, the operator
    /// must review the page again.
    fn fingerprint(&self) -> String {
        let copies =
            self.copies.map(|(_, status)| status.map(|own| (&own.lineage, own.application)));
        blake3::hash(format!("{:?}{copies:?}", self.kind).as_bytes()).to_hex()[..16].to_owned()
    }

    /// Returns whether the chosen node can run only if the witness is disabled in its settings.
    fn drops_witness(&self) -> bool {
        let mut known =
            self.copies.iter().filter_map(|(_, status)| status.as_ref()?.safeguards.as_ref());
        self.kind == DataChoice::NoQuorum && known.any(|own| own.arbiter == Arbiter::Witness)
    }

    fn role(&self) -> AccountRole {
        if self.drops_witness() { AccountRole::Admin } else { AccountRole::Control }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ChoiceForm {
    keep: String,
    /// The name of the server to keep, as the operator typed it to confirm.
    typed: String,
    /// Used if the quorum is lost. The operator types the name of the other server here, to confirm
    /// that it is powered off.
    off: String,
    /// The fingerprint of what the page showed.
    seen: String,
}

impl ChoiceForm {
    fn confirmed(&self, visit: &Visit, module: &str) -> Result<ChosenData, FormRefusal> {
        let (l, cluster_status) = (visit.language, visit.console.cluster_status());
        let open =
            OpenChoice::of(&cluster_status, module).filter(|open| open.fingerprint() == self.seen);
        let open = open.ok_or_else(|| words::has_changed(l))?;
        if !visit.may(open.role()) {
            return Err(FormRefusal::new(StatusCode::FORBIDDEN, words::needs_admin(l)));
        }
        let wrong = |sentence| FormRefusal::new(StatusCode::UNPROCESSABLE_ENTITY, sentence);
        let chosen =
            ChosenData::of(&open, &self.keep).ok_or_else(|| wrong(words::select_one(l)))?;
        if self.typed.trim() != chosen.keep {
            return Err(wrong(words::name_differs(l, &chosen.keep)));
        }
        if open.kind == DataChoice::NoQuorum && self.off.trim() != chosen.other {
            return Err(wrong(words::confirm_off(l, &chosen.other)));
        }
        Ok(chosen)
    }
}

async fn choose(
    visit: Visit,
    Path(name): Path<String>,
    Form(form): Form<ChoiceForm>,
) -> FormResult {
    let chosen = form.confirmed(&visit, &name)?;
    carry_out(visit, chosen).await
}

async fn carry_out(visit: Visit, chosen: ChosenData) -> FormResult {
    let l = visit.language;
    // Use a separate task, so that closing the browser cannot leave both servers stopped.
    let work = tasks::spawn(async move { chosen.carry_out(&visit.console, &visit.caller()).await });
    match tokio::time::timeout(ANSWER_LIMIT, work).await {
        Ok(Ok(Ok(()))) => Ok(FormAnswer::GoTo("/".to_owned())),
        Ok(Ok(Err(failure))) => Err(words::failed(l, failure).into()),
        Ok(Err(ended)) => Err(words::failed(l, ended).into()),
        Err(_) => Ok(FormAnswer::Show(note(Tone::Warn, words::goes_on(l)))),
    }
}
