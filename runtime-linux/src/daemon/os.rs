//! The Linux services that the agent (a node's event loop) uses: its timer, scripts, virtual IP
//! addresses and packet filters.

use std::{io, path::Path, sync::Arc};

use havre_core::{
    filter::{FilterRequest, FilterTable},
    ids::ModuleId,
    time::Instant,
};
use havre_runtime::{
    node::{daemon::DaemonContext, server::ServerSystem},
    packages::InstalledModule,
    system::{
        filter::{
            FilterReader,
            filters::{FilterEventSink, PacketFilters},
        },
        script::{ScriptLineSink, ScriptPlace},
        store::create_private_dir,
    },
};

use crate::{
    daemon::clock::{self, BootTimer},
    network::{
        filter::{FilterChoice, LinuxFilters},
        vip::{
            AddressKeeping, AddressPermission, NodeAddresses, SharedHolders, VipSettings,
            VirtualAddresses,
        },
    },
    process::{
        probe::{self, LinuxProbes},
        script::{self, ModuleScripts, OutputReader},
    },
    storage::descriptor_store,
};

/// The services that all modules of a node share.
pub struct LinuxSystem {
    filters: Arc<PacketFilters>,
    keeping: Arc<AddressKeeping>,
    output: Arc<OutputReader>,
    alarm: BootTimer,
}

impl ServerSystem for LinuxSystem {
    type Scripts = ModuleScripts;
    type Addresses = VirtualAddresses;
    type Probes = LinuxProbes;

    const CLOCK: fn() -> Instant = clock::now;

    fn start(context: &DaemonContext) -> anyhow::Result<Self> {
        let home = NodeAddresses::of(context.peers.clone(), context.membership.node());
        let inbox = context.inbox.clone();
        let event_sink =
            FilterEventSink::new(move |module, event| inbox.filter_event(module, event));
        let filters =
            LinuxFilters::new(&context.state_dir, FilterChoice::from_environment()?, home.clone());
        Ok(Self {
            filters: Arc::new(PacketFilters::start(filters, event_sink)?),
            keeping: AddressKeeping::start(home)?,
            output: OutputReader::start()?,
            alarm: BootTimer::new()?,
        })
    }

    async fn sleep_until(&self, deadline: Instant) -> io::Result<()> {
        self.alarm.at(deadline).await
    }

    fn make_files(state_dir: &Path, module: &InstalledModule) {
        // Errors are ignored here, because the agent's thread repeats each step and reports any
        // error.
        if let Some(place) = ScriptPlace::of(state_dir, module) {
            let _ = script::make_files(&place);
        }
        if module.config.rfs.is_some() {
            let _ = create_private_dir(&state_dir.join("volume").join(&module.name));
            let socket = descriptor_store::socket_in(state_dir);
            let _ = std::env::current_exe()
                .and_then(|program| descriptor_store::ensure(&program, &socket));
        }
    }

    fn scripts(&self, place: ScriptPlace, sink: ScriptLineSink) -> io::Result<ModuleScripts> {
        ModuleScripts::new(place, Arc::clone(&self.output), sink)
    }

    fn addresses(&self, settings: VipSettings, allowed: AddressPermission) -> VirtualAddresses {
        let known = Arc::clone(&self.filters);
        VirtualAddresses::kept_by(Arc::clone(&self.keeping), settings)
            .with_friends(SharedHolders::new(move |mac| known.is_friend(mac)))
            .while_allowed(allowed)
    }

    async fn filter(
        &self,
        module: ModuleId,
        request: FilterRequest,
        addresses: Option<&VirtualAddresses>,
    ) -> anyhow::Result<()> {
        if let (FilterRequest::Set(table), Some(addresses)) = (&request, addresses) {
            keep_silent(addresses, table);
        }
        self.filters.request(module, request).await
    }

    fn filters(&self) -> FilterReader {
        self.filters.reader()
    }

    fn reboot() -> io::Result<()> {
        probe::reboot()
    }
}

/// Stops this node from announcing the farm's virtual IPs if another node is the leader.
fn keep_silent(addresses: &VirtualAddresses, table: &FilterTable) {
    if table.leader != Some(table.local) {
        let all = table.interfaces.iter().flat_map(|interface| &interface.addresses);
        all.for_each(|vip| addresses.keep_silent(vip.addr));
    }
}
