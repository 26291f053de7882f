# Spreads keys over the clusters behind haproxy.cfg. See docs/sharding.md.
synod:
  listen: 127.0.0.1:6380
  redis: true
  # These three and the names and weights of the servers decide where a key lives. Never change them once there is data.
  hash: fnv1a_64
  hash_tag: "{}"
  distribution: ketama
  # With true, writes go to the wrong cluster during a failover, and are lost afterwards.
  auto_eject_hosts: false
  # In milliseconds. This suits the nodes' default --redis-timeout of 1500ms. If you raise that, use it plus 2500.
  timeout: 4000
  servers:
    - 127.0.0.1:6381:1 a
    - 127.0.0.1:6382:1 b
