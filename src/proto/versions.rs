//! The version of the protocol that each feature and size needs.
//!
//! This is the only place that gives version numbers a meaning. Other code names a [`Capability`], and asks whether a version
//! has it: the version in force for what goes into the log, and that of a peer or client for what is sent to it.
//!
//! Nodes serve only from version 8 on. The earlier rows remain for stored data, which must replay and open as it was written.
//!
//! Not here: what a request needs ([`Request::needs`](crate::wire::Request::needs)), and the feature bits of HELLO, which
//! describe a single node.

macro_rules! capabilities {
    ($($version:literal $name:ident $words:literal,)*) => {
        /// Something that a version of the protocol has added. Later ones compare as greater, so `max` combines needs.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Capability {
            $(#[doc = concat!("Version ", $version, ": ", $words, ".")] $name,)*
        }

        impl Capability {
            /// The first version that has it.
            #[inline]
            pub const fn version(self) -> u16 {
                match self {
                    $(Capability::$name => $version,)*
                }
            }

            /// Its name in messages.
            pub const fn words(self) -> &'static str {
                match self {
                    $(Capability::$name => $words,)*
                }
            }
        }

        const _: () = {
            let versions = [$($version),*];
            let mut index = 1;
            while index < versions.len() {
                assert!(versions[index - 1] <= versions[index], "the order of the table is that of the versions");
                index += 1;
            }
        };
    };
}

capabilities! {
    1 Basics "get, put, del and cas in a session",

    2 Upgrades "changes of the version",
    2 DatedEntries "dates in entries",
    2 Transactions "transactions and TTLs",

    3 Timeline "ballots and log time across restores",
    3 Leases "leases",
    3 NumericConditions "numeric conditions",
    3 Collections "collections and the types of values",
    3 Programs "Redis commands that run at the leader",
    3 IdempotencyKeys "idempotency keys",

    4 History "recent history",
    4 Chains "changes that exceed one entry",
    4 LargeValues "values above 1 MiB, transactions above 2 MiB and Redis requests above 3.5 MiB",

    5 Authors "writes that name their user",
    5 Details "the time and author of each change",
    5 UnreadValues "the refusal of a transaction that would destroy a value which it could not return",
    5 ContentDigest "a digest of the log that hashes each value once",
    5 IndexedLoads "the import of an element and its index, if they exceed 32 MiB together",

    6 Redis8 "TTLs of hash fields, functions, geospatial indexes and the other additions of Redis 8.0",

    7 PageDigests "a digest of large strings that is a sum over their pages",

    8 WholeTransactions "transactions that change nothing if a write of a key fails",
    8 Flushes "atomic flushes of any size",

    9 RiseToVersion8 "leaders that raise an older cluster to version 8 by themselves",
    9 TaggedFields "tagged fields at the end of HELLO, PROGRESS and refusals",
    9 LeaseGrace "leases that outlast an outage",
    9 CountedTtls "a quota that counts TTLs and small collections in full",
    9 ClusterConfig "users and settings that the cluster keeps",
    9 ContinuedRevisions "writes that stay one write across several revisions",
    9 PrefixDeletes "atomic deletes of a prefix",
    9 StrictTransactions "transactions that change nothing if any action fails",
}

impl Capability {
    /// Whether `version` has it.
    #[inline]
    pub const fn is_in(self, version: u16) -> bool {
        version >= self.version()
    }
}
