//! Executes the source's steps of a verification, which compares the two copies.
//!
//! This thread sends each change as soon as it is applied. While no direct write is pending, the
//! local copy therefore contains exactly the changes that have been put into the stream.

use havre_core::{replication::source::SourceInput, time::Instant};
use havre_replication::driver::SourceDriver as _;
use havre_runtime::volume::verification::VerificationStep;

use super::SourceDataPath;

impl SourceDataPath {
    pub(super) fn go_on_verifying(&mut self, now: Instant) -> bool {
        self.verification.demand(self.out_of_band_writers.verify_period());
        self.verification.turn(now, self.state.machine.synchronised());
        let mut active = false;
        while let Some(step) = self.verification.next_step() {
            active = true;
            match step {
                VerificationStep::Ship(body) => self.feed(SourceInput::Verify(body)),
                VerificationStep::Exact { number, .. } => {
                    while !self.direct.is_idle() {
                        self.direct.wait_for_all();
                        self.take_direct_writes();
                        self.run();
                    }
                    if let Some(body) = self.verification.describe_now(number) {
                        self.feed(SourceInput::Verify(body));
                    }
                }
                VerificationStep::Resync(reason) => self.marked(Vec::new(), reason),
                VerificationStep::Event(event) => self.state.reports.events.push(event),
            }
            self.run();
        }
        active
    }
}
