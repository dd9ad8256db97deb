//! A cluster-wide lock that allows only one change of a module's settings at a time.
//!
//! Before applying settings, a console *claims* the module on each node. It claims the nodes in the
//! order of `cluster.xml`, so if two users compete, exactly one succeeds. A claim expires unless it
//! is renewed, because its holder may have died.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::{
    Json,
    extract::{Path, State},
    routing::post,
};
use futures_util::future::join_all;
use havre_core::wire::frame::MODULES_MAX;
use havre_runtime::{
    api::{
        client::ClientError,
        distribution::NodeObjection,
        owed_starts::StartDuty,
        routes::{Caller, RefusedRequest},
    },
    network::cluster::random,
    system::store::{create_private_dir, write_private},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    refusal::SettingsRefusal,
    stored::{SettingsVersion, StoredSettings, on_disk},
};
use crate::{
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
};

const LIFETIME: Duration = Duration::from_secs(30);
/// The interval between renewals, which is also the timeout of a renewal.
const RENEWAL: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
struct ClaimHolder {
    by: String,
    /// A random number that distinguishes two changes by the same user.
    number: u32,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum ClaimStep {
    Take,
    Renew,
    Release,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct ClaimRequest {
    holder: ClaimHolder,
    step: ClaimStep,
    /// Older releases ignore this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    start: Option<StartDuty>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum ClaimAnswer {
    /// The claim is granted. If the node has the module, the reply to `Take` includes the version
    /// of its active settings.
    Granted(Option<SettingsVersion>),
    HeldBy(String),
}

/// The claims on this node with their expiry times, by module.
#[derive(Default)]
pub(crate) struct SettingsClaims(Mutex<BTreeMap<String, (ClaimHolder, Instant)>>);

impl SettingsClaims {
    pub(crate) fn is_any_held(&self) -> bool {
        let claims = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        claims.values().any(|(_, end)| *end > Instant::now())
    }

    pub(super) fn is_held(&self, module: &str) -> bool {
        let claims = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        claims.get(module).is_some_and(|(_, end)| *end > Instant::now())
    }

    fn decide(&self, module: &str, request: &ClaimRequest, now: Instant) -> ClaimAnswer {
        let mut claims = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        claims.retain(|_, (_, end)| *end > now);
        let in_the_way = claims.get(module).or_else(|| claims.values().nth(MODULES_MAX));
        if let Some((other, _)) = in_the_way.filter(|(holder, _)| *holder != request.holder) {
            return ClaimAnswer::HeldBy(other.by.clone());
        }
        // A renewal that arrives after the release must not create a new claim.
        let renewed = claims.remove(module).is_some() && request.step == ClaimStep::Renew;
        if renewed || request.step == ClaimStep::Take {
            claims.insert(module.to_owned(), (request.holder.clone(), now + LIFETIME));
        }
        ClaimAnswer::Granted(None)
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    let summary = "Reserves the settings of a module on this node for one change.";
    let operation = ApiOperation::post("/api/v1/settings/{name}/claim", summary);
    table.api(operation.takes::<ClaimRequest>().answers::<ClaimAnswer>(), post(answer));
}

async fn answer(
    State(console): ConsoleState,
    Path(module): Path<String>,
    Json(request): Json<ClaimRequest>,
) -> Result<Json<ClaimAnswer>, RefusedRequest> {
    let answer = console.state::<SettingsClaims>().decide(&module, &request, Instant::now());
    if let (ClaimAnswer::Granted(_), Some(duty)) = (&answer, request.start) {
        console.api.owed_starts.note(&module, duty).await;
    }
    Ok(Json(match answer {
        ClaimAnswer::Granted(_) if request.step == ClaimStep::Take => {
            console.api.owed_starts.forget_stop(&module);
            ClaimAnswer::Granted(prepare(&console, &module).await?)
        }
        answer => answer,
    }))
}

/// Backs up the module's installed folder if it contains edits that were never applied, because
/// this change will replace the folder. Returns the version of the active settings.
async fn prepare(
    console: &Console,
    module: &str,
) -> Result<Option<SettingsVersion>, SettingsRefusal> {
    let backups = console.state_dir().join("backup");
    on_disk(console, module, move |folders, module, _| {
        let stored = match StoredSettings::read(folders, module) {
            Err(SettingsRefusal::Unknown(_)) => None,
            stored => Some(stored?),
        };
        if stored.as_ref().is_none_or(|stored| stored.edited_on_disk)
            && let Ok((_, edited)) = folders.pack(module)
        {
            let name = format!("{module}_edited_{}.safe", SettingsVersion::of(&edited).0);
            create_private_dir(&backups)?;
            write_private(&backups.join(name), &edited.to_zip()?)?;
        }
        Ok(stored.map(|stored| stored.version))
    })
    .await
}

/// The claims that one change holds.
pub(crate) struct HeldClaims<'a> {
    console: &'a Console,
    path: String,
    holder: ClaimHolder,
    nodes: Vec<&'a str>,
}

impl<'a> HeldClaims<'a> {
    pub(crate) fn new(console: &'a Console, caller: &Caller, module: &str) -> Self {
        let number = u32::from_be_bytes(random().unwrap_or_default());
        let holder = ClaimHolder { by: caller.0.clone(), number };
        Self {
            console,
            path: format!("/api/v1/settings/{module}/claim"),
            holder,
            nodes: Vec::new(),
        }
    }

    /// Claims the module on a node. Returns the version of the node's active settings. Returns
    /// `None` if the node does not have the module, or if its Havre release is too old to report
    /// versions.
    pub(crate) async fn take(
        &mut self,
        node: &'a str,
    ) -> Result<Option<SettingsVersion>, SettingsRefusal> {
        self.nodes.push(node);
        match self.ask(node, ClaimStep::Take, None).await {
            Ok(ClaimAnswer::Granted(version)) => Ok(version),
            Ok(ClaimAnswer::HeldBy(by)) => Err(SettingsRefusal::Claimed(by)),
            // This node runs an old Havre release without claims. Such a release has no console
            // either, so no competing change can come from that node.
            Err(ClientError::UnknownRoute) => Ok(None),
            Err(error) => {
                let objection = NodeObjection { node: node.to_owned(), cause: error.into() };
                Err(SettingsRefusal::Objections(vec![objection]))
            }
        }
    }

    pub(crate) async fn renew(&self) -> ! {
        loop {
            sleep(RENEWAL).await;
            self.send_to_all(ClaimStep::Renew).await;
        }
    }

    /// Tells the nodes whether they are to start the module themselves when the claim has ended.
    /// Returns a node that has not confirmed it, unless its release has no claims.
    pub(crate) async fn note_start(
        &self,
        nodes: &[String],
        duty: StartDuty,
    ) -> Option<NodeObjection> {
        let tell = async |node: &String| {
            let reply = timeout(RENEWAL, self.ask(node, ClaimStep::Renew, Some(duty))).await;
            match reply.unwrap_or(Err(ClientError::Silent)) {
                Ok(_) | Err(ClientError::UnknownRoute) => None,
                Err(error) => Some(NodeObjection { node: node.clone(), cause: error.into() }),
            }
        };
        join_all(nodes.iter().map(tell)).await.into_iter().flatten().next()
    }

    pub(crate) async fn release(self) {
        self.send_to_all(ClaimStep::Release).await;
    }

    async fn send_to_all(&self, step: ClaimStep) {
        join_all(self.nodes.iter().map(|node| timeout(RENEWAL, self.ask(node, step, None)))).await;
    }

    async fn ask(
        &self,
        node: &str,
        step: ClaimStep,
        start: Option<StartDuty>,
    ) -> Result<ClaimAnswer, ClientError> {
        let request = ClaimRequest { holder: self.holder.clone(), step, start };
        self.console.client(node).post(&self.path, &request).await
    }
}

#[cfg(test)]
mod tests {
    use super::{ClaimStep::*, *};

    #[test]
    fn a_claim_blocks_others_until_it_is_released_or_expires() {
        let (claims, start) = (SettingsClaims::default(), Instant::now());
        let granted = |by: &str, step, second| {
            let holder = ClaimHolder { by: by.into(), number: 1 };
            let request = ClaimRequest { holder, step, start: None };
            let now = start + Duration::from_secs(second);
            claims.decide("db", &request, now) == ClaimAnswer::Granted(None)
        };
        assert!(granted("anna", Take, 0) && !granted("paul", Release, 1));
        assert!(granted("anna", Renew, 20) && !granted("paul", Take, 49));
        assert!(granted("paul", Take, 50) && granted("paul", Release, 51));
        granted("paul", Renew, 52);
        assert!(granted("anna", Take, 53));
    }
}
