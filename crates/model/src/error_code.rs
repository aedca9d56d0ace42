//! The codes of errors. In JSON each is its name in snake_case, and scripts match on that: never
//! rename one.
//!
//! A code carries no data and no message: search for it to find the errors that have it. The order
//! of the variants has no meaning. To add a code, add a variant anywhere before `Other`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use strum::{AsRefStr, EnumString};

/// The specific, stable code of an error, which programs match on instead of its message.
#[derive(Debug, Clone, PartialEq, Eq, AsRefStr, EnumString)]
#[strum(serialize_all = "snake_case")]
#[rustfmt::skip]
pub enum ErrorCode {
    Abandoned, AddressBlocked, AddressInUse, AddressRefused, AddressTaken, AgentReplyLost, AgentSocket, AgentUnreachable, AlreadyExists,
    AlreadyFinished, AlreadyMember, AlreadyRaised, AlreadyUnwinding, Ambiguous, AmbiguousName, AppendOnly, Attached, AuditBroken,
    BackupDamaged, BackupDeleting, BackupFailed, BackupInUse, BackupLocked, BackupNotRestorable, BackupPinned, BackupRunning,
    BackupUnreadable,
    BaseDiffers, BaseDoesNotCount, BaseLost, BetterCandidate, BorgFailed, BorgKilled, BorgMissing, BorgPipeBroken, BorgRoom,
    BorgVersion, BucketRefused, BuildDoesNotRun, BuildInUse, BuildNotUpdated, BuildUnsupported, KnownVulnerabilities,
    CaKeyMissing, Cancelled, CannotUndo, AlreadyUndone, CandidateBehind,
    CandidateDisconnected, CandidateDiverged, CandidateUnhealthy, CaptureIncomplete, CertificateRefused, ChildAbandoned, ChildActive,
    ChildCancelled, ChildStuck, ChooseBackup, ClockBehind, ClockSkew, ClockUnknown, Closed, ClusterBehind, ClusterChanged,
    ClusterCreating, ClusterDeleted, ClusterRuns, ClusterStopped, ComponentFailed, ConfirmationMismatch, ConnectionsFull, ConsoleEnded,
    ConsoleExists, ConsoleQuit, ControlPlaneReplaced,
    ControlUnsettled, CopyDeleting, CopyExists, CopyFailed, CopyGone, CopyIncomplete, CopyRunning,
    CopyUnreadable, Csrf, DamagedRecord, DataDir, DataDirLocked, DataDirLost, DataDirUsed, DataLost, DataMissing, DataPresent,
    DatabaseExists, DatabasesStillRunning, DefaultDatabase, DefaultStorage, DefinitionInexact, DefinitionsChanged, DeletionProtected,
    DemoClient, DestinationAuth, DirectoryExists, Diverged, DoesNotFit, DownloadCut, DownloadFailed, EndpointInPlace,
    EndpointUnavailable, EngineBusy, EngineHangs, EngineLogin, EngineLost, EngineNotInstalled, EngineRefused, EngineRestarted,
    EngineSilent, EngineStarting, EngineUnreachable, EtcdSetBack, EtcdUnreachable, ExtensionNotInstalled, Failed, FailedOver, Fenced,
    FirstHost, FirstKey, Forbidden, ForeignDirectory, GatewayDown, GatewayRunning, GatewayVersion, GroupBroken, GroupGivenUp,
    GroupIncomplete, GroupWentOn, Harness, HasData, HasNodes, HeldBack, HoldLost, HoldTooShort, HostInUse, HostKeyChanged, HostKeyMismatch, HostLost,
    HostOutdated, HostRemoved, HostUnknown, HostUnreachable, IdempotencyInProgress, IdempotencyMismatch, Idle, Injected,
    InstallationInUse, Integrity, Internal, InvalidCidr, InvalidCursor, InvalidField, InvalidHost, InvalidLabel, InvalidName,
    InvalidTime, Io, IsPrimary, KeyChanged, KeyDamaged, KeyExists, KeyExposed, KeyMissing, LastAdmin, LastOwner, LineEnded, LinkUsed,
    Locked, LogDoesNotFollow, LogMissing, LogNotWritten, LogRemoved, LogUnreadable, LoginRefused, MachineTooSmall, MailNotMade,
    MailPutOff, MailRefused, MajorityLost, Malformed, ManualLimit, MemberFailed, MemberRuns, MemberStuck, MethodNotAllowed,
    MigrationBusy, MigrationNotPossible, ModeNotInForce, MountPoint, MultiPrimary, NameTaken, NewestUnknown, Nft, NoAddress, NoBackup,
    NoBackups, NoBucket, NoCa, NoCertificate, NoCgroups, NoCluster, NoCopy, NoCutover, NoData, NoDatabase, NoEtcd, NoExitCode,
    NoExtensions, NoExtract, NoFinalBackup, NoFirstNode, NoGroup, NoHandOver, NoHost, NoHostAddress, NoHosts, NoKey, NoLeader, NoLease,
    NoLimits, NoLiveMigration, NoLoopbackBlock, NoMember, NoMembers, NoMigration, NoMultiPrimary, NoPointInTime, NoPooledRoute,
    NoPooler, NoPort, NoPosition, NoPrimary, NoProfile, NoProject, NoQueries, NoQuestions, NoReadableCopy, NoReplica,
    NoReplicaElsewhere, NoReplicas, NoRepository, NoRoom, NoRows, NoScripts, NoServer, NoSpace, NoStorage, NoSuchDirectory, NoSuchRoute,
    NoSuchUser, NoTerminal, NoTicket, NoUpgrades, NoWindow, NodeGone, NodeNotRunning, NodeRunning, NodeRuns, NodeSilent, NodeUnknown,
    NodesMissing, NotAPrimary, NotAReplica, NotAWebsocket, NotAllowed, NotAttached, NotChecked, NotClean, NotCopied, NotFound, NotInBin,
    NotInitialised, NotInnodb, NotJoined, NotLeading, NotListable, NotLocked, NotOpen, NotPausable, NotPrimary, NotRead, NotReloaded,
    NotReported, NotRestorable, NotRestored, NotRunning, NotShared, NotStarted, NotStuck, NotSupported, NotThere, NotVerified,
    NothingPlanned,
    NothingToBringBack, NothingToCopy, NothingToRehearse, NothingToSkip, NothingToUndelete, NothingToUndo, NumberTaken, ObjectLocked,
    OddFile, OldGateway, OldKernel, OneRegion, OnlyCopy, OnlyHost, OperationInProgress, OtherCluster, OtherEngine, OtherHistory,
    OtherHost, OtherProject, OverlapRunning, Overtaken, Overwrites, ParentNotEnterable, PartFailed, PartMissing, PastNoReturn,
    PathNotAllowed, PauseTooLong, PlanRequired, PoolerDown, PoolerNotInstalled, PoolingIsOn, Port, PortInUse, PositionUnknown, PrimaryBack,
    PrimaryChanged, PrimaryUnreachable, Proc, PublicationChanged, ReaderGone, Recovered, Recovering, RedoLogTooSmall, Reference,
    Refused, ReindexFailed, ReplayFailed, ReplicaBehind, ReplicaIncomplete, ReplicationStopped, ReplyLost, RepositoryChanged,
    RepositoryInUse, RepositoryLocked, RestoreFailed, RestoreUnfinished, RolesMissing, RowTooLarge, RunningPrimary, SameVersion, SchemaInUse,
    SchemaTaken, SchemaTooNew, ScriptFailed, SecretRequired, Serve, ServerNotTrusted, ServerStops, ServerUnreachable, SessionEnded,
    SettingNotAllowed, SettingsRefused, SeveralNodes, ShardsMissing, SignInBusy, SingleOnly, SlotLost, SlotNotSynced, SmtpRefused,
    SmtpTls, SmtpUnreachable, SnapshotFailed, SnapshotGone, SocketsPathTooLong, SourceBehind, SourceChanged, SourceInvalid,
    SourceLocked, SourceLogGone, SourceNotInnodb, SourceRedefined, SourceRefused, SourceSharedAccount, SourceUnlogged,
    SourceUnreachable, SourceUnread, SourceUnreadable, Stale, StaleGeneration, StaleList, StartFailed, StartedMeanwhile,
    StatementMissed, StillStoring, StoppedMeanwhile, Stopping, StorageElsewhere, StorageEmpty, StorageInUse, StorageIo, StorageProtocol,
    StorageRefused, StorageRekeyed, StorageRemoved, StorageSilent, StorageStalled, StorageStuck, StorageTwice, StorageUnfinished,
    StorageUnreachable, StorageUnwell, StoreBusy, StoreFailed, StoreNotCopied, StoreNotShared, StoreOpen, StoreReadOnly, StoreTooNew,
    StoreUnavailable, StoreUnusable, SystemCluster, StoreUrl, StoresChanged, Stuck, TableBusy, TableExists, TableNeeded, TableUnreadable,
    TablesRenamed, Tablespaces, Terminal, TimedOut, TimelineChanged, TooFast, TooLarge, TooManyCopies,
    TooManyFailures, TooManyKeys, TooManyListeners,
    TooManyNodes, TooManyNotifiers, TooManySchedules, TooManyTables, TooManyTerminals, TooManyUsers, TooMuchOutput, TooMuchRetained,
    ToolFailed, ToolMissing, TopicDeleted, Unauthenticated, UnexpectedAnswer, UnexpectedFile, UnknownField, UnknownHost, UnknownNode,
    UnknownOperation, UnknownParameter, UnreachableDirectory, UnsafeArchive, UnsupportedMediaType, UntilAfterWindow, UntilBeforeBackup,
    UntilBeforeWindow, UntilInFuture, UntilInGap, UpgradeFailed, UploadLeft, Upstream, UserInUse, UserTaken, UsersExist,
    VersionMismatch, VersionTooOld, WebhookFailed, WebhookRefused, WebhookUnreachable, WindowTooShort, WouldLoseData, WritersBusy, WrongDirectory,
    WrongEngine, WrongHost, WrongKey, WrongPassword, WrongToken, WrongVersion,
    CodeNeeded, CodeUsed, CommonPassword, LoginDenied, LoginExpired, SecondFactorRequired, SetupExpired, TooManyCodes, TooManyLogins,
    WrongCode,
    SsoNotSet, SsoProtocol, SsoRefused, SsoRequired, SsoStateInvalid, SsoTokenInvalid, SsoUnreachable, SsoUntested,
    CoverageUnknown, Interrupted, RemedyChanged,
    KeysInDoubt, NotShardable, ShardDown, Sharded, SlotsMoving, SlotsOutdated,
    HostKeyUnknown, MachineInUse, MachineLimit, MachineNotOurs, MachineSilent, MachineUnfit, PriceChanged, ProviderCredentials,
    ProviderInUse, ProviderProtocol, ProviderQuota, ProviderRateLimit, ProviderRefused, ProviderUnreachable, SoldOut, SshFailed, SshRefused,
    SshUnreachable, ProxyInvalid, StorageReadOnly,
    /// A code of another version of Mainstay.
    #[strum(default, transparent)]
    Other(String),
}

impl ErrorCode {
    /// The code as the API shows it, in snake_case.
    pub fn as_str(&self) -> &str {
        self.as_ref()
    }

    /// Whether a migration failed because of the external database that it copies from, and not
    /// because of the cluster. This holds for every code whose name begins with `Source`.
    pub fn is_about_source(&self) -> bool {
        self.as_str().starts_with("source_")
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for ErrorCode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for ErrorCode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|code| code.as_str().into())
    }
}

/// For tests, which check the code as scripts see it.
impl PartialEq<&str> for ErrorCode {
    fn eq(&self, code: &&str) -> bool {
        self.as_str() == *code
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_a_word_in_json_also_if_it_is_unknown() {
        for (code, word) in [
            (ErrorCode::StaleGeneration, "stale_generation"),
            (ErrorCode::Other("of_later".into()), "of_later"),
        ] {
            assert_eq!(
                (serde_json::to_value(&code).unwrap(), code.to_string()),
                (word.into(), word.into())
            );
            assert_eq!(
                [serde_json::from_value(word.into()).unwrap(), ErrorCode::from(word)],
                [code.clone(), code]
            );
        }
    }
}
