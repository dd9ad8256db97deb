//! Tests that the kernel loads the XDP program.

use havre_harness::need;

use super::*;

#[test]
fn the_kernel_accepts_the_program() {
    need::root();
    let state = tempfile::tempdir().expect("a temporary directory");
    let dir = bpffs::mount(state.path()).expect("root may mount");
    let filter = InterfaceFilter::open("lo", 1, &dir);
    let done = filter.map(|_| ());
    bpffs::unmount(state.path()).expect("unmounts");
    done.expect("the filter loads");
}
