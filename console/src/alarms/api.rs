//! The API routes for alarms. The Alarms page uses some of the same functions.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use axum::{
    Extension, Json,
    extract::State,
    routing::{get, post},
};
use futures_util::future::join_all;
use havre_runtime::api::routes::{Caller, RefusedRequest};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    channel::{self, AlarmChannel, AlarmTarget, NewAlarmChannel},
    courier,
    failure::AlarmFailure,
    message::{AlarmMessage, one_line},
    outbox::{AlarmDelivery, DeliveryStage},
    site, trap, words,
};
use crate::{
    alarms::AlarmState,
    context::{Console, ConsoleState},
    routes::{ApiOperation, RouteTable},
    visit::AccountRole::{Admin, Control, Monitor},
    words::Language,
};

pub const ALARMS: &str = "/api/v1/alarms";
pub const ADD: &str = "/api/v1/alarms/add";
pub const REMOVE: &str = "/api/v1/alarms/remove";
pub const NAME: &str = "/api/v1/alarms/name";
pub const TEST: &str = "/api/v1/alarms/test";
pub(super) const DELIVERIES: &str = "/api/v1/alarms/deliveries";
const TEST_HERE: &str = "/api/v1/alarms/test-here";

/// The timeout of a test alarm. It must be shorter than the timeout of requests between nodes.
const TEST_TIMEOUT: Duration = Duration::from_secs(12);
const SHOWN_MAX: usize = 30;
/// How long a page waits for the other nodes to report their deliveries, and how long these reports
/// are cached.
const SHOWN_TIMEOUT: Duration = Duration::from_secs(1);
const SHOWN_FRESH: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AlarmsReply {
    /// The name of the cluster, which every alarm carries.
    #[serde(default)]
    pub cluster: String,
    pub receivers: Vec<ShownReceiver>,
    /// The latest deliveries of the nodes that respond, newest first.
    pub deliveries: Vec<AlarmDelivery>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ShownReceiver {
    pub name: String,
    pub language: Language,
    /// The destination of the messages, without secrets.
    pub target: String,
    /// For an SNMPv3 manager, the engine ID of each node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub engine_ids: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AlarmClusterName {
    /// The new name. If it is empty, alarms name the cluster by its nodes.
    pub name: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ReceiverName {
    pub name: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AlarmTestResult {
    pub(super) node: String,
    /// Why the test failed. Absent if the message was sent.
    pub failure: Option<AlarmFailure>,
}

impl AlarmTestResult {
    pub fn describe(&self, l: Language) -> String {
        match &self.failure {
            None => words::test_sent(l, &self.node),
            Some(failure) => words::test_failed(l, &self.node, failure.describe(l)),
        }
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    let operation = ApiOperation::get(ALARMS, "The receivers of alarms, and the last deliveries.");
    table.api(operation.open_to(Monitor).answers::<AlarmsReply>(), get(list));
    let operation = ApiOperation::post(ADD, "Adds a receiver of alarms, for all nodes.");
    table.api(operation.open_to(Admin).takes::<NewAlarmChannel>(), post(add));
    let operation = ApiOperation::post(REMOVE, "Removes a receiver of alarms.");
    table.api(operation.open_to(Admin).takes::<ReceiverName>(), post(remove));
    let operation = ApiOperation::post(NAME, "Sets the name of the cluster in alarms.");
    table.api(operation.open_to(Admin).takes::<AlarmClusterName>(), post(rename));
    let operation =
        ApiOperation::post(TEST, "Sends a test from every node.").takes::<ReceiverName>();
    table.api(operation.open_to(Control).answers::<Vec<AlarmTestResult>>(), post(test));
    let operation =
        ApiOperation::post(TEST_HERE, "Sends a test from this node, and returns any failure.");
    let operation = operation.takes::<NewAlarmChannel>().answers::<Option<AlarmFailure>>();
    table.api(operation, post(test_here));
    let operation = ApiOperation::get(DELIVERIES, "The alarms that this node sends or has sent.");
    let own = async |State(console): ConsoleState| Json(console.state::<AlarmState>().deliveries());
    table.api(operation.answers::<Vec<AlarmDelivery>>(), get(own));
}

async fn list(State(console): ConsoleState, l: Language) -> Json<AlarmsReply> {
    Json(overview(&console, l).await)
}

pub(super) async fn overview(console: &Console, l: Language) -> AlarmsReply {
    let mut shown = console.state::<AlarmState>().shown.lock().await;
    if shown.as_ref().is_none_or(|(at, _)| at.elapsed() > SHOWN_FRESH) {
        let others = courier::of_other_nodes(console, SHOWN_TIMEOUT).await;
        *shown = Some((Instant::now(), others.all));
    }
    let mut deliveries = console.state::<AlarmState>().deliveries();
    deliveries.extend(shown.iter().flat_map(|(_, theirs)| theirs.clone()));
    deliveries.retain(|one| one.stage != DeliveryStage::Needless || one.failure.is_some());
    deliveries.sort_by_key(|one| Reverse(one.raised_ms));
    deliveries.truncate(SHOWN_MAX);
    let receivers = channel::all(console).into_iter().map(|(name, channel)| {
        let target = channel.shown(l).unwrap_or_else(|failure| failure.describe(l));
        let nodes = console.nodes().iter();
        let nodes = nodes.filter(|_| matches!(channel.target, AlarmTarget::Trap3(_)));
        let engine_ids = nodes.map(|node| (node.clone(), trap::engine_id_text(console, node)));
        ShownReceiver { name, language: channel.language, target, engine_ids: engine_ids.collect() }
    });
    AlarmsReply { cluster: site::name(console), receivers: receivers.collect(), deliveries }
}

async fn add(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(new): Json<NewAlarmChannel>,
) -> Result<Json<()>, RefusedRequest> {
    Ok(channel::add(&console, &caller, new).await.map(Json)?)
}

async fn rename(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(AlarmClusterName { name }): Json<AlarmClusterName>,
) -> Result<Json<()>, RefusedRequest> {
    Ok(site::choose(&console, &caller, &name).await.map(Json)?)
}

async fn remove(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(ReceiverName { name }): Json<ReceiverName>,
) -> Result<Json<()>, RefusedRequest> {
    Ok(channel::remove(&console, &caller, &name).await.map(Json)?)
}

async fn test(
    State(console): ConsoleState,
    Extension(caller): Extension<Caller>,
    Json(ReceiverName { name }): Json<ReceiverName>,
) -> Result<Json<Vec<AlarmTestResult>>, RefusedRequest> {
    let channel = channel::named(&console, &name)?;
    Ok(Json(test_everywhere(&console, &caller, name, channel).await?))
}

/// Sends a test alarm from every node. The request includes the receiver's settings, so that they
/// can be tested before they are saved.
pub(super) async fn test_everywhere(
    console: &Console,
    caller: &Caller,
    name: String,
    channel: AlarmChannel,
) -> Result<Vec<AlarmTestResult>, AlarmFailure> {
    console.note(caller, &format!("alarm test ({})", channel.shown(Language::En)?), "accepted");
    let tried = &NewAlarmChannel { name, replace: false, keep_secrets: false, channel };
    let results = join_all(console.nodes().iter().map(|node| async move {
        let answer = console.client(node).post(TEST_HERE, tried).await;
        let failure = answer
            .unwrap_or_else(|error| Some(AlarmFailure::NotAsked(one_line(&error.to_string()))));
        AlarmTestResult { node: node.clone(), failure }
    }));
    Ok(results.await)
}

async fn test_here(
    State(console): ConsoleState,
    Json(NewAlarmChannel { name, channel, .. }): Json<NewAlarmChannel>,
) -> Json<Option<AlarmFailure>> {
    let message = AlarmMessage::test(&console, channel.language);
    let failure = channel.send(&console, &message, TEST_TIMEOUT).await.err();
    if channel::named(&console, &name).is_ok() {
        let stage = if failure.is_none() { DeliveryStage::Sent } else { DeliveryStage::GivenUp };
        let new = AlarmDelivery::new(&name, &message, None);
        let delivery = AlarmDelivery { stage, failure: failure.clone(), ..new };
        console.state::<AlarmState>().outboxes().entry(name).or_default().add(delivery, message);
    }
    Json(failure)
}
