//! Deliberate bugs (*mutants*) that measure how well the simulator finds faults. The simulator must
//! find each bug within a fixed number of seeds.
//!
//! With the feature `mutants`, a test harness can enable one bug at a time. Without the feature,
//! [`active`] is always false and the bugs are removed at compile time.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident,)+) => {
        /// A deliberate bug.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mutant {
            $($(#[$doc])* $name,)+
        }

        impl Mutant {
            /// All deliberate bugs.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the name of the bug, as the command line accepts it.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }
        }
    };
}

mutants! {
    /// A primary assumes that its lease lasts one lease length longer than it really does.
    LeaseOutlivesPromise,
    /// A restarted node forgets that it may have promised not to take over.
    NoBootHold,
    /// The witness replies before its record is durable.
    WitnessGrantsBeforeDurable,
    /// A restarted witness does not wait for old leases to expire.
    WitnessForgetsLeases,
    /// A primary continues standalone before the peer or the witness has recorded the new
    /// generation.
    StandaloneBeforeCommit,
    /// A node whose copy is outdated may take over.
    OutdatedMayPromote,
    /// The peer consents before its own copy is durably marked as outdated.
    ConsentBeforeDurable,
    /// A secondary acknowledged writes before they were on its disk, and then lost its memory. It
    /// still counts as up to date.
    MemoryCountsAsDisk,
    /// A secondary records its copy as consistent before the received data are durable.
    PromoteBeforeSettled,
    /// Any content of a replicated directory is accepted as the copy that was last there.
    LabelIgnored,
    /// A target records its copy as consistent as soon as the resync begins.
    ConsistentTooEarly,
    /// A fenced node leaves its address in place.
    FenceKeepsAddress,
    /// A primary measures its secondary's promise from the time of receipt, instead of from the
    /// time at which the acknowledged heartbeat was sent.
    BackingCountsFromHearing,
    /// A primary does not announce its address again when a network recovers.
    HealNotAnnounced,
    /// A change is applied before its dirty region is durable.
    IntentNotAwaited,
    /// Dirty regions are cleared although the change may not be durable on the target.
    ClearDirtyRegionsEarly,
    /// A barrier (such as `fsync`) completes although the target has not received the preceding
    /// changes.
    AckBeforeReceipt,
    /// The source reports the target as in sync although items have changed since they were copied.
    InSyncBeforeFinalPass,
    /// A source that lost its in-sync target completes barriers without it.
    CompleteBarrierWhilePeerLost,
    /// A fenced source keeps reporting changes as successful.
    FenceIgnored,
    /// The target acknowledges data as durable before its disk has synced them.
    TargetAcksBeforeSync,
    /// The target reports that it is in sync while it is still being resynchronised.
    CaughtUpTooEarly,
    /// A promoted target does not apply the changes that it has received.
    PromoteWithoutDrain,
    /// The source ignores the dirty regions that the target sends at the start of a resync.
    TargetDirtyRegionsIgnored,
    /// The run with the highest number is accepted, regardless of its address.
    NewestRunWins,
    /// A node of a farm takes a bucket before the previous owner has released it.
    FarmTakesBeforeRelease,
    /// The new owner of a bucket ignores that other nodes still have connections in that bucket.
    FarmForgetsHolders,
    /// A node keeps accepting clients while its daemon is paused, although the other members count
    /// it as lost.
    FarmNeverExpires,
    /// A node of a farm stops its application before it leaves new clients to the other members.
    FarmStopsBeforeClosing,
    /// Nodes with different configurations share a farm.
    FarmCountsAnyConfiguration,
    /// A leader does not readmit a lost follower that returns.
    FarmForgetsReturned,
    /// The restart limit never stops an application that keeps failing.
    LoopForever,
    /// A node acts on a detected failure before the new count of failures is durable.
    CountNotAwaited,
    /// A module leaves WAIT although one of the checkers that a wait rule depends on has not
    /// reported yet.
    WakesTooEarly,
    /// A shared checker stops a healthy application although the checker's target is unreachable
    /// from every node.
    SharedIgnored,
    /// The verdict is "protected" while the secondary is still being resynchronised.
    VerdictTrustsInconsistentCopy,
    /// The verdict is "protected" although a failover needs the witness and the witness is not
    /// responding.
    VerdictIgnoresWitness,
    /// The verdict is "protected" although a disk has failed or hangs.
    VerdictIgnoresStorage,
    /// A probe of a hanging disk never times out.
    HangNotNoticed,
    /// A node makes its peer's copy outdated before probes have shown that its own disks work.
    OutdatesWithoutProof,
    /// If a secondary stops reading the stream, the application's barriers wait for that secondary
    /// until `sendtimeout`.
    WaitsForSickSecondary,
    /// A node whose start failed stops without a failback, and leaves its peer outdated.
    NoFailback,
    /// A new primary begins its generation before the application needs it.
    GenerationBegunEarly,
    /// A new primary acknowledges barriers before its generation is recorded.
    BarrierBeforeGeneration,
    /// When one of a file's hard links is removed, the file's dirty regions are removed too.
    FileDirtyRegionsGoWithName,
    /// A file that is changed through an excluded or removed name counts as not replicated.
    FileHiddenNameIgnored,
    /// New dirty regions are not appended to the write-intent log.
    FileDirtyRegionsNotLogged,
    /// After a rename, the secondary keeps using its cached open directories.
    FileRenameKeepsParents,
    /// A resync writes in place into a file that has other hard links on the secondary.
    FileWrittenThroughLink,
    /// A secondary does not mark resynchronised data as dirty if they lie outside the primary's
    /// dirty regions.
    FileResyncNotWidened,
    /// A dirty item counts as copied if it does not exist on the primary.
    FileAbsentIsDone,
    /// A secondary sends a file's dirty regions under only one of the file's names.
    FileOtherNamesNotSent,
    /// A change to a file is marked as dirty under the file's new name, although that name could
    /// not be synced to disk.
    FileFailedSyncIgnored,
    /// A secondary keeps a directory that contains excluded files, although the primary has a file
    /// at the same path.
    FileLeftoverBlocks,
    /// A node that was restored from a snapshot is treated as if it had only been switched off.
    SnapshotNotNoticed,
    /// A secondary does not keep the dirty regions of its primary.
    SourceDirtyRegionsForgotten,
    /// A checkpoint clears the dirty regions of very recent changes.
    RecentDirtyRegionsCleared,
    /// A data disk without free space is treated as healthy.
    FullDiskNotNoticed,
    /// A new daemon adopts an application that was still starting or stopping.
    ResumesUnfinishedScripts,
    /// A new daemon waits for a blocked data path as long as if it were syncing a large file.
    ResumeWaitsForDataPath,
    /// An application counts as stopped although `stop_prim` has not succeeded.
    FailedStopForgotten,
    /// A stream may be resumed although one of its changes could not be sent.
    FileResumesAfterGap,
    /// A verification reports a mismatch between blocks that were read at different times.
    FileVerifyTrustsRacyRead,
    /// A verification does not compare hard links.
    FileVerifyIgnoresLinks,
    /// A resync copies before it has removed and shrunk what the primary no longer has.
    FileCopiedBeforePruning,
    /// The space that the application frees during a pass is freed only by the next pass.
    FileFreedSpaceIgnored,
    /// A resync writes zeros where the primary has a small hole.
    FileHolesFilled,
    /// A failed call counts as having changed nothing.
    FileFailureChangesNothing,
    /// A resync of a region leaves the capabilities that the primary's file has lost.
    FileCapabilityStays,
    /// The secondary closes a deleted file only with the next change.
    FileClosedWithNextChange,
    /// A region is cleared before the pre-copy has passed it to the next secondary.
    PrecopyHoldsNothing,
    /// A region counts as pre-copied although it has changed since its pass began.
    PrecopyMissesChanges,
    /// A ready pre-copy gets no further passes while another mirror's first pass runs.
    PrecopyRestsEarly,
    /// Without a witness, a secondary takes over from a primary that has not recorded the resync.
    TakesOverUnrecorded,
    /// A secondary reconnects because of a heartbeat that predates the primary's record.
    ReconnectsOnOldHeartbeat,
    /// A primary applies a new layout while its secondary is still in sync.
    LayoutAppliedInSync,
    /// A mirror that replicates nothing may take over during a membership change.
    LayoutHoldsNothing,
    /// A node gets a new peer although the previous peer has taken over in the meantime.
    LayoutKeepsOldData,
    /// A node agrees to a membership change although another change is being made.
    LayoutRivalAccepted,
    /// `prim` takes a lease although the peer may still use another witness.
    LayoutTrustsAnyWitness,
    /// A rename is not noted for the frozen copy.
    FrozenRenameNotNoted,
    /// When one name of a file is removed, the changes under that name miss its other names.
    FrozenOtherNamesForgotten,
    /// The frozen copy still counts as complete while it is being refreshed.
    FrozenStaysSealed,
    /// Changes, and with them a takeover, are held back until the frozen copy is complete.
    FrozenHoldOutlastsTakeover,
    /// The frozen copy is called complete although its changed files were not synced.
    FrozenFileNotSynced,
    /// The frozen copy is called complete although its changed directories were not synced.
    FrozenNamesNotSynced,
    /// A restore marks its directories only after it has changed the files.
    FrozenRestoreMarkedLate,
    /// A resumed restore overrides the witness and a forced peer, although the peer has continued.
    RestoreOverridesPeer,
    /// A restore drops the notes that start the module again before it replaces the files.
    RestoreForgetsRestart,
    /// An interrupted restore is not resumed, although no node has the former data.
    RestoreNotResumed,
    /// An interrupted restore is not given up, although the peer has continued on its own history.
    RestoreNeverGivenUp,
    /// A restore lets the peer discard its former data, although they differ from the saved data.
    RestoreDiscardsUnsaved,
    /// A chosen copy follows a former primary that has booted first.
    BootOverrulesChoice,
    /// A node that waits beside a primary with diverged data takes over when that primary reboots.
    RivalWritesForgotten,
    /// A forced primary that was stopped, as by a restore, no longer wins over its former peer.
    RestoreForgetsChoice,
    /// A restore counts as running for as long as the process of its cancelled job hangs.
    RestoreOutlivesJob,
    /// The peer of a restoring node accepts `start` and `prim`.
    RestoreUnknownToPeer,
    /// An interrupted restore falls back to the copy that an administrator has rejected.
    RestoreServesRejected,
    /// A restore is passed on to a node whose diverged data exist nowhere else.
    RestoreOverwritesDiverged,
    /// A stopped node reports its copy as up to date, although a restore has replaced it.
    RestoreStaysUpToDate,
    /// A restore waits without limit for a peer whose disk hangs.
    RestoreAwaitsHungPeer,
    /// A secondary that is recorded as flushed acknowledges a change before it is durable.
    FlushedTargetAcksEarly,
    /// A new primary begins its generation although the peer has only lent the role.
    LoanCountsAsConsent,
    /// A primary keeps running without a lease although its secondary has caught up again.
    LastManOutlastsResync,
    /// The only current copy is fenced when it loses the witness too.
    LastManStops,
    /// The nodes do not compare what they reach on the clients' network.
    ClientNetworkIgnored,
    /// The nodes compare neither their routes to a client nor their open ports.
    ClientPathsIgnored,
    /// A node that a failover rule holds back does not resynchronise its waiting peer.
    HeldNodeKeepsData,
    /// A witness keeps the identity that it shares with a copy of its memory.
    WitnessKeepsIdentity,
    /// The witness refuses a node whose resync it has missed.
    WitnessIgnoresHistory,
    /// A stop that Havre has decided is final, in spite of `maxloop_retry`.
    NeverRetries,
    /// A switchover outdates the former primary before anything is written.
    RoleNotLent,
    /// An idle secondary does not record that it has flushed everything.
    IdleStaysNotFlushed,
    /// The only current copy waits because the outdated node has other settings.
    OutdatedSettingsBlock,
    /// An idle primary outdates a lost secondary at once.
    IdlePrimaryOutdates,
    /// A failover outdates the lost primary before the application has started or written.
    FailoverOutdatesAtOnce,
    /// A switchover needs a resync, although the copies are equal.
    NeverRejoins,
    /// A copy counts as current after a resync, although the peer can still use its consent.
    ResyncUndoesConsent,
    /// A primary does not become the last man standing before its dead witness is replaced.
    LayoutPartsLate,
    /// A stopped node leaves it to the next witness to know that its copy is outdated.
    LayoutTrustsOldRecord,
    /// A primary joins its new secondary while the old one still has the mirror.
    LayoutOvertakesLeaver,
    /// The new node of a move installs the mirror while the old pair can still run it.
    LayoutInstallsEarly,
    /// A new node begins below the edition that the primary remembers for its predecessor.
    LayoutInheritsEdition,
    /// The primary learns only from the old secondary itself that it has given the mirror up.
    LayoutNeedsLeaversWord,
    /// The files of a pre-copy pass for those of a first start.
    LayoutTrustsPrecopy,
    /// A node is told of its new address only at the old one.
    LayoutCallsOldAddress,
    /// A copy of the witness at a new address passes for the original.
    LayoutTrustsCopiedWitness,
    /// A node waits for a peer whose broken disk keeps it from storing the layout.
    LayoutAwaitsBrokenNode,
    /// A working witness is given up before its successor has replied.
    LayoutTrustsSilentWitness,
    /// A mirror parts for a change of witness, although the witness could be retired.
    LayoutRetiresNoWitness,
    /// A node accepts the lease of a retired witness.
    LayoutKeepsRetiredWitness,
}

#[cfg(feature = "mutants")]
mod switch {
    use std::cell::Cell;

    use super::Mutant;

    thread_local! {
        static ACTIVE: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Enables one bug in this thread. `None` disables all bugs.
    pub fn select(mutant: Option<Mutant>) {
        ACTIVE.with(|active| active.set(mutant));
    }

    /// Returns whether this bug is enabled.
    pub fn active(mutant: Mutant) -> bool {
        ACTIVE.with(|active| active.get() == Some(mutant))
    }
}

#[cfg(feature = "mutants")]
pub use switch::{active, select};

/// Returns `false`, because no bug can be enabled in a build without the feature `mutants`.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn active(_mutant: Mutant) -> bool {
    false
}
