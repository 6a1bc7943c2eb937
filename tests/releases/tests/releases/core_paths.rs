//! Every path of `strandline-core` in 328475e2 must still compile. `.ci/release api` does not check the hidden ones.

#![allow(unused_imports, deprecated, reason = "the imports are the test")]

mod root {
    use strandline_core::{
        Accepted, Ahead, Answer, AppendError, BackupPlan, Batch, Bounds, Cause, Checksum, CommitId,
        Completion, Condition, ConditionError, Config, CorrectedBit, Cursor, CursorStep, Cut, DiskUsage,
        DraftError, Drafts, Effect, EffectId, Engine, Event, EventDraft, EventFraming, EventPlace, Events,
        FileKind, Filter, Frame, Framing, FramingKind, History, HistoryId, IndexBuilder, InvalidBytes,
        InvalidHistory, InvalidName, InvalidPosition, InvalidRange, IoCause, IoFailure, IoOperation, Journal,
        JournalName, LABEL_BYTES_MAX, LOST_TYPE, Layout, Links, Listing, Mark, Monotonic, OPEN_END, Occupied,
        OpaqueRecord, Output, OwnedDraft, PAYLOAD_BYTES_MAX, Part, Pcpj, Poison, Position, Proof, Pryj,
        PryjRecord, Query, RESERVED_TYPES, ReadError, ReadRequest, ReadUpTo, RecordFraming, Records,
        Recovery, RecoveryError, RecoveryPolicy, RecoveryStep, Refusal, Repair, Replay, Report, Retention,
        SalvageStep, SalvagedSegment, Scan, ScanOptions, ScanStep, Scope, SegmentFile, SegmentId,
        SegmentReport, SegmentSalvage, SegmentView, SelectionCursor, SelectionEnd, SelectionStep, Seq,
        Shortage, StartPoint, SyncPolicy, TAG_BYTES_MAX, TAGS_MAX, Tags, Timestamp, TornTail, TrimReason,
        Trims, Unmet, Verdict, Verify, View, bus, cause_of_missing, cluster, content, copy, decide,
        directory, erase, feed, first_despite_name, follow, named, names, newer_version, proven_first,
        receipt, remote, sbe, session, side, untagged, verdict, wrong_header,
    };
}

mod bus {
    use strandline_core::bus::{
        AckMode, AckRequest, AcknowledgeError, Acknowledged, BusConfig, BusRequest, ConnectionId,
        ConnectionStatus, Delivery, EventBatch, EventBus, EventQuery, Events, Found, FreesNothing, GapReason,
        Loss, QueryCursor, QueryStep, RecordId, Restore, RestoreError, RetentionPlan, Subscribe,
        SubscribeError, SubscribeRequest, SubscriptionGap, SubscriptionId, SubscriptionStatus, TrimLimits,
        Urgency, lifecycle,
    };
}

mod bus_lifecycle {
    use strandline_core::bus::lifecycle::{
        Actor, SubscriptionState, TRANSITIONS, Transition, Trigger, next_state,
    };
}

mod cluster {
    use strandline_core::cluster::{
        Activity, AppendFailure, Applicant, Applied, AppliedChanges, BatchRefused, Block, BusMember,
        BusReplica, BusStep, CLIENT_BYTES_MAX, CLIENTS_MIN, ChangeRefused, Checked, ClusterAddress,
        Condition, Contact, EventBlock, Features, GroupStep, Health, Identify, Identity, JoinError, Joining,
        Lineage, LogEnd, LogLabel, LogPlace, LogReader, LogRecord, LogState, LogUnavailable, Lookup,
        MemberStep, Membership, Monitor, Numbered, NumberedCommand, NumberedError, OtherLog, OwnBus,
        OwnCommands, Past, PositionError, ReadBlock, RecordId, Replica, ReplicaError, ReplicaStep, Role,
        SharedLog, Status, SubscriptionChange, Token, Tokens, batches, begin_log, begin_session_log,
        checksum, compare, compare_commands, continues, decode_event, decode_tagged, encode_batch,
        encode_event, encode_in_batch, find_bus_position, find_position, join_bus, join_session, recall,
        recall_commands, relay, reread,
    };
}

mod cluster_relay {
    use strandline_core::cluster::relay::Comparison;
}

mod content {
    use strandline_core::content::content_of;
}

mod copy {
    use strandline_core::copy::{
        Clocks, ComparedFile, Conflict, Copied, CopyPlan, Cut, Earlier, EarlierFile, Fate, FileEnds,
        KeptFile, Moment, NotRetained, RecordHash, Salvage, SalvageSummary, Split, SplitWriter, Switch, Take,
        TooManyLost, Update, WholeBatches, blocking_fault, end_of, first_of_version_1, head_salt,
        salvage_order, sealed_in_both, source_faults,
    };
}

mod decide {
    use strandline_core::decide::{Caller, CallerId, Confirmation, Defeats, Retry, Seen, Turns};
}

mod directory {
    use strandline_core::directory::{
        Accepts, Budget, BusLimits, BusRefusal, EVENT_JOURNAL, EVENTS, EarlierScan, Erasure, Extent, Fault,
        FaultKind, INPUT, Intent, Keeper, LimitsFrom, Manifest, ManifestError, ManifestFile, ManifestWrite,
        Missing, Opening, Part, References, STATE, SUBSCRIPTIONS, SizeRules, Survey, adopted_segment,
        check_bus, describe_records, judge, judge_parts, keeps_all, partners, reading_order, tie,
    };
}

mod erase {
    use strandline_core::erase::{
        Choice, Contents, Erasure, NOTICE_TYPE, Numbers, OldSegment, Plan, Planner, Rewriter, Stamp, Tally,
        Unerasable, notices, numbers_in_notice, renumbered_notice,
    };
}

mod feed {
    use strandline_core::feed::{FeedId, FeedStep, Feeds, Interests, Part, PartStep};
}

mod follow {
    use strandline_core::follow::{Files, Follow, FollowStep, Obstacle};
}

mod named {
    use strandline_core::named::{
        CHECKPOINT_TYPE, Checkpoint, Handled, Handler, Host, Landmark, Last, Malformed, Matches, NAMES_TYPE,
        Name, NameList, Names, Notice, PATIENCE_MS, PENDING_MAX, Pending, Search, Settings, State, Status,
        Steered, Store, Stranded, TrimPlan, list, move_name, retire, run, wait_caught_up,
    };
}

mod names {
    use strandline_core::names::{
        FILLING, FileName, INTERRUPTED, LOCK, Role, SERVER, SOURCE, SWITCH, TornCopy, has_wrong_case,
        is_removed_name, journal_of_segment, may_belong_to,
    };
}

mod receipt {
    use strandline_core::receipt::{CLOCK_PRECISION, Fate, Receipt};
}

mod remote {
    use strandline_core::remote::{
        After, Append, AskedPause, Attempts, Binding, CallId, Cause, Check, Chore, Contact, Ending, Endpoint,
        EventPositions, Exchange, Expectation, FOLLOW_WAIT_MS, Failure, Heard, IDLE_MS, InvalidAddress,
        InvalidIdentity, InvalidRequest, KeptTurns, KnownCursors, Limits, LookedUp, Next, Outage, PROBE_MS,
        Page, Patience, Pauses, Peer, Place, Probed, Proofs, Purpose, RACE_MS, Read, Reply, Request, Routing,
        STORE_HEADER, Sender, Served, ServedStore, ServerAddress, Serving, Source, Stamp, Standing,
        Statement, Step, Stop, StoreAnswer, StoreHost, StoreId, StoreIdentity, TIMEOUT_MS, Traffic,
        USER_AGENT, Unanswered, Verdict, Wake, check_own_tags, check_store, hide_secrets, is_cursor, look_up,
        parse_store_id, percent_decode,
    };
}

mod sbe {
    use strandline_core::sbe::{Fields, LEN_MAX, SbeError, Schema, Template, put_data, put_long_data};
}

mod session {
    use strandline_core::session::{
        Answered, Audit, CheckError, CheckScope, CheckStep, Checked, Coverage, Described, Difference,
        Digester, EventDigest, Execution, ExecutionError, ExecutionStep, FIRST_EVENT, Found, FromScan,
        FromView, OpenRefusal, OpenRequest, Opened, Opening, Origin, PIECE_BYTES_MAX, Pieces, Play, Playback,
        PlaybackError, Position, Provenance, ReplayCheck, Resaved, Restorer, SavedState, ScanningCheck,
        Session, SessionJournal, SessionStep, Setup, Side, Snapshot, SnapshotError, SnapshotMaker,
        SnapshotStep, StateDigest, StateRecord, StoredState, TrimLimit, start_engine,
    };
}

mod side {
    use strandline_core::side::{
        EventCache, Fingerprint, Identify, Identity, IdentityBuilder, IdentityFilter, IdentityHead,
        IdentityTable, IndexComparison, IndexFile, IndexFileId, IndexHome, IndexNeed, IndexedPrefix,
        RecentIds, Repetition, ScannedSegment, SideFile, StoredIndex, SummaryBuilder, SummaryId, SummaryRead,
        TierLoad, large,
    };
}

mod side_large {
    use strandline_core::side::large::{with_capacity, zeros};
}

mod verdict {
    use strandline_core::verdict::{Action, Diagnosis, Evidence, Row, Rule, VERDICTS, judge};
}
