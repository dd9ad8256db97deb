//! Clusters and modules for the tests of faults.

use std::path::Path;

use havre_lab::machines::cluster::{ClusterSpec, ModuleSpec};

/// A module `db` that replicates one directory, without witness: policy `none`.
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

/// Two nodes with these modules. `own`: a directory that each node has for itself, for their data.
pub(crate) fn two_nodes(own: &Path, modules: Vec<ModuleSpec>) -> ClusterSpec {
    ClusterSpec {
        nodes: vec!["node1".to_owned(), "node2".to_owned()],
        networks: 1,
        own_directories: vec![own.to_owned()],
        modules,
        ..ClusterSpec::default()
    }
}
