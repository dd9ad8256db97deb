//! Runs the daemon's API and its console, each on a thread of its own. Both start again after a
//! membership change or a renewal, so that they use the new addresses and certificates.

use std::{fs, sync::Arc};

use anyhow::{Context as _, Result};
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

pub(super) struct DaemonServices {
    api: Api,
    layouts: LayoutDesk,
    ports: Ports,
    threads: Vec<ServiceThread>,
}

impl DaemonServices {
    pub(super) const fn new(api: Api, layouts: LayoutDesk, ports: Ports) -> Self {
        Self { api, layouts, ports, threads: Vec::new() }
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
        let console = console.map(|RunningConsole { routes, thread }| {
            api.console = routes;
            thread
        });
        let api = serve_api::<P>(api, membership.stream_security()?, ports)?;
        let _ = fs::remove_file(local::restart_marker(&self.api.state_dir));
        self.threads = [api].into_iter().chain(console).collect();
        Ok(())
    }

    pub(super) async fn restart<P: Platform>(
        &mut self,
        platform: &P,
        membership: &ClusterMembership,
    ) -> Result<()> {
        if let (Some(old), Some(new)) = (&self.api.neighbours, neighbours(membership, self.ports)?)
        {
            old.pass_to(new);
        }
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
    security: StreamSecurity,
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
