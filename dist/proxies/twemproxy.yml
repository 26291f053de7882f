# Spreads keys over the clusters behind haproxy.cfg, for Redis libraries that have no ring. See docs/sharding.md.
#
# On each application server, install both proxies (on Debian, `apt install haproxy nutcracker`). Copy haproxy.cfg to
# /etc/haproxy/haproxy.cfg and this file to /etc/nutcracker/nutcracker.yml, restart both services, and point the
# application at the address in `listen`. An installation of Synod has both files in share/synod. They are tested with
# HAProxy 2.6 and twemproxy 0.5.
#
# COMMANDS THAT TWEMPROXY LACKS
#
# twemproxy closes the connection, without an error, when it gets a command that it does not support:
#
#   transactions             MULTI, EXEC, WATCH
#   blocking commands, Pub/Sub and streams
#   all keys                 SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB, FLUSHALL. Send them to each cluster instead.
#   several keys             RENAME, RENAMENX, MSETNX, BITOP
#   scripts                  SCRIPT, and EVAL without a key
#   connection and server    HELLO, CLIENT, SELECT, ECHO, INFO, CONFIG, TIME, ROLE, WAIT
#   single keys              MOVE, OBJECT, MEMORY
#   newer than Redis 6.2     for example EXPIRE ... NX, ZMPOP, EVAL_RO and DELIFEQ
#
# Current libraries send HELLO and CLIENT SETINFO when they connect, so turn both off. In redis-py, that is
# Redis(port=6380, protocol=2, driver_info=None), and a pipeline needs transaction=False.
#
# COMMANDS WITH SEVERAL KEYS
#
# twemproxy splits MGET, MSET and DEL between the clusters, so they work, but are not atomic. It sends any other command
# to the cluster of its first key, without an error. If the other keys belong to another cluster, a command such as
# EXISTS, LMOVE, SUNION or EVAL reads the wrong data, or writes where no client will look. To keep keys in the same
# cluster, give them the same hash tag in braces, as in {user7}:cart and {user7}:orders.
#
# ERRORS
#
# Most of Synod's errors pass through the proxies, but OOM and LOADING do not. After one of those, twemproxy closes its
# connection to the cluster, which all its clients share. So the commands of other clients fail too, with "ERR Invalid
# argument". If twemproxy loses that connection, it answers with another error of its own, such as "ERR unknown", "ERR
# Connection reset by peer" or "ERR Connection timed out". After any of these errors, a write may or may not have taken
# effect. Handle it like a broken connection: see "Commands that run twice" in docs/redis-failover.md.
synod:
  listen: 127.0.0.1:6380
  redis: true
  # These three and the names and weights of the servers decide where a key lives. Use the same on all application
  # servers, and never change them once there is data, because nothing moves a key to its new cluster. fnv1a_64 spreads
  # keys badly if they differ only at their end: it puts tenant:0 to tenant:99 on one cluster, where md5 splits them 62
  # to 38. So choose md5 if you have no data yet.
  hash: fnv1a_64
  hash_tag: "{}"
  distribution: ketama
  # With true, a cluster's keys go to the others during a failover. Reads then miss keys that exist, a lock can get a
  # second holder, and the writes of that time vanish when the cluster returns.
  auto_eject_hosts: false
  # In milliseconds. This suits the nodes' default --redis-timeout of 1500ms. If you raise that, use it plus 2500.
  timeout: 4000
  servers:
    - 127.0.0.1:6381:1 a
    - 127.0.0.1:6382:1 b
