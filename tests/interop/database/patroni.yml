# What the test adds to the settings of the page. It replaces the placeholders in braces.
consul:
  host: "{agent}"
# HAProxy connects from another host, around the mesh.
restapi:
  listen: 0.0.0.0:8008
bootstrap:
  dcs:
    # The minimum of Patroni.
    ttl: 20
    loop_wait: 2
    retry_timeout: 3
  initdb:
    - encoding: UTF8
    - locale: C
    - data-checksums
    - no-sync
postgresql:
  listen: 0.0.0.0:5432
  data_dir: "{folder}/data"
  bin_dir: "{programs}"
  pgpass: "{folder}/pgpass"
  authentication:
    replication: {username: replicator, password: replicator}
    superuser: {username: postgres, password: postgres}
  parameters:
    unix_socket_directories: "{folder}"
    shared_buffers: 16MB
    fsync: "off"
  # The writers have no password. Replication is accepted only from a sidecar.
  pg_hba:
    - host all writer all trust
    - host all all 127.0.0.1/32 scram-sha-256
    - host replication all 127.0.0.1/32 scram-sha-256
