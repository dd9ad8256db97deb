//! The table of the console's routes. A route cannot be added without stating who may call it.

mod daemon;
pub(crate) mod operation;

use std::sync::Arc;

use axum::{Router, routing::MethodRouter};

pub(crate) use self::operation::ApiOperation;
use crate::{context::Console, visit::AccountRole};

pub(crate) type RouteHandler = MethodRouter<Arc<Console>>;

/// Who may call a route on the console port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteAudience {
    /// Any client, without authentication. This is for the sign-in page and the files that it
    /// needs.
    Open,
    /// A browser with a session. The handler gets a [`Visit`](crate::visit::Visit).
    Page(AccountRole),
    /// A program that sends a password or an API token, or any client with a session. The handler
    /// gets an `Extension<Caller>`.
    Program(AccountRole),
}

#[derive(Default)]
pub(crate) struct RouteTable {
    for_browsers: Vec<(RouteAudience, &'static str, RouteHandler)>,
    for_members: Vec<(&'static str, RouteHandler)>,
    operations: Vec<ApiOperation>,
}

impl RouteTable {
    /// Creates a table without handlers. It only describes the routes that the daemon itself
    /// serves.
    pub(crate) fn of_daemon() -> Self {
        Self { operations: daemon::operations(), ..Self::default() }
    }

    pub(crate) fn open(&mut self, path: &'static str, handler: RouteHandler) {
        self.for_browsers.push((RouteAudience::Open, path, handler));
    }

    /// Adds a page, or a route to which one of its forms posts. A path may be added twice, for
    /// different HTTP methods with different roles.
    pub(crate) fn page(&mut self, role: AccountRole, path: &'static str, handler: RouteHandler) {
        self.for_browsers.push((RouteAudience::Page(role), path, handler));
    }

    /// Adds an API route. It is open to root, to the other nodes, and to the role that the
    /// operation names. The handler gets an `Extension<Caller>`, and fails with `RefusedRequest`.
    pub(crate) fn api(&mut self, operation: ApiOperation, handler: RouteHandler) {
        if let Some(role) = operation.role {
            self.for_browsers.push((RouteAudience::Program(role), operation.path, handler.clone()));
        }
        self.for_members.push((operation.path, handler));
        self.operations.push(operation);
    }

    /// Returns the routes that are served on the daemon's local socket and on the port that nodes
    /// use to talk to each other.
    pub(crate) fn for_members(&self) -> Router<Arc<Console>> {
        let routes = self.for_members.iter();
        routes.fold(Router::new(), |all, (path, handler)| all.route(path, handler.clone()))
    }

    /// Returns the routes for the console port, each wrapped by `guard`.
    pub(crate) fn for_browsers(
        self,
        guard: impl Fn(RouteAudience, RouteHandler) -> RouteHandler,
    ) -> Router<Arc<Console>> {
        let routes = self.for_browsers.into_iter();
        routes.fold(Router::new(), |all, (who, path, handler)| all.route(path, guard(who, handler)))
    }
}
