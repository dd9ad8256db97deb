//! Every route of the console with who may ask it. A route cannot be added without saying that.

mod daemon;
pub(crate) mod operation;

use std::sync::Arc;

use axum::{Router, routing::MethodRouter};

pub(crate) use self::operation::ApiOperation;
use crate::{context::Console, visit::AccountRole};

pub(crate) type RouteHandler = MethodRouter<Arc<Console>>;

/// Who may ask a route on the console's port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteAudience {
    /// Anybody: the sign-in, and what it needs.
    Open,
    /// A browser with a session. The handler gets a [`Visit`](crate::visit::Visit).
    Page(AccountRole),
    /// A program with name and password, or a session. The handler gets an `Extension<Caller>`.
    Program(AccountRole),
}

#[derive(Default)]
pub(crate) struct RouteTable {
    for_browsers: Vec<(RouteAudience, &'static str, RouteHandler)>,
    for_members: Vec<(&'static str, RouteHandler)>,
    operations: Vec<ApiOperation>,
}

impl RouteTable {
    /// A table that describes the routes which the daemon serves itself.
    pub(crate) fn of_daemon() -> Self {
        Self { operations: daemon::operations(), ..Self::default() }
    }

    pub(crate) fn open(&mut self, path: &'static str, handler: RouteHandler) {
        self.for_browsers.push((RouteAudience::Open, path, handler));
    }

    /// A page, or what one of its forms posts to. A path may have other roles for other methods.
    pub(crate) fn page(&mut self, role: AccountRole, path: &'static str, handler: RouteHandler) {
        self.for_browsers.push((RouteAudience::Page(role), path, handler));
    }

    /// A route of the interface: for root, for the other nodes, and for the role that the
    /// operation names. The handler gets an `Extension<Caller>`, and fails with `RefusedRequest`.
    pub(crate) fn api(&mut self, operation: ApiOperation, handler: RouteHandler) {
        if let Some(role) = operation.role {
            self.for_browsers.push((RouteAudience::Program(role), operation.path, handler.clone()));
        }
        self.for_members.push((operation.path, handler));
        self.operations.push(operation);
    }

    /// The routes of the daemon's socket and of the port between nodes.
    pub(crate) fn for_members(&self) -> Router<Arc<Console>> {
        let routes = self.for_members.iter();
        routes.fold(Router::new(), |all, (path, handler)| all.route(path, handler.clone()))
    }

    /// The routes of the console's port, each behind its `guard`.
    pub(crate) fn for_browsers(
        self,
        guard: impl Fn(RouteAudience, RouteHandler) -> RouteHandler,
    ) -> Router<Arc<Console>> {
        let routes = self.for_browsers.into_iter();
        routes.fold(Router::new(), |all, (who, path, handler)| all.route(path, guard(who, handler)))
    }
}
