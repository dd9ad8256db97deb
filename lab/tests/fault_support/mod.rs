//! Cluster and module specifications for the fault tests.

use std::path::Path;

use havre_lab::machines::cluster::{ClusterSpec, ModuleSpec};

/// Returns a mirror module `db` that replicates one directory. It uses the quorum policy `none`, so
/// it needs no witness.
pub(crate) fn mirror(directory: &Path, scripts: &[(&str, &str)]) -> ModuleSpec {
    let userconfig = format!(
        "<!DOCTYPE safe>\n<safe><service mode=\"mirror\" boot=\"off\" quorum=\"none\">\
         <heart pulse=\"100ms\" timeout=\"3000ms\">\
         <heartbeat name=\"net0\" ident=\"flow\"/></heart>\
         <rfs async=\"none\"><replicated dir=\"{}\"/></rfs><user/></service></safe>",
        directory.display()
    );
    let scripts = scripts.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
    ModuleSpec { name: "db".to_owned(), userconfig, scripts: scripts.collect() }
}

/// Returns a cluster of two nodes with these modules. Each node gets a private copy of the
/// directory `own`, which holds the modules' data.
pub(crate) fn two_nodes(own: &Path, modules: Vec<ModuleSpec>) -> ClusterSpec {
    ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        networks: 1,
        own_directories: vec![own.to_owned()],
        modules,
        ..ClusterSpec::default()
    }
}

/// Returns a cluster of two nodes and a witness, with the [`mirror`] of the directory `own`.
pub(crate) fn with_witness(own: &Path, scripts: &[(&str, &str)]) -> ClusterSpec {
    let mut module = mirror(own, scripts);
    module.userconfig = module.userconfig.replace("quorum=\"none\"", "quorum=\"lease\"");
    ClusterSpec { witness: true, ..two_nodes(own, vec![module]) }
}
