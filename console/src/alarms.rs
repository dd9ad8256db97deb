//! Alarms: a message when the verdict of a module changes, and after each failure that interrupted
//! its application.
//!
//! Every node watches by itself, because any may be the last one. [`changes`] decides what is worth
//! a message, [`watcher`] puts it into the [`outbox`], and [`courier`] sends it unless another node
//! has. Nodes that cannot ask each other both send: two messages are better than none.

pub mod api;
mod changes;
pub mod channel;
mod courier;
mod failure;
mod forms;
pub mod mail;
pub mod message;
mod outbox;
pub mod page;
pub mod trap;
mod watcher;
pub mod webhook;
mod words;

use axum::routing::{get, post};

pub(crate) use self::{channel::all as channels, outbox::AlarmState, watcher::keep};
use crate::{routes::RouteTable, visit::AccountRole};

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/alarms", get(page::show));
    table.page(AccountRole::Control, "/alarms/test", post(page::test));
    table.page(AccountRole::Admin, "/alarms/remove", post(page::remove));
    table.page(AccountRole::Admin, "/alarms/add/{kind}", post(forms::sent));
    api::routes(table);
}
