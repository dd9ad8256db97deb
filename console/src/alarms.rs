//! Alarms by mail, webhook or SNMP trap. A module's *verdict* says whether the module is protected.
//! An alarm is sent when the verdict changes, and after each failure that interrupted the
//! application.
//!
//! Every node watches independently, because any node may be the last one alive. [`changes`]
//! decides which changes deserve an alarm, and [`watcher`] puts the alarm into the [`outbox`].
//! [`courier`] sends it, unless another node has already done so. If two nodes cannot reach each
//! other, both send the alarm, because a duplicate is better than no alarm. If no node is left,
//! the outside [`heartbeat`] stops. [`dangers`] and [`backups`] raise the alarms that no verdict
//! shows.

pub mod api;
mod backups;
mod changes;
pub mod channel;
mod courier;
mod dangers;
mod editing;
mod failure;
mod forms;
pub mod heartbeat;
pub mod mail;
pub mod message;
pub mod microsoft;
mod outbox;
pub mod page;
mod site;
pub mod trap;
mod watcher;
pub mod webhook;
mod words;

use axum::routing::{get, post};

pub(crate) use self::{
    channel::all as channels, outbox::AlarmState, site::name as cluster_name, watcher::keep,
};
use crate::{routes::RouteTable, visit::AccountRole};

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/alarms", get(page::show));
    table.page(AccountRole::Control, "/alarms/test", post(page::test));
    table.page(AccountRole::Admin, "/alarms/remove", post(page::remove));
    table.page(AccountRole::Admin, "/alarms/add/{kind}", post(forms::sent));
    table.page(AccountRole::Admin, "/alarms/edit/{name}", get(page::edit));
    table.page(AccountRole::Admin, "/alarms/name", post(page::rename));
    table.page(AccountRole::Monitor, page::MIB_PATH, get(async || trap::MIB));
    api::routes(table);
}
