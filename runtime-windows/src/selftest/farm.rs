//! The self-test's check of XDP for Windows, which a farm needs to share an address.

use std::{
    io,
    net::IpAddr,
    sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    thread,
};

use anyhow::{Context as _, Result, ensure};
use havre_ebpf::rewrite::FrameDisposition;
use havre_runtime::system::{filter::user::FrameLink as _, vip::DuplicateDetection};

use super::report::not_tried;
use crate::network::{IpHelper, NetworkStack as _, farm, routers, xdp};

/// Diverts the ARP frames of the address's interface as a farm does, and asks for the router. The
/// reply reaches Windows only if the driver hands it to Havre, and Havre hands it on.
pub(super) fn shared_address(address: Option<IpAddr>) -> Result<String> {
    let Some(address) = address else { return not_tried("it needs --address") };
    let beside = IpHelper.read()?.beside(address, None);
    let nic = beside.context("no interface is in the network of the address")?.nic;
    let Some(router) = routers(nic)?.into_iter().find(IpAddr::is_ipv4) else {
        return not_tried("the interface has no IPv4 router to ask");
    };
    let (links, diversion) = match xdp::open(nic, farm::interface(nic)?.1) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return not_tried(error),
        opened => opened?,
    };
    let (queues, frames, done) = (links.len(), &AtomicU32::new(0), &AtomicBool::new(false));
    let answer = thread::scope(|threads| {
        let pump = |mut link: xdp::QueueLink| {
            let count = move |_: &mut [u8]| {
                frames.fetch_add(1, Relaxed);
                FrameDisposition::Pass
            };
            threads.spawn(move || {
                while !done.load(Relaxed) {
                    link.exchange(count)?;
                }
                io::Result::Ok(())
            })
        };
        let pumps = Vec::from_iter(links.into_iter().map(pump));
        let ask = |_| IpHelper.claimant(nic, router, DuplicateDetection::Thorough).transpose();
        let answer = diversion.divert(&[]).and_then(|()| (0..5).find_map(ask).transpose());
        drop(diversion);
        done.store(true, Relaxed);
        pumps.into_iter().try_for_each(|pump| pump.join().expect("it does not panic")).and(answer)
    })?;
    let frames = frames.load(Relaxed);
    ensure!(frames > 0, "no frame was diverted; stop the farms on this node and repeat the test");
    let mac = answer.with_context(|| format!("Windows got none of {frames} diverted frames"))?;
    Ok(format!("{queues} queues; the reply of {router} ({mac}) passed through Havre"))
}
