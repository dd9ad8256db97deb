//! Checks that the application never starts on unfit data, unless an administrator forced the
//! start. A copy is unfit if the node's durable record says that it is blank, inconsistent or
//! outdated.

use havre_core::{effect::ModuleCommand, generation::CopyState};

use crate::{expect::Property, fact::Fact, net::PerHost, oracle::InvariantContext};

use super::Invariant;

#[derive(Default)]
pub(super) struct NoStaleStart {
    forced: PerHost<bool>,
}

impl Invariant for NoStaleStart {
    fn property(&self) -> Property {
        Property::NoStaleStart
    }

    fn observe(&mut self, fact: &Fact, cx: &mut InvariantContext<'_>) {
        match fact {
            Fact::Commanded(host, command) if command.is_prim() => self.forced[host.index()] = true,
            Fact::Commanded(host, ModuleCommand::Stop | ModuleCommand::ForceStop) => {
                self.forced[host.index()] = false;
            }
            Fact::AppRuns(host) if cx.setup.replicated => {
                let forced = std::mem::take(&mut self.forced[host.index()]);
                let copy = cx.world.record(*host).map(|record| record.lineage.copy);
                if !forced && copy != Some(CopyState::Consistent) {
                    let copy = copy.map_or_else(|| "unknown".into(), |copy| format!("{copy:?}"));
                    cx.violated(
                        Property::NoStaleStart,
                        format!("the application starts on {host}, whose copy is {copy}"),
                    );
                }
            }
            _ => {}
        }
    }
}
