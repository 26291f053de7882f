//! What to type instead of the commands and flags of etcdctl, consul, redis-cli and other tools.

/// Names separated by commas, and the advice for them. A name has one word or two.
const COMMANDS: &[(&str, &str)] = &[
    ("set,write,store,insert,add,create,update,kv put", "use `synod put KEY VALUE`"),
    ("setex,psetex", "use `synod put KEY VALUE --ttl TIME`"),
    ("setnx", "use `synod put KEY VALUE --if-absent`"),
    ("getset", "use `synod put KEY VALUE --prev`"),
    ("read,fetch,cat,show,find,mget,kv get", "use `synod get KEY…`"),
    ("exists,type,strlen,describe", "use `synod stat KEY`"),
    ("keys,scan,range", "use `synod list PREFIX`"),
    ("memory,bigkeys,memkeys,sizes,df", "use `synod du PREFIX`"),
    ("dbsize,count", "use `synod list --count`"),
    ("delete,rm,remove,unset,erase,unlink,kv delete", "use `synod del KEY…`"),
    ("flushall,flushdb", "use `synod del --prefix PREFIX`"),
    ("swap,compare-and-swap", "use `synod cas KEY --old VALUE NEW`"),
    ("increment,incrby,decr,decrby", "use `synod incr KEY N`; N may be negative"),
    ("pexpire", "use `synod expire KEY TIME`"),
    ("persist", "use `synod expire KEY never`"),
    ("pttl", "use `synod ttl KEY`"),
    ("subscribe,psubscribe,follow,observe,tail", "use `synod watch KEY`, or `synod watch --prefix PREFIX`"),
    ("transaction,multi,tx,atomic,mset", "use `synod txn FILE`"),
    ("leases,session,grant,keep-alive,keepalive,renew,revoke", "see `synod help lease`"),
    (
        "lease renew,lease refresh,lease extend,lease keepalive,lease touch",
        "use `synod lease keep-alive ID`; --once renews it once",
    ),
    ("lease create,lease new,lease add,lease acquire", "use `synod lease grant TIME`"),
    (
        "lease delete,lease del,lease rm,lease remove,lease release",
        "use `synod lease revoke ID`, which also deletes the lease's keys",
    ),
    ("lease timetolive,lease ttl", "use `synod lease show ID`, or `synod lease keys ID`"),
    ("flock,mutex,acquire,exec,elect", "use `synod lock NAME -- COMMAND`"),
    ("dump,save,kv export", "use `synod export PREFIX`, or `synod backup FILE`"),
    ("load,kv import", "use `synod import FILE`"),
    ("kv", "leave out kv: `synod put KEY VALUE`, `synod get KEY`, `synod list PREFIX`"),
    ("info,nodes,health,ping,endpoint,alarm", "use `synod status`"),
    ("endpoint hashkv", "use `synod verify`"),
    ("member,peers,join,leader,operator", "use `synod members`"),
    ("member add", "use `synod members add ID=HOST:PORT`"),
    ("member remove,members rm,members del,members delete", "use `synod members remove ID`"),
    ("move-leader", "use `synod members leader ID`"),
    ("snapshot,bgsave", "use `synod backup FILE`"),
    ("snapshot restore", "use `synod restore FILE --data-dir DIR`"),
    ("snapshot status,snapshot inspect", "use `synod inspect FILE --check`"),
    ("compact,compaction,defrag", "there is nothing to do: nodes free their memory and disk space by themselves"),
    ("auth,role,acl,users", "see `synod help user`"),
    ("user rm,user del,user delete", "use `synod user remove NAME`"),
    ("config,setting", "use `synod settings`"),
    ("recover,rescue,repair", "see `synod help salvage`"),
    ("htop,monitor", "use `synod top`"),
    ("why,slow,slowlog", "use `synod explain KEY`"),
    ("diagnose,checkup", "use `synod doctor`"),
    ("start,serve,server,up,agent", "use `synod cluster` for local nodes, or synodd for one node"),
    ("benchmark", "see `synod help bench`"),
    ("cert,tls,certificates,pki,ca", "see `synod help certs`"),
    ("version", "use `synod --version`"),
    (
        "hget,hgetall,lrange,smembers,zrange,xrange",
        "use `synod get KEY --elements`, or send this Redis command with redis-cli",
    ),
    (
        "hset,lpush,rpush,lpop,rpop,sadd,zadd,xadd,publish,eval,touch",
        "send this Redis command with redis-cli, to the port of synodd --redis-listen",
    ),
];

/// The commands (empty: all), the flags without their dashes, and the advice for them.
const FLAGS: &[(&str, &str, &str)] = &[
    ("", "o,w,json,format,write-out", "for JSON, use `--output json`"),
    ("", "endpoint,host,port,p,u,http-addr", "name the nodes with `--endpoints HOST:PORT`"),
    ("", "cacert,ca-file", "use `--tls-ca FILE`"),
    ("", "cert,client-cert", "use `--tls-cert FILE`"),
    ("", "client-key", "use `--tls-key FILE`"),
    ("", "command-timeout,dial-timeout", "use `--timeout TIME`"),
    ("", "user,password,pass,a,token", "put the user's secret in SYNOD_SECRET"),
    ("", "scan,pattern", "use `synod list PREFIX`"),
    ("get", "prefix,recurse,recursive,r,from-key", "`synod list PREFIX --values` shows all keys with a prefix"),
    ("get", "keys,keys-only", "use `synod list PREFIX`"),
    ("get", "count-only", "use `synod list PREFIX --count`"),
    ("get", "detailed", "use `synod stat KEY`"),
    ("get", "print-value-only", "`synod get KEY` prints only the value"),
    ("get", "consistency,stale", "use `synod get KEY --stale` to read one node's copy"),
    ("list", "prefix,recurse,recursive,r,keys,keys-only", "`synod list PREFIX` shows all keys with a prefix"),
    ("list", "count-only", "use `synod list PREFIX --count`"),
    ("get,list", "separator", "use `synod list PREFIX --delimiter /`"),
    ("del", "recurse,recursive,r,rf", "`synod del --prefix PREFIX` deletes all keys with a prefix"),
    ("put", "prev-kv,get", "use `synod put KEY VALUE --prev`"),
    ("del", "prev-kv", "use `synod del KEY --prev`"),
    ("put", "ex,px", "use `synod put KEY VALUE --ttl TIME`, such as 30s"),
    ("put", "nx", "use `synod put KEY VALUE --if-absent`"),
    ("put", "keepttl,ignore-lease", "use `synod put KEY VALUE --keep-ttl`"),
    ("put", "cas,modify-index", "use `synod cas KEY --version N NEW`"),
    ("get", "rev", "use `synod get KEY --at REV`"),
    ("watch", "prev-kv", "use `synod watch KEY --prev`"),
    ("watch", "rev", "use `synod watch KEY --from REV`, which starts after REV"),
    ("watch", "type,key", "use `synod watch KEY`, or `synod watch --prefix PREFIX`"),
];

fn is_among(names: &str, word: &str) -> bool {
    names.split(',').any(|name| name.eq_ignore_ascii_case(word))
}

/// Advice for the words that were meant as a command.
pub(super) fn of_command(words: &[&str]) -> Option<&'static str> {
    let find = |count| {
        let name = words.get(..count)?.join(" ");
        COMMANDS.iter().find(|(names, _)| is_among(names, &name))
    };
    find(2).or_else(|| find(1)).map(|(_, advice)| *advice)
}

/// Advice for a flag that `command` does not have, such as `--write-out=json`, or for an option of Redis, such as `NX`.
pub(super) fn of_flag(command: &str, flag: &str) -> Option<&'static str> {
    let name = flag.trim_start_matches('-').split('=').next()?;
    let applies = |commands: &str| commands.is_empty() && flag.starts_with('-') || is_among(commands, command);
    FLAGS.iter().find(|(commands, names, _)| applies(commands) && is_among(names, name)).map(|(.., advice)| *advice)
}

/// All commands that the advice suggests.
#[cfg(test)]
pub(super) fn suggested() -> impl Iterator<Item = &'static str> {
    let advice = COMMANDS.iter().map(|(_, advice)| advice).chain(FLAGS.iter().map(|(.., advice)| advice));
    advice.flat_map(|advice| advice.split('`').skip(1).step_by(2))
}
