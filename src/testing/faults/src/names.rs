//! All places, and all bugs.

macro_rules! places {
    ($($place:ident = $name:literal: $what:literal,)*) => {
        /// A place in the product.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Place {
            $(#[doc = $what] $place,)*
        }

        impl Place {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$place,)*];

            /// Its name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$place => $name,)*
                }
            }

            /// The one of that name.
            #[must_use]
            pub fn find(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|place| place.name() == name)
            }
        }
    };
}

places! {
    LogAppend = "log-append": "Raft hands entries to the log.",
    LogWrite = "log-write": "Before a group is written and synced.",
    LogSynced = "log-synced": "After that, before anybody hears of it.",
    LogMark = "log-mark": "After the tail marker was written.",
    LogRead = "log-read": "Entries are read back.",
    LogTruncate = "log-truncate": "Entries of a former leader are removed.",
    LogPurge = "log-purge": "Entries behind a snapshot are removed.",
    VoteSave = "vote-save": "A vote is about to be saved.",
    VoteSaved = "vote-saved": "A vote was saved and nobody has heard of it.",
    ApplyEntry = "apply-entry": "An entry is about to be applied.",
    ApplyWrite = "apply-write": "Before the changes of many entries go into the database.",
    ApplyWritten = "apply-written": "After that.",
    ApplyPublished = "apply-published": "Applied entries can be seen, nobody was answered.",
    SnapshotBuild = "snapshot-build": "Before a snapshot is made.",
    SnapshotBuilt = "snapshot-built": "After that, before it counts.",
    SnapshotSend = "snapshot-send": "A file of a snapshot is about to be sent.",
    SnapshotPiece = "snapshot-piece": "A piece of a snapshot arrives.",
    SnapshotReceived = "snapshot-received": "All of it has arrived.",
    SnapshotInstall = "snapshot-install": "Before it takes the place of the state.",
    SnapshotSwap = "snapshot-swap": "The old state is moved away, the new one not yet in its place.",
    SnapshotInstalled = "snapshot-installed": "The new one is in its place.",
    PeerAppend = "peer-append": "Entries of the leader arrive.",
    PeerVote = "peer-vote": "A candidate asks for a vote.",
    PeerPreVote = "peer-pre-vote": "A candidate asks whether it would get a vote.",
    PeerForward = "peer-forward": "Writes of another master arrive at the leader.",
    PeerForwarded = "peer-forwarded": "They are committed, the other master was not answered.",
    PeerReadIndex = "peer-read-index": "Another master asks for a read index.",
    PeerTransfer = "peer-transfer": "Leadership is handed to this master.",
    PeerDescribe = "peer-describe": "Another master asks how it is.",
    Propose = "propose": "A write begins.",
    ProposeEntry = "propose-entry": "An entry is about to be proposed.",
    ProposeCommitted = "propose-committed": "It is committed, its callers were not answered.",
    Forward = "forward": "Writes are about to be forwarded to the leader.",
    ForwardAnswered = "forward-answered": "The leader has answered, the callers were not.",
    ReadRound = "read-round": "A read index is about to be asked for.",
    ReadConfirmed = "read-confirmed": "It was confirmed, the readers still wait.",
    Leadership = "leadership": "The leader is another one now.",
    Welcome = "welcome": "A member without data is about to be let in.",
    DedupRemember = "dedup-remember": "An answer is remembered for repetitions of its request.",
    DedupAnswer = "dedup-answer": "A repeated request gets its first answer.",
    RequestCommitted = "request-committed": "A client's write is committed, the client was not answered.",
    ListRead = "list-read": "A list is about to be read.",
    WatchEvents = "watch-events": "Events are about to be sent to a watcher.",
    WatchStart = "watch-start": "A watch begins.",
    DutyStart = "duty-start": "The leader's duties are about to begin.",
    DutyWrites = "duty-writes": "What a controller decided is about to be written.",
    SessionOpen = "session-open": "A node opens a session with the leader.",
    SessionTakeOver = "session-take-over": "A new leader takes over the nodes.",
    SessionStatus = "session-status": "Statuses of Pods are committed, the node was not answered.",
}

macro_rules! bugs {
    ($($bug:ident = $name:literal: $what:literal, $seen:literal;)*) => {
        /// A bug that somebody had, to be switched on by tests.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $(#[doc = $what] $bug,)*
        }

        impl Bug {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$bug,)*];

            /// Its name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }

            /// What is wrong.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self {
                    $(Self::$bug => $what,)*
                }
            }

            /// Where such a bug was seen.
            #[must_use]
            pub const fn seen_in(self) -> &'static str {
                match self {
                    $(Self::$bug => $seen,)*
                }
            }

            /// The one of that name.
            #[must_use]
            pub fn find(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|bug| bug.name() == name)
            }
        }
    };
}

bugs! {
    StaleRead = "stale-read": "Followers read without asking the leader.", "kubernetes 59848";
    ReusedReadIndex = "reused-read-index": "A read gets the read index of an earlier one.", "etcd 20418";
    OldAcknowledgement = "old-acknowledgement": "A leader confirms reads by what its followers acknowledged a while ago.", "Consul's default reads, consul 54";
    ReadNotApplied = "read-not-applied": "A read does not wait until its index is applied.", "reads before the state has caught up: etcd 7331, redisraft 22";
    UnsyncedLog = "unsynced-log": "Entries are acknowledged without being synced.", "nats-server 7564, Jepsen on NATS 2.12.1";
    AcknowledgedEarly = "acknowledged-early": "Entries are acknowledged before they are written.", "openraft before 0.10.0-alpha.27";
    WithoutQuorum = "without-quorum": "A leader whose followers are silent commits without them.", "MySQL's semi-synchronous replication after its time-out";
    UnsyncedVote = "unsynced-vote": "A vote is answered before it is synced.", "votes that a crash undoes: hashicorp/raft 661, tikv 1610";
    UnknownIsRefused = "unknown-is-refused": "A write that may take effect is reported as refused.", "CorfuDB 974, etcd 16659";
    AppliedTwice = "applied-twice": "Repeated requests are applied again.", "jetcd";
    DedupLost = "dedup-lost": "Answers to requests are forgotten at a restart.", "the Raft dissertation warns of it (6.3)";
    WatchSkips = "watch-skips": "A watcher that lags behind is given the newest events only.", "kubernetes 123072, etcd 17529";
    WatchGap = "watch-gap": "The first event after a watch's revision is left out.", "kubernetes 123072: between list and watch";
    WatchRepeats = "watch-repeats": "A watch begins with the event it was to begin after.", "events sent again: etcd 17247, jetcd 949";
    EarlyBookmark = "early-bookmark": "Bookmarks name a revision whose events were not sent yet.", "etcd 15220";
    SelectorExit = "selector-exit": "An object that leaves a selector is not reported as deleted.", "re-implementations of Kubernetes' API";
    HistoryLost = "history-lost": "After a restart old revisions are served from a history that does not reach back.", "kubernetes 107457";
    RevisionBack = "revision-back": "After a restart the revision is lower than before.", "kubernetes 118501";
    Unfenced = "unfenced": "Decisions of a former leader are carried out.", "kubernetes 125761, 89466";
    LostUpdate = "lost-update": "Updates are not refused when the object has changed.", "tilt-apiserver 53, ydb 2885";
    CreateOverwrites = "create-overwrites": "Creating an object that exists replaces it.", "puts without a condition";
    HalfTransaction = "half-transaction": "A transaction whose condition fails is carried out in part.", "transactions carried out in part: etcd 3803, 18679";
    ListAhead = "list-ahead": "Lists name a newer revision than they show.", "re-implementations that use a clock or a maximum";
    AllocatedTwice = "allocated-twice": "Addresses of Services are taken without a condition.", "one address for two Services: kube-vip 51";
    Overcommitted = "overcommitted": "The scheduler binds Pods without looking for room.", "kubernetes 60469, 76772";
    MassEviction = "mass-eviction": "A leader that hears no node at all gives them up, one after another.", "kubernetes 24200, 24597";
    TermGoesOn = "term-goes-on": "A leader that was killed goes on in its term.", "Barque, November 2026";
    BlankVotes = "blank-votes": "A master that has lost its data votes at once.", "k3s 2337, nomad 6564";
    OldCopy = "old-copy": "A master goes on with an older copy of its data.", "etcd 13509";
    TornTail = "torn-tail": "Whatever is wrong with the end of the log is cut off silently.", "RocksDB's default recovery";
    SyncErrorIgnored = "sync-error-ignored": "A failed sync counts as done.", "PostgreSQL and fsync, 2018";
    SplitBatch = "split-batch": "The applied index is stored apart from the data.", "etcd 13766";
    FenceTooEarly = "fence-too-early": "The leader releases a node's Pods without waiting for its lease to end.", "Kubernetes' warning against forced deletion of a StatefulSet's Pods";
    LeaseNeverEnds = "lease-never-ends": "A node whose lease has ended neither stops its Pods nor lets the watchdog fire.", "lease holders that go on writing: Jepsen on etcd 3.4.3";
    TwinStartsEarly = "twin-starts-early": "A single Compose service's Pod starts while the one that it replaces still runs.", "Barque 0.2.0";
    EpochForgets = "epoch-forgets": "After a restore, unique Pods start before all nodes have reported.", "Barque 0.2.0";
    BootRestartsWriter = "boot-restarts-writer": "A node that boots without masters starts a Deployment's single writer.", "Barque 0.2.0";
}
