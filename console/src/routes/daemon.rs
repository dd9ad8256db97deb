//! Describes the routes that `havre_runtime::api` serves, for the OpenAPI document.

use havre_core::checks_record::LoopStatus;
use havre_runtime::{
    api::{
        CommandReceipt, ExplainReply, InstalledEntry, LogReply, NodeDescription, NodeNames,
        NodeSnapshot, RemovedModule, StagedConfiguration,
        configuration::StageQuery,
        routes::{self, checks, quarantine, renewal, verification},
    },
    packages::setup::SetupReport,
    volume::{
        frozen::{FrozenRequest, FrozenState},
        quarantine::QuarantineReport,
        verification::VerificationReport,
    },
};

use super::ApiOperation;

pub(super) fn operations() -> Vec<ApiOperation> {
    let (get, post) = (ApiOperation::get, ApiOperation::post);
    let command = |path, summary| post(path, summary).answers::<CommandReceipt>();
    let log = |path, summary| get(path, summary).query::<routes::LogQuery>().answers::<LogReply>();
    vec![
        get("/api/v1/status", "The state of this node.").answers::<NodeSnapshot>(),
        get("/api/v1/about", "Host, system and version.").answers::<NodeDescription>(),
        get("/api/v1/nodes", "The nodes; `/api/v1/nodes/NODE/...` queries one. Socket only.")
            .answers::<NodeNames>(),
        log("/api/v1/log", "The log of the node."),
        log("/api/v1/commands", "The commands that this node has received."),
        log("/api/v1/modules/{name}/log", "The log of a module."),
        post("/api/v1/modules/{name}/log", "Writes a message to the module's log.")
            .query::<routes::PrintQuery>()
            .takes_media("text/plain"),
        get("/api/v1/modules/{name}/explain", "Which node of a farm serves a client.")
            .query::<routes::ExplainQuery>()
            .answers::<ExplainReply>(),
        command("/api/v1/modules/{name}/{order}", "Sends a command to this node.")
            .query::<routes::CommandQuery>(),
        post("/api/v1/modules/{name}/resource", "Sets a resource.")
            .query::<checks::ResourceQuery>(),
        command("/api/v1/modules/{name}/switch", "Sets a maintenance switch.")
            .query::<checks::SwitchQuery>(),
        command("/api/v1/modules/{name}/class", "Enables or disables a class of checkers.")
            .query::<checks::ClassQuery>(),
        post("/api/v1/modules/{name}/loop", "Reads or changes the restart limit.")
            .query::<checks::LoopQuery>()
            .answers::<LoopStatus>(),
        get("/api/v1/modules/{name}/quarantine", "The quarantined files of this node.")
            .answers::<QuarantineReport>(),
        post("/api/v1/modules/{name}/quarantine/acknowledge", "Acknowledges quarantined files.")
            .answers::<u64>(),
        post("/api/v1/modules/{name}/quarantine/confirm", "Confirms a paused resync.")
            .query::<quarantine::ConfirmQuery>()
            .answers::<()>(),
        get("/api/v1/modules/{name}/verification", "The current or last comparison of the copies.")
            .answers::<VerificationReport>(),
        post(
            "/api/v1/modules/{name}/verification",
            "Starts or stops a comparison of the copies, or repairs the differences.",
        )
        .query::<verification::VerificationQuery>()
        .answers::<()>(),
        get("/api/v1/modules/{name}/frozen", "The state of the frozen copy, within 2 s.")
            .answers::<FrozenState>(),
        post("/api/v1/modules/{name}/frozen", "Refreshes the frozen copy.")
            .takes::<FrozenRequest>()
            .answers::<()>(),
        get(renewal::PATH, "The running members that have not joined a renewal.")
            .answers::<renewal::RenewalProgress>(),
        post("/api/v1/reload", "Reloads the active modules."),
        post("/api/v1/failback/postpone", "Holds `defaultprim` back on this node for 15 s."),
        get("/api/v1/configurations", "The installed modules.").answers::<Vec<InstalledEntry>>(),
        post("/api/v1/configurations/{name}/stage", "Checks and stores a package.")
            .query::<StageQuery>()
            .takes_media("application/zip")
            .answers::<StagedConfiguration>(),
        post("/api/v1/configurations/{name}/apply", "Activates the staged package.")
            .answers::<SetupReport>(),
        post("/api/v1/configurations/{name}/unstage", "Discards the staged package."),
        get("/api/v1/configurations/{name}/same", "The values that the nodes keep comparing.")
            .answers::<Vec<String>>(),
        post("/api/v1/configurations/{name}/deconfig", "Deactivates a stopped module.")
            .answers::<SetupReport>(),
        post("/api/v1/configurations/{name}/uninstall", "Removes a module.")
            .answers::<RemovedModule>(),
    ]
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_route_of_the_daemon_is_described() {
        let sources = [
            include_str!("../../../runtime/src/api/routes.rs"),
            include_str!("../../../runtime/src/api/routes/checks.rs"),
            include_str!("../../../runtime/src/api/routes/frozen.rs"),
            include_str!("../../../runtime/src/api/routes/quarantine.rs"),
            include_str!("../../../runtime/src/api/routes/verification.rs"),
            include_str!("../../../runtime/src/api/configuration.rs"),
        ];
        let routes = sources.iter().flat_map(|source| source.split(".route(\"").skip(1));
        let paths = routes.filter_map(|rest| rest.split('"').next()).chain([super::renewal::PATH]);
        let served: std::collections::BTreeSet<_> = paths.filter(|p| !p.contains('*')).collect();
        assert_eq!(served, super::operations().iter().map(|operation| operation.path).collect());
    }
}
