//! Paths that releases had, and that the project itself no longer uses. Programs may, so they keep compiling
//! (`make test-interface`). New code names the package that has the item.
//!
//! Each item is listed by name, never by a glob or with its whole module, so a new public item of a package is not released.
//! When an item moves or gets another name, only its source changes here. When a type must change, its released form and the
//! functions that take it go into a `released.rs` of its package, as adapters for the new type.

#![allow(missing_docs, reason = "each item is documented at its home")]

/// Further items of `synod::kv`.
#[rustfmt::skip]
pub(crate) mod kv {
    pub use synod_engine::kv::{Access, Collection, Expiry, Garbage, HoldsCollection, Key, LeaseNumber, Lifetime, Notice,
        Overlay, REVISION_GAP, Ran, Recorded, Run, SpaceCheck, State, Stored, Terms, Timeline, Tree, TreeRange, NoticeContent as What,
        key_usage};
    pub mod clients {
        pub use synod_engine::kv::clients::{CLIENTS_MAX, ClientRecords, Clients, REPLIES_BYTES_MAX, VALID_MS_MAX,
            VALID_MS_REFUSED};
    }
    pub mod item {
        pub use synod_engine::kv::item::{ClientHead, CollectionHead, Item, ItemRef, LeaseHead, Mismatch, Position,
            SessionHead, Summary};
    }
    pub mod session {
        pub use synod_engine::kv::session::{Admission, Admitted, IDLE_EXPIRY_MS, IN_FLIGHT_MAX, KEPT_BYTES_MAX,
            SessionView, Sessions};
    }
    pub mod snapshot { pub use synod_engine::kv::snapshot::{Checker, LoadError, Loader}; }
    pub mod state { pub use synod_engine::kv::state::State; }
}

/// Further items of `synod::wire`.
#[rustfmt::skip]
pub(crate) mod wire {
    pub mod state { pub use synod_engine::storage::state_codec::{put_item, take_item}; }
}

/// Further modules of `synod`.
#[rustfmt::skip]
pub(crate) mod modules {
    // `process` is both a module and a function, and `use` cannot import one without the other.
    pub use synod_platform::process;
    pub mod access {
        pub use synod_gateway::access::{Denied, Grant, Identity, Right, SecretHash, User, Users, UsersError};
        pub mod edit { pub use synod_gateway::access::edit::{with_user, without_user}; }
        pub mod right { pub use synod_gateway::access::right::{Grant, Right}; }
        pub mod users {
            pub use synod_gateway::access::users::{Denied, Identity, SecretHash, User, Users, UsersError, sha256};
        }
    }
    pub mod certs { pub use synod_node::certs::{Authority, CertsError, Folder, Holder, Pair, parse_host}; }
    pub mod cluster {
        pub use synod_lab::cluster::{LocalCluster, Options};
        pub mod local {
            pub use synod_lab::cluster::local::{API_ADDRESS, ClusterError, LocalCluster, Options, REDIS_ADDRESS,
                SENTINEL_ADDRESS};
        }
        pub mod run { pub use synod_lab::cluster::run::{ClusterArgs, LEADER_TIMEOUT, LogPrinter, options, run}; }
        pub mod torture {
            pub use synod_lab::cluster::torture::{ClientResults, GAP_MAX, Operations, RedisResults, Report, Settings,
                run, run_with_minimum};
            pub mod schedule { pub use synod_lab::cluster::torture::schedule::{Fault, FaultKind, draw}; }
        }
    }
    pub mod command {
        pub use synod_command::{AcceptorFailures, AnswerKind, Class, DataCommand, FaultCommand, Form, LeaseCommand,
            LeaseReply, ParseError, Part, ReadFile, Reply, Shape, TxnLines, Verb, arguments, check_one_command,
            lease_ttl, parse_line, parse_node, split_line};
        pub mod data { pub use synod_command::data::{DataCommand, TxnLines}; }
        pub mod fault {
            pub use synod_command::fault::{AcceptorFailures, Direction, FAULT_DEFAULT, FAULT_FORMS, FAULT_MAX,
                FaultCommand, PAUSE_MAX, parse_node};
        }
        pub mod lexer {
            pub use synod_command::lexer::{Lexer, Origin, Token, WORDS_MAX, Word, WordError, WordFault, statements,
                words};
        }
        pub mod render {
            pub use synod_command::render::{action_json, action_line, answer_name, change_json, change_line,
                change_name, entry_json, field, is_no, json, lease_json, lines, may_fail, members_json, put_bytes,
                quote, reply_json, reply_lines, role_name, typed_change_json, typed_change_line, typed_entry_json,
                untagged};
        }
        pub mod reply { pub use synod_command::reply::{LeaseReply, Reply, Shape}; }
        pub mod request { pub use synod_command::request::{Form, range_of, watched}; }
        pub mod text {
            pub use synod_command::text::{TextError, TextFault, decode, name, read};
            pub mod escape { pub use synod_command::text::escape::{json, json_line, push_line, xml}; }
            pub mod stream { pub use synod_command::text::stream::{LINE_BYTES_MAX, Line, Lines, utf8}; }
        }
    }
    pub mod console {
        pub use synod_command::console::{Notes, counted, is_output_closed, print, print_all, print_error, print_note,
            print_with, report};
        pub mod signals {
            pub use synod_command::console::signals::{Catcher, Caught, clean_up_with, die, die_by, interrupt_flag,
                interrupts, on_each, remember};
        }
    }
    pub mod environment { pub use synod_node::environment::clean; }
    pub mod machine {
        pub use synod_engine::machine::{Answer, Bounded, DamageFinding, DialList, Directive, Directive as Effect,
            Identity, Input, Machine, Memory, Note, Origin, PROGRESS_EVERY, Probe, QUEUE_WAIT_MAX, Quota, QuotaView,
            ReadIndexCounts, ReadLeaseView, RequestId, SMALL_REPLY_BYTES, ServiceClock, Settings, SlotState, SlotView,
            Status, Survey, busy_for, is_quota_lowered};
        pub use synod_client::status::older::{awaits_confirmation, has_lost_state, is_id_in_use, is_superseded};
        pub mod io {
            pub use synod_engine::machine::io::{CLOCK_RATE_BOUND_PPM, DamageFinding, Directive, Directive as Effect,
                Input, Note, RequestId, Settings};
        }
    }
    pub mod node {
        pub use synod_node::{Node, Server, ServerError, StartError};
        pub use synod_gateway::{Port, check_api_request};
        pub mod certs { pub use synod_node::certs::{Authority, CertsError, Folder, Holder, Pair, parse_host}; }
        pub mod cluster_list { pub use synod_node::cluster_list::{ClusterList, JoinList, Member, split_port}; }
        pub mod connections {
            pub use synod_engine::connections::{ANYONE, Action, Channel, ConnectionId, Connections, DialFailure, Peer,
                Refusal, Role, Security, State, error_follows};
        }
        pub mod console {
            pub use synod_command::console::{Notes, counted, is_output_closed, print, print_all, print_error, print_note,
                print_with, report};
            pub mod signals {
                pub use synod_command::console::signals::{Catcher, Caught, clean_up_with, die, die_by, interrupt_flag,
                    interrupts, on_each, remember};
            }
        }
        pub mod damage { pub use synod_engine::damage::DamageLog; }
        pub mod env { pub use synod_engine::env::{Environment, StorageStatus, Synced}; }
        pub mod environment { pub use synod_node::environment::clean; }
        pub mod event_log { pub use synod_gateway::monitor::event_log::{EVENTS_MAX, EventLog, LoggedEvent, Position}; }
        pub mod fatal { pub use synod_engine::fatal::Fatal; }
        pub mod faults { pub use synod_gateway::faults::{Delivery, FAULTS_MAX, Faults, TooManyFaults}; }
        pub mod file_replace { pub use synod_node::file_replace::{Replacement, directory_of}; }
        pub mod flags {
            pub use synod_gateway::released::ReleasedConfig as Config;
            pub use synod_node::flags::{Arguments, DEBUG_PORT_OFFSET, DebugListen, Flags,
                HEARTBEATS_IN_ELECTION_TIMEOUT, HEARTBEATS_IN_LEASE, LEASE_MAX, SEGMENTS_IN_SNAPSHOT_BYTES,
                SEGMENT_BYTES_MIN, TlsConfig, TlsMode, UsageError, one_line};
        }
        pub mod help { pub use synod_node::help::definition; }
        pub mod http {
            pub use synod_gateway::http::{HEAD_BYTES_MAX, Hosts, HttpRequest, Page, Response, Site, parse};
            pub mod standalone { pub use synod_gateway::http::standalone::{PageRequest, not_found, parse}; }
        }
        pub mod input { pub use synod_engine::input::TurnInput; }
        pub mod logging { pub use synod_node::logging::{start, write_last_message}; }
        pub mod metrics {
            pub use synod_gateway::monitor::metrics::{Arrival, Gauges, Histogram, Metrics, RequestKind, outcome_name};
            pub mod prometheus { pub use synod_gateway::released::{ReleasedObservation as Observation, render}; }
        }
        pub mod own_id { pub use synod_node::own_id::{IdError, OwnId, is_per_node}; }
        pub mod readiness { pub use synod_gateway::monitor::readiness::{Part, Readiness}; }
        pub mod recover { pub use synod_engine::recover::{Progress, RecoverError, recover, recover_with_history}; }
        pub mod rlimit { pub use synod_node::rlimit::{Room, permitted, raise}; }
        pub mod scrub { pub use synod_engine::scrub::ScrubView; }
        pub mod signals { pub use synod_node::signals::{Asked, EXIT_SECOND_SIGNAL, Signals, watch_parent}; }
        pub mod snapshots {
            pub use synod_engine::snapshots::{Offer, SnapshotInfo, SnapshotView};
            pub mod transfer {
                pub use synod_engine::snapshots::transfer::{FetchView, Remote, SnapshotTransfer, TransferContext};
            }
        }
        pub mod status {
            pub use synod_gateway::monitor::status::{SecurityStatus, Usage};
            pub use synod_gateway::released::{add_users, status_json as json};
        }
        pub mod turn { pub use synod_engine::turn::{Flow, Turn}; }
        pub mod users_file { pub use synod_node::users_file::{FILE_BYTES_MAX, UsersFile, check_mode}; }
    }
    pub mod playground {
        pub mod catalog { pub use synod_lab::playground::catalog::{CHALLENGES, EXERCISES, STORY, script_of}; }
        pub mod lesson { pub use synod_lab::playground::lesson::{Played, page}; }
        pub mod script { pub use synod_lab::playground::script::{BYTES_MAX, COMMANDS_MAX, Run, Script, ScriptError}; }
        pub mod server { pub use synod_lab::playground::server::Server; }
    }
    pub mod redis {
        pub use synod_redis_front::{Clocks, has_programs};
        pub mod channels { pub use synod_redis_front::channels::Channel; }
        pub mod command {
            pub use synod_redis_front::command::{Command, ConnectionCommand, KillFilter, Login, ReplyMode,
                TrackingCommand, TrackingOptions, TransactionCommand};
            pub mod table {
                pub use synod_redis_front::command::table::{Description, ENCODING_SETTINGS, Needs,
                    ParsedCommand as Request, Spec, TABLE, description, descriptions, parse};
            }
        }
        pub mod error {
            pub use synod_redis_front::error::{DATABASE, Error, FLOAT_OVERFLOW, KEY_LENGTH, NOT_AN_INTEGER,
                NOT_A_FLOAT, NO_SCRIPT, NO_SUCH_KEY, OFFSET_RANGE, REPLY_TOO_LONG, SYNTAX, TOO_LONG, UNREAD,
                WOULD_OVERFLOW, WRONG_TYPE, fixed};
        }
        pub mod glob { pub use synod_redis_front::glob::{matches, matches_within, prefix}; }
        pub mod keyspace { pub use synod_redis_front::keyspace::{Cursors, Task, Unexpected, is_paged, judge}; }
        pub mod notifications { pub use synod_redis_front::notifications::Flags; }
        pub mod number {
            pub use synod_redis_front::number::{add_floats, double, format_double, format_general, integer,
                lenient_double, parse, unsigned};
        }
        pub mod questions { pub use synod_redis_front::questions::Question; }
        pub mod resp {
            pub use synod_redis_front::resp::{Protocol, ProtocolError, Reader, Reply, RespRequest as Request};
            pub mod inline { pub use synod_redis_front::resp::inline::{Unbalanced, is_http, split}; }
            pub mod reader {
                pub use synod_redis_front::resp::reader::{LINE_BYTES_MAX, ProtocolError, REQUEST_BYTES_MAX, Reader,
                    RespRequest as Request};
                pub use synod_redis_front::run::SpareLists;
            }
            pub mod reply { pub use synod_redis_front::resp::reply::{OK, Protocol, Reply}; }
        }
        pub mod run {
            pub use synod_redis_front::run::{Batch, Ended, Failure, Next, RedisCommand, RedisCommand as DataCommand,
                Runner, Split, UPGRADE_NEEDED, Watched, is_supported};
        }
        pub mod scripts { pub use synod_redis_front::scripts::Scripts; }
        pub mod sentinel { pub use synod_redis_front::sentinel::{Place, Sentinel, Switch, Switches, View}; }
        pub mod session {
            pub use synod_redis_front::session::{Ask, COUNTED_ERRORS, ClientInfo, CommandProcessor as Session, Counts,
                Facts, Node, OUTPUT_BYTES_MAX, ProcessorContext as Context, Shared, TIMEOUT, TIMEOUT_MAX};
        }
        pub mod shared { pub use synod_redis_front::shared::{COUNTED_ERRORS, Counts, Shared, TIMEOUT}; }
        pub mod subscribers { pub use synod_redis_front::subscribers::{Position, Subscribers}; }
    }
    pub mod salvage {
        pub use synod_engine::salvage::{AfterGap, Coverage, Options, SalvageError, Salvaged, Source, describe_gaps,
            salvage};
    }
    pub mod sim {
        pub use synod_sim::{Fault, FaultSet, Host, Line, LineKind, Options, PANIC, REDIS_CLIENTS_MAX, Report, Scenario,
            Transcript, Transit, Violation, attempt, restore_foreign_backup, run, service_events, text_of};
        pub mod client { pub use synod_sim::client::{Leases, Mix, Newer, SimClient, UnknownWrite}; }
        pub mod diagram { pub use synod_sim::diagram::Diagram; }
        pub mod founding { pub use synod_sim::founding::run; }
        pub mod lessons { pub use synod_sim::{lessons::{Lesson, Mark, list, page}, released::LESSONS}; }
        pub mod narrate { pub use synod_sim::{narrate::why, released::RULES}; }
        pub mod options { pub use synod_sim::options::{FAULT_DURATION, OpId, Options, parse_list}; }
        pub mod plan { pub use synod_sim::plan::{Action, Plan, PlannedFault}; }
        pub mod prng { pub use synod_sim::prng::{Prng, Stream}; }
        pub mod queue { pub use synod_sim::queue::{Event, FaultEnd, Queue}; }
        pub mod redis { pub use synod_sim::redis::{CLIENTS_MAX, Conversation, History, Outcome, WrongReply}; }
        pub mod report { pub use synod_sim::report::{Counts, Digest, Report, Violation}; }
        pub mod salvage { pub use synod_sim::salvage::run; }
        pub mod scenario { pub use synod_sim::scenario::{Scenario, Served, Socket}; }
        pub mod shrink { pub use synod_sim::shrink::{Budget, Runner, SmallestRun, shrink, shrink_by}; }
        pub mod text { pub use synod_sim::text::{of_op, of_reply, of_request, of_value}; }
        pub mod world { pub use synod_sim::world::World; }
    }
    pub mod stage {
        pub use synod_lab::stage::Stage;
        pub mod handshake { pub use synod_lab::stage::handshake::{Side, connect}; }
    }
    pub mod storage {
        pub use synod_engine::storage::{DAMAGED_SUFFIX, DISK_FORMAT, DISK_FORMAT_OF_VERSION_1, DISK_FORMAT_OF_VERSION_2,
            Damage, DamageKind, Disk, Failure, File, Files, Identity, OpenError, Options, Restart, Storage,
            StorageError, Wal, is_own_name, set_log_aside};
        pub mod backup {
            pub use synod_engine::storage::backup::{MIN_REVISION_MAX, Proven, begin_cluster, not_what_it_says, prove,
                prove_with_min_revision, set_date};
        }
        pub mod files { pub use synod_engine::storage::files::{Disk, File, Files, LockError, volatile_file_system}; }
        pub mod identity {
            pub use synod_engine::storage::identity::{CLUSTER_NAME_BYTES_MAX, IDENTITY_NAME, Identity, STARTS_MAX};
        }
        pub mod inspect {
            pub use synod_engine::storage::inspect::{Ended, Give, Kind, Part, identity, snapshot};
            pub mod log { pub use synod_engine::storage::inspect::log::LogWalk; }
        }
        pub mod restore {
            pub use synod_engine::storage::restore::{MARKER_NAME, OF_NEW_VOLUME, Restore, RestoreError, check};
        }
        pub mod scrub { pub use synod_engine::storage::scrub::{Finding, Pace, Place, SLICE_BYTES, Scrub, Step}; }
        pub mod segment {
            pub use synod_engine::storage::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, UNITS_BEGIN, segment_name,
                segment_of};
        }
        pub mod sim { pub use synod_engine::storage::sim::{Fault, Op, SECTOR_BYTES, SimDisk, SimFile, SimLock}; }
        pub mod snapshot {
            pub use synod_engine::storage::snapshot::{BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_HEAD_BYTES, Block, Header,
                Loading, Restart, SNAPSHOT_FORMAT, SNAPSHOT_MAGIC, SnapshotReader, SnapshotWriter, TRAILER_BYTES, list,
                publish, snapshot_name, snapshot_of, temporary_name};
        }
        pub mod state_codec { pub use synod_engine::storage::state_codec::{put_item, take_item}; }
        pub mod unit {
            pub use synod_engine::storage::unit::{Position, RECORD_PREFIX_BYTES, UNIT_HEADER_BYTES, UNIT_MAGIC,
                UnitHeader};
        }
    }
    pub mod text {
        pub use synod_command::text::{TextError, TextFault, decode, name, read};
        pub mod escape { pub use synod_command::text::escape::{json, json_line, push_line, xml}; }
        pub mod stream { pub use synod_command::text::stream::{LINE_BYTES_MAX, Line, Lines, utf8}; }
    }
    pub mod trace {
        pub use synod_gateway::trace::{Event, Name, Recorder, Report, ReportError, Trace};
        pub use crate::cli::explain::sentences::explain;
        pub mod event { pub use synod_gateway::trace::event::{Event, Frame, Place, Says, ProtocolEvent as What}; }
        pub mod explain { pub use crate::cli::explain::sentences::{explain, explain_request, short_time}; }
        pub mod joined {
            pub use synod_gateway::trace::joined::{Delivery, Link, Message, Micros, Node, Note, Progress, Request,
                SlotView, Stage, Step, Sync, Trace};
        }
        pub mod recorder {
            pub use synod_gateway::trace::recorder::{OPEN_MAX, REQUESTS_MAX, Recorder, SLOTS_MAX, SLOWEST_MAX};
        }
        pub mod report {
            pub use synod_gateway::trace::report::{Report, Request, SlotTimes, Times, at_us, is_read, micros};
        }
        pub mod words { pub use synod_gateway::trace::words::{WORDS, Words, to_json}; }
    }
    pub mod units {
        pub use synod_proto::units::{UnitError, format_duration, format_time_left, months_warning, parse_duration,
            parse_positive_duration, parse_size, parse_size_in_memory, round_duration, round_size};
    }
    pub mod version { pub use synod_engine::version::{IS_OPTIMIZED, VERSION}; }
    pub mod workload {
        pub mod check {
            pub use crate::cli::check::{CheckArgs, run};
            pub use synod_workload::check::{Checked, Method, Verdict, Violation, check, check_by, exit_code,
                verdict_json, verdict_text};
            pub mod edn { pub use synod_workload::check::edn::{read_either, to_edn, to_jsonl}; }
        }
        pub mod generator {
            pub use synod_workload::generator::{Distribution, KEYS_MAX, KEY_BYTES, KeySpace, KeySpec, ValueSpec, Values,
                seeded};
        }
        pub mod history {
            pub use synod_workload::history::{End, Event, EventKind, Function, History, LineError, Malformed, Operation,
                Place, ReadError, read, value_of};
        }
        pub mod plan { pub use synod_workload::plan::{Action, Datum, Ended, Kind, Plan, Stop, Submission}; }
        pub mod presets { pub use synod_workload::presets::{ALIAS, KEY_PREFIX, PRESETS, Preset}; }
        pub mod record { pub use synod_workload::record::{RecordError, Recorder}; }
        pub mod runner { pub use synod_workload::runner::{NodeControl, Report, RunError, Settings, run}; }
        pub mod script {
            pub use synod_workload::script::{Position, Program, ScriptError, ScriptErrorKind, parse, verbs};
            pub mod program {
                pub use synod_workload::script::program::{Barrier, CLIENTS_MAX, CommandTemplate, Expression, Group,
                    Operator, PIPELINE_MAX, Program, Step};
            }
        }
    }
}
