use super::*;
use crate::own_id;
use synod_engine::program::UNIT_BYTES;

fn config(extra: &[&str]) -> Result<Config, String> {
    let mut words = vec!["synodd", "--data-dir", "d"];
    words.extend(extra);
    let flags = Arguments::try_parse_from(words).map_err(|error| one_line(&error))?;
    flags.into_config().map_err(|error| error.to_string())
}

#[test]
fn a_data_directory_with_a_carriage_return_is_used_but_not_made() {
    let directory = tempfile::tempdir().unwrap();
    let name = directory.path().join("data\r");
    let check = || {
        let words = ["synodd", "--id", "1", "--cluster", THREE, "--data-dir", name.to_str().unwrap()];
        Arguments::try_parse_from(words).unwrap().into_config()
    };
    let error = check().unwrap_err().to_string();
    assert!(error.contains("data\\r") && !error.contains('\r'), "{error}");
    std::fs::create_dir(&name).unwrap();
    assert_eq!(check().unwrap().data_dir, name);
}

#[test]
fn with_join_the_own_address_comes_from_an_entry_or_from_either_flag() {
    let addresses = |line: &str| {
        let words = ["synodd", "--data-dir", "d"].into_iter().chain(line.split(' '));
        let arguments = Arguments::try_parse_from(words).map_err(|error| one_line(&error))?;
        let config = arguments.into_config().map_err(|error| error.to_string())?;
        assert!(config.members.is_empty(), "it founds nothing");
        Ok::<_, String>(format!("{} {}", config.listen, config.advertise))
    };
    let by_host = format!("0.0.0.0:4 {}:4", own_id::host_name());
    for (line, expected) in [
        ("--id 2 --join 1=a:1,2=b:2,c:3", "b:2 b:2"),
        ("--id 4 --join 1=a:1 --advertise d:4", "d:4 d:4"),
        ("--id 4 --join a:1 --listen d:4", "d:4 d:4"),
        ("--id 4 --join a:1 --listen 0.0.0.0:4", &by_host),
        ("--id 4 --join a:1 --listen [::]:1 --advertise d:4", "[::]:1 d:4"),
    ] {
        assert_eq!(addresses(line).as_deref(), Ok(expected), "{line}");
    }
    for (line, cause) in [
        ("--id 4", "--join is missing"),
        ("--id 4 --join a:1", "give --advertise"),
        ("--id 1 --join a:1 --cluster 1=a:1", "are mutually exclusive"),
        ("--id 1 --join a:1,b", "'b' is not HOST:PORT"),
        ("--id 1 --join 1=a:1,1=b:2", "duplicate node id 1"),
        ("--id auto --join a:1 --listen d:4", "matches no entry"),
    ] {
        let error = addresses(line).unwrap_err();
        assert!(error.contains(cause), "{line}: {error}");
    }
}

const TLS: [&str; 8] = ["--tls-cert", "c", "--tls-key", "k", "--tls-ca", "ca", "--tls-mode", "allow"];
const THREE: &str = "1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003";

#[test]
fn the_defaults_come_from_the_nodes_own_address() {
    let config = config(&["--id", "2", "--cluster", THREE]).unwrap();
    assert_eq!(config.listen, "127.0.0.1:7002");
    assert_eq!(config.advertise, "127.0.0.1:7002");
    assert_eq!(config.debug, DebugListen::At("127.0.0.1:7102".into()));
    assert_eq!(config.heartbeat, Duration::from_millis(50));
    assert_eq!(config.election_timeout, Duration::from_millis(300));
    assert_eq!(config.request_timeout, Duration::from_secs(5));
    assert_eq!((config.segment_bytes, config.snapshot_bytes), (16 << 20, 64 << 20));
    assert_eq!(config.max_connections, 10_000);
    assert_eq!(config.http_listen, None);
}

#[test]
fn tls_paths_may_contain_the_id() {
    let tls = "--tls-ca {id}/ca --tls-cert {id}/c --tls-key {id}/k".split(' ');
    let words: Vec<&str> = ["--id", "2", "--cluster", THREE].into_iter().chain(tls).collect();
    let files = config(&words).unwrap().tls.unwrap().files;
    assert_eq!(files.ca, PathBuf::from("2/ca"));
    assert_eq!(files.own, Some(("2/c".into(), "2/k".into())));
}

#[test]
fn segments_are_at_most_a_quarter_of_what_lies_between_two_snapshots() {
    let sizes = |extra: &[&str]| {
        let words = [&["--id", "1", "--cluster", THREE], extra].concat();
        config(&words).map(|config| config.segment_bytes >> 20)
    };
    assert_eq!(sizes(&["--snapshot-bytes", "16MiB"]), Ok(4));
    assert_eq!(sizes(&["--segment-bytes", "64MiB"]), Ok(16));
    assert_eq!(sizes(&["--segment-bytes", "64MiB", "--snapshot-bytes", "1GiB"]), Ok(64));
    assert!(sizes(&["--snapshot-bytes", "15MiB"]).unwrap_err().contains("16MiB"));
}

#[test]
fn bad_combinations_are_named_in_one_line() {
    // additional flags, part of the message
    let wrong: &[(&[&str], &str)] = &[
        (&["--id", "4", "--cluster", THREE], "--id 4 is not in --cluster"),
        (&["--id", "0", "--cluster", THREE], "1 to 65535, `auto` or `ordinal`"),
        (&["--id", "auto", "--cluster", THREE], "matches no entry"),
        (&["--id", "1", "--cluster", "1=a:1,1=b:1"], "duplicate node id 1"),
        (&["--id", "1", "--cluster", "1=a:1,2=a:1"], "duplicate address a:1"),
        (&["--id", "1", "--cluster", "1=a"], "not HOST:PORT"),
        (&["--id", "1", "--cluster", "0=a:1"], "'0' is not a node id"),
        (&["--id", "1", "--cluster", ""], "--join is missing"),
        (&["--id", "1", "--cluster", "a:1"], "not ID=HOST:PORT"),
        (&["--id", "1", "--cluster", THREE, "--heartbeat", "101ms"], "--heartbeat 101ms × 3"),
        (&["--id", "1", "--cluster", THREE, "--heartbeat", "50"], "50"),
        (&["--id", "1", "--cluster", THREE, "--read-lease", "149ms"], "--read-lease must be at least 3 heartbeats"),
        (&["--id", "1", "--cluster", THREE, "--read-lease", "61s"], "--read-lease must be"),
        (&["--id", "1", "--cluster", THREE, "--listen", "7001"], "--listen '7001' is not HOST:PORT"),
        (&["--id", "1", "--cluster", "1=a:65500"], "use --debug-listen"),
        (&["--id", "1", "--cluster", THREE, "--http-listen", "9100"], "--http-listen '9100' is not HOST:PORT"),
        (
            &["--id", "1", "--cluster", THREE, "--http-host", "http://db1:80"],
            "--http-host 'http://db1:80' is not a plain host name",
        ),
        (&["--id", "1", "--cluster", THREE, "--segment-bytes", "1MiB"], "--segment-bytes must be"),
        (&["--id", "1", "--cluster", THREE, "--redis-advertise", "db1:7201"], "--redis-advertise needs --redis-listen"),
        (&["--id", "1"], "--join is missing"),
        (&["--id", "1", "--cluster", THREE, "--tls-mode", "off", "--tls-ca", "ca"], "off and --tls-ca are mutually"),
        (
            &["--id", "1", "--cluster", THREE, "--users", "off", "--redis-plaintext"],
            "--redis-plaintext needs required TLS",
        ),
        (&["--id", "1", "--cluster", THREE, "--users", "u"], "--users needs --tls-cert"),
        (&[&["--id", "1", "--cluster", THREE, "--users", "u"], &TLS[..]].concat(), "--users needs --tls-mode require"),
        (&["--id", "1", "--cluster", THREE, "--acceptor-failures", "mtbf=1s"], "mttr is missing"),
    ];
    for (extra, part) in wrong {
        let error = config(extra).unwrap_err();
        assert!(error.contains(part), "{extra:?}: {error}");
        assert_eq!(error.lines().count(), 1, "{error}");
    }
}

#[test]
fn the_redis_timeout_has_a_default_and_bounds() {
    let timeout = |extra: &[&str]| {
        let words = ["synodd", "--data-dir", "d", "--id", "1", "--cluster", THREE];
        let parsed = Arguments::try_parse_from(words.iter().chain(extra));
        parsed.map(|parsed| parsed.into_config().unwrap().redis_timeout).map_err(|error| one_line(&error))
    };
    assert_eq!(timeout(&[]), Ok(synod_redis_front::session::TIMEOUT));
    assert_eq!(timeout(&["--redis-timeout", "59s"]), Ok(Duration::from_secs(59)));
    for (given, words) in [("60s", "at most 59s"), ("99ms", "at least 100ms"), ("10", "unit")] {
        let error = timeout(&["--redis-timeout", given]).unwrap_err();
        assert!(error.contains("--redis-timeout") && error.contains(words), "{error}");
    }
}

#[test]
fn the_size_limit_of_a_redis_unit_has_a_default_and_bounds() {
    let parse = |extra: &[&str]| {
        let words = ["synodd", "--data-dir", "d", "--id", "1", "--cluster", THREE];
        Arguments::try_parse_from(words.iter().chain(extra))
            .map(|parsed| parsed.into_config().unwrap().founding.values.redis_bytes)
            .ok()
    };
    assert_eq!(parse(&[]), Some(UNIT_BYTES));
    for (given, bytes) in [("4095KiB", None), ("4MiB", Some(4 << 20)), ("1GiB", Some(1 << 30)), ("1025MiB", None)] {
        assert_eq!(parse(&["--redis-bytes", given]), bytes, "{given}");
    }
}

#[test]
fn http_has_an_address_and_further_names() {
    let flags = ["--http-listen", "0.0.0.0:7201", "--http-host", "a.example", "--http-host", "b,c"];
    let config = config(&[&["--id", "1", "--cluster", THREE], &flags[..]].concat()).unwrap();
    assert_eq!(config.http_listen.as_deref(), Some("0.0.0.0:7201"));
    assert_eq!(config.http_hosts, ["a.example", "b", "c"]);
}

#[test]
fn clients_of_redis_reach_a_node_where_it_listens_or_where_it_says() {
    // further flags, the addresses for commands and for questions to a Sentinel
    let table: [(&[&str], &str, &str); 6] = [
        (&[], "", ""),
        (&["--redis-listen", "10.0.0.1:7201"], "10.0.0.1:7201", ""),
        (&["--redis-listen", "0.0.0.0:7201"], "127.0.0.1:7201", ""),
        (
            &["--advertise", "[2001:db8::1]:7001", "--redis-listen", "[::]:7201", "--sentinel-listen", "[::]:7301"],
            "[2001:db8::1]:7201",
            "[2001:db8::1]:7301",
        ),
        (
            &["--redis-listen", "0.0.0.0:7201", "--redis-advertise", "db1:6379", "--sentinel-listen", "0.0.0.0:7301"],
            "db1:6379",
            "db1:7301",
        ),
        (&["--sentinel-listen", "0.0.0.0:7301"], "", "127.0.0.1:7301"),
    ];
    for (flags, store, sentinel) in table {
        let config = config(&[&["--id", "1", "--cluster", THREE], flags].concat()).unwrap();
        let addresses = config.settings().redis;
        assert_eq!((&addresses.store[..], &addresses.sentinel[..]), (store, sentinel), "{flags:?}");
    }
}

#[test]
fn the_debug_port_can_be_off_and_the_failures_have_a_spec() {
    let config = config(&[
        "--id",
        "1",
        "--cluster",
        THREE,
        "--debug-listen",
        "off",
        "--acceptor-failures",
        "mtbf=10s,mttr=2s,seed=7",
    ])
    .unwrap();
    assert_eq!(config.debug, DebugListen::Off);
    let failures = config.acceptor_failures.unwrap();
    assert_eq!(
        (failures.mtbf, failures.mttr, failures.seed),
        (Duration::from_secs(10), Duration::from_secs(2), Some(7))
    );
}

#[test]
fn the_configuration_has_the_join_list_the_history_and_the_answer_to_sighup() {
    let flags = "--id 1 --join 1=a:1,b:2 --history-bytes 3MiB --ignore-sighup";
    let given = config(&Vec::from_iter(flags.split(' '))).unwrap();
    assert_eq!(given.join, ["a:1", "b:2"]);
    assert_eq!((given.history_bytes, given.survives_sighup()), (3 << 20, true));
    assert!(!config(&["--id", "1", "--cluster", THREE]).unwrap().survives_sighup());
}
