//! Runs the daemon's API and its console, each on a thread of its own. Both start again after a
//! membership change or a renewal, so that they use the new addresses and certificates.

use std::{fs, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use tokio::{sync::watch, time::Instant};
use tracing::error;

use super::{ConsoleContext, Platform, Ports, RunningConsole, layout::LayoutDesk};
use crate::{
    api::{
        local,
        remote::{self, RemoteNodes},
        routes::{self, Api},
        thread::ServiceThread,
    },
    network::{cluster::ClusterMembership, transport::tls::StreamSecurity},
    node::server::on_a_thread,
};

/// After a renewal, the console gets this long to finish a running operation. The limit matters
/// because the console's sessions depend on the cluster's key, which may have been stolen.
const OPERATION_LIMIT: Duration = Duration::from_mins(10);
const OPERATION_POLL: Duration = Duration::from_millis(250);

pub(super) struct DaemonServices {
    api: Api,
    layouts: LayoutDesk,
    ports: Ports,
    threads: Vec<ServiceThread>,
    /// The certificates of the admin port.
    security: Option<watch::Sender<StreamSecurity>>,
    is_console_busy: Option<Box<dyn Fn() -> bool + Send>>,
    /// The time of the first renewal since the services have started.
    renewed_at: Option<Instant>,
}

impl DaemonServices {
    pub(super) const fn new(api: Api, layouts: LayoutDesk, ports: Ports) -> Self {
        let threads = Vec::new();
        Self {
            api,
            layouts,
            ports,
            threads,
            security: None,
            is_console_busy: None,
            renewed_at: None,
        }
    }

    pub(super) fn start<P: Platform>(
        &mut self,
        platform: &P,
        membership: &ClusterMembership,
    ) -> Result<()> {
        let (mut api, layouts, ports) = (self.api.clone(), self.layouts.clone(), self.ports);
        let context =
            ConsoleContext { api: api.clone(), membership: membership.clone(), ports, layouts };
        // A failure is only logged, because it must not prevent the daemon from protecting the
        // applications.
        let console = platform.console(context).unwrap_or_else(|error| {
            error!(
                "cannot start the console, so the console and alarms are unavailable until the \
                daemon is restarted: {error:#}"
            );
            None
        });
        let console = console.map(|RunningConsole { routes, thread, is_busy }| {
            api.console = routes;
            self.is_console_busy = Some(is_busy);
            thread
        });
        let security = self.security.insert(watch::Sender::new(membership.stream_security()?));
        let api = serve_api::<P>(api, security.subscribe(), ports)?;
        let _ = fs::remove_file(local::restart_marker(&self.api.state_dir));
        self.threads = [api].into_iter().chain(console).collect();
        Ok(())
    }

    /// Uses new certificates between the nodes at once. The console takes the new keys when it
    /// restarts, see [`restart_due`](Self::restart_due).
    pub(super) fn renew(&mut self, membership: &ClusterMembership) -> Result<()> {
        self.renewed_at.get_or_insert_with(Instant::now);
        if let Some(security) = &self.security {
            security.send_replace(membership.stream_security()?);
        }
        self.switch_neighbours(membership)
    }

    /// Waits until a renewal calls for a restart, and the console runs no operation that might have
    /// stopped an application. The future may be dropped at any time.
    pub(super) async fn restart_due(&self) {
        let Some(renewed_at) = self.renewed_at else { return std::future::pending().await };
        let is_busy = || self.is_console_busy.as_ref().is_some_and(|is_busy| is_busy());
        while is_busy() && renewed_at.elapsed() < OPERATION_LIMIT {
            tokio::time::sleep(OPERATION_POLL).await;
        }
    }

    fn switch_neighbours(&self, membership: &ClusterMembership) -> Result<()> {
        if let (Some(old), Some(new)) = (&self.api.neighbours, neighbours(membership, self.ports)?)
        {
            old.pass_to(new);
        }
        Ok(())
    }

    pub(super) async fn restart<P: Platform>(
        &mut self,
        platform: &P,
        membership: &ClusterMembership,
    ) -> Result<()> {
        (self.renewed_at, self.is_console_busy) = (None, None);
        self.switch_neighbours(membership)?;
        // Dropping a service waits for its thread, which must not stall the agent.
        let threads = std::mem::take(&mut self.threads);
        let marker = local::restart_marker(&self.api.state_dir);
        on_a_thread(move || {
            // Without the marker, a client fails instead of waiting.
            let _ = fs::write(marker, "");
            drop(threads);
        })
        .await;
        self.start(platform, membership)
    }
}

pub(super) fn neighbours(
    membership: &ClusterMembership,
    ports: Ports,
) -> Result<Option<Arc<RemoteNodes>>> {
    let Some(port) = ports.admin else { return Ok(None) };
    let security = membership.stream_security()?;
    let (config, node) = (membership.config().clone(), membership.node());
    Ok(Some(Arc::new(RemoteNodes::new(config, node, security, port))))
}

/// Starts the API on a separate thread, so that TLS handshakes and large replies do not stall the
/// agent.
#[cfg_attr(unix, expect(clippy::extra_unused_type_parameters, reason = "only Windows uses `P`"))]
fn serve_api<P: Platform>(
    api: Api,
    security: watch::Receiver<StreamSecurity>,
    ports: Ports,
) -> Result<ServiceThread> {
    let socket = local::socket(&api.state_dir);
    let runtime = ServiceThread::runtime()?;
    let listener = {
        let _inside = runtime.enter();
        local::listen(
            &socket,
            #[cfg(windows)]
            P::PIPES,
        )
    };
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) => {
            // Dropping a runtime inside another runtime would panic.
            runtime.shutdown_background();
            return Err(error).with_context(|| format!("cannot open {}", socket.display()));
        }
    };
    Ok(ServiceThread::start_on(runtime, "interface", async move {
        let for_nodes = async {
            match ports.admin {
                Some(port) => remote::serve(port, security, routes::node_routes(api.clone())).await,
                None => std::future::pending().await,
            }
        };
        // Given a plain router, axum would rebuild every route for each connection.
        let for_commands = routes::routes(api.clone()).into_make_service();
        tokio::select! {
            served = axum::serve(listener, for_commands) => {
                if let Err(error) = served {
                    error!(%error, "the API server has stopped");
                }
            }
            () = for_nodes => error!("the API for other nodes has stopped"),
        }
    })?)
}
