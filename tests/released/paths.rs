//! The public paths of version 0.4.0, which include those of earlier releases. This file only has to compile.
//!
//! Nothing is ever removed here. If an item moves or gets another name, `src/old_paths.rs` keeps its path.

#![allow(unused_imports, reason = "the imports are the test")]

#[rustfmt::skip]
fn _paths() {
    { use synod::process; }
    { use synod::access::{Denied, Grant, Identity, Right, SecretHash, User, Users, UsersError}; }
    { use synod::access::edit::{with_user, without_user}; }
    { use synod::access::right::{Grant, Right}; }
    { use synod::access::users::{Denied, Identity, SecretHash, User, Users, UsersError, sha256}; }
    { use synod::certs::{Authority, CertsError, Folder, Holder, Pair, parse_host}; }
    { use synod::cli::{Cli, Global, Output, TlsFlags, main}; }
    { use synod::cli::backup::{BackupArgs, run}; }
    { use synod::cli::bundle::{BundleArgs, run}; }
    { use synod::cli::certs::{CertsArgs, run}; }
    { use synod::cli::check::{CheckArgs, run}; }
    { use synod::cli::data::run; }
    { use synod::cli::debug::{DebugArgs, NodeChoice, run}; }
    { use synod::cli::doctor::{DoctorArgs, run}; }
    { use synod::cli::exit::{CANNOT_RUN, DAMAGED, DONE, HELP, INTERRUPTED, NO, NOT_DONE, NOT_FOUND, PROTOCOL, UNKNOWN,
        UNREACHABLE, USAGE, of, of_debug_reply, of_error, of_process, of_signal, of_start}; }
    { use synod::cli::explain::{ExplainArgs, run}; }
    { use synod::cli::explain::sentences::{explain, explain_request, short_time}; }
    { use synod::cli::export::{ExportArgs, run}; }
    { use synod::cli::import::{ImportArgs, run}; }
    { use synod::cli::init::{InitArgs, run}; }
    { use synod::cli::inspect::{InspectArgs, run}; }
    { use synod::cli::lesson::{LessonArgs, run}; }
    { use synod::cli::load::{BenchArgs, RunArgs, RunFlags, bench, run}; }
    { use synod::cli::lock::{LockArgs, run}; }
    { use synod::cli::members::{MembersArgs, run}; }
    { use synod::cli::pages::{CompletionsArgs, ManArgs, completions, man}; }
    { use synod::cli::playground::{PlaygroundArgs, run}; }
    { use synod::cli::ready::{ReadyArgs, run}; }
    { use synod::cli::reports::ReportsFrom; }
    { use synod::cli::restore::{RestoreArgs, run}; }
    { use synod::cli::salvage::{SalvageArgs, run}; }
    { use synod::cli::shell::{ShellArgs, run}; }
    { use synod::cli::sim::{SimArgs, run}; }
    { use synod::cli::status::run; }
    { use synod::cli::top::{TopArgs, run}; }
    { use synod::cli::trace::{TraceArgs, run}; }
    { use synod::cli::user::{UserArgs, run}; }
    { use synod::cli::verify::run; }
    { use synod::client::{Cause, ClientMachine, ClusterId, Completion, Effect, End, Failure, Input, NotAClusterId,
        NotAWriteId, Options, Outage, Pool, ReadsFrom, Security, WriteId, WrongCluster}; }
    { use synod::client::asynchronous::{BACKLOG_BYTES_MAX, CALLS_MAX, Cas, Child, Client, Entries, Error, Lease, Lock,
        LockOptions, MembersView, Once, Settled, Snapshot, TxnDone, Watch}; }
    { use synod::client::backoff::{RetryBudget, full_jitter}; }
    { use synod::client::blocking::{Cas, Child, Client, Entries, Error, Held, HeldLease, Lease, Lock, LockOptions,
        MemberRole, MemberView, MembersOp, MembersView, NewMember, Once, Settled, Snapshot, TxnDone, Update, Updates,
        Watch}; }
    { use synod::client::lease::{ID_DIGITS, Renewal, grant, id, keep_alive, notice, revoke, was_there}; }
    { use synod::client::lock::{PREFIX, QUEUE_PREFIX, TTL_DEFAULT, TTL_MIN, is_kept, key_of}; }
    { use synod::client::lock::claim::{Claim, Step}; }
    { use synod::client::lock::hold::{Hold, held, notice}; }
    { use synod::client::machine::{ClientMachine, Effect, FirstAttempt, Input}; }
    { use synod::client::options::{CLOSE_TIMEOUT, ENDPOINTS_DEFAULT, FAULT_RETRY, LEARNED_MAX, LINK_IDLE_MAX,
        OPERATIONS_MAX, Options, ReadsFrom, SESSION_IDLE_MAX, TLS_TIMEOUT}; }
    { use synod::client::outcome::{Cause, End, Failure, Outage}; }
    { use synod::client::pool::{Completion, Pool}; }
    { use synod::client::probe::{ContactError, DEBUG_PORT_OFFSET, DebugError, DebugPort, NoStatus, NodeStatus,
        PROBE_TIMEOUT, ReplyEnd, Stream, Survey, ask_debug, dial, hello, look_up, statuses}; }
    { use synod::client::source::Source; }
    { use synod::client::tasks::{At, Task}; }
    { use synod::client::tasks::count::Count; }
    { use synod::client::tasks::level::{Child, Folders, Level}; }
    { use synod::client::tasks::removal::{KEYS_PER_TXN, Removal}; }
    { use synod::client::tasks::scan::{Scan, Update}; }
    { use synod::client::tasks::sorted::{Snapshot, SortedScan}; }
    { use synod::client::tls::{ChainPosition, Credentials, Expected, Failure, Files, LoadError, Name, NameError,
        SESSION_BYTES, Session, Validity, Who, date, is_key_of}; }
    { use synod::cluster::{LocalCluster, Options}; }
    { use synod::cluster::local::{API_ADDRESS, ClusterError, LocalCluster, Options, REDIS_ADDRESS, SENTINEL_ADDRESS}; }
    { use synod::cluster::run::{ClusterArgs, LEADER_TIMEOUT, LogPrinter, options, run}; }
    { use synod::cluster::torture::{ClientResults, GAP_MAX, Operations, RedisResults, Report, Settings, run,
        run_with_minimum}; }
    { use synod::cluster::torture::schedule::{Fault, FaultKind, draw}; }
    { use synod::command::{AcceptorFailures, AnswerKind, Class, DataCommand, FaultCommand, Form, LeaseCommand,
        LeaseReply, ParseError, Part, ReadFile, Reply, Shape, TxnLines, Verb, arguments, check_one_command, lease_ttl,
        parse_line, parse_node, split_line}; }
    { use synod::command::data::{DataCommand, TxnLines}; }
    { use synod::command::fault::{AcceptorFailures, Direction, FAULT_DEFAULT, FAULT_FORMS, FAULT_MAX, FaultCommand,
        PAUSE_MAX, parse_node}; }
    { use synod::command::lexer::{Lexer, Origin, Token, WORDS_MAX, Word, WordError, WordFault, statements, words}; }
    { use synod::command::render::{action_json, action_line, answer_name, change_json, change_line, change_name,
        entry_json, field, is_no, json, lease_json, lines, may_fail, members_json, put_bytes, quote, reply_json,
        reply_lines, role_name, typed_change_json, typed_change_line, typed_entry_json, untagged}; }
    { use synod::command::reply::{LeaseReply, Reply, Shape}; }
    { use synod::command::request::{Form, range_of, watched}; }
    { use synod::command::text::{TextError, TextFault, decode, name, read}; }
    { use synod::command::text::escape::{json, json_line, push_line, xml}; }
    { use synod::command::text::stream::{LINE_BYTES_MAX, Line, Lines, utf8}; }
    { use synod::console::{Notes, counted, is_output_closed, print, print_all, print_error, print_note, print_with,
        report}; }
    { use synod::console::signals::{Catcher, Caught, clean_up_with, die, die_by, interrupt_flag, interrupts, on_each,
        remember}; }
    { use synod::environment::clean; }
    { use synod::kv::{Access, Action, ActionAnswer, ActionError, Answer, Applied, Collection, Command, Comparison,
        Condition, Deadline, Done, Effect, EffectError, Effects, ElementPage, Entry, EntryContent, Expect, Expiry,
        Garbage, HoldsCollection, Key, KeyChange, KeyChanges, LeaseInfo, LeaseNumber, LeaseQuery, Lifetime, Load,
        Notice, Op, Overlay, Page, Part, Previous, Query, REVISION_GAP, Ran, Range, RangeContent, Recorded, Refusal,
        Run, SessionRef, SpaceCheck, Stamp, State, Stored, TIMELINE_VERSION, Terms, Test, Timeline, Transition, Tree,
        TreeRange, Ttl, Txn, TxnAnswer, TypedValue, ValueRef, Versioned, What, Writer, key_usage}; }
    { use synod::kv::clients::{CLIENTS_MAX, ClientRecords, Clients, REPLIES_BYTES_MAX, VALID_MS_MAX, VALID_MS_REFUSED};
        }
    { use synod::kv::command::{Answer, Applied, Command, Done, EntryContent, Expect, IDLE_EXPIRY_MS, IN_FLIGHT_MAX,
        KEY_BYTES_MAX, Op, Part, Previous, Refusal, SMALL_VALUE_BYTES_MAX, SessionRef, Stamp, TIMELINE_VERSION,
        VALID_MS_MAX, VALUE_BYTES_MAX, ValueRef, Versioned, Writer}; }
    { use synod::kv::decimal::add; }
    { use synod::kv::effect::{DEADLINE_MAX, Deadline, EFFECTS_BYTES_MAX, ELEMENT_BYTES_MAX, Effect, EffectError,
        Effects, LARGE_PROGRAM_BYTES_MAX, PROGRAM_BYTES_MAX, PROGRAM_REPLY_BYTES_MAX}; }
    { use synod::kv::elements::{ELEMENTS_BYTES_MAX, ELEMENTS_MAX, ElementPage, Load, SMALL_ELEMENTS_BYTES_MAX,
        elements_bytes}; }
    { use synod::kv::history::{KeyState, TRANSITION_HEAD_BYTES, Transition, encode_transition}; }
    { use synod::kv::item::{ClientHead, CollectionHead, Item, ItemRef, LeaseHead, Mismatch, Position, SessionHead,
        Summary}; }
    { use synod::kv::lease::{LEASE_KEYS_MAX, LEASE_KEY_BYTES_MAX, LeaseInfo, LeaseQuery}; }
    { use synod::kv::lock::{KEPT_SUFFIX, PREFIX, QUEUE_PREFIX, adds_only_locks, marks_as_kept}; }
    { use synod::kv::query::{ENTRY_HEAD_BYTES, Entry, KEYS_MAX, KeyChange, KeyChanges, PAGE_BYTES, PAGE_BYTES_MAX,
        PAGE_KEYS_MAX, Page, Query, Range, RangeContent, end_of_prefix, next_key}; }
    { use synod::kv::session::{Admission, Admitted, IDLE_EXPIRY_MS, IN_FLIGHT_MAX, KEPT_BYTES_MAX, SessionView,
        Sessions}; }
    { use synod::kv::snapshot::{Checker, LoadError, Loader}; }
    { use synod::kv::state::State; }
    { use synod::kv::txn::{ACTIONS_MAX, ANSWER_BYTES_MAX, Action, ActionAnswer, ActionError, Comparison, Condition,
        Description, Operation, SMALL_TXN_BYTES_MAX, TTL_MS_MAX, TXN_BYTES_MAX, Test, Ttl, Txn, TxnAnswer, Written}; }
    { use synod::kv::typed::{TypedValue, collection_type, tagged}; }
    { use synod::machine::{Answer, Bounded, DamageFinding, DialList, Directive, Effect, Identity, Input, Machine,
        Memory, Note, Origin, PROGRESS_EVERY, Probe, QUEUE_WAIT_MAX, Quota, QuotaView, ReadIndexCounts, ReadLeaseView,
        RequestId, SMALL_REPLY_BYTES, ServiceClock, Settings, SlotState, SlotView, Status, Survey, awaits_confirmation,
        busy_for, has_lost_state, is_id_in_use, is_quota_lowered, is_superseded}; }
    { use synod::machine::io::{CLOCK_RATE_BOUND_PPM, DamageFinding, Directive, Effect, Input, Note, RequestId,
        Settings}; }
    { use synod::node::{Node, Port, Server, ServerError, StartError, check_api_request}; }
    { use synod::node::certs::{Authority, CertsError, Folder, Holder, Pair, parse_host}; }
    { use synod::node::cluster_list::{ClusterList, JoinList, Member, split_port}; }
    { use synod::node::connections::{ANYONE, Action, Channel, ConnectionId, Connections, DialFailure, Peer, Refusal,
        Role, Security, State, error_follows}; }
    { use synod::node::console::{Notes, counted, is_output_closed, print, print_all, print_error, print_note,
        print_with, report}; }
    { use synod::node::console::signals::{Catcher, Caught, clean_up_with, die, die_by, interrupt_flag, interrupts,
        on_each, remember}; }
    { use synod::node::damage::DamageLog; }
    { use synod::node::env::{Environment, StorageStatus, Synced}; }
    { use synod::node::environment::clean; }
    { use synod::node::event_log::{EVENTS_MAX, EventLog, LoggedEvent, Position}; }
    { use synod::node::fatal::Fatal; }
    { use synod::node::faults::{Delivery, FAULTS_MAX, Faults, TooManyFaults}; }
    { use synod::node::file_replace::{Replacement, directory_of}; }
    { use synod::node::flags::{Arguments, Config, DEBUG_PORT_OFFSET, DebugListen, Flags, HEARTBEATS_IN_ELECTION_TIMEOUT,
        HEARTBEATS_IN_LEASE, LEASE_MAX, SEGMENTS_IN_SNAPSHOT_BYTES, SEGMENT_BYTES_MIN, TlsConfig, TlsMode, UsageError,
        one_line}; }
    { use synod::node::help::definition; }
    { use synod::node::http::{HEAD_BYTES_MAX, Hosts, HttpRequest, Page, Response, Site, parse}; }
    { use synod::node::http::standalone::{PageRequest, not_found, parse}; }
    { use synod::node::input::TurnInput; }
    { use synod::node::logging::{start, write_last_message}; }
    { use synod::node::metrics::{Arrival, Gauges, Histogram, Metrics, RequestKind, outcome_name}; }
    { use synod::node::metrics::prometheus::{Observation, render}; }
    { use synod::node::own_id::{IdError, OwnId, is_per_node}; }
    { use synod::node::readiness::{Part, Readiness}; }
    { use synod::node::recover::{Progress, RecoverError, recover, recover_with_history}; }
    { use synod::node::rlimit::{Room, permitted, raise}; }
    { use synod::node::scrub::ScrubView; }
    { use synod::node::signals::{Asked, EXIT_SECOND_SIGNAL, Signals, watch_parent}; }
    { use synod::node::snapshots::{Offer, SnapshotInfo, SnapshotView}; }
    { use synod::node::snapshots::transfer::{FetchView, Remote, SnapshotTransfer, TransferContext}; }
    { use synod::node::status::{SecurityStatus, Usage, add_users, json}; }
    { use synod::node::turn::{Flow, Turn}; }
    { use synod::node::users_file::{FILE_BYTES_MAX, UsersFile, check_mode}; }
    { use synod::paxos::{Announcement, Ballot, Configuration, Configurations, Entry, EntryKind, Health, Incarnation,
        LogTime, Member, MemberRole, Membership, Message, NodeId, Note, Outbox, Output, PeerFault, PeerIdentity,
        RECORD_BYTES, Replica, Role, Slot, Start, Voter, VoterSet, Write}; }
    { use synod::paxos::acceptor::{AHEAD_SLOTS_MAX, Acceptor, Change, Refused, Vote}; }
    { use synod::paxos::ballot::{Ballot, CONFIG_MAX, NodeId, Slot}; }
    { use synod::paxos::configuration::{ALPHA, Announcement, Configuration, Configurations, Member, MemberRole}; }
    { use synod::paxos::election::{Election, PreVote, Timing}; }
    { use synod::paxos::entry::{Entry, EntryKind, LogTime}; }
    { use synod::paxos::identity::{Incarnation, Incarnations, PeerIdentity, Start, Voter}; }
    { use synod::paxos::ids::{LogTime, NodeId, Slot}; }
    { use synod::paxos::membership::{MEMBERS_MAX, Membership, VoterSet}; }
    { use synod::paxos::message::{AcceptedEntry, Confirmation, Heartbeat, HeartbeatAck, HeartbeatId, Message, Promise,
        ReadPositionId, RecoverAnswer}; }
    { use synod::paxos::read_lease::{BlockingReadLease, Grants, term}; }
    { use synod::paxos::recovery::{Recovery, Stage, View}; }
    { use synod::paxos::replica::{BACKLOG_BYTES, Config, HardState, PART_BYTES, PAUSE_MAX, PeerProgress, Replica, Role,
        SlowLeader}; }
    { use synod::paxos::rules::{Basics, Rules, UnknownRule}; }
    { use synod::paxos::testing::{ballot, entry}; }
    { use synod::paxos::time::{Boottime, SUSPEND_ERROR, SuspendDetector, Time, earliest}; }
    { use synod::playground::catalog::{CHALLENGES, EXERCISES, STORY, script_of}; }
    { use synod::playground::lesson::{Played, page}; }
    { use synod::playground::script::{BYTES_MAX, COMMANDS_MAX, Run, Script, ScriptError}; }
    { use synod::playground::server::Server; }
    { use synod::process::{cpu_time, resident_bytes}; }
    { use synod::redis::{Clocks, has_programs}; }
    { use synod::redis::channels::Channel; }
    { use synod::redis::command::{Command, ConnectionCommand, KillFilter, Login, ReplyMode, TrackingCommand,
        TrackingOptions, TransactionCommand}; }
    { use synod::redis::command::table::{Description, ENCODING_SETTINGS, Needs, Request, Spec, TABLE, description,
        descriptions, parse}; }
    { use synod::redis::error::{DATABASE, Error, FLOAT_OVERFLOW, KEY_LENGTH, NOT_AN_INTEGER, NOT_A_FLOAT, NO_SCRIPT,
        NO_SUCH_KEY, OFFSET_RANGE, REPLY_TOO_LONG, SYNTAX, TOO_LONG, UNREAD, WOULD_OVERFLOW, WRONG_TYPE, fixed}; }
    { use synod::redis::glob::{matches, matches_within, prefix}; }
    { use synod::redis::keyspace::{Cursors, Task, Unexpected, is_paged, judge}; }
    { use synod::redis::notifications::Flags; }
    { use synod::redis::number::{add_floats, double, format_double, format_general, integer, lenient_double, parse,
        unsigned}; }
    { use synod::redis::questions::Question; }
    { use synod::redis::resp::{Protocol, ProtocolError, Reader, Reply, Request}; }
    { use synod::redis::resp::inline::{Unbalanced, is_http, split}; }
    { use synod::redis::resp::reader::{LINE_BYTES_MAX, ProtocolError, REQUEST_BYTES_MAX, Reader, Request, SpareLists}; }
    { use synod::redis::resp::reply::{OK, Protocol, Reply}; }
    { use synod::redis::run::{Batch, DataCommand, Ended, Failure, Next, RedisCommand, Runner, Split, UPGRADE_NEEDED,
        Watched, is_supported}; }
    { use synod::redis::scripts::Scripts; }
    { use synod::redis::sentinel::{Place, Sentinel, Switch, Switches, View}; }
    { use synod::redis::session::{Ask, COUNTED_ERRORS, ClientInfo, Context, Counts, Facts, Node, OUTPUT_BYTES_MAX,
        Session, Shared, TIMEOUT, TIMEOUT_MAX}; }
    { use synod::redis::shared::{COUNTED_ERRORS, Counts, Shared, TIMEOUT}; }
    { use synod::redis::subscribers::{Position, Subscribers}; }
    { use synod::rules::{Basics, Rules, UnknownRule}; }
    { use synod::salvage::{AfterGap, Coverage, Options, SalvageError, Salvaged, Source, describe_gaps, salvage}; }
    { use synod::sim::{Fault, FaultSet, Host, Line, LineKind, Options, PANIC, REDIS_CLIENTS_MAX, Report, Scenario,
        Transcript, Transit, Violation, attempt, restore_foreign_backup, run, service_events, text_of}; }
    { use synod::sim::client::{Leases, Mix, Newer, SimClient, UnknownWrite}; }
    { use synod::sim::diagram::Diagram; }
    { use synod::sim::founding::run; }
    { use synod::sim::lessons::{LESSONS, Lesson, Mark, list, page}; }
    { use synod::sim::narrate::{RULES, why}; }
    { use synod::sim::options::{FAULT_DURATION, OpId, Options, parse_list}; }
    { use synod::sim::plan::{Action, Plan, PlannedFault}; }
    { use synod::sim::prng::{Prng, Stream}; }
    { use synod::sim::queue::{Event, FaultEnd, Queue}; }
    { use synod::sim::redis::{CLIENTS_MAX, Conversation, History, Outcome, WrongReply}; }
    { use synod::sim::report::{Counts, Digest, Report, Violation}; }
    { use synod::sim::salvage::run; }
    { use synod::sim::scenario::{Scenario, Served, Socket}; }
    { use synod::sim::shrink::{Budget, Runner, SmallestRun, shrink, shrink_by}; }
    { use synod::sim::text::{of_op, of_reply, of_request, of_value}; }
    { use synod::sim::world::World; }
    { use synod::stage::Stage; }
    { use synod::stage::handshake::{Side, connect}; }
    { use synod::storage::{DAMAGED_SUFFIX, DISK_FORMAT, DISK_FORMAT_OF_VERSION_1, DISK_FORMAT_OF_VERSION_2, Damage,
        DamageKind, Disk, Failure, File, Files, Identity, OpenError, Options, Restart, Storage, StorageError, Wal,
        is_own_name, set_log_aside}; }
    { use synod::storage::backup::{MIN_REVISION_MAX, Proven, begin_cluster, not_what_it_says, prove,
        prove_with_min_revision, set_date}; }
    { use synod::storage::files::{Disk, File, Files, LockError, volatile_file_system}; }
    { use synod::storage::identity::{CLUSTER_NAME_BYTES_MAX, IDENTITY_NAME, Identity, STARTS_MAX}; }
    { use synod::storage::inspect::{Ended, Give, Kind, Part, identity, snapshot}; }
    { use synod::storage::inspect::log::LogWalk; }
    { use synod::storage::restore::{MARKER_NAME, OF_NEW_VOLUME, Restore, RestoreError, check}; }
    { use synod::storage::scrub::{Finding, Pace, Place, SLICE_BYTES, Scrub, Step}; }
    { use synod::storage::segment::{SEGMENT_HEADER_BYTES, SegmentHeader, UNITS_BEGIN, segment_name, segment_of}; }
    { use synod::storage::sim::{Fault, Op, SECTOR_BYTES, SimDisk, SimFile, SimLock}; }
    { use synod::storage::snapshot::{BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_HEAD_BYTES, Block, Header, Loading, Restart,
        SNAPSHOT_FORMAT, SNAPSHOT_MAGIC, SnapshotReader, SnapshotWriter, TRAILER_BYTES, list, publish, snapshot_name,
        snapshot_of, temporary_name}; }
    { use synod::storage::state_codec::{put_item, take_item}; }
    { use synod::storage::unit::{Position, RECORD_PREFIX_BYTES, UNIT_HEADER_BYTES, UNIT_MAGIC, UnitHeader}; }
    { use synod::text::{TextError, TextFault, decode, name, read}; }
    { use synod::text::escape::{json, json_line, push_line, xml}; }
    { use synod::text::stream::{LINE_BYTES_MAX, Line, Lines, utf8}; }
    { use synod::time::{Boottime, SUSPEND_ERROR, SuspendDetector, Time, earliest}; }
    { use synod::tls::{ChainPosition, Credentials, Expected, Failure, Files, LoadError, Name, NameError, SESSION_BYTES,
        Session, Validity, Who, date, is_key_of}; }
    { use synod::trace::{Event, Name, Recorder, Report, ReportError, Trace, explain}; }
    { use synod::trace::event::{Event, Frame, Place, Says, What}; }
    { use synod::trace::explain::{explain, explain_request, short_time}; }
    { use synod::trace::joined::{Delivery, Link, Message, Micros, Node, Note, Progress, Request, SlotView, Stage, Step,
        Sync, Trace}; }
    { use synod::trace::recorder::{OPEN_MAX, REQUESTS_MAX, Recorder, SLOTS_MAX, SLOWEST_MAX}; }
    { use synod::trace::report::{Report, Request, SlotTimes, Times, at_us, is_read, micros}; }
    { use synod::trace::words::{WORDS, Words, to_json}; }
    { use synod::units::{UnitError, format_duration, format_time_left, months_warning, parse_duration,
        parse_positive_duration, parse_size, parse_size_in_memory, round_duration, round_size}; }
    { use synod::version::{IS_OPTIMIZED, VERSION}; }
    { use synod::wire::{Code, DecodeError, Frame, FrameError, FrameType, Hello, HelloKind, InitRequest, MembersOp,
        MembersRequest, MembersView, Outcome, Progress, Record, Reply, Request, RequestOp, RosterEntry, Secret, Served,
        Transfer}; }
    { use synod::wire::answer::{put_answer, put_versioned, take_answer, take_versioned}; }
    { use synod::wire::body::{BATCH_HEAD_BYTES, BODY_BYTES_MAX, BODY_HEAD_BYTES, Batch, CHAIN_BYTES_MAX,
        COMMAND_BYTES_MAX, batch, command_bytes, command_count, commands, config, content, cut, decode, first_commands,
        join, noop, parse, part, stamped_noop, stamped_version, version}; }
    { use synod::wire::bytes::{ByteString, COUNT_MAX, DecodeError, Field, GENERATION_MAX, Reader, Writer}; }
    { use synod::wire::effect::{EffectReader, EffectWriter}; }
    { use synod::wire::frame::{ACCEPTED_SLOTS_MAX, CHOSEN_CHUNK_BYTES, DEBUG_LINE_BYTES_MAX, DEBUG_REPLY_BYTES_MAX,
        FRAME_BYTES_MAX, FRAME_BYTES_MIN, FrameError, FrameType, HEADER_BYTES, HELLO_BYTES_MAX, Header,
        LONG_FRAME_BYTES_MAX, PRINCIPAL_BYTES_MAX, PROMISE_PART_BYTES, STATUS_BYTES_MAX, accepted_entry_bytes,
        bytes_missing, chosen_entry_bytes, decode, encode, encode_to_bytes, encode_to_pieces, looks_like_text, needs,
        next_frame, without_unknown_fields}; }
    { use synod::wire::hello::{ADDRESS_BYTES_MAX, Base, CLUSTER_NAME_BYTES_MAX, FEATURES, FEATURE_ANSWERS,
        FEATURE_CLOCKS, FEATURE_DEBUG, FEATURE_JOIN, FEATURE_LEASES, FEATURE_LOG_TIME, FEATURE_LOST_STATE,
        FEATURE_PAUSE, FEATURE_PROBE, FEATURE_PROGRESS, FEATURE_READ_CONFIRMATION, FEATURE_READ_LEASES,
        FEATURE_READ_POSITIONS, FEATURE_RECOVERY, FEATURE_SECURITY, FEATURE_SNAPSHOTS, FEATURE_TLS_REQUIRED,
        FEATURE_USERS, Hello, HelloKind, LEASE_MS_MAX, MAGIC, NodeHello, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN,
        RedisAddresses, RosterEntry, VERSION_WITH_CHAINS, VERSION_WITH_CONFIG, cluster_id}; }
    { use synod::wire::init::InitRequest; }
    { use synod::wire::members::{MemberView, MembersOp, MembersRequest, MembersView, NewMember, PROBLEM_ELSEWHERE,
        PROBLEM_LESS_SECURE, PROBLEM_MOVED, VIEW_BYTES_MAX, split_port}; }
    { use synod::wire::message::{ErrorCode, Frame, WORDS_BYTES_MAX}; }
    { use synod::wire::nodes::{LIST_BYTES_MAX, NodeList, NodeRecord, NodeRole}; }
    { use synod::wire::record::{BodyRef, HEAD_BYTES_MAX, Record, RecordKind, body_of_head, entry_of_head}; }
    { use synod::wire::request::{Code, Detail, LARGE_DETAIL, Outcome, QUOTA_DETAIL, REPLIES_DETAIL, Reply, Request,
        RequestOp, Served, UPGRADE_DETAIL, WriteBody, WritePart}; }
    { use synod::wire::secret::{NotASecret, SECRET_BYTES, Secret}; }
    { use synod::wire::state::{put_item, take_item}; }
    { use synod::wire::transfer::{CHUNK_BYTES, OFFSET_OF_NO_BYTE, OFFSET_OF_RECEIPT, Transfer}; }
    { use synod::workload::check::{CheckArgs, Checked, Method, Verdict, Violation, check, check_by, exit_code, run,
        verdict_json, verdict_text}; }
    { use synod::workload::check::edn::{read_either, to_edn, to_jsonl}; }
    { use synod::workload::generator::{Distribution, KEYS_MAX, KEY_BYTES, KeySpace, KeySpec, ValueSpec, Values, seeded};
        }
    { use synod::workload::history::{End, Event, EventKind, Function, History, LineError, Malformed, Operation, Place,
        ReadError, read, value_of}; }
    { use synod::workload::plan::{Action, Datum, Ended, Kind, Plan, Stop, Submission}; }
    { use synod::workload::presets::{ALIAS, KEY_PREFIX, PRESETS, Preset}; }
    { use synod::workload::record::{RecordError, Recorder}; }
    { use synod::workload::runner::{NodeControl, Report, RunError, Settings, run}; }
    { use synod::workload::script::{Position, Program, ScriptError, ScriptErrorKind, parse, verbs}; }
    { use synod::workload::script::program::{Barrier, CLIENTS_MAX, CommandTemplate, Expression, Group, Operator,
        PIPELINE_MAX, Program, Step}; }
}

#[rustfmt::skip]
#[allow(deprecated, reason = "see `machine/released.rs`")]
fn _methods_of_the_machine() {
    use synod::machine::Machine as M;
    let _ = (M::apply, M::are_replies_crowded, M::awaits_few_reads_only, M::begin_from, M::begin_snapshot, M::bounded,
        M::cluster_id, M::cluster_name, M::cluster_version, M::deadline, M::disk_reserve, M::election_timeout,
        M::expired_keys, M::has_proposed_writes, M::has_quorum, M::has_to_apply, M::hello_to, M::history_limit,
        M::holds, M::identity, M::incarnation, M::install, M::is_ending, M::is_founded, M::is_lagging, M::is_member,
        M::join_obstacle, M::last_slot, M::leader_hint, M::lease_reads, M::log_time, M::member_ids, M::members_view,
        M::memory, M::new, M::next_of_snapshot, M::node_list, M::omit_housekeeping, M::piece_bytes, M::positions,
        M::quota, M::read_leases, M::recover, M::redis_addresses, M::replica, M::report_changes, M::restore,
        M::restored, M::scratch, M::service_clock, M::sessions, M::set_basics, M::set_entry_bytes, M::set_executor,
        M::set_history_limit, M::set_unit_bytes, M::slots, M::start, M::state, M::status, M::step, M::timers,
        M::unit_bytes, M::upgrade_obstacle, M::watched, M::write_checkpoint, M::write_obstacle);
}
