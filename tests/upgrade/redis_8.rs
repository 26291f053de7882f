//! The commands of protocol version 6, before and after `finish-upgrade`.

use crate::builds::Build;
use crate::support::TestCluster;
use crate::support::redis::Redis;

/// The protocol version that brought these commands.
pub(crate) const PROTOCOL: u64 = 6;
/// Writes, with their replies.
const WRITES: [(&[&str], &str); 2] = [
    (&["HSETEX", "session", "EX", "3600", "FIELDS", "1", "token", "value"], ":1"),
    (&["GEOADD", "places", "CH", "13", "52", "here"], ":1"),
];
const LIBRARY: &str = "#!lua name=upgrade\nredis.register_function('one', function() return 1 end)";

/// Every node runs this build, and still none writes anything new, not even for a script.
pub(crate) fn assert_refused(cluster: &TestCluster) {
    for id in cluster.ids() {
        let mut redis = Redis::connect(cluster.redis_address(id));
        for (words, _) in WRITES {
            let in_script = [&["EVAL", "return redis.call(unpack(ARGV))", "0"], words].concat();
            for reply in [redis.call(words), redis.call(&in_script)] {
                assert!(reply.contains("finish-upgrade"), "{words:?}: {reply}");
            }
        }
        assert!(redis.call(&["FUNCTION", "LOAD", LIBRARY]).contains("finish-upgrade"));
        assert_eq!(redis.ask("EXISTS session places"), ":0");
        assert!(redis.whole_reply(&["INFO", "server"]).contains("redis_version:7.2.4"));
    }
}

/// The release, which speaks `protocol`, lists a hash with TTLs. It exports the hash with them, or else not at all.
pub(crate) fn assert_served(cluster: &TestCluster, release: &Build, protocol: u64) {
    let mut redis = Redis::connect(cluster.redis_address(1));
    for (words, reply) in WRITES {
        assert_eq!(redis.call(words), reply);
    }
    redis.must_call(&["FUNCTION", "LOAD", LIBRARY]);
    assert_eq!(redis.ask("FCALL one 0"), ":1");
    assert!(redis.whole_reply(&["INFO", "server"]).contains("redis_version:8.0.0"));
    assert_eq!(crate::succeed(&release.synod(&cluster.endpoints(), &["list", "session"])), "session\n");

    if protocol < PROTOCOL {
        crate::assert_refused(&release.synod(&cluster.endpoints(), &["export"]), "newer");
    } else {
        let exported = crate::succeed(&release.synod(&cluster.endpoints(), &["export", "session"]));
        assert!(exported.contains(r#"["token","value",3"#), "the field has lost its TTL: {exported}");
    }
}
